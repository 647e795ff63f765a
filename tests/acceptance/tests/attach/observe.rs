//! `orlop attach observe` with a read-only ServiceAccount, and `orlop simulate` on its file.

use anyhow::{Result, ensure};
use orlop_tests::attach::{Cluster, NAMESPACE, Parts, Process};
use orlop_tests::eventually;
use serde_json::{Value, json};

const OBSERVE: [&str; 3] = ["attach", "observe", "cluster.history"];

/// Each pod fills a node.
fn run_pod(c: &Cluster, name: &str) -> Result<()> {
    let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": "3"}}});
    c.create(
        "/api/v1/namespaces/default/pods",
        &json!({"metadata": {"name": name}, "spec": {"containers": [container]}}),
    )?;
    eventually("the pod to be bound", || {
        let pod = c.get(&format!("/api/v1/namespaces/default/pods/{name}"))?;
        Ok(pod["spec"]["nodeName"].is_string().then_some(()))
    })
}

fn wait_for_starts(observer: &Process, count: usize) -> Result<()> {
    eventually("the recording to start", || {
        Ok((observer.log()?.matches("nodes=3").count() >= count).then_some(()))
    })
}

#[test]
fn a_recording_survives_a_kill_and_shows_the_effect_of_fewer_nodes() -> Result<()> {
    let c = Cluster::start(Parts::Scheduler)?;
    c.service_account("default", "default")?;
    let reader = c.service_account(NAMESPACE, "orlop")?;
    let refused = reader.try_orlop(&OBSERVE)?;
    ensure!(!refused.success && refused.stderr.contains("poddisruptionbudgets"), "{}", refused.stderr);

    c.apply(&c.orlop(&["attach", "permissions", "--observe"])?)?;
    for name in ["a", "b", "c"] {
        c.add_node(name, &json!({}))?;
    }
    run_pod(&c, "before")?;

    let mut observer = c.spawn(&reader, &OBSERVE)?;
    wait_for_starts(&observer, 1)?;
    let mut second = c.spawn(&reader, &OBSERVE)?;
    ensure!(!second.wait()?.success() && second.log()?.contains("another process"), "{}", second.log()?);

    run_pod(&c, "unwritten")?;
    observer.restart()?;
    wait_for_starts(&observer, 2)?;
    run_pod(&c, "after")?;

    eventually("the file to have all pods while it is recorded", || {
        let output = c.orlop(&["simulate", "cluster.history", "--remove-nodes", "2", "-o", "json"])?;
        let report: Value = serde_json::from_str(&output)?;
        let unstarted =
            [0, 1, 2].map(|at| report["variants"][at]["runs"][0]["jobs"]["neverStarted"].as_u64());
        Ok((unstarted == [Some(0), Some(0), Some(2)]).then_some(()))
    })?;

    observer.stop()?;
    let log = observer.log()?;
    ensure!(log.contains("Gaps: 1,") && log.contains("Pods: 3. Nodes: 3."), "{log}");
    Ok(())
}
