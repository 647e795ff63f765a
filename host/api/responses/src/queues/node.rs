//! A node as a user of the batch queue sees it.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An entry in the response of `api/queue-nodes`. Amounts are whole CPUs, bytes or devices.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueNode {
    pub name: String,
    /// Its label `kubernetes.io/hostname`.
    pub hostname: String,
    /// Whether it matches one of the request's selectors.
    pub is_selected: bool,
    /// Whether it is ready, and neither cordoned nor tainted.
    pub is_schedulable: bool,
    pub total: BTreeMap<String, u64>,
    /// What the pods without a queue leave.
    pub free: BTreeMap<String, u64>,
}
