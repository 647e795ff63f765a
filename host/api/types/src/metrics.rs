//! The kinds of `metrics.k8s.io`, which `k8s-openapi` lacks.

use crate::meta::v1::ObjectMeta;
use crate::resources::{NODE_METRICS, POD_METRICS};
use crate::{kind, nullable};
use orlop_apimachinery::resources::ResourceList;
use serde::Deserialize;

/// What a node uses.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct NodeMetrics {
    /// It has the node's name.
    pub metadata: ObjectMeta,
    /// `cpu` and `memory`.
    #[serde(deserialize_with = "nullable")]
    pub usage: ResourceList,
}

kind!(NodeMetrics, NODE_METRICS, metadata);

/// What a pod uses.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct PodMetrics {
    /// It has the pod's namespace and name.
    pub metadata: ObjectMeta,
    /// Its running containers.
    #[serde(deserialize_with = "nullable")]
    pub containers: Vec<ContainerMetrics>,
}

kind!(PodMetrics, POD_METRICS, metadata);

/// What a container uses.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ContainerMetrics {
    /// The container's name.
    pub name: String,
    /// `cpu` and `memory`.
    #[serde(deserialize_with = "nullable")]
    pub usage: ResourceList,
}
