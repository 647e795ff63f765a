//! A node that stops reporting and recovers: its conditions, taints and pods.

use crate::harness::{Cluster, plugin, value};
use orlop_builtin_controllers::node_lifecycle::NodeLifecycle;
use orlop_builtin_controllers::pod_garbage_collector::PodGarbageCollector;
use orlop_builtin_controllers::taint_eviction::TaintEviction;
use orlop_testkit::MemoryApi;
use orlop_types::resources::{NODES, PODS};
use serde_json::{Value, json};
use std::time::Duration;

/// Reports that a node is ready, again and again.
async fn report(api: MemoryApi, name: &'static str) {
    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    for beat in 0.. {
        ticks.tick().await;
        api.modify(&NODES, "", name, |node| node["status"] = status(beat));
    }
}

fn status(beat: u64) -> Value {
    let condition = |kind: &str| json!({"type": kind, "status": if kind == "Ready" { "True" } else { "False" }, "lastHeartbeatTime": beat.to_string()});
    let conditions = ["MemoryPressure", "DiskPressure", "PIDPressure", "Ready"].map(condition);
    json!({"conditions": conditions})
}

#[tokio::test]
async fn a_silent_node_loses_its_pods_and_comes_back() {
    let cluster = Cluster::start(vec![
        plugin::<NodeLifecycle>(
            orlop_builtin_controllers::node_lifecycle::MANIFEST,
            r#"{"nodeMonitorGracePeriodSeconds": 1}"#,
        ),
        plugin::<TaintEviction>(orlop_builtin_controllers::taint_eviction::MANIFEST, "{}"),
        plugin::<PodGarbageCollector>(orlop_builtin_controllers::pod_garbage_collector::MANIFEST, "{}"),
    ]);
    for name in ["node-1", "node-2"] {
        cluster.api.put(&NODES, json!({"metadata": {"name": name}, "status": status(0)})).unwrap();
    }
    // If all nodes are unreachable, the control plane is assumed to be partitioned and no pod is evicted.
    let other = tokio::spawn(report(cluster.api.clone(), "node-2"));
    let tolerant = json!([{"operator": "Exists"}]);
    for (name, tolerations) in [("goes", json!([])), ("stays", tolerant)] {
        let body =
            json!({"metadata": {"name": name, "namespace": "d"}, "spec": {"tolerations": tolerations}});
        cluster.api.put(&PODS, body).unwrap();
    }
    cluster
        .until("the node is unknown and tainted", || {
            let node = value(cluster.api.peek(&NODES, "", "node-1"));
            let taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
            let has = |effect: &str| {
                taints.iter().any(|t| t["key"] == "node.kubernetes.io/unreachable" && t["effect"] == effect)
            };
            has("NoExecute") && has("NoSchedule")
        })
        .await;
    cluster
        .until("the pod that does not tolerate it is gone", || cluster.api.peek(&PODS, "d", "goes").is_none())
        .await;
    cluster
        .until("the other one is not ready", || {
            value(cluster.api.peek(&PODS, "d", "stays"))["status"]["conditions"][0]["status"] == "False"
        })
        .await;
    cluster
        .until("the events are recorded", || {
            !cluster.events("TaintManagerEviction").is_empty()
                && cluster
                    .events("NodeNotReady")
                    .iter()
                    .any(|e| e["message"] == "Node node-1 status is now: NodeNotReady")
                && cluster.events("NodeNotReady").iter().any(|e| e["message"] == "Node is not ready")
                && !cluster.events("RegisteredNode").is_empty()
        })
        .await;
    let back = tokio::spawn(report(cluster.api.clone(), "node-1"));
    cluster
        .until("the node has no taints any more", || {
            value(cluster.api.peek(&NODES, "", "node-1"))["spec"]["taints"]
                .as_array()
                .is_none_or(Vec::is_empty)
        })
        .await;
    other.abort();
    back.abort();
    cluster.stop().await;
}
