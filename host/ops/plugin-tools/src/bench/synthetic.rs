//! Generates many nodes from the few in a golden test.

use crate::golden::SchedulerInput;
use orlop_apimachinery::patch::merge_patch;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

/// A view of a node.
#[derive(Deserialize)]
struct Node {
    status: NodeStatus,
}

#[derive(Deserialize)]
struct NodeStatus {
    allocatable: Option<IgnoredAny>,
}

/// Repeats the nodes of `input` under new names until there are `count`. Adds what a real node has and the input omits:
/// capacity, a hostname and one of three zones.
pub(super) fn multiply(mut input: SchedulerInput, count: u32) -> SchedulerInput {
    if input.nodes.is_empty() {
        input.nodes.push(json!({}));
    }
    input.nodes = (0..count).zip(input.nodes.iter().cycle()).map(|(i, model)| node(i, model)).collect();

    // The placed pods are assigned round-robin, one to each node.
    input.placed =
        (0..count).zip(input.placed.iter().cycle()).map(|(i, model)| placed_pod(i, model)).collect();

    // One instance of the plugin is measured, so all pods use one profile.
    for pod in &mut input.pods {
        merge_patch(pod, &json!({ "spec": { "schedulerName": "default-scheduler" } }));
    }
    input.moves.clear();
    input
}

fn node(number: u32, model: &Value) -> Value {
    let zone = ["z1", "z2", "z3"][(number % 3) as usize];
    let labels = json!({ "topology.kubernetes.io/region": "r1", "topology.kubernetes.io/zone": zone });
    let mut node = json!({ "metadata": { "labels": labels } });
    merge_patch(&mut node, model);

    let name = format!("node-{number:05}");
    merge_patch(
        &mut node,
        &json!({ "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name } } }),
    );

    if !Node::deserialize(model).is_ok_and(|model| model.status.allocatable.is_some()) {
        let allocatable =
            json!({ "cpu": "32", "memory": "128Gi", "ephemeral-storage": "500Gi", "pods": "110" });
        merge_patch(&mut node, &json!({ "status": { "allocatable": allocatable } }));
    }
    node
}

fn placed_pod(number: u32, model: &Value) -> Value {
    let name = format!("placed-{number:05}");
    let node = format!("node-{number:05}");

    let mut pod = model.clone();
    merge_patch(
        &mut pod,
        &json!({ "metadata": { "name": name, "uid": name }, "spec": { "nodeName": node } }),
    );
    pod
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_nodes_keep_the_labels_of_their_model() {
        let input = json!({ "nodes": [{ "metadata": { "name": "a", "labels": { "x": "1" } } }, { "metadata": { "name": "b" } }],
            "placed": [{ "metadata": { "name": "p" }, "spec": { "nodeName": "a" } }] });
        let many = multiply(serde_json::from_value(input).unwrap(), 5);
        assert_eq!(many.nodes.len(), 5);
        assert_eq!(many.nodes[4]["metadata"]["name"], "node-00004");
        assert_eq!(many.nodes[4]["metadata"]["labels"]["x"], "1");
        assert_eq!(many.nodes[3]["metadata"]["labels"]["x"], Value::Null);
        assert_eq!(many.placed[3]["spec"]["nodeName"], "node-00003");
        assert_eq!(multiply(SchedulerInput::default(), 2).nodes[1]["metadata"]["name"], "node-00001");
    }
}
