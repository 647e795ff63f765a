//! Recognizes groups that cannot start even if all other groups end.

use crate::tree::Tree;
use crate::{budgets, text};
use orlop_sdk::planner::{CANNOT_FIT, Cluster, Group};

/// How the host's answer to a `check` begins if the group would fit without the pods that have no queue.
const UNQUEUED_PODS: &str = "Pods without a queue";

/// Returns the reason if the totals alone rule a group out.
pub(crate) fn by_totals(cluster: &Cluster, tree: &Tree, group: &Group) -> Option<String> {
    let capacity = &cluster.capacity;
    let show = |resource, amount| text::amount(cluster, resource, amount);
    if let Some(resource) = group.largest.lacking_in(&capacity.largest) {
        return Some(format!(
            "A pod requests {}, but the largest node has {}.",
            show(resource, group.largest.get(resource)),
            show(resource, capacity.largest.get(resource))
        ));
    }
    if let Some(resource) = group.requests.lacking_in(&capacity.allocatable) {
        return Some(format!(
            "The job requests {}, but the whole cluster has {}.",
            show(resource, group.requests.get(resource)),
            show(resource, capacity.allocatable.get(resource))
        ));
    }
    for &queue in tree.path(group) {
        let exceeded = |(resource, limit): &&(usize, i64)| group.requests.get(*resource) > *limit;
        if let Some(&(resource, limit)) = tree[queue].spec.limit.iter().find(exceeded) {
            return Some(format!(
                "The job requests {}, but the limit of {} is {}.",
                show(resource, group.requests.get(resource)),
                text::scope(tree, queue),
                show(resource, limit)
            ));
        }
    }
    budgets::applying(tree, group).find_map(|(queue, _, budget)| {
        let needed = budgets::cost(cluster, group, budget);
        budgets::exceeds(needed, budget.hours, budget).then(|| {
            let name = text::budget(tree, queue, budget);
            if needed.is_infinite() {
                return format!("The job has no time limit, so it could exceed {name}. Set a time limit.");
            }
            format!(
                "The job can use {} within its time limit, but {name} is {}. Lower its time limit or its requests.",
                text::hours(cluster, budget.resource, needed),
                text::hours(cluster, budget.resource, budget.hours)
            )
        })
    })
}

/// Returns the reason for a group whose `check` step failed.
pub(crate) fn by_host(message: &str) -> String {
    if message.starts_with(UNQUEUED_PODS) {
        return message.to_owned();
    }
    format!("The job would not fit even if no other job ran: {message}")
}

/// Returns the `reason` of the status that has one of these messages.
pub(crate) fn status_reason(message: &str) -> &'static str {
    if message.starts_with(UNQUEUED_PODS) { "UnqueuedPods" } else { CANNOT_FIT }
}
