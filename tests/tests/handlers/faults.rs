//! `orlop plugin test --faults`

use anyhow::{Context, Result, ensure};
use orlop_tests::author::Project;
use orlop_tests::markdown::blocks;
use orlop_tests::{artifact, binary, capture, repository, succeed};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

#[test]
fn the_examples_pass() -> Result<()> {
    for name in ["passwords", "dns-records", "certificates"] {
        let project = Project::example(name)?;
        project.plugin(&["test"])?;

        let report = project.plugin(&["test", "--faults"])?;
        ensure!(!report.contains(", 0 faults injected"), "{name}: {report}");
    }
    Ok(())
}

/// Replaces a project's tests with one.
fn set_test(project: &Project, name: &str, input: &str) -> Result<()> {
    fs::remove_dir_all(project.path("tests"))?;
    fs::create_dir(project.path("tests"))?;
    Ok(fs::write(project.path(&format!("tests/{name}.yaml")), input)?)
}

/// Tests the first controller of a language's guide.
fn test_guide(page: &str, language: &str, source: &str, input: &str) -> Result<()> {
    let page = fs::read_to_string(repository().join("docs/extending").join(page))?;
    let is_controller =
        |line: &String| line.contains("plugin.reconcile(") || line.contains("orlop.Reconcile(");
    let block = blocks(&page).into_iter().find(|block| block.lines.iter().any(is_controller));
    let block = block.context("the guide has no controller")?.lines.join("\n");

    // A tutorial writes the file with a here-document.
    let code = block.split_once("<<'END'\n").map_or(block.as_str(), |(_, code)| code.trim_end_matches("END"));
    let project = Project::new("guide", "controller", language)?;
    fs::write(project.path(source), code)?;
    set_test(&project, "guide", input)?;

    let report = project.plugin(&["test", "--faults"])?;
    ensure!(!report.contains(", 0 faults injected") && !report.contains("note:"), "{report}");
    Ok(())
}

const RECORD: &str = "
collections: [/example.org, /records]
requests:
  - object:
      apiVersion: dns.example.org/v1
      kind: Record
      metadata: {name: www, namespace: shop}
      spec: {address: 192.0.2.1, service: web}
";
const ZONE: &str = "config: {zone: example.org}";

#[test]
fn the_python_guide_passes() -> Result<()> {
    test_guide("python.md", "python", "plugin.py", &format!("{ZONE}{RECORD}"))
}

#[test]
fn the_first_tutorial_passes() -> Result<()> {
    const ACCOUNT: &str = "requests: [{object: {apiVersion: v1, kind: ServiceAccount, \
                           metadata: {name: web, namespace: shop, labels: {token: 'true'}}}}]";
    test_guide("tutorials/your-first-plugin.md", "python", "plugin.py", ACCOUNT)
}

#[test]
fn the_typescript_guide_passes() -> Result<()> {
    test_guide("typescript.md", "typescript", "plugin.ts", &format!("{ZONE}{RECORD}"))
}

#[test]
fn the_go_guide_passes() -> Result<()> {
    const SERVICE: &str = "objects: [{apiVersion: v1, kind: Service, metadata: {name: web, namespace: shop}, \
                           spec: {clusterIP: 10.96.0.9, ports: [{port: 80}]}}]";
    test_guide("go.md", "go", "plugin.go", &format!("{SERVICE}{RECORD}"))
}

#[test]
fn the_rust_guide_passes() -> Result<()> {
    const SERVICE: &str = "requests: [{object: {apiVersion: v1, kind: Service, spec: {clusterIP: None}, \
                           metadata: {name: web, namespace: shop, labels: {password: 'true'}}}}]";
    test_guide("sdk.md", "rust-handlers", "src/lib.rs", SERVICE)
}

/// Runs a built-in controller that deletes objects or manages data, with one input file.
fn test_built_in(input: &Path) -> Result<String> {
    let name = input.file_stem().context("the input has no name")?;
    let directory = name.to_string_lossy().replace('-', "_");
    let source = repository().join("plugins/builtin/controllers/src").join(directory).join("manifest.json");
    let mut manifest: Value = serde_json::from_slice(&fs::read(source)?)?;
    manifest["controller"].as_object_mut().context("not a controller")?.remove("serviceAccount");

    let project = tempfile::tempdir()?;
    let instructions = json!({ "name": "built-in", "language": "rust", "build": [], "artifact": "none" });
    fs::write(project.path().join("orlop-plugin.json"), instructions.to_string())?;
    fs::write(project.path().join("manifest.json"), manifest.to_string())?;
    fs::create_dir(project.path().join("tests"))?;
    fs::copy(input, project.path().join("tests/input.yaml"))?;

    let module = artifact("ORLOP_PLUGINS", "orlop/plugins")?.join(name).with_extension("wasm");
    let mut test = Command::new(binary()?);
    succeed(test.args(["plugin", "test", "--faults", "--module"]).arg(module).arg(project.path()))
}

