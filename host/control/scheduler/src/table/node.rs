//! The parts of a Node object that the table stores.

use crate::resources::AmountList;
use orlop_client::ingress_status::{self, IngressStatus};
use orlop_types::resources::NODES;
use orlop_types::{Decode, kind, nullable};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The properties of one node, before interning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "NodeView")]
pub struct NodeFacts {
    /// Milli-CPU, bytes of memory, bytes of ephemeral storage, pods.
    pub allocatable: [i64; 4],
    /// Other resources with their units.
    pub extended: Vec<(String, i64)>,
    /// `key=value`
    pub labels: Vec<String>,
    /// JSON array of key, value and effect, sorted.
    pub taints: String,
    /// `region/zone`, empty without either label.
    pub zone: String,
    /// `spec.unschedulable`
    pub unschedulable: bool,
    /// Each name of each image, with its size in bytes.
    pub images: Vec<(String, u64)>,
    /// `status.declaredFeatures`
    pub features: Vec<String>,
    /// The TCP host ports that its built-in ingress controller occupies.
    pub ingress_ports: Vec<u16>,
}

kind!(NodeFacts, NODES);

impl NodeFacts {
    /// Reads a parsed Node.
    ///
    /// # Errors
    /// If a field has the wrong type.
    pub fn from_value(node: &Value) -> Result<Self, serde_json::Error> {
        Self::from_manifest(node)
    }
}

impl From<NodeView> for NodeFacts {
    fn from(NodeView { metadata, spec, status }: NodeView) -> Self {
        let mut allocatable = [0; 4];
        let mut extended = Vec::new();
        for (name, units) in status.allocatable.0 {
            match name.as_str() {
                "cpu" => allocatable[0] = units,
                "memory" => allocatable[1] = units,
                "ephemeral-storage" => allocatable[2] = units,
                "pods" => allocatable[3] = units,
                _ => extended.push((name, units)),
            }
        }

        let label = |key: &str| metadata.labels.get(key).map_or("", String::as_str);
        let zone = match (label("topology.kubernetes.io/region"), label("topology.kubernetes.io/zone")) {
            ("", "") => String::new(),
            (region, zone) => format!("{region}/{zone}"),
        };

        let mut taints = spec.taints;
        taints.sort();
        let taints = taints.iter().map(|it| json!({"key": it.key, "value": it.value, "effect": it.effect}));

        let names = |Image { names, size_bytes }| {
            names.into_iter().map(move |name| (name, size_bytes.try_into().unwrap_or(0)))
        };
        let ingress = IngressStatus::parse(
            metadata.annotations.get(ingress_status::ANNOTATION).map(String::as_str),
            status.node_info.kubelet_version.as_deref(),
        );

        Self {
            allocatable,
            extended,
            labels: metadata.labels.iter().map(|(key, value)| format!("{key}={value}")).collect(),
            taints: taints.collect::<Value>().to_string(),
            zone,
            unschedulable: spec.unschedulable,
            images: status.images.into_iter().flat_map(names).collect(),
            features: status.declared_features,
            ingress_ports: ingress.into_iter().flat_map(|ingress| ingress.reserved).collect(),
        }
    }
}

/// The same fields as a Node has them.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeView {
    #[serde(deserialize_with = "nullable")]
    metadata: Metadata,
    #[serde(deserialize_with = "nullable")]
    spec: Spec,
    #[serde(deserialize_with = "nullable")]
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    #[serde(deserialize_with = "nullable")]
    labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable")]
    annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    #[serde(deserialize_with = "nullable")]
    taints: Vec<Taint>,
    #[serde(deserialize_with = "nullable")]
    unschedulable: bool,
}

#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(default)]
struct Taint {
    #[serde(deserialize_with = "nullable")]
    key: String,
    #[serde(deserialize_with = "nullable")]
    value: String,
    #[serde(deserialize_with = "nullable")]
    effect: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    #[serde(deserialize_with = "nullable")]
    allocatable: AmountList,
    #[serde(deserialize_with = "nullable")]
    declared_features: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    images: Vec<Image>,
    #[serde(deserialize_with = "nullable")]
    node_info: NodeInfo,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Image {
    #[serde(deserialize_with = "nullable")]
    names: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    size_bytes: i64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeInfo {
    kubelet_version: Option<String>,
}
