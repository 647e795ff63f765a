//! A Node that can be edited and written back: each struct keeps the fields that it does not name.

use orlop_types::core::v1::{NodeAddress, NodeCondition, Taint};
use orlop_types::resources::NODES;
use orlop_types::{kind, nullable};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// Labels or annotations.
pub(crate) type Strings = BTreeMap<String, String>;
/// Quantities by resource name. A scenario can write them as numbers.
pub(crate) type Resources = BTreeMap<String, Value>;

/// A stored Node, or a template for one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeDraft {
    #[serde(deserialize_with = "nullable")]
    pub(crate) metadata: Metadata,
    #[serde(deserialize_with = "nullable")]
    pub(crate) spec: Spec,
    #[serde(deserialize_with = "nullable")]
    pub(crate) status: Status,
    #[serde(flatten)]
    other: Map<String, Value>,
}

kind!(NodeDraft, NODES);

impl NodeDraft {
    pub(crate) fn new(name: &str) -> Self {
        let other =
            [("apiVersion", "v1"), ("kind", "Node")].map(|(key, value)| (key.to_owned(), value.into()));
        let metadata = Metadata { name: name.to_owned(), ..Metadata::default() };
        Self { metadata, other: Map::from_iter(other), ..Self::default() }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resource_version: Option<String>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) labels: Strings,
    #[serde(deserialize_with = "nullable")]
    pub(crate) annotations: Strings,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Spec {
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub(crate) taints: Vec<Taint>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    #[serde(deserialize_with = "nullable")]
    pub(crate) addresses: Vec<NodeAddress>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) allocatable: Resources,
    #[serde(deserialize_with = "nullable")]
    pub(crate) capacity: Resources,
    #[serde(deserialize_with = "nullable")]
    pub(crate) conditions: Vec<NodeCondition>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) declared_features: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) node_info: NodeInfo,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct NodeInfo {
    pub(crate) architecture: String,
    pub(crate) operating_system: String,
    pub(crate) os_image: String,
    pub(crate) container_runtime_version: String,
    pub(crate) kubelet_version: String,
    #[serde(flatten)]
    other: Map<String, Value>,
}
