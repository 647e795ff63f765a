use super::*;
use crate::host::HOST;

const MANIFEST: &str = r#"{"manifestVersion": 1, "name": "t", "kind": "controller",
    "world": "orlop:controller/controller@1.0.0", "controller": {"name": "t", "start": ["tick"]}}"#;

/// Builds a project with the cache of interpreters beside it, and returns the module's manifest.
fn build(project: &Project) -> Result<Manifest, BuildError> {
    let workbench = Workbench::deterministic(HOST, None).unwrap();
    let cache = project.directory.with_file_name("cache");
    super::build(
        project,
        Options {
            workbench: &workbench,
            interpreters: Some(&cache),
            dependencies: None,
            records_sources: true,
        },
    )?;
    Ok(orlop_plugin::manifest_of(&fs::read(project.module()).unwrap())?)
}

fn project(directory: &Path, plan: &str) -> Project {
    fs::write(directory.join("orlop-plugin.json"), plan).unwrap();
    fs::write(directory.join("manifest.json"), MANIFEST).unwrap();
    let wit = directory.join("wit/deps/types");
    fs::create_dir_all(&wit).unwrap();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../wit");
    fs::copy(root.join("controller/controller.wit"), directory.join("wit/controller.wit")).unwrap();
    fs::copy(root.join("types/types.wit"), wit.join("types.wit")).unwrap();
    Project::load(directory).unwrap()
}

#[test]
fn a_bare_module_gets_its_world_and_its_manifest() {
    let directory = tempfile::tempdir().unwrap();
    let plan = r#"{"name": "t", "language": "text", "requires": [{"shell": "true", "install": "no"}],
        "build": [["cp", "source.wasm", "made.wasm"]], "artifact": "made.wasm"}"#;
    let project = project(directory.path(), plan);
    fs::write(directory.path().join("source.wasm"), wat::parse_str("(module)").unwrap()).unwrap();
    let written = project.manifest.clone().unwrap();
    assert_eq!(build(&project).unwrap(), written.parsed);
    let wasm = fs::read(directory.path().join("target/orlop/t.wasm")).unwrap();
    assert_eq!(sections::manifest(&wasm).unwrap().unwrap(), written.json);
    fs::write(
        directory.path().join("source.wasm"),
        sections::with_manifest(wat::parse_str("(module)").unwrap(), b"{}"),
    )
    .unwrap();
    assert!(matches!(build(&project).unwrap_err(), BuildError::OtherManifest));
}

#[test]
fn missing_tools_and_failed_commands_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    let plan = r#"{"name": "t", "language": "text", "build": [["false"]], "artifact": "made.wasm",
        "requires": [{"shell": "false", "install": "install the thing by apt-get install thing"}]}"#;
    let mut project = project(directory.path(), plan);
    let error = build(&project).unwrap_err().to_string();
    assert!(error.contains("apt-get install thing"), "{error}");
    project.plan.requires.clear();
    let error = build(&project).unwrap_err().to_string();
    assert!(error.starts_with("`false` failed"), "{error}");
    project.plan.build.clear();
    assert!(matches!(build(&project).unwrap_err(), BuildError::Io { .. }));
}

