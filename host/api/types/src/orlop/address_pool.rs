//! AddressPool, which is cluster-scoped.

use crate::kind;
use crate::meta::v1::ObjectMeta;
use crate::resources::ADDRESS_POOLS;
use serde::Deserialize;

/// Addresses for Services of the type LoadBalancer.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct AddressPool {
    /// Standard metadata.
    pub metadata: ObjectMeta,
    /// Written by administrators.
    pub spec: AddressPoolSpec,
    /// Written by the controller that assigns the addresses.
    pub status: AddressPoolStatus,
}

kind!(AddressPool, ADDRESS_POOLS, metadata);

/// `spec`
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AddressPoolSpec {
    /// Addresses, ranges and CIDRs.
    pub addresses: Vec<String>,
    /// Whether a Service gets an address without asking for this pool. The default is true.
    pub auto_assign: Option<bool>,
}

/// `status`
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct AddressPoolStatus {
    /// The number of addresses in use.
    pub assigned: i64,
    /// What is wrong with the pool, or empty.
    pub message: String,
}
