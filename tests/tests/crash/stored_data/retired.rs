//! The controller `passwords` in the data directory of c972697d, which was built for a retired world.

use anyhow::{Result, ensure};
use orlop_tests::author::{Project, configure};
use orlop_tests::{Cluster, eventually, succeed};

const PLUGIN: [&str; 1] = ["plugin/passwords"];

/// Builds today's version of the controller.
pub(super) fn rebuild_controller() -> Result<Project> {
    let project = Project::example("passwords")?;
    project.plugin(&["build"])?;
    Ok(project)
}

pub(super) fn controller_keeps_its_children(c: &Cluster, rebuilt: &Project) -> Result<()> {
    let secrets = || c.jsonpath(&["-n", "kept", "secrets"], "{.items[*].metadata.uid} {.items[*].data}");
    let stored = secrets()?;

    refusal_is_reported(c)?;
    ensure!(password_is_the_original(c)?);

    let patch = r#"--patch={"spec": {"length": 21}}"#;
    c.kubectl(&["-n", "kept", "patch", "password/database", "--type=merge", patch])?;

    let mut apply = c.command("orlop");
    apply.args(["plugin", "apply", "--grant"]).arg(rebuilt.dir());
    succeed(configure(&mut apply)?)?;

    let ready = "{.status.conditions[0].observedGeneration} {.status.conditions[0].status}";
    c.wait_for(&["-n", "kept", "password/database"], ready, "2 True")?;
    ensure!(password_is_the_original(c)? && secrets()? == stored);

    c.plugin("rollback passwords", 2, "which this release no longer runs")?;
    c.wait_for(&PLUGIN, "{.spec.revision}{.status.state} {.status.activeRevision}", "Active 2")
}

fn refusal_is_reported(c: &Cluster) -> Result<()> {
    let state = "{.status.state} {.status.conditions[0].reason} {.status.activeRevision}";
    c.wait_for(&PLUGIN, state, "Refused RetiredWorld 1")?;

    eventually("the Event", || {
        let refusals =
            c.jsonpath(&["events", "-A", "--field-selector=reason=PluginRefused"], "{..message}")?;
        Ok(refusals.contains("`orlop plugin upgrade`").then_some(()))
    })?;

    let doctor = c.try_orlop(&["doctor"])?;
    ensure!(!doctor.success && doctor.stdout.contains("plugin-retired"), "{doctor:?}");
    Ok(())
}

fn password_is_the_original(c: &Cluster) -> Result<bool> {
    let password = |object| c.jsonpath(&["-n", "kept", object], "{.data.password}");
    Ok(password("secret/database")? == password("configmap/expected")?)
}
