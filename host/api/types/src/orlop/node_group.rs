//! NodeGroup, which is cluster-scoped.

use super::InstanceSpec;
use crate::kind;
use crate::meta::v1::ObjectMeta;
use crate::resources::NODE_GROUPS;
use orlop_apimachinery::resources::ResourceList;
use serde::Deserialize;

/// Equal instances, whose number the autoscaler decides.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct NodeGroup {
    /// Standard metadata.
    pub metadata: ObjectMeta,
    /// Written by administrators.
    pub spec: NodeGroupSpec,
    /// Written by the autoscaler.
    pub status: NodeGroupStatus,
}

kind!(NodeGroup, NODE_GROUPS, metadata);

/// `spec`
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeGroupSpec {
    /// The spec of each instance.
    pub template: InstanceSpec,
    /// What one node offers to pods.
    pub allocatable: ResourceList,
    /// The lowest number of instances.
    pub min_size: i64,
    /// The highest number of instances.
    pub max_size: i64,
    /// How long an instance may take to join.
    pub max_node_provision_seconds: Option<i64>,
    /// How long a node is not needed before it is removed.
    pub scale_down_unneeded_seconds: Option<i64>,
    /// The utilization below which a node may be removed.
    pub scale_down_utilization_percent: Option<i64>,
}

/// `status`
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct NodeGroupStatus {
    /// The number of instances.
    pub size: i64,
    /// The number of instances with a ready node.
    pub ready: i64,
    /// Why the group does not grow or shrink, or empty.
    pub message: String,
}
