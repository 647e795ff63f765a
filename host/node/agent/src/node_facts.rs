//! Properties of the node that are read once at startup and do not change.

use crate::container::fields::PodFacts;
use crate::quantity::Resources;
use orlop_container::cri::RuntimeFeatures;
use std::net::IpAddr;

/// The node's identity, size and runtime features.
#[derive(Debug)]
pub(crate) struct NodeFacts {
    pub(crate) name: String,
    pub(crate) ip: IpAddr,
    pub(crate) allocatable: Resources,
    /// In bytes.
    pub(crate) memory_capacity: i64,
    /// The scheme of container IDs in a pod's status, such as `containerd`.
    pub(crate) runtime_name: String,
    pub(crate) features: RuntimeFeatures,
}

impl NodeFacts {
    /// Returns the inputs of the downward API for a pod with these addresses.
    pub(crate) fn for_pod(&self, pod_ips: Vec<IpAddr>) -> PodFacts {
        PodFacts { host_ip: self.ip, pod_ips, allocatable: self.allocatable.clone() }
    }
}
