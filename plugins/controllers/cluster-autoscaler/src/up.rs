//! Machines for the pods that fit nowhere: the largest pod first, each into the first machine that has room, else into a new one
//! of the smallest kind that would take it.

use crate::Memo;
use crate::fit::{Cluster, Node};
use crate::groups::Group;
use crate::pod::Pod;
use orlop_pod_resources::ResourceList;
use orlop_sdk::controller::{Event, Plan, Write};
use std::collections::BTreeSet;

/// Milliseconds after its joining in which the scheduler may not have come to fill a node.
const FRESH: i64 = 60_000;
/// Pods of one scan; the others have the next.
const MAX_PODS: usize = 5000;
const MAX_TOLD: usize = 200;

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
    // With the name of their Instance, where they have one.
    let mut offered: Vec<(String, Node<'_>)> = Vec::new();
    for (group, template) in groups.iter_mut().zip(&templates) {
        for instance in &group.instances {
            let is_fresh = !instance.is_running() || now - instance.since() < FRESH;
            let node = match instance.node(cluster).filter(|node| node.is_ready) {
                // A pod that stays away from an empty node does so for reasons that are not known here. More of them would not help.
                Some(node) if is_fresh || node.tenants().next().is_none() => node,
                None if is_fresh => template,
                _ => continue,
            };
            offered.push((instance.meta().name.clone(), node.clone()));
        }
        while group.size() < group.min && group.has_room() && !memo.paused.contains_key(group.name()) {
            group.added += 1;
            offered.push((String::new(), template.clone()));
        }
    }
    let mut waiting: Vec<&Pod> =
        pods.iter().filter(|pod| pod.fits_nowhere && !pod.is_daemon).take(MAX_PODS).collect();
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
            suited.iter_mut().find(|(it, _)| it.has_room() && !memo.paused.contains_key(it.name()))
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
        suited.iter_mut().for_each(|(group, _)| group.is_short = !group.has_room());
        if memo.told.len() < MAX_TOLD
            && memo.told.insert(pod.meta.uid.clone())
            && !told_before.contains(&pod.meta.uid)
        {
            let why = match suited.first() {
                Some((group, _)) => {
                    format!("the NodeGroup {} cannot grow; see `kubectl get nodegroups`", group.name())
                }
                None => "it would fit a new node of no NodeGroup".to_owned(),
            };
            events.push(tell("NotTriggerScaleUp", format!("pod didn't trigger scale-up: {why}")));
        }
    }
    plan.writes.extend(groups.iter().filter_map(Group::create).chain(events));
    needed
}
