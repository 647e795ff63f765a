//! `orlop queue cancel --me`

use anyhow::{Result, ensure};
use orlop_tests::{Cluster, eventually};
use serde_json::{Value, json};

/// It fits no node, because a simulated one would finish it at once.
fn pod_spec(restart_policy: &str) -> Value {
    let containers = json!([{"name": "c", "image": "busybox"}]);
    json!({"restartPolicy": restart_policy, "nodeSelector": {"absent": "true"}, "containers": containers})
}

fn job(metadata: &Value) -> String {
    let spec = json!({"template": {"spec": pod_spec("Never")}});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec}).to_string()
}

#[test]
fn one_command_cancels_all_jobs_of_the_user_and_no_others() -> Result<()> {
    let cluster = Cluster::dev(&[])?;
    let labels = json!({"orlop.dev/queue": "lab"});
    let queue = json!({"apiVersion": "orlop.dev/v1", "kind": "BatchQueue", "metadata": {"name": "lab"}, "spec": {"namespaces": ["default"]}});
    cluster.apply(&queue.to_string())?;
    ensure!(cluster.try_orlop(&["queue", "cancel", "--me"])?.success);

    let file = cluster.dir().join("foreign.json");
    std::fs::write(&file, job(&json!({"name": "foreign", "labels": labels})))?;
    cluster.kubectl(&["create", "--as=bob", "--as-group=system:masters", "-f", &file.to_string_lossy()])?;
    cluster.apply(&job(&json!({"name": "unqueued"})))?;

    // Deleting this owner needs a confirmation, so one cancellation fails.
    let spec = json!({
        "selector": {"matchLabels": {"app": "custom"}},
        "template": {"metadata": {"labels": {"app": "custom"}}, "spec": pod_spec("Always")},
    });
    let metadata = json!({"name": "custom", "labels": labels});
    cluster.apply(
        &json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": metadata, "spec": spec})
            .to_string(),
    )?;
    eventually("the pod is in the queue", || {
        Ok(cluster.orlop(&["queue", "list"])?.contains("custom").then_some(()))
    })?;

    cluster.apply(&job(&json!({"name": "first", "labels": labels})))?;
    let annotations = json!({"orlop.dev/dependencies": "afterany:first"});
    cluster.apply(&job(&json!({"name": "second", "labels": labels, "annotations": annotations})))?;

    for arguments in [&["queue", "cancel"][..], &["queue", "cancel", "--me", "first"]] {
        ensure!(!cluster.try_orlop(arguments)?.success, "{arguments:?}");
    }

    let output = cluster.try_orlop(&["queue", "cancel", "--me"])?;
    ensure!(!output.success && output.stderr.contains("pass --yes"), "{}", output.stderr);
    let deleted: Vec<&str> = output.stdout.lines().filter_map(|line| line.rsplit(' ').next()).collect();
    assert_eq!(deleted, ["Job/second", "Job/first"]);

    ensure!(cluster.orlop(&["queue", "cancel", "--me", "--yes"])?.contains("deleted ReplicaSet/custom"));
    assert_eq!(cluster.jsonpath(&["jobs"], "{.items[*].metadata.name}")?, "foreign unqueued");
    Ok(())
}
