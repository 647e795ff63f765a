//! ClusterCIDR objects, which add pod address ranges to a running cluster.

use serde_json::Value;

/// The `status.phase` of a ClusterCIDR that the node-ipam controller has accepted.
pub const ACTIVE: &str = "Active";
/// The `status.phase` of a ClusterCIDR that conflicts with other addresses. It has no effect.
pub const REJECTED: &str = "Rejected";

/// Returns the CIDR of a ClusterCIDR if pods may have addresses in it.
#[must_use]
pub fn active(object: &Value) -> Option<&str> {
    object["spec"]["ipv4"].as_str().filter(|_| object["status"]["phase"] == ACTIVE)
}
