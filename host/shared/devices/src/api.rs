//! The parts of `resource.k8s.io/v1` that allocation uses. Types and fields have upstream's names and meanings.

use crate::selectors::Verdicts;
use crate::{FINALIZER, MAX_RESULTS};
use orlop_apimachinery::{NodeSelector, Quantity};
pub use orlop_cel::device::Attribute;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Quantities by the name of a capacity.
pub type Quantities = BTreeMap<String, Quantity>;

fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// The `spec` of a ResourceSlice.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ResourceSliceSpec {
    pub driver: String,
    pub pool: ResourcePool,
    pub node_name: String,
    pub node_selector: Option<Box<DeviceNodeSelector>>,
    pub all_nodes: bool,
    pub per_device_node_selection: bool,
    pub devices: Vec<Device>,
    pub shared_counters: Vec<CounterSet>,
    /// See [`Self::unreadable`].
    #[serde(skip)]
    pub(crate) error: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ResourcePool {
    pub name: String,
    pub generation: i64,
    pub resource_slice_count: i64,
}

/// A NodeSelector with its JSON form. One that cannot be parsed selects no node.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(from = "Value", into = "Value")]
pub struct DeviceNodeSelector {
    pub selector: NodeSelector,
    pub json: Value,
}

impl From<Value> for DeviceNodeSelector {
    fn from(json: Value) -> Self {
        Self { selector: NodeSelector::from_value(&json).unwrap_or_default(), json }
    }
}

