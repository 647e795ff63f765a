//! `orlop plugin test --faults`

use anyhow::{Context, Result, ensure};
use orlop_tests::author::Project;
use orlop_tests::{artifact, binary, capture, repository, succeed};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

#[test]
fn the_examples_pass() -> Result<()> {
    for name in ["passwords", "config-restart", "dns-records", "certificates"] {
        let project = Project::example(name)?;
        project.plugin(&["test"])?;

        let report = project.plugin(&["test", "--faults"])?;
        ensure!(!report.contains(", 0 faults injected"), "{name}: {report}");
    }
    Ok(())
}

/// Runs a built-in controller that deletes objects or manages data, with one input file.
fn test_built_in(input: &Path) -> Result<String> {
    let name = input.file_stem().context("the input has no name")?;
    let directory = name.to_string_lossy().replace('-', "_");
    let source = repository().join("plugins/controllers/src").join(directory).join("manifest.json");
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

#[test]
fn each_wrong_controller_has_its_finding() -> Result<()> {
    let project = Project::new("wrong", "controller", "python")?;
    let fixtures = repository().join("tests/fixtures/handlers");
    fs::remove_dir_all(project.path("tests"))?;
    fs::create_dir(project.path("tests"))?;
    fs::copy(fixtures.join("wrong.py"), project.path("plugin.py"))?;
    fs::copy(fixtures.join("wrong.yaml"), project.path("tests/wrong.yaml"))?;

    let output = capture(project.command("orlop")?.args(["plugin", "test", "--faults"]))?;
    ensure!(!output.success, "{output:?}");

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
        let report =
            output.stdout.split("FAILED").find(|report| report.contains(&format!("wrong: {title} (")));
        let report = report.with_context(|| format!("{title} passed: {output:?}"))?;
        ensure!(report.contains(finding) && report.contains(cause), "{report}");
    }
    Ok(())
}
