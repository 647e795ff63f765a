//! What a user who cannot list QueueUsages, nodes or all pods may know about them.

use jiff::civil::Date;
use orlop_batch::{Budget, UsageRecord};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The response of `api/queue-usage`.
#[derive(Debug, Serialize, Deserialize)]
pub struct OwnUsage {
    /// The user who sent the request.
    pub user: String,
    /// That user's records.
    pub records: Vec<UsageRecord>,
    /// The budgets of all queues.
    pub budgets: Vec<BudgetUse>,
}

/// A budget in its current period.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BudgetUse {
    pub queue: String,
    #[serde(flatten)]
    pub budget: Budget,
    /// The first day of the next period.
    pub renews: Date,
    /// The hours of all users together for a shared budget, and the reader's own for a budget per user. `None` if they
    /// are hidden, or are in `used_by_user`.
    pub used: Option<f64>,
    /// `None` unless the reader may list QueueUsages.
    pub used_by_user: Option<BTreeMap<String, f64>>,
}

/// The response of `api/queue-capacity`. It covers the nodes that are ready and not cordoned.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ClusterCapacity {
    /// By the name that queues use for the resource.
    pub resources: BTreeMap<String, ResourceCapacity>,
}

/// Amounts of one resource, in cores, bytes or devices.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ResourceCapacity {
    pub total: f64,
    /// What no pod requests.
    pub free: f64,
    /// The largest free amount of a single node.
    pub free_on_one_node: f64,
}
