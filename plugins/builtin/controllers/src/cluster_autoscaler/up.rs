//! Scale-up: bin-packs unschedulable pods, largest first. Each goes on the first node with capacity, or else on a new
//! node of the smallest type that fits it.

use crate::cluster_autoscaler::Memo;
use crate::cluster_autoscaler::fit::{Cluster, Node};
use crate::cluster_autoscaler::groups::Group;
use crate::cluster_autoscaler::pod::Pod;
use orlop_sdk::apimachinery::resources::ResourceList;
use orlop_sdk::controller::{Event, Plan, Write};
use std::collections::BTreeSet;

/// How long after joining a node may stay empty because the scheduler has not filled it yet, in milliseconds.
const NEW_NODE_GRACE: i64 = 60_000;
/// The maximum number of pods per scan. The rest wait for the next scan.
const MAX_PODS: usize = 5000;
const MAX_EVENTS: usize = 200;

fn size(resources: &ResourceList) -> [i128; 2] {
    ["cpu", "memory"].map(|resource| resources.get(resource).map_or(0, |amount| amount.nanos()))
}

/// Returns the Instances that pods are waiting for.
pub(crate) fn grow(
    groups: &mut [Group],
    cluster: &Cluster<'_>,
    pods: &[Pod],
    now: i64,
    memo: &mut Memo,
    plan: &mut Plan,
) -> BTreeSet<String> {
    let templates: Vec<Node<'_>> = groups.iter().map(|group| group.template(cluster)).collect();
    // Candidate nodes, each with the name of its Instance if it has one.
    let mut offered: Vec<(String, Node<'_>)> = Vec::new();
    for (group, template) in groups.iter_mut().zip(&templates) {
        for instance in &group.instances {
            let is_fresh = !instance.is_running() || now - instance.since() < NEW_NODE_GRACE;
            let node = match instance.node(cluster).filter(|node| node.is_ready) {
                // If a pod is not scheduled on an empty node, the reason is unknown here, and more such nodes would
                // not help.
                Some(node) if is_fresh || node.workload_pods().next().is_none() => node,
                None if is_fresh => template,
                _ => continue,
            };
            offered.push((instance.meta().name.clone(), node.clone()));
        }
        while group.size() < group.min && group.has_capacity() && !memo.paused.contains_key(group.name()) {
            group.added += 1;
            offered.push((String::new(), template.clone()));
        }
    }
    let mut waiting: Vec<&Pod> =
        pods.iter().filter(|pod| pod.is_unschedulable && !pod.is_daemon).take(MAX_PODS).collect();
    waiting.sort_by_key(|pod| std::cmp::Reverse(size(&pod.requests)));
    let (mut needed, mut events, told_before) = (BTreeSet::new(), Vec::new(), std::mem::take(&mut memo.told));
    for pod in waiting {
        if let Some((name, node)) = offered.iter_mut().find(|(_, node)| cluster.fits(pod, node)) {
            node.take(pod);
            needed.insert(name.clone());
            continue;
        }
        let mut suited: Vec<_> =
            groups.iter_mut().zip(&templates).filter(|(_, node)| cluster.fits(pod, node)).collect();
        suited.sort_by_key(|(_, node)| size(&node.allocatable));
        let tell = |reason, message: String| {
            Write::event(Event::normal(reason, message).about("v1", "Pod", &pod.meta))
        };
        if let Some((group, template)) =
            suited.iter_mut().find(|(it, _)| it.has_capacity() && !memo.paused.contains_key(it.name()))
        {
            group.added += 1;
            let mut node = template.clone();
            node.take(pod);
            offered.push((String::new(), node));
            events.push(tell(
                "TriggeredScaleUp",
                format!("pod triggered scale-up of the NodeGroup {}", group.name()),
            ));
            continue;
        }
        suited.iter_mut().for_each(|(group, _)| group.is_at_max = !group.has_capacity());
        if memo.told.len() < MAX_EVENTS
            && memo.told.insert(pod.meta.uid.clone())
            && !told_before.contains(&pod.meta.uid)
        {
            let why = match suited.first() {
                Some((group, _)) => {
                    format!("the NodeGroup {} cannot grow; see `kubectl get nodegroups`", group.name())
                }
                None => "it would not fit a new node of any NodeGroup".to_owned(),
            };
            events.push(tell("NotTriggerScaleUp", format!("pod didn't trigger scale-up: {why}")));
        }
    }
    plan.writes.extend(groups.iter().filter_map(Group::create).chain(events));
    needed
}
