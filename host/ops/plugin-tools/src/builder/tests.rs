use super::*;
use crate::host::HOST;

const MANIFEST: &str = r#"{"manifestVersion": 1, "name": "t", "kind": "controller",
    "world": "orlop:controller/controller@1.0.0", "controller": {"name": "t", "start": ["tick"]}}"#;

/// Builds a project, and returns the module's manifest.
fn build(project: &Project) -> Result<Manifest, BuildError> {
    let workbench = Workbench::deterministic(HOST, None).unwrap();
    super::build(
        project,
        Options { workbench: &workbench, interpreters: None, dependencies: None, records_sources: true },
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

const DESCRIPTION: &str = r#"{"manifestVersion": 1, "kind": "controller",
    "world": "orlop:controller/controller@1.0.0", "controller": {"start": ["tick"]}}"#;

/// Returns a module that describes itself with a manifest or an error. Both have the text [`DESCRIPTION`].
fn describing(result: Result<(), ()>) -> Vec<u8> {
    let text = format!(
        r#"(module
            (memory (export "memory") 1)
            (data (i32.const 16) {DESCRIPTION:?})
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 2048))
            (func (export "orlop:types/lifecycle@1.0.0#init") (param i32 i32) (result i32) (i32.const 1024))
            (func (export "orlop:types/lifecycle@1.0.0#self-test") (result i32) (i32.const 1024))
            (func (export "orlop:extensions/description@1.0.0#describe") (result i32)
                (i32.store8 (i32.const 0) (i32.const {is_error}))
                (i32.store (i32.const 4) (i32.const 16))
                (i32.store (i32.const 8) (i32.const {length}))
                (i32.const 0)))"#,
        is_error = u8::from(result.is_err()),
        length = DESCRIPTION.len(),
    );
    wat::parse_str(text).unwrap()
}

/// Creates a project with a generated manifest, whose only source is `made.wasm`.
fn generated(directory: &Path) -> Project {
    let wit = "package orlop:extensions@1.0.0;
        interface description { describe: func() -> result<string, string>; }
        world described { export orlop:types/lifecycle@1.0.0; export description; }";
    let plan = r#"{"name": "t", "manifest": "generated", "world": "described", "artifact": "made.wasm"}"#;

    fs::create_dir_all(directory.join("wit/deps")).unwrap();
    fs::write(directory.join("wit/deps/types.wit"), include_str!("../../../../../wit/types/types.wit"))
        .unwrap();
    fs::write(directory.join("wit/described.wit"), wit).unwrap();
    fs::write(directory.join("orlop-plugin.json"), plan).unwrap();
    fs::write(directory.join("made.wasm"), describing(Ok(()))).unwrap();
    Project::load(directory).unwrap()
}

#[test]
fn a_module_is_stale_if_contents_differ_and_survives_a_failed_build() {
    let directory = tempfile::tempdir().unwrap();
    let project = generated(directory.path());
    assert!(!is_current(&project));
    assert_eq!(build(&project).unwrap().name, "t");

    let path = project.directory.join("made.wasm");
    let modified = path.metadata().unwrap().modified().unwrap();
    fs::write(&path, describing(Err(()))).unwrap();
    File::open(&path).unwrap().set_modified(modified).unwrap();
    assert_eq!(build(&project).unwrap_err().to_string(), DESCRIPTION);
    assert!(!is_current(&project));

    fs::write(&path, describing(Ok(()))).unwrap();
    assert!(is_current(&project));
}

#[test]
fn a_generated_manifest_carries_the_valid_crds_of_its_project() {
    let directory = tempfile::tempdir().unwrap();
    let project = generated(directory.path());
    let crd = include_str!("../../../../../plugins/examples/rust-raw/website-controller/crd.yaml");
    fs::write(project.directory.join("crd.yaml"), crd).unwrap();
    assert_eq!(build(&project).unwrap().custom_resource_definitions.len(), 1);

    fs::write(project.directory.join("crd.yaml"), crd.replace("Namespaced", "Local")).unwrap();
    let error = orlop_apimachinery::ErrorChain(&build(&project).unwrap_err()).to_string();
    assert!(error.contains("spec.scope"), "{error}");

    fs::write(project.directory.join("manifest.json"), MANIFEST).unwrap();
    assert!(matches!(Project::load(&project.directory), Err(ProjectError::UnusedManifest(_))));
}

#[test]
fn quickjs_may_call_math_random_only_if_its_replacement_is_imported() {
    let directory = tempfile::tempdir().unwrap();
    let plan = r#"{"name": "t", "build": [["true", "componentize-qjs"]], "artifact": "made.wasm", "ignore": ["tool.js"]}"#;
    let project = project(directory.path(), plan);
    let save = |name: &str, contents: &[u8]| {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, contents).unwrap();
    };
    let caller = || match build(&project) {
        Err(BuildError::FixedRandom(path)) => Some(path),
        other => other.map(|_| None).unwrap(),
    };

    save("made.wasm", &wat::parse_str("(module)").unwrap());
    save("tool.js", b"Math.random()");
    save("node_modules/tool/index.js", b"Math.random()");
    assert_eq!(caller(), None);

    save("lib/token.js", b"Math.random()");
    assert_eq!(caller(), Some(directory.path().join("lib/token.js")));
    save("random.js", b"import random from 'wasi:random/random@0.2.0'; Math.random = () => {};");
    assert_eq!(caller(), Some(directory.path().join("lib/token.js")));

    save("plugin.js", b"import './random.js';");
    assert_eq!(caller(), None);
}
