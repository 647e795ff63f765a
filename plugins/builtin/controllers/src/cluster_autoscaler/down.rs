//! Scale-down: removes underutilized nodes whose pods can all be evicted and fit elsewhere.

use crate::cluster_autoscaler::Memo;
use crate::cluster_autoscaler::fit::{Cluster, Node};
use crate::cluster_autoscaler::groups::Group;
use orlop_sdk::controller::{Event, Plan};
use std::collections::{BTreeMap, BTreeSet};

const DISABLED: &str = "cluster-autoscaler.kubernetes.io/scale-down-disabled";
/// Milliseconds after which a node that is not ready is replaced.
const UNREADY_TIMEOUT: i64 = 20 * 60_000;
/// The maximum number of non-empty nodes for which one scan simulates rescheduling.
const MAX_SIMULATED: usize = 30;
/// The maximum number of unneeded nodes to track, because the memo's size is limited.
const MAX_UNNEEDED: usize = 400;
/// The maximum number of empty nodes that one scan removes.
const MAX_REMOVED: usize = 10;

/// Whether a node's pods fit on other nodes. Nodes in `idle` are excluded, because they would then have to be kept
/// instead.
fn can_be_emptied(cluster: &Cluster<'_>, node: &Node<'_>, idle: &BTreeSet<&str>) -> bool {
    let pods: Vec<_> = node.workload_pods().collect();
    if !pods.iter().all(|pod| pod.is_movable) || !cluster.may_evict(&pods) {
        return false;
    }
    let mut filled: BTreeMap<&str, Node<'_>> = BTreeMap::new();
    pods.into_iter().all(|pod| {
        let others = cluster
            .nodes
            .iter()
            .filter(|(name, it)| it.is_ready && **name != node.meta.name && !idle.contains(name.as_str()));
        let found = others
            .map(|(name, it)| (name.as_str(), it))
            .find(|(name, it)| cluster.fits(pod, filled.get(name).unwrap_or(it)));
        found.map(|(name, it)| filled.entry(name).or_insert_with(|| it.clone()).take(pod)).is_some()
    })
}

pub(crate) fn shrink(
    groups: &mut [Group],
    cluster: &Cluster<'_>,
    needed: &BTreeSet<String>,
    now: i64,
    memo: &mut Memo,
    plan: &mut Plan,
) {
    let mut all = Vec::new();
    for (at, group) in groups.iter().enumerate() {
        let with_nodes =
            group.instances.iter().filter_map(|it| Some((at, it.meta().name.clone(), it.node(cluster)?)));
        all.extend(with_nodes.filter(|(_, name, node)| {
            !needed.contains(name)
                && !cluster.local_volume_nodes.contains(&node.meta.name)
                && node.meta.annotation(DISABLED) != Some("true")
        }));
    }
    let is_empty = |node: &Node<'_>| node.workload_pods().next().is_none();
    all.sort_by_cached_key(|(_, _, node)| (!is_empty(node), node.utilization()));
    let idle = all
        .iter()
        .filter(|(_, _, node)| is_empty(node))
        .map(|(_, _, node)| node.meta.name.as_str())
        .collect();
    // Pods that are still being placed will use capacity that has not been counted.
    let is_stable = needed.is_empty() && groups.iter().all(|group| group.leaving == 0 && group.added == 0);
    let (before, mut tried, mut removed) = (std::mem::take(&mut memo.unneeded), 0, 0);
    for (at, name, node) in all {
        let Some(group) = groups.get_mut(at) else { continue };
        let (is_broken, is_surplus) =
            (!node.is_ready && now - node.since > UNREADY_TIMEOUT, group.size() > group.max);
        if !is_broken && (!node.is_ready || group.size() <= group.min) {
            continue;
        }
        if !is_empty(node) {
            let is_busy = node.utilization() >= group.setting("scaleDownUtilizationPercent", 50).into();
            if is_busy && !is_surplus
                || tried >= MAX_SIMULATED
                || !node.workload_pods().all(|pod| pod.is_movable)
            {
                continue;
            }
            tried += 1;
            if !can_be_emptied(cluster, node, &idle) {
                continue;
            }
        }
        let since = before.get(&name).copied().unwrap_or(now);
        let is_due =
            is_broken || is_surplus || (now - since) / 1000 >= group.setting("scaleDownUnneededSeconds", 600);
        if is_due && if is_empty(node) { removed < MAX_REMOVED } else { removed == 0 && is_stable } {
            let why = if is_broken { "has been unready for too long" } else { "is not needed" };
            let event =
                Event::normal("ScaleDown", format!("Removing the node {}, which {why}", node.meta.name));
            plan.writes.extend(group.remove(&name, event));
            removed += 1;
        } else if memo.unneeded.len() < MAX_UNNEEDED {
            memo.unneeded.insert(name, since);
        }
    }
}
