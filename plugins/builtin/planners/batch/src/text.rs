//! Amounts and times in messages.

use crate::tree::{CLUSTER, QueueId, Tree};
use orlop_sdk::planner::{Budget, Cluster, Period};

/// Returns a resource's name, and how much of it is one unit.
fn unit(cluster: &Cluster, resource: usize) -> (String, f64) {
    match cluster.resources.get(resource).map_or("units", String::as_str) {
        "cpu" => ("CPU".to_owned(), 1000.0),
        name if matches!(name, "memory" | "ephemeral-storage") || name.starts_with("hugepages-") => {
            (format!("GiB of {name}"), f64::from(1 << 30))
        }
        name => (name.to_owned(), 1.0),
    }
}

fn rounded(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

/// Such as `2.5 CPU` or `8 nvidia.com/gpu`.
pub(crate) fn amount(cluster: &Cluster, resource: usize, amount: i64) -> String {
    let (name, size) = unit(cluster, resource);
    format!("{} {name}", rounded(amount.max(0) as f64 / size))
}

/// Such as `12 CPU hours`.
pub(crate) fn hours(cluster: &Cluster, resource: usize, hours: f64) -> String {
    let (name, size) = unit(cluster, resource);
    format!("{} {name} hours", rounded(hours / size))
}

/// Such as `the monthly budget per user of queue physics`.
pub(crate) fn budget(tree: &Tree, queue: QueueId, budget: &Budget) -> String {
    let period = match budget.period {
        Period::Day => "daily",
        Period::Week => "weekly",
        Period::Month => "monthly",
        Period::Quarter => "quarterly",
        Period::Year => "yearly",
    };
    format!("the {period} budget{} of {}", if budget.per_user { " per user" } else { "" }, scope(tree, queue))
}

pub(crate) fn scope(tree: &Tree, queue: QueueId) -> String {
    let node = &tree[queue];
    match node.user.as_ref().zip(node.path.get(1)) {
        Some((user, &queue)) => format!("user {user} in {}", scope(tree, queue)),
        None if queue == CLUSTER => "the cluster".to_owned(),
        None => format!("queue {}", node.spec.name),
    }
}
