//! Machines that are not needed: little is asked of them, and all their pods may be evicted and have room elsewhere.

use crate::Memo;
use crate::fit::{Cluster, Node};
use crate::groups::Group;
use orlop_sdk::controller::{Event, Plan};
use std::collections::{BTreeMap, BTreeSet};

const DISABLED: &str = "cluster-autoscaler.kubernetes.io/scale-down-disabled";
/// Milliseconds after which a node that is not ready is replaced.
const UNREADY: i64 = 20 * 60_000;
/// Nodes with pods of which one scan works out where these would go.
const MAX_TRIED: usize = 30;
/// Nodes that are watched at once; a memo is small.
const MAX_UNNEEDED: usize = 400;
/// Empty nodes that one scan removes.
const MAX_REMOVED: usize = 10;

/// Whether the pods of a node can go to others, of which `idle` are no help: they would only be kept instead.
fn can_be_emptied(cluster: &Cluster<'_>, node: &Node<'_>, idle: &BTreeSet<&str>) -> bool {
    let pods: Vec<_> = node.tenants().collect();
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
                && !cluster.keepers.contains(&node.meta.name)
                && node.meta.annotation(DISABLED) != Some("true")
        }));
    }
    let is_empty = |node: &Node<'_>| node.tenants().next().is_none();
    all.sort_by_cached_key(|(_, _, node)| (!is_empty(node), node.utilization()));
    let idle = all
        .iter()
        .filter(|(_, _, node)| is_empty(node))
        .map(|(_, _, node)| node.meta.name.as_str())
        .collect();
    // Pods that are on their way take room that nobody has counted.
    let is_calm = needed.is_empty() && groups.iter().all(|group| group.leaving == 0 && group.added == 0);
    let (before, mut tried, mut removed) = (std::mem::take(&mut memo.unneeded), 0, 0);
    for (at, name, node) in all {
        let Some(group) = groups.get_mut(at) else { continue };
        let (is_broken, is_surplus) =
            (!node.is_ready && now - node.since > UNREADY, group.size() > group.max);
        if !is_broken && (!node.is_ready || group.size() <= group.min) {
            continue;
        }
        if !is_empty(node) {
            let is_busy = node.utilization() >= group.setting("scaleDownUtilizationPercent", 50).into();
            if is_busy && !is_surplus || tried >= MAX_TRIED || !node.tenants().all(|pod| pod.is_movable) {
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
        if is_due && if is_empty(node) { removed < MAX_REMOVED } else { removed == 0 && is_calm } {
            let why = if is_broken { "has not been ready for long" } else { "is not needed" };
            let event =
                Event::normal("ScaleDown", format!("Removing the node {}, which {why}", node.meta.name));
            plan.writes.extend(group.remove(&name, event));
            removed += 1;
        } else if memo.unneeded.len() < MAX_UNNEEDED {
            memo.unneeded.insert(name, since);
        }
    }
}
