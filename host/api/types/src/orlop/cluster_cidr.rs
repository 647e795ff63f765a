//! ClusterCIDR, which is cluster-scoped.

use crate::meta::v1::ObjectMeta;
use crate::resources::CLUSTER_CIDRS;
use crate::{kind, string_enum};
use serde::Deserialize;

/// A range of pod addresses that was added to a running cluster.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ClusterCidr {
    /// Standard metadata.
    pub metadata: ObjectMeta,
    /// Written by administrators.
    pub spec: ClusterCidrSpec,
    /// Written by the node-ipam controller.
    pub status: ClusterCidrStatus,
}

kind!(ClusterCidr, CLUSTER_CIDRS, metadata);

impl ClusterCidr {
    /// Returns the CIDR if pods may have addresses in it.
    #[must_use]
    pub fn active(&self) -> Option<&str> {
        (self.status.phase == Some(ClusterCidrPhase::Active)).then_some(&self.spec.ipv4)
    }
}

/// `spec`
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ClusterCidrSpec {
    /// The CIDR.
    pub ipv4: String,
}

/// `status`
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ClusterCidrStatus {
    /// `None` until the controller has seen the range.
    pub phase: Option<ClusterCidrPhase>,
    /// Why the range was rejected.
    pub message: String,
    /// The number of nodes that have a part of the range.
    pub allocated: i64,
    /// The number of nodes for which the range has room.
    pub capacity: i64,
}

string_enum! {
    /// `status.phase`
    pub enum ClusterCidrPhase {
        /// Nodes get their addresses from the range.
        Active,
        /// The range conflicts with other addresses, and has no effect.
        Rejected,
    }
}
