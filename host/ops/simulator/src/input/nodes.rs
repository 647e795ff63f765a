//! Files that list nodes: a scenario's `nodes`, the output of `kubectl get nodes`, or Alibaba's node list.

use super::scenario::NodeGroup;
use super::{InputError, alibaba, table};
use crate::workload::{MAX_NODES, NodeEvent};
use orlop_apimachinery::json::{items, text};
use orlop_scheduler::resources::{Amounts, amounts};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub(super) fn parse(file: &str) -> Result<Vec<NodeEvent>, InputError> {
    #[derive(Deserialize)]
    struct Groups {
        nodes: Vec<NodeGroup>,
    }
    let nodes = if table::has_column(file, "cpu_milli") {
        alibaba::nodes(file)?
    } else {
        let value: Value = orlop_yaml::from_str(file).map_err(InputError::new)?;
        if value["items"].is_array() {
            items(&value["items"]).map(from_object).collect::<Result<_, _>>()?
        } else if value["kind"] == "Node" {
            vec![from_object(&value)?]
        } else if value.get("nodes").is_some() {
            NodeGroup::expand(&orlop_yaml::from_str::<Groups>(file).map_err(InputError::new)?.nodes)?
        } else {
            return Err(InputError::new(
                "expected YAML with a list `nodes`, the output of `kubectl get nodes -o yaml`, or Alibaba's node list",
            ));
        }
    };
    check(&nodes)?;
    Ok(nodes)
}

fn from_object(node: &Value) -> Result<NodeEvent, InputError> {
    let name = text(&node["metadata"]["name"]);
    if name.is_empty() || !node["status"]["allocatable"].is_object() {
        return Err(InputError::new(format!(
            "the item {name:?} is not a Node with a name and status.allocatable"
        )));
    }
    let mut kept = orlop_history::reduce::node(node);
    kept["metadata"]["annotations"] = node["metadata"].get("annotations").cloned().unwrap_or(json!({}));
    Ok(NodeEvent { at: 0, name: name.to_owned(), node: Some(kept) })
}

/// Rejects an empty or huge cluster, and repeated names.
pub(super) fn check(nodes: &[NodeEvent]) -> Result<(), InputError> {
    if nodes.is_empty() || nodes.len() > MAX_NODES {
        return Err(InputError::new(format!("there are {} nodes; expected 1 to {MAX_NODES}", nodes.len())));
    }
    let mut names = BTreeSet::new();
    match nodes.iter().find(|node| !names.insert(&node.name)) {
        Some(node) => Err(InputError::new(format!("two nodes are named {:?}", node.name))),
        None => Ok(()),
    }
}

/// Returns what each node offers.
pub(super) fn allocatable(nodes: &[NodeEvent]) -> impl Iterator<Item = Amounts> {
    nodes.iter().filter_map(|event| Some(amounts(event.node.as_ref()?.pointer("/status/allocatable"))))
}

/// Returns the largest amount of a resource that one node offers.
pub(super) fn largest(nodes: &[NodeEvent], resource: &str) -> i64 {
    allocatable(nodes).filter_map(|amounts| amounts.get(resource).copied()).max().unwrap_or(0)
}
