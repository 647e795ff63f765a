//! The recorded fields of a node. They are declared in alphabetical order, which is their order in a segment.

use orlop_types::resources::NODES;
use orlop_types::{kind, nullable};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// What a replay needs of a Node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeState {
    /// `metadata`
    #[serde(deserialize_with = "nullable")]
    pub metadata: NodeMetadata,
    /// `spec`
    #[serde(deserialize_with = "nullable")]
    pub spec: NodeSpec,
    /// `status`
    #[serde(deserialize_with = "nullable")]
    pub status: NodeStatus,
}

kind!(NodeState, NODES);

impl NodeState {
    /// The node's labels, for changing them.
    pub fn labels_mut(&mut self) -> &mut BTreeMap<String, String> {
        self.metadata.labels.get_or_insert_default()
    }

    /// The value of one label.
    #[must_use]
    pub fn label(&self, key: &str) -> Option<&str> {
        self.metadata.labels.as_ref()?.get(key).map(String::as_str)
    }
}

/// See [`NodeState`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeMetadata {
    /// They are not recorded, but the simulator takes them from a list of nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
    /// `labels`
    pub labels: Option<BTreeMap<String, String>>,
}

/// See [`NodeState`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeSpec {
    /// `taints`
    #[serde(deserialize_with = "nullable")]
    pub taints: Vec<Taint>,
    /// Whether the node is cordoned.
    #[serde(deserialize_with = "nullable")]
    pub unschedulable: bool,
}

/// A taint without the time at which it was added.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Taint {
    /// Such as `NoSchedule`.
    #[serde(deserialize_with = "nullable")]
    pub effect: String,
    /// `key`
    #[serde(deserialize_with = "nullable")]
    pub key: String,
    /// `value`
    pub value: Option<String>,
}

/// See [`NodeState`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeStatus {
    /// Quantities by resource name, as they were written.
    pub allocatable: Option<BTreeMap<String, Value>>,
    /// `declaredFeatures`
    pub declared_features: Option<Vec<String>>,
}