#[test]
fn the_built_in_controllers_pass() -> Result<()> {
    for input in fs::read_dir(repository().join("tests/fixtures/handlers/built-in"))? {
        let report = test_built_in(&input?.path())?;
        ensure!(!report.contains(", 0 faults injected") && !report.contains("note:"), "{report}");
    }
    Ok(())
}

/// Returns the report for `NAME.py` and `NAME.yaml`, in which some scenarios fail.
fn test_fixture(name: &str) -> Result<String> {
    let project = Project::new(name, "controller", "python")?;
    let fixture = repository().join("tests/fixtures/handlers").join(name);
    fs::copy(fixture.with_extension("py"), project.path("plugin.py"))?;
    set_test(&project, name, &fs::read_to_string(fixture.with_extension("yaml"))?)?;

    let output = capture(project.command("orlop")?.args(["plugin", "test", "--faults"]))?;
    ensure!(!output.success && output.stdout.contains("faults injected"), "{output:?}");
    Ok(output.stdout)
}

#[test]
fn deletions_must_finish_and_leave_nothing() -> Result<()> {
    let output = test_fixture("deletions")?;
    let scenario = |title: &str| {
        let mut lines = output.lines().skip_while(|line| !line.contains(&format!("deletions: {title} (")));
        let verdict = lines.next().unwrap_or_default();
        lines.take_while(|line| line.starts_with(' ')).fold(verdict.to_owned(), |all, line| all + line)
    };

    let leak = "leak: the resource of POST /buckets to api";
    let blocked = "blocked deletion: things shop/a keeps the finalizer example.org/thing";
    for (title, finding, cause) in [
        (
            "scripted",
            leak,
            "a lost response at step 2 (POST /buckets to api), and a deletion before the retry",
        ),
        ("scripted", blocked, "a lost response at step 1 of the deletion (DELETE /buckets/b-1 to api)"),
        ("default", leak, "a crash at step 2 (POST /buckets to api), and a deletion before the retry"),
        ("default", blocked, "a crash at step 1 of the deletion (DELETE /buckets/id-1 to api)"),
        ("forget", "leak: the resource of PUT /buckets/a to api", "without any fault"),
        ("unowned", "leak: configmaps shop/a", "without any fault"),
    ] {
        let report = scenario(title);
        ensure!(report.contains(finding) && report.contains(cause), "{title}: {output}");
    }

    for title in ["search", "declared", "children"] {
        let report = scenario(title);
        ensure!(report.starts_with("ok") && !report.contains("note:"), "{title}: {output}");
    }
    let report = scenario("notify");
    ensure!(report.starts_with("ok") && report.contains("POST /notify to api is not checked"), "{output}");
    ensure!(!report.contains("/token"), "{output}");

    let report = scenario("reload");
    ensure!(report.starts_with("ok") && report.contains("status.reloaded is true"), "{output}");
    Ok(())
}

#[test]
fn each_wrong_controller_has_its_finding() -> Result<()> {
    let output = test_fixture("wrong")?;

    for (title, finding, cause) in [
        ("post", "repeated request: POST", "after a lost response at step 1"),
        ("regenerate", "replaced value: the key `password`", "after a crash at step 1"),
        ("status-first", "configmaps shop/a does not exist", "after an error at step 1"),
        ("assume-new", r#"status.value is "taken""#, "after a crash at step 1"),
        ("swallow", "wrong deletion: services shop/web", "after an error at step 1"),
        ("other-password", "the body of PUT /user to api: password differs", "after a crash at step 1"),
        ("guess", "unfounded request: POST", "after an error at step 1"),
        ("count", "loop: ", "without any fault"),
    ] {
        let report = output.split("FAILED").find(|report| report.contains(&format!("wrong: {title} (")));
        let report = report.with_context(|| format!("{title} passed: {output}"))?;
        ensure!(report.contains(finding) && report.contains(cause), "{report}");
    }
    Ok(())
}
