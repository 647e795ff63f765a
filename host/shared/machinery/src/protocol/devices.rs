//! The types of the hooks `offer-devices` and `score-devices`.

use crate::Quantity;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The maximum number of devices in an offer.
pub const MAX_OFFERED: usize = 256;

/// A device that could serve a ResourceClaim of the pod.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OfferedDevice {
    /// Its DRA driver.
    pub driver: String,
    /// Its pool.
    pub pool: String,
    /// Its name in the pool.
    pub name: String,
    /// The first request that it could serve.
    pub request: String,
    /// As in the ResourceSlice, such as `{"model": {"string": "a100"}}`.
    pub attributes: Value,
    /// The total of each capacity.
    pub capacity: BTreeMap<String, Quantity>,
    /// Whether claims can share it.
    pub allow_multiple_allocations: bool,
    /// The part of it that is allocated, from 0 to 1. Its fullest capacity counts.
    pub used: f64,
    /// The same with the request.
    pub used_after: f64,
}

impl OfferedDevice {
    /// Returns `driver/pool/name`.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{}/{}/{}", self.driver, self.pool, self.name)
    }
}
