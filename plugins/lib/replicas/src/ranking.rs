//! Chooses the pods to delete when scaling down.
//!
//! Source of the order: `k8s.io/kubernetes/pkg/controller`, `ActivePodsWithRanks`.

use crate::Pod;
use orlop_sdk::controller::parse_time;
use std::cmp::Ordering;
use std::collections::BTreeMap;

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// Returns the `count` pods of `active` to delete first. `related` are the pods of ReplicaSets with the same owner,
/// which count toward the number of replicas on a node.
pub(crate) fn to_delete<'p>(active: &[&'p Pod], related: &[Pod], count: usize, now: i64) -> Vec<&'p Pod> {
    if count >= active.len() {
        return active.to_vec();
    }
    let mut crowd: BTreeMap<&str, usize> = BTreeMap::new();
    for pod in related.iter().filter(|p| p.is_active()).chain(active.iter().copied()) {
        *crowd.entry(&pod.spec.node_name).or_default() += 1;
    }
    let mut ranked: Vec<&Pod> = active.to_vec();
    ranked.sort_by(|a, b| {
        let rank = |p: &Pod| crowd.get(p.spec.node_name.as_str()).copied().unwrap_or(0);
        before(a, rank(a), b, rank(b), now)
    });
    ranked.truncate(count);
    ranked
}

fn before(a: &Pod, rank_a: usize, b: &Pod, rank_b: usize, now: i64) -> Ordering {
    let assigned = |p: &Pod| !p.spec.node_name.is_empty();
    let phase = |p: &Pod| match p.status.phase.as_str() {
        "Pending" => 0,
        "Unknown" => 1,
        _ => 2,
    };
    let cost =
        |p: &Pod| p.metadata.annotations.get(DELETION_COST).and_then(|c| c.parse::<i32>().ok()).unwrap_or(0);
    let restarts = |p: &Pod| p.status.container_statuses.iter().map(|c| c.restart_count).max().unwrap_or(0);
    assigned(a)
        .cmp(&assigned(b))
        .then_with(|| phase(a).cmp(&phase(b)))
        .then_with(|| a.is_ready().cmp(&b.is_ready()))
        .then_with(|| cost(a).cmp(&cost(b)))
        .then_with(|| rank_b.cmp(&rank_a))
        .then_with(|| {
            if a.is_ready() && b.is_ready() {
                younger(ready_since(a), ready_since(b), now)
            } else {
                Ordering::Equal
            }
        })
        .then_with(|| restarts(b).cmp(&restarts(a)))
        .then_with(|| younger(Some(a.metadata.created()), Some(b.metadata.created()), now))
        .then_with(|| a.metadata.uid.cmp(&b.metadata.uid))
}

fn ready_since(pod: &Pod) -> Option<i64> {
    pod.ready_condition().and_then(|c| c.last_transition_time.as_deref()).and_then(parse_time)
}

/// Orders the younger pod first. Ages are compared on a base-2 logarithmic scale, which spreads deletions evenly over pods
/// that were created together. Upstream compares UIDs here unless the times are equal, which is not a total order, and
/// would make Rust's sort panic.
fn younger(a: Option<i64>, b: Option<i64>, now: i64) -> Ordering {
    let bucket = |at: i64| (now - at).max(0).checked_ilog2();
    a.map(bucket).cmp(&b.map(bucket))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_order_of_pods_of_similar_ages_is_total() {
        let pod = |index: usize| {
            let time = format!("2026-01-01T00:00:0{}Z", index % 3);
            let pod = json!({
                "metadata": {"uid": format!("{:02}", index * 7 % 40), "creationTimestamp": time},
                "status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": time}]},
            });
            serde_json::from_value(pod).unwrap()
        };
        let pods: Vec<Pod> = (0..40).map(pod).collect();
        let now = parse_time("2026-01-01T00:00:30Z").unwrap();

        let chosen = to_delete(&pods.iter().collect::<Vec<_>>(), &[], 39, now);
        assert!(chosen.is_sorted_by_key(|pod| &pod.metadata.uid));
    }
}
