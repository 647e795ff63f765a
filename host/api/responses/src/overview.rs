//! Counts of objects by state, and the allocated resources of nodes.

use serde::Serialize;
use std::collections::BTreeMap;

/// The response of `api/overview`, by resource. A resource is null while it is being counted, and absent if the user
/// cannot list it.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct ObjectCounts(pub BTreeMap<String, Option<StateCounts>>);

/// The objects of one resource.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct StateCounts {
    /// The number of objects in each state.
    pub states: BTreeMap<&'static str, u64>,
    /// The number of unhealthy objects.
    pub troubled: usize,
    /// The first of them.
    pub troubles: Vec<UnhealthyObject>,
}

/// An object and its problem.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct UnhealthyObject {
    pub namespace: String,
    pub name: String,
    pub why: String,
}

/// The response of `api/overview?nodes=NAMES`, which is null while the server is counting.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Allocation {
    /// The sums over all nodes.
    pub total: NodeAllocation,
    /// The selected nodes, by name.
    pub nodes: BTreeMap<String, NodeAllocation>,
    /// Whether the user can list all pods. Otherwise there are no requests or limits.
    pub sees_pods: bool,
}

/// Amounts by resource name, in cores, bytes and units.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct NodeAllocation {
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub allocatable: BTreeMap<String, f64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub requests: BTreeMap<String, f64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, f64>,
}
