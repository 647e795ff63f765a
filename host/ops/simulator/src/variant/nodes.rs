//! Applies a variant's changes to the nodes of a workload.

use super::{Failure, NodeChange, Variant};
use crate::error::Error;
use crate::workload::{HOSTNAME_LABEL, MAX_NODES, NodeEvent, ZONE_LABEL, offered};
use orlop_apimachinery::selector::Selector;
use orlop_history::node::NodeState;
use std::collections::{BTreeMap, BTreeSet};

const CONTROL_PLANE_TAINTS: [&str; 2] =
    ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];

/// A node, with its first state.
type Named<'a> = (&'a str, &'a NodeState);

impl Variant {
    /// Returns the nodes of this variant, in the order of time. Failures are separate: see [`Self::outages`].
    pub(crate) fn nodes(&self, events: &[NodeEvent]) -> Result<Vec<NodeEvent>, Error> {
        let all = first_states(events);
        let temporary = temporary_nodes(events);
        let mut removed = BTreeSet::new();
        for change in &self.remove_nodes {
            let like = select(&all, change)?;
            let mut like: Vec<&str> =
                like.iter().map(|(name, _)| *name).filter(|name| !removed.contains(name)).collect();
            if like.len() < change.count {
                return Err(Error::Invalid(format!(
                    "cannot remove {} nodes: only {} match",
                    change.count,
                    like.len()
                )));
            }
            // Removing a node that an autoscaler added for a few minutes would show nothing.
            like.sort_by_key(|name| !temporary.contains(name));
            removed.extend(like.into_iter().rev().take(change.count));
        }
        let mut nodes: Vec<NodeEvent> =
            events.iter().filter(|e| !removed.contains(e.name.as_str())).cloned().collect();
        let mut added = 0;
        for change in &self.add_nodes {
            if change.count > MAX_NODES - added {
                return Err(Error::Invalid(format!("cannot add more than {MAX_NODES} nodes")));
            }
            // The copies take the matching nodes in turn, and so spread over their zones.
            for (_, like) in select(&all, change)?.iter().cycle().take(change.count) {
                let (name, mut node) = (format!("added-{added}"), (*like).clone());
                node.labels_mut().insert(HOSTNAME_LABEL.to_owned(), name.clone());
                // A new node is healthy, whatever the state of its model was.
                node.spec.unschedulable = false;
                node.spec.taints.retain(|taint| !taint.key.starts_with("node.kubernetes.io/"));
                nodes.push(NodeEvent { at: 0, name, node: Some(node) });
                added += 1;
            }
        }
        nodes.sort_by_key(|event| event.at);
        Ok(nodes)
    }

    /// Returns each failure with the names of the nodes that it affects.
    pub(crate) fn outages(&self, events: &[NodeEvent]) -> Result<Vec<(&Failure, Vec<String>)>, Error> {
        let all = first_states(events);
        let nodes = |failure: &Failure| match (&failure.node, &failure.zone) {
            (Some(node), None) => matching(&all, node),
            (None, Some(zone)) => matching(&all, &format!("{ZONE_LABEL}={zone}")),
            _ => Err(Error::Invalid("a failure needs either `node` or `zone`".to_owned())),
        };
        let names = |nodes: Vec<Named<'_>>| nodes.iter().map(|(name, _)| (*name).to_owned()).collect();
        self.failures.iter().map(|failure| Ok((failure, names(nodes(failure)?)))).collect()
    }
}

fn first_states(events: &[NodeEvent]) -> Vec<Named<'_>> {
    let mut seen = BTreeSet::new();
    let states = events.iter().filter_map(|event| Some((event.name.as_str(), event.node.as_ref()?)));
    states.filter(|(name, _)| seen.insert(*name)).collect()
}

fn select<'a>(all: &[Named<'a>], change: &NodeChange) -> Result<Vec<Named<'a>>, Error> {
    if let Some(like) = &change.like {
        return matching(all, like);
    }
    let mut by_size: BTreeMap<String, Vec<Named<'a>>> = BTreeMap::new();
    let has_workers = all.iter().any(|(_, node)| is_worker(node));
    for node in all.iter().filter(|(_, node)| !has_workers || is_worker(node)) {
        by_size.entry(size(node.1)).or_default().push(*node);
    }
    Ok(by_size.into_values().max_by_key(Vec::len).unwrap_or_default())
}

fn is_worker(node: &NodeState) -> bool {
    !node.spec.taints.iter().any(|taint| CONTROL_PLANE_TAINTS.contains(&taint.key.as_str()))
}

/// Real nodes of one type differ slightly in their memory and storage.
fn size(node: &NodeState) -> String {
    let mut size = offered(node);
    size.remove("ephemeral-storage");
    if let Some(memory) = size.get_mut("memory") {
        *memory = memory.saturating_add(1 << 29) >> 30;
    }
    format!("{size:?}")
}

/// Returns the nodes that join after the start, or leave.
fn temporary_nodes(events: &[NodeEvent]) -> BTreeSet<&str> {
    let mut seen = BTreeSet::new();
    let changes =
        events.iter().filter(|event| (seen.insert(&event.name) && event.at > 0) || event.node.is_none());
    changes.map(|event| event.name.as_str()).collect()
}

/// Returns the node with this name, or the nodes that this label selector matches.
fn matching<'a>(all: &[Named<'a>], text: &str) -> Result<Vec<Named<'a>>, Error> {
    if let Some(node) = all.iter().find(|(name, _)| *name == text) {
        return Ok(vec![*node]);
    }
    let selector = Selector::parse(text).ok().filter(|selector| !selector.is_everything());
    let is_selected =
        |(_, node): &Named<'_>| selector.as_ref().is_some_and(|s| s.matches_with(|key| node.label(key)));
    let selected: Vec<Named<'a>> = all.iter().copied().filter(is_selected).collect();
    if selected.is_empty() {
        let hint = orlop_plugin::did_you_mean(text, all.iter().map(|(name, _)| *name));
        return Err(Error::Invalid(format!("no node has the name or the labels {text:?}{hint}")));
    }
    Ok(selected)
}