impl From<DeviceNodeSelector> for Value {
    fn from(selector: DeviceNodeSelector) -> Self {
        selector.json
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Device {
    pub name: String,
    pub attributes: BTreeMap<String, Attribute>,
    pub capacity: BTreeMap<String, DeviceCapacity>,
    pub consumes_counters: Vec<CounterSet>,
    pub node_name: String,
    pub node_selector: Option<Box<DeviceNodeSelector>>,
    pub all_nodes: bool,
    pub taints: Vec<Value>,
    pub binds_to_node: bool,
    pub binding_conditions: Vec<String>,
    pub binding_failure_conditions: Vec<String>,
    pub allow_multiple_allocations: bool,
    #[serde(skip)]
    pub(crate) verdicts: Verdicts,
}

impl Device {
    /// Looks up an attribute by its full name. A device may leave out the domain if that is its driver's name.
    #[must_use]
    pub fn attribute(&self, driver: &str, name: &str) -> Option<&Attribute> {
        self.attributes
            .get(name)
            .or_else(|| self.attributes.get(name.strip_prefix(driver)?.strip_prefix('/')?))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeviceCapacity {
    pub value: Quantity,
    pub request_policy: Option<Box<CapacityRequestPolicy>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CapacityRequestPolicy {
    pub default: Option<Quantity>,
    pub valid_values: Vec<Quantity>,
    pub valid_range: Option<CapacityRequestPolicyRange>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct CapacityRequestPolicyRange {
    pub min: Quantity,
    pub max: Option<Quantity>,
    pub step: Option<Quantity>,
}

/// The counters that a pool offers, or that a device consumes.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct CounterSet {
    #[serde(alias = "counterSet")]
    pub name: String,
    pub counters: BTreeMap<String, Counter>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Counter {
    pub value: Quantity,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct DeviceClass {
    pub metadata: Metadata,
    pub spec: DeviceClassSpec,
    /// See [`Self::unreadable`].
    #[serde(skip)]
    pub(crate) error: Option<String>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeviceClassSpec {
    pub selectors: Vec<DeviceSelector>,
    pub config: Vec<DeviceConfiguration>,
    pub extended_resource_name: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct DeviceSelector {
    pub cel: CelDeviceSelector,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct CelDeviceSelector {
    pub expression: String,
}

/// Parameters for a driver, in a class, a claim or an allocation.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub struct DeviceConfiguration {
    pub source: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<String>,
    pub opaque: Value,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    pub uid: String,
    #[serde(deserialize_with = "nullable")]
    pub creation_timestamp: String,
    pub deletion_timestamp: Option<String>,
    pub finalizers: Vec<String>,
    pub owner_references: Vec<OwnerReference>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct OwnerReference {
    pub uid: String,
    pub controller: bool,
}

/// A ResourceClaim without its `spec`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ResourceClaim {
    pub metadata: Metadata,
    pub status: ResourceClaimStatus,
    /// Why no pod can use it: see [`Self::unreadable`].
    #[serde(skip)]
    pub error: Option<String>,
}

impl ResourceClaim {
    /// Whether it has the [`FINALIZER`].
    #[must_use]
    pub fn is_protected(&self) -> bool {
        self.metadata.finalizers.iter().any(|finalizer| finalizer == FINALIZER)
    }

    /// Whether it is reserved for the pod with this UID.
    #[must_use]
    pub fn is_reserved_for(&self, uid: &str) -> bool {
        self.status.reserved_for.iter().any(|consumer| consumer.uid == uid)
    }

    /// Whether the pod with this UID is its controller.
    #[must_use]
    pub fn is_owned_by(&self, uid: &str) -> bool {
        self.metadata.owner_references.iter().any(|owner| owner.controller && owner.uid == uid)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ResourceClaimSpec {
    pub devices: DeviceClaim,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct DeviceClaim {
    #[serde(deserialize_with = "nullable")]
    pub requests: Vec<DeviceRequest>,
    pub constraints: Vec<DeviceConstraint>,
    pub config: Vec<DeviceConfiguration>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeviceRequest {
    pub name: String,
    pub exactly: Option<ExactDeviceRequest>,
    pub first_available: Vec<ExactDeviceRequest>,
}

impl DeviceRequest {
    /// Returns the ways to satisfy it, the preferred one first.
    pub fn alternatives(&self) -> impl Iterator<Item = &ExactDeviceRequest> {
        self.exactly.iter().chain(&self.first_available)
    }
}

/// A request's `exactly`, or with a `name`, one of its `firstAvailable`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ExactDeviceRequest {
    pub name: String,
    pub device_class_name: String,
    pub selectors: Vec<DeviceSelector>,
    pub allocation_mode: AllocationMode,
    pub count: Option<u64>,
    pub admin_access: bool,
    pub tolerations: Value,
    pub capacity: CapacityRequirements,
}

impl ExactDeviceRequest {
    /// Returns the number of devices, or `None` for all that match.
    #[must_use]
    pub fn exact_count(&self) -> Option<usize> {
        let count = usize::try_from(self.count.unwrap_or(1)).unwrap_or(usize::MAX);
        (self.allocation_mode == AllocationMode::ExactCount).then_some(count)
    }

    /// Returns the most devices that it can be given.
    #[must_use]
    pub fn max_count(&self) -> usize {
        self.exact_count().unwrap_or(MAX_RESULTS).min(MAX_RESULTS)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum AllocationMode {
    #[default]
    ExactCount,
    All,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct CapacityRequirements {
    pub requests: Quantities,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeviceConstraint {
    pub requests: Vec<String>,
    pub match_attribute: Option<String>,
    pub distinct_attribute: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ResourceClaimStatus {
    pub allocation: Option<Arc<AllocationResult>>,
    pub reserved_for: Vec<ConsumerReference>,
    pub devices: Vec<AllocatedDeviceStatus>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConsumerReference {
    pub api_group: String,
    pub resource: String,
    pub name: String,
    pub uid: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AllocatedDeviceStatus {
    pub driver: String,
    pub pool: String,
    pub device: String,
    #[serde(deserialize_with = "nullable")]
    pub conditions: Vec<Condition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Condition {
    #[serde(rename = "type")]
    pub name: String,
    pub status: String,
    pub reason: String,
    pub message: String,
}

#[derive(Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AllocationResult {
    pub devices: DeviceAllocationResult,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_selector: Option<DeviceNodeSelector>,
}

#[derive(Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub struct DeviceAllocationResult {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub results: Vec<DeviceRequestAllocationResult>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub config: Vec<DeviceConfiguration>,
}

#[derive(Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeviceRequestAllocationResult {
    pub request: String,
    pub driver: String,
    pub pool: String,
    pub device: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_access: Option<bool>,
    #[serde(skip_serializing_if = "Value::is_null")]
    pub tolerations: Value,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub binding_conditions: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub binding_failure_conditions: Vec<String>,
    #[serde(rename = "shareID", skip_serializing_if = "Option::is_none")]
    pub share_id: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub consumed_capacity: Quantities,
}
