//! Recognizes groups that cannot start even if all other groups end.

use crate::tree::Tree;
use crate::{budgets, text};
use orlop_sdk::planner::{Answer, CANNOT_FIT, Cluster, Group, UNQUEUED_PODS};

/// Why a group cannot start, as its status reports it.
#[derive(Clone)]
pub(crate) struct Unfit {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

/// Returns the reason if the totals alone rule a group out.
pub(crate) fn by_totals(cluster: &Cluster, tree: &Tree, group: &Group) -> Option<Unfit> {
    exceeded_total(cluster, tree, group).map(|message| Unfit { reason: CANNOT_FIT, message })
}

fn exceeded_total(cluster: &Cluster, tree: &Tree, group: &Group) -> Option<String> {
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
pub(crate) fn by_host(answer: Answer) -> Unfit {
    let Answer { reason, message, .. } = answer;
    if reason == UNQUEUED_PODS {
        return Unfit { reason: UNQUEUED_PODS, message };
    }
    Unfit {
        reason: CANNOT_FIT,
        message: format!("The job would not fit even if no other job ran: {message}"),
    }
}
