//! Nodes: their changes, failures and usage reports.

use super::objects::to_object;
use super::{Cluster, Event};
use crate::defaults::complete_node;
use crate::error::Error;
use crate::meter::Disruption;
use crate::span::{MINUTE, Millis, SECOND};
use crate::store::ObjectKey;
use crate::workload::offered;
use orlop_scheduler::engine::{NodeUsage, WARM_UP};
use orlop_scheduler::pod::Uid;

/// How long the pods of a failed node take to be replaced: their default toleration of an unreachable node.
const REPLACEMENT_DELAY: Millis = 5 * MINUTE;
/// How long a change of usage takes to reach the scheduler.
const MEASUREMENT_DELAY: Millis = 15 * SECOND;

#[derive(Default)]
pub(super) struct Node {
    /// The position of its latest event.
    event: Option<usize>,
    /// The number of failures that affect it now.
    failures: u32,
    is_up: bool,
    pods: Vec<Uid>,
}

impl Cluster<'_> {
    /// Numbers the nodes, and schedules their changes and failures.
    pub(super) fn plan_nodes(&mut self) {
        for (position, event) in self.setup.nodes.iter().enumerate() {
            let next = self.node_numbers.len();
            self.node_numbers.entry(&event.name).or_insert(next);
            self.at(event.at, Event::Node(position));
        }
        self.nodes.resize_with(self.node_numbers.len(), Node::default);
        for (failure, names) in std::mem::take(&mut self.setup.outages) {
            for name in names {
                let Some(node) = self.node_numbers.get(name.as_str()).copied() else { continue };
                self.at(failure.at.0, Event::Fail { node });
                failure
                    .duration
                    .iter()
                    .for_each(|duration| self.at(failure.at.0 + duration.0, Event::Recover { node }));
            }
        }
    }

    pub(super) fn is_up(&self, name: &str) -> bool {
        self.node_numbers.get(name).and_then(|number| self.nodes.get(*number)).is_some_and(|node| node.is_up)
    }

    pub(super) fn change_node(&mut self, position: usize) -> Result<(), Error> {
        let number =
            self.setup.nodes.get(position).and_then(|event| self.node_numbers.get(event.name.as_str()));
        let Some(number) = number.copied() else { return Ok(()) };
        self.nodes.get_mut(number).into_iter().for_each(|node| node.event = Some(position));
        self.update_node(number, 0)
    }

    pub(super) fn set_failed(&mut self, number: usize, is_failed: bool) -> Result<(), Error> {
        if let Some(node) = self.nodes.get_mut(number) {
            node.failures = if is_failed { node.failures + 1 } else { node.failures.saturating_sub(1) };
        }
        self.update_node(number, REPLACEMENT_DELAY)
    }

    /// Publishes a node's current state. If it is gone, its pods are replaced after `delay`.
    fn update_node(&mut self, number: usize, delay: Millis) -> Result<(), Error> {
        let Some(node) = self.nodes.get_mut(number) else { return Ok(()) };
        let Some(event) = node.event.and_then(|position| self.setup.nodes.get(position)) else {
            return Ok(());
        };
        let state = event.node.as_ref().filter(|_| node.failures == 0);
        node.is_up = state.is_some();
        if state.is_none() {
            for uid in std::mem::take(&mut node.pods) {
                self.disrupt(&uid, Disruption::NodeLost, delay)?;
            }
        }
        self.meter.set_node(self.now, number, state.map(offered));

        let invalid = |error| Error::Invalid(format!("the node {:?} is invalid: {error}", event.name));
        let complete = |node| to_object(&complete_node(&event.name, node).map_err(invalid)?);
        let object = state.map(complete).transpose()?;
        let now = self.instant();
        self.store.publish(&mut self.engine, ObjectKey::node(&event.name), object.as_ref(), now);
        self.measure(number);
        Ok(())
    }

    /// Records that a pod was added to a node or removed from it.
    pub(super) fn track_on_node(&mut self, number: usize, uid: &Uid, is_added: bool) {
        let Some(node) = self.nodes.get_mut(number) else { return };
        if is_added {
            node.pods.push(uid.clone());
        } else if let Some(at) = node.pods.iter().position(|pod| pod == uid) {
            node.pods.swap_remove(at);
        }
        // Usage changes only with the pods, so the reports in between would repeat these.
        if self.engine.reads_usage() {
            self.at(self.now + MEASUREMENT_DELAY, Event::Measure { node: number });
            self.at(self.now + WARM_UP.as_secs() * SECOND, Event::Measure { node: number });
        }
    }

    pub(super) fn measure(&mut self, number: usize) {
        let node = self.nodes.get(number).filter(|node| node.is_up);
        if let Some(event) = node.and_then(|node| self.setup.nodes.get(node.event?)) {
            let (cpu, memory) = self.meter.usage(number);
            self.engine.node_usage(&event.name, Some(NodeUsage { cpu, memory }), self.instant());
        }
    }
}
