//! Keeps exactly one pod on each eligible node, and none on other nodes.

use crate::daemonset::backoff::Backoff;
use crate::daemonset::model::{DaemonSet, Node, Pod};
use crate::daemonset::placement::{Fit, Placement, bind_to};
use crate::daemonset::revisions::HASH;
use orlop_sdk::controller::{Event, Write};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of creations, and of deletions, in one plan; upstream's `BurstReplicas`.
const BURST: usize = 250;

/// The state from which a plan is computed.
pub(crate) struct State<'s> {
    pub(crate) set: &'s DaemonSet,
    /// The hash of the current revision.
    pub(crate) hash: &'s str,
    pub(crate) nodes: Vec<(&'s str, Fit)>,
    /// The pods of each node, sorted with bound and older pods first.
    pub(crate) pods: BTreeMap<&'s str, Vec<&'s Pod>>,
    pub(crate) now: i64,
}

/// The pods to create and delete.
#[derive(Default)]
pub(crate) struct Changes<'s> {
    /// Names of the nodes that get a pod.
    pub(crate) create: Vec<&'s str>,
    pub(crate) delete: Vec<&'s Pod>,
    pub(crate) events: Vec<Event>,
    /// Milliseconds until a failed pod may be replaced.
    pub(crate) wait: Option<i64>,
}

impl<'s> State<'s> {
    pub(crate) fn new(
        set: &'s DaemonSet,
        hash: &'s str,
        placement: &Placement,
        nodes: &'s [Node],
        pods: &'s [Pod],
        now: i64,
    ) -> Self {
        let mut by_node: BTreeMap<&str, Vec<&Pod>> = BTreeMap::new();
        for pod in pods {
            if let Some(node) = pod.spec.node() {
                by_node.entry(node).or_default().push(pod);
            }
        }
        for there in by_node.values_mut() {
            there.sort_by(|a, b| {
                let age = |p: &Pod| (p.spec.node_name.is_empty(), p.metadata.created());
                age(a).cmp(&age(b)).then_with(|| a.metadata.name.cmp(&b.metadata.name))
            });
        }
        let nodes = nodes.iter().map(|n| (n.metadata.name.as_str(), placement.fit(n))).collect();
        Self { set, hash, nodes, pods: by_node, now }
    }

    pub(crate) fn is_available(&self, pod: &Pod) -> bool {
        pod.is_available(self.set.spec.min_ready_seconds, self.now)
    }

    pub(crate) fn is_updated(&self, pod: &Pod) -> bool {
        pod.metadata.labels.get(HASH).is_some_and(|hash| hash == self.hash)
    }

    pub(crate) fn manage(&self, backoff: &mut Backoff) -> Changes<'s> {
        let mut changes = Changes::default();
        let surges = self.surge(1) > 0;
        for (node, fit) in &self.nodes {
            let there = self.pods.get(node);
            let staying = || there.into_iter().flatten().copied().filter(|p| !p.metadata.is_being_deleted());
            if *fit == Fit::Not {
                changes.delete.extend(staying());
                continue;
            }
            if there.is_none() {
                changes.create.extend((*fit == Fit::Runs).then_some(*node));
                continue;
            }
            let mut running = Vec::new();
            for pod in staying() {
                if pod.is_over() { self.replace(pod, node, backoff, &mut changes) } else { running.push(pod) }
            }
            if !surges {
                changes.delete.extend(running.into_iter().skip(1));
            } else if running.is_empty() {
                changes.create.extend((*fit == Fit::Runs).then_some(*node));
            } else {
                self.delete_surplus(running, &mut changes);
            }
        }
        // No other controller deletes a pending pod whose node no longer exists.
        let nodes: BTreeSet<&str> = self.nodes.iter().map(|(name, _)| *name).collect();
        let lost = self.pods.iter().filter(|(node, _)| !nodes.contains(*node)).flat_map(|(_, pods)| pods);
        changes
            .delete
            .extend(lost.copied().filter(|p| p.spec.node_name.is_empty() && !p.metadata.is_being_deleted()));
        changes
    }

    /// Deletes a terminated pod, unless its node is in backoff.
    fn replace(&self, pod: &'s Pod, node: &str, backoff: &mut Backoff, changes: &mut Changes<'s>) {
        if changes.delete.len() >= BURST {
            return;
        }
        let name = format!("{}/{}", pod.metadata.namespace, pod.metadata.name);
        if pod.status.phase == "Succeeded" {
            let message = format!("Found succeeded daemon pod {name} on node {node}, will try to delete it");
            changes.events.push(Event::normal("SucceededDaemonPod", message));
        } else if let Some(left) = backoff.wait(node, self.now) {
            changes.wait = Some(changes.wait.map_or(left, |known| known.min(left)));
            return;
        } else {
            let message = format!("Found failed daemon pod {name} on node {node}, will try to kill it");
            changes.events.push(Event::warning("FailedDaemonPod", message));
        }
        changes.delete.push(pod);
    }

    /// Deletes surplus pods on a node. At most one old and one new pod remain, and the old one only until the new one
    /// is available.
    fn delete_surplus(&self, running: Vec<&'s Pod>, changes: &mut Changes<'s>) {
        if running.len() < 2 {
            return;
        }
        let (new, old): (Vec<&Pod>, Vec<&Pod>) = running.into_iter().partition(|p| self.is_updated(p));
        if let (Some(new), Some(old)) = (new.first(), old.first())
            && (!old.is_ready() || self.is_available(new))
        {
            changes.delete.push(old);
        }
        changes.delete.extend(new.into_iter().skip(1).chain(old.into_iter().skip(1)));
    }
}

impl Changes<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.create.is_empty() && self.delete.is_empty()
    }

    /// Converts the changes to writes. `pod` is the template for new pods, without a node.
    pub(crate) fn into_writes(self, namespace: &str, pod: &Value) -> Vec<Write> {
        let delete = |gone: &&Pod| {
            Write::delete("v1", "pods", &gone.metadata)
                .in_parallel()
                .then(Event::normal("SuccessfulDelete", format!("Deleted pod: {}", gone.metadata.name)))
                .or_else(Event::warning("FailedDelete", "Error deleting: {error}"))
        };
        let create = |node: &&str| {
            let mut body = pod.clone();
            bind_to(&mut body["spec"], node);
            Write::create("v1", "pods", namespace, body)
                .in_parallel()
                .ignoring("NamespaceTerminating")
                .then(Event::normal("SuccessfulCreate", "Created pod: {name}"))
                .or_else(Event::warning("FailedCreate", "Error creating: {error}"))
        };
        let events = self.events.into_iter().map(Write::event);
        let deletions = self.delete.iter().take(BURST).map(delete);
        events.chain(deletions).chain(self.create.iter().take(BURST).map(create)).collect()
    }
}
