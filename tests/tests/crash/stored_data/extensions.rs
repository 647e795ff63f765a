//! The plugins in the data directory of 784e278a, which that release built with its own SDKs.

use anyhow::{Result, ensure};
use orlop_tests::{Cluster, Output, eventually};

const PAPERS_ONE: [&str; 3] = ["-n", "kept", "configmap/papers-one"];
const PAPERS_TWO: [&str; 3] = ["-n", "kept", "configmap/papers-two"];

/// The Python rule `level` needs a node's label to be at least the pod's annotation.
pub(super) fn rule_decides(c: &Cluster) -> Result<()> {
    let run = "-n kept run pickier --image=busybox --image-pull-policy=Never --annotations=level=4 -- true";
    c.kubectl(&run.split(' ').collect::<Vec<_>>())?;

    let pickier = ["-n", "kept", "pod/pickier"];
    eventually("the rule to reject the node", || {
        let message = c.jsonpath(&pickier, "{.status.conditions[0].message}")?;
        Ok(message.contains("1 node(s) didn't have level of 4").then_some(()))
    })?;

    let picky = ["-n", "kept", "pod/picky"];
    ensure!(c.jsonpath(&picky, "{.status.phase}")? == "Pending");
    c.kubectl(&["label", "--overwrite", "node/node-1", "level=3"])?;
    c.wait_for(&picky, "{.status.phase}", "Succeeded")?;

    ensure!(c.jsonpath(&pickier, "{.status.conditions[0].reason}")? == "Unschedulable");
    Ok(())
}

/// Revision 1 of the Rego policy allows `old.example.org`, and its shadow does not.
pub(super) fn rollout_continues(c: &Cluster) -> Result<()> {
    let plugin = ["plugin/registries"];
    let state = "{.status.state} {.status.activeRevision} {.status.candidateRevision}";
    c.wait_for(&plugin, state, "Shadow 1 2")?;

    ensure!(!create_pod(c, "other")?.success);
    let allowed = create_pod(c, "old")?;
    ensure!(allowed.success, "{}", allowed.stderr);

    // The key of the new pod tells this comparison from those that are stored.
    let difference = "{.status.shadow.examples[?(@.key=='create pods/checked/old')].active}";
    c.wait_for(&plugin, difference, "allowed")?;

    c.plugin("promote registries", 0, "is active")?;
    c.wait_for(&plugin, state, "Active 2 ")?;

    let denied = create_pod(c, "old")?;
    ensure!(denied.stderr.contains("[our-registry] the image old.example.org/app"), "{denied:?}");
    Ok(())
}

fn create_pod(c: &Cluster, name: &str) -> Result<Output> {
    let image = format!("--image={name}.example.org/app");
    c.try_kubectl(&["-n", "checked", "run", name, "--dry-run=server", &image])
}

/// The controller `boats` is pinned to revision 1, whose port is Bergen. The port in its spec is Cadiz.
pub(super) fn pin_holds(c: &Cluster) -> Result<()> {
    let papers = "{.data.length} {.data.port}";
    c.kubectl(&["-n", "kept", "patch", "boat/one", "--type=merge", r#"--patch={"spec": {"length": 4}}"#])?;
    c.wait_for(&PAPERS_ONE, papers, "4 Bergen")?;
    c.wait_for(&["plugin/boats"], "{.status.state} {.spec.revision} {.status.activeRevision}", "Active 1 1")?;

    c.plugin("rollback boats --undo", 0, "is active")?;
    c.wait_for(&PAPERS_ONE, papers, "4 Cadiz")
}

pub(super) fn children_stay_and_finalizer_runs(c: &Cluster) -> Result<()> {
    for (child, uid) in [
        (PAPERS_ONE, "574f9f61-d369-405c-9fda-80011bc596f8"),
        (PAPERS_TWO, "84e8a4c2-f843-44a2-b208-f5950120cfab"),
    ] {
        ensure!(c.jsonpath(&child, "{.metadata.uid}")? == uid, "{child:?} was replaced");
    }

    c.kubectl(&["-n", "kept", "delete", "boat/two", "--timeout=60s"])?;
    ensure!(c.jsonpath(&["configmap/sold-two"], "{.data.length}")? == "5");
    c.kubectl(&["-n", "kept", "wait", "--for=delete", "configmap/papers-two", "--timeout=60s"]).map(drop)
}
