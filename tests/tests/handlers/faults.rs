//! `orlop plugin test --faults`

use anyhow::{Context, Result, ensure};
use orlop_tests::author::Project;
use orlop_tests::{capture, repository};
use std::fs;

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
        ("count", "loop: ", "without any fault"),
    ] {
        let report =
            output.stdout.split("FAILED").find(|report| report.contains(&format!("wrong: {title} (")));
        let report = report.with_context(|| format!("{title} passed: {output:?}"))?;
        ensure!(report.contains(finding) && report.contains(cause), "{report}");
    }
    Ok(())
}
