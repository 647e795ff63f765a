//! Files that list nodes: a scenario's `nodes`, the output of `kubectl get nodes`, or Alibaba's node list.

use super::scenario::NodeGroup;
use super::{InputError, alibaba, table};
use crate::workload::{MAX_NODES, NodeEvent, offered};
use orlop_history::node::NodeState;
use orlop_scheduler::resources::Amounts;
use orlop_types::{Decode, nullable};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::collections::BTreeSet;

/// The fields that tell the YAML formats apart.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Document {
    kind: Value,
    items: Value,
    nodes: Option<IgnoredAny>,
}

/// An item of a list of nodes.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Item {
    #[serde(deserialize_with = "nullable")]
    metadata: Name,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Name {
    #[serde(deserialize_with = "nullable")]
    name: String,
}

pub(super) fn parse(file: &str) -> Result<Vec<NodeEvent>, InputError> {
    #[derive(Deserialize)]
    struct Groups {
        nodes: Vec<NodeGroup>,
    }
    let nodes = if table::has_column(file, "cpu_milli") {
        alibaba::nodes(file)?
    } else {
        let value: Value = orlop_yaml::from_str(file).map_err(InputError::new)?;
        let document = match value.is_object() {
            true => Document::deserialize(&value).map_err(InputError::new)?,
            false => Document::default(),
        };
        if let Value::Array(items) = &document.items {
            items.iter().map(from_object).collect::<Result<_, _>>()?
        } else if document.kind == "Node" {
            vec![from_object(&value)?]
        } else if document.nodes.is_some() {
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
    let name = Item::deserialize(node)
        .map_err(|error| InputError::new(format!("an item is not a Node: {error}")))?
        .metadata
        .name;
    let mut state = NodeState::from_manifest(node)
        .map_err(|error| InputError::new(format!("the node {name:?} is invalid: {error}")))?;
    if name.is_empty() || state.status.allocatable.is_none() {
        return Err(InputError::new(format!(
            "the item {name:?} is not a Node with a name and status.allocatable"
        )));
    }

    state.metadata.annotations.get_or_insert_default();
    Ok(NodeEvent { at: 0, name, node: Some(state) })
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
    nodes.iter().filter_map(|event| event.node.as_ref().map(offered))
}

/// Returns the largest amount of a resource that one node offers.
pub(super) fn largest(nodes: &[NodeEvent], resource: &str) -> i64 {
    allocatable(nodes).filter_map(|amounts| amounts.get(resource).copied()).max().unwrap_or(0)
}