#[test]
fn a_project_saved_with_byte_order_marks_builds() {
    let directory = tempfile::tempdir().unwrap();
    let plan = r#"{"name": "t", "language": "text", "build": [], "artifact": "made.wasm"}"#;
    project(directory.path(), &format!("\u{feff}{plan}"));
    let (path, marked) = (directory.path().join("manifest.json"), format!("\u{feff}{MANIFEST}"));
    fs::write(&path, &marked).unwrap();
    // The Rust SDK embeds the file unchanged.
    let wasm = sections::with_manifest(wat::parse_str("(module)").unwrap(), marked.as_bytes());
    fs::write(directory.path().join("made.wasm"), wasm).unwrap();
    assert_eq!(build(&Project::load(directory.path()).unwrap()).unwrap().name, "t");
    fs::write(&path, marked.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    let error = orlop_apimachinery::ErrorChain(&Project::load(directory.path()).unwrap_err()).to_string();
    assert!(error.contains("manifest.json") && error.contains("save the file as UTF-8"), "{error}");
}

const PROGRAM: &str = concat!(
    r#"{"manifestVersion": 1, "kind": "controller", "world": "orlop:controller/controller@1.0.0", "#,
    r#""controller": {"start": ["tick"]}}"#,
);

/// Creates a project whose interpreter needs the file `tool` in `parent`, and adds a line to it for each build.
fn interpreted(parent: &Path, name: &str) -> Project {
    let plan = serde_json::json!({
        "name": name, "language": "text", "manifest": "generated", "artifact": "program",
        "interpreter": {
            "requires": [{ "shell": "test -e ../tool", "install": "install the tool" }],
            "inputs": ["sdk"],
            "build": [["sh", "-c", "echo >> ../tool && cp sdk/code made.wasm"]],
            "artifact": "made.wasm",
        },
    });
    let directory = parent.join(name);
    fs::create_dir_all(directory.join("sdk")).unwrap();
    fs::write(directory.join("orlop-plugin.json"), plan.to_string()).unwrap();
    fs::write(directory.join("sdk/code"), orlop_plugin_fixtures::interpreter::code("")).unwrap();
    fs::write(directory.join("program"), PROGRAM).unwrap();
    fs::write(parent.join("tool"), "").unwrap();
    Project::load(&directory).unwrap()
}

#[test]
fn projects_share_an_interpreter_until_its_inputs_change() {
    let parent = tempfile::tempdir().unwrap();
    let projects = ["one", "two"].map(|name| interpreted(parent.path(), name));
    std::thread::scope(|scope| {
        for project in &projects {
            scope.spawn(|| assert_eq!(build(project).unwrap().name, project.plan.name));
        }
    });
    assert_eq!(fs::read(parent.path().join("tool")).unwrap(), b"\n");

    fs::remove_file(parent.path().join("tool")).unwrap();
    build(&projects[0]).unwrap();
    fs::write(projects[0].directory.join("sdk/new"), "").unwrap();
    assert!(matches!(build(&projects[0]), Err(BuildError::Missing { .. })));
}

#[test]
fn an_unusable_cache_is_replaced_by_one_in_the_project() {
    let parent = tempfile::tempdir().unwrap();
    let project = interpreted(parent.path(), "one");
    fs::write(parent.path().join("cache"), "").unwrap();

    assert_eq!(build(&project).unwrap(), build(&project).unwrap());
    assert_eq!(fs::read(parent.path().join("tool")).unwrap(), b"\n");
}

#[test]
fn a_module_is_stale_if_contents_differ_and_survives_a_failed_build() {
    let parent = tempfile::tempdir().unwrap();
    let project = interpreted(parent.path(), "one");
    assert!(!is_current(&project));
    build(&project).unwrap();

    let path = project.directory.join("program");
    let modified = path.metadata().unwrap().modified().unwrap();
    let broken = PROGRAM.replacen('{', "!", 1);
    fs::write(&path, &broken).unwrap();
    File::open(&path).unwrap().set_modified(modified).unwrap();
    assert_eq!(build(&project).unwrap_err().to_string(), broken);
    assert!(!is_current(&project));

    fs::write(&path, PROGRAM).unwrap();
    assert!(is_current(&project));
}

#[test]
fn a_generated_manifest_carries_the_valid_crds_of_its_project() {
    let parent = tempfile::tempdir().unwrap();
    let project = interpreted(parent.path(), "one");
    let crd = include_str!("../../../../../plugins/examples/rust-raw/website-controller/crd.yaml");
    fs::write(project.directory.join("crd.yaml"), crd).unwrap();
    assert_eq!(build(&project).unwrap().custom_resource_definitions.len(), 1);

    fs::write(project.directory.join("crd.yaml"), crd.replace("Namespaced", "Local")).unwrap();
    let error = orlop_apimachinery::ErrorChain(&build(&project).unwrap_err()).to_string();
    assert!(error.contains("spec.scope"), "{error}");

    fs::write(project.directory.join("manifest.json"), MANIFEST).unwrap();
    assert!(matches!(Project::load(&project.directory), Err(ProjectError::UnusedManifest(_))));
}
