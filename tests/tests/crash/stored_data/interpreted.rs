//! The one-file plugins in the data directory of b2a961a0, which run on that release's interpreters.

use anyhow::{Result, ensure};
use orlop_tests::{Cluster, eventually};

pub(super) fn policies_deny(c: &Cluster) -> Result<()> {
    let create =
        |args: &[&str]| c.try_kubectl(&[&["-n", "checked", "run", "--dry-run=server"], args].concat());

    for (plugin, args, denial) in [
        ("owners", ["a", "--image=app:1", "--labels=app=a"], "the label owner is required"),
        ("names", ["test", "--image=app:1", "--labels=owner=a"], "the name test is reserved"),
        ("no-latest", ["a", "--image=app", "--labels=owner=a"], "a tag other than latest"),
    ] {
        c.wait_for(&["plugin", plugin], "{.status.state} {.status.activeRevision}", "Active 1")?;
        eventually(denial, || Ok(create(&args)?.stderr.contains(denial).then_some(())))?;
    }

    let allowed = create(&["a", "--image=app:1", "--labels=owner=a"])?;
    ensure!(allowed.success, "{}", allowed.stderr);
    Ok(())
}

/// The TypeScript rule `zone` needs a node's label to equal the pod's annotation.
pub(super) fn rule_decides(c: &Cluster) -> Result<()> {
    let run = "-n kept run south --image=busybox --image-pull-policy=Never --annotations=zone=south -- true";
    c.kubectl(&run.split(' ').collect::<Vec<_>>())?;
    eventually("the rule to reject the node", || {
        let message = c.jsonpath(&["-n", "kept", "pod/south"], "{.status.conditions[0].message}")?;
        Ok(message.contains("1 node(s) were not in the zone south").then_some(()))
    })?;

    let picky = ["-n", "kept", "pod/picky"];
    ensure!(c.jsonpath(&picky, "{.status.phase}")? == "Pending");
    c.kubectl(&["label", "node/node-1", "zone=north"])?;
    c.wait_for(&picky, "{.status.phase}", "Succeeded")
}

/// The Python controller `papers` gives each Boat a ConfigMap.
pub(super) fn controller_updates_its_child(c: &Cluster) -> Result<()> {
    let child = ["-n", "kept", "configmap/papers-one"];
    c.kubectl(&["-n", "kept", "patch", "boat/one", "--type=merge", r#"--patch={"spec": {"length": 4}}"#])?;
    c.wait_for(&child, "{.data.length} {.data.port}", "4 Bergen")?;

    ensure!(
        c.jsonpath(&child, "{.metadata.uid}")? == "81b0c543-ec56-4a52-adbd-1fabf91d68d4",
        "the child was replaced"
    );
    Ok(())
}
