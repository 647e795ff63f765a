//! The pods that the scheduler knows, and their indexes. Only `placement` changes them.

use super::{Nominated, PodClass};
use crate::action::{Key, PodRef};
use crate::decisions::AttemptFailure;
use crate::pod::{ScheduledCondition, Uid};
use crate::table::{Footprint, Slot};
use orlop_apimachinery::Object;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The message that upstream's API server sets on a pod with scheduling gates.
pub(crate) const GATED: &str = "Scheduling is blocked due to non-empty scheduling gates";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// Belongs to another scheduler, or is being deleted before it was placed.
    Foreign,
    /// In the scheduling queue, or in a batch queue.
    Waiting,
    /// Accounted to the slot, but not yet confirmed by the API server.
    Assumed(Slot),
    /// Accounted to the slot and confirmed by the API server.
    Bound(Slot),
}

pub(crate) struct Pod {
    pub(crate) object: Arc<Object>,
    pub(crate) key: Key,
    pub(crate) state: State,
    pub(crate) footprint: Footprint,
    /// Set only while the pod is unplaced.
    pub(crate) class: Option<PodClass>,
    pub(crate) scheduler: Arc<str>,
    pub(crate) priority: i32,
    /// Has scheduling gates.
    pub(crate) has_gates: bool,
    /// The message that was reported for a plugin that keeps the pod out of the queue.
    pub(crate) gated: Option<Arc<str>>,
    pub(super) last_failure: Option<Box<AttemptFailure>>,
    pub(super) condition: Option<ScheduledCondition>,
    /// `status.nominatedNodeName`, as last read from or written to the API server.
    pub(super) nominated: Option<Arc<str>>,
    /// Whether `nominated` was written but has not been observed yet.
    pub(super) unconfirmed: bool,
    /// Whether the pod is being evicted.
    pub(crate) evicting: bool,
    pub(super) tries: crate::metrics::Attempts,
}

impl Pod {
    /// The slot to which it is accounted.
    pub(crate) const fn slot(&self) -> Option<Slot> {
        match self.state {
            State::Assumed(slot) | State::Bound(slot) => Some(slot),
            State::Foreign | State::Waiting => None,
        }
    }

    pub(crate) fn reference(&self, uid: &Uid) -> PodRef {
        PodRef {
            namespace: self.key.0.clone(),
            name: self.key.1.clone(),
            uid: uid.clone(),
            resource_version: self.object.meta().resource_version,
            generation: self.object.meta().generation,
            scheduler: self.scheduler.clone(),
        }
    }
}

/// See the module.
#[derive(Default)]
pub(crate) struct Pods {
    /// Boxed, because under churn up to three quarters of the table are empty.
    pub(super) by_uid: HashMap<Uid, Box<Pod>>,
    pub(super) by_key: HashMap<Key, Uid>,
    pub(super) nominated: Nominated,
    on_node: Vec<Vec<Uid>>,
    /// The number of accounted pods with each priority.
    priorities: BTreeMap<i32, u32>,
}

impl Pods {
    pub(crate) fn get(&self, uid: &str) -> Option<&Pod> {
        self.by_uid.get(uid).map(Box::as_ref)
    }

    pub(super) fn get_mut(&mut self, uid: &str) -> Option<&mut Pod> {
        self.by_uid.get_mut(uid).map(Box::as_mut)
    }

    pub(crate) fn uid_of(&self, key: &Key) -> Option<&Uid> {
        self.by_key.get(key)
    }

    /// Returns all pods, in no order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Uid, &Pod)> {
        self.by_uid.iter().map(|(uid, pod)| (uid, &**pod))
    }

    /// Returns the pods that match, in no order.
    pub(crate) fn select(&self, matches: impl Fn(&Pod) -> bool) -> Vec<Uid> {
        self.iter().filter(|(_, pod)| matches(pod)).map(|(uid, _)| uid.clone()).collect()
    }

    /// Returns the pods that are accounted to a slot.
    pub(crate) fn on_node(&self, slot: Slot) -> &[Uid] {
        self.on_node.get(slot as usize).map_or(&[], Vec::as_slice)
    }

    pub(crate) const fn nominated(&self) -> &Nominated {
        &self.nominated
    }

    /// Returns a pod's priority, or 0 if it is unknown.
    pub(crate) fn priority(&self, uid: &Uid) -> i32 {
        self.get(uid).map_or(0, |pod| pod.priority)
    }

    /// Whether any accounted pod has a lower priority.
    pub(crate) fn has_lower_than(&self, priority: i32) -> bool {
        self.priorities.keys().next().is_some_and(|lowest| *lowest < priority)
    }

    /// Notes that a pod is accounted to a slot.
    pub(super) fn track_on_node(&mut self, uid: &Uid, slot: Slot, priority: i32) {
        if self.on_node.len() <= slot as usize {
            self.on_node.resize_with(slot as usize + 1, Vec::new);
        }
        if let Some(pods) = self.on_node.get_mut(slot as usize) {
            pods.push(uid.clone());
        }
        *self.priorities.entry(priority).or_insert(0) += 1;
    }

    /// Undoes [`Self::track_on_node`].
    pub(super) fn untrack_on_node(&mut self, uid: &Uid, slot: Slot, priority: i32) {
        if let Some(pods) = self.on_node.get_mut(slot as usize)
            && let Some(at) = pods.iter().position(|pod| pod == uid)
        {
            pods.swap_remove(at);
        }

        if let Some(count) = self.priorities.get_mut(&priority) {
            *count -= 1;
            if *count == 0 {
                self.priorities.remove(&priority);
            }
        }
    }
}
