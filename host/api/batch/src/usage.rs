//! QueueUsage: what one user has used in one queue. It is cluster-scoped, and only the scheduler writes it.

use crate::{Quantities, Span};
use jiff::Timestamp;
use jiff::civil::Date;
use orlop_types::kind;
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::resources::QUEUE_USAGES;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// By resource name: the hours for which one [`unit`] was requested.
pub type Hours = BTreeMap<String, f64>;

/// Returns how much of the scheduler's amount is one unit of usage: a CPU, a GiB, or a device.
#[must_use]
pub fn unit(resource: &str) -> f64 {
    match resource {
        "cpu" => 1000.0,
        "memory" | "ephemeral-storage" => f64::from(1 << 30),
        _ if orlop_apimachinery::resources::is_hugepages(resource) => f64::from(1 << 30),
        _ => 1.0,
    }
}

/// The usage of one user in one queue. It has no subresources.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueUsage {
    /// Standard metadata. It is only read: a writer sends the metadata that it owns.
    #[serde(skip_serializing)]
    pub metadata: ObjectMeta,
    /// The record.
    pub usage: UsageRecord,
}

kind!(QueueUsage, QUEUE_USAGES, metadata);

/// See the module. One write updates all fields, so no usage is counted twice.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UsageRecord {
    /// The name of the BatchQueue.
    pub queue: String,
    /// The user.
    pub user: String,
    /// The time up to which `days` counts, to the millisecond.
    pub as_of: Timestamp,
    /// What was in use at that time.
    pub allocated: Quantities,
    /// In ascending order. Usage that is older than 62 days is listed under the first day of its month.
    pub days: Vec<UsageDay>,
    /// How long the last groups ran that ended by themselves, latest first.
    pub run_times: Vec<Span>,
}

/// The usage on one day in UTC.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageDay {
    /// Such as `2026-01-31`.
    pub date: Date,
    /// See [`Hours`].
    pub hours: Hours,
}
