//! Devices, their holders and their problems, as one user may see them.

use orlop_apimachinery::Quantity;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The response of `api/devices`: one page of each table.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct DeviceInventory {
    /// The number of devices in each state, regardless of the filter.
    pub states: BTreeMap<DeviceState, usize>,
    pub devices: Vec<Device>,
    pub extended_resources: Vec<ExtendedResource>,
    /// The number of rows on all pages of the longer table.
    pub rows: usize,
    pub problems: Vec<ProblemRow>,
    /// Includes the problems that are left out.
    pub problem_count: usize,
    /// What the user may not list, such as `ResourceSlices`.
    pub hidden: Vec<&'static str>,
    /// How long the server took.
    pub milliseconds: u128,
}

/// A problem of a pool, of a node, or of some pods of one namespace.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct ProblemRow {
    pub problem: DeviceProblem,
    /// The first of the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodReference>,
    /// The number of pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<usize>,
}

/// Identifies a pod.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct PodReference {
    pub namespace: String,
    pub name: String,
}

/// A problem with devices. Its texts start in lower case and have no full stop.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct DeviceProblem {
    /// Identifies the problem for scripts.
    pub code: String,
    /// The pod, node or pool.
    pub subject: String,
    /// What was observed.
    pub cause: String,
    /// What to do.
    pub remedy: String,
}

/// The devices that a pod has or waits for.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct PodDevices {
    pub claims: Vec<PodClaim>,
    pub devices: Vec<Device>,
    /// The number of devices that are left out.
    pub more: usize,
    /// Those of the pod's node, or of the closest nodes.
    pub extended_resources: Vec<ExtendedResource>,
    pub problem: Option<DeviceProblem>,
    pub hidden: Vec<String>,
}

/// Whether a device can be allocated.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub enum DeviceState {
    /// No claim holds it.
    Free,
    /// Claims hold shares of it.
    Shared,
    /// One claim holds all of it.
    Allocated,
    /// It has no visible holder, and only a claim that tolerates its taints can get it.
    Tainted,
    /// It has no visible holder, but cannot be allocated. A note gives the reason.
    Unavailable,
    /// It is allocated, but no longer published.
    Missing,
    /// It has no visible holder, but may have one that the user cannot see.
    #[default]
    Unknown,
    /// A state that only a newer server knows.
    #[serde(untagged)]
    #[cfg_attr(test, ts(skip))]
    Other(String),
}

impl fmt::Display for DeviceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A device that is published or allocated.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Device {
    /// The driver's name.
    pub driver: String,
    /// The pool's name.
    pub pool: String,
    /// Its name in the pool.
    pub name: String,
    /// `None` if several nodes can use it, or its ResourceSlice is missing or hidden.
    pub node: Option<String>,
    /// The DeviceClasses that select it.
    pub classes: Vec<String>,
    /// Whether it can be allocated.
    pub state: DeviceState,
    /// Its capacities, by name.
    pub capacity: BTreeMap<String, Capacity>,
    /// The visible claims that have it.
    pub holders: Vec<Holder>,
    /// Each as `key=value:effect`.
    pub taints: Vec<String>,
    /// `Healthy`, `Unhealthy` or `Unknown`. Nodes report it only in the status of a pod that uses the device.
    pub health: Option<String>,
    /// Why it is unavailable or unhealthy.
    pub notes: Vec<String>,
}

impl Device {
    /// Returns `driver/pool/device`.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{}/{}/{}", self.driver, self.pool, self.name)
    }
}

/// One capacity of a device.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Capacity {
    /// What the device has.
    #[cfg_attr(test, ts(as = "String"))]
    pub total: Quantity,
    /// What claims consume. `None` unless the device can be shared, and the user can list all claims.
    #[cfg_attr(test, ts(as = "Option<String>"))]
    pub consumed: Option<Quantity>,
}

/// A claim's use of a device.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Holder {
    /// The namespace of the claim and its pods.
    pub namespace: String,
    /// The claim's name.
    pub claim: String,
    /// The pods for which it is reserved.
    pub pods: Vec<String>,
    /// What it consumes, or `None` if it has the whole device.
    #[cfg_attr(test, ts(as = "Option<BTreeMap<String, String>>"))]
    pub share: Option<BTreeMap<String, Quantity>>,
    /// Admin access does not keep other claims from the device.
    pub admin_access: bool,
}

/// One resource of one node.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct ExtendedResource {
    /// For example `nvidia.com/gpu`.
    pub name: String,
    /// The node's name.
    pub node: String,
    /// The number of devices.
    pub capacity: i64,
    /// The number of healthy devices.
    pub allocatable: i64,
    /// `None` unless the user can list all pods.
    pub free: Option<i64>,
    /// The visible pods that have some.
    pub holders: Vec<Requester>,
}

/// A placed pod's request for an extended resource.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Requester {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The number of devices.
    pub count: i64,
}

/// A ResourceClaim of a pod.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct PodClaim {
    /// The object's name.
    pub name: String,
    /// The DeviceClasses of its requests.
    pub classes: BTreeSet<String>,
    /// Whether it has its devices.
    pub allocated: bool,
}
