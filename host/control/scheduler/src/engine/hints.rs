//! Queueing hints: which events requeue which pods.
//!
//! Pods that wait for an event are grouped by class and by the events that may help them. Events are collected as they
//! arrive and processed together before the next pod is scheduled.

use super::Engine;
use crate::framework::{EventSet, Hooks};
use crate::profile::{ClassDef, Fits};
use crate::queue::Group;
use std::collections::BTreeMap;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

/// The number of placements for which hint processing is postponed while other pods are active.
const MAX_POSTPONED: u32 = 64;

/// What a group waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum WaitReason {
    /// A node that fits.
    Node,
    /// A PreFilter must stop rejecting it, for example once its PVC exists.
    PreFilter,
    /// A plugin must admit it to the queue.
    Gate,
    /// Any of its events.
    Event,
}

#[derive(Debug)]
struct Info {
    profile: usize,
    /// Kept alive so that its address stays a unique key.
    def: Arc<ClassDef>,
    /// The events with which the group was created.
    first: EventSet,
    /// Those, plus events added later when other plugins kept the pods waiting.
    events: EventSet,
    wants: WaitReason,
    /// The highest priority among its pods.
    priority: i32,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Hints {
    ids: HashMap<(usize, EventSet, WaitReason), Group>,
    groups: BTreeMap<Group, Info>,
    next: u64,
    noted: EventSet,
    /// The number of calls for which pending events were postponed.
    postponed: u32,
    /// For each kind of event, the value of the event counter when it last occurred.
    last: [u64; 32],
    notes: u64,
}

impl Hints {
    /// Records events.
    pub(super) fn note(&mut self, events: EventSet) {
        if events.is_empty() {
            return;
        }
        self.noted = self.noted.or(events);
        self.notes += 1;
        for (bit, last) in self.last.iter_mut().enumerate() {
            if events.0 >> bit & 1 == 1 {
                *last = self.notes;
            }
        }
    }

    /// Returns the current position, for use with [`Hints::since`].
    pub(super) const fn mark(&self) -> u64 {
        self.notes
    }

    /// Whether any of `events` occurred after `mark`.
    pub(super) fn since(&self, mark: u64, events: EventSet) -> bool {
        self.last.iter().enumerate().any(|(bit, last)| events.0 >> bit & 1 == 1 && *last > mark)
    }

    /// Returns the group for pods with these properties.
    pub(super) fn group(
        &mut self,
        profile: usize,
        def: &Arc<ClassDef>,
        events: EventSet,
        wants: WaitReason,
        priority: i32,
    ) -> Group {
        let id = (Arc::as_ptr(def).addr(), events, wants);
        let group = *self.ids.entry(id).or_insert_with(|| {
            self.next += 1;
            Group(self.next)
        });
        let fresh = || Info { profile, def: def.clone(), first: events, events, wants, priority };
        let info = self.groups.entry(group).or_insert_with(fresh);
        info.priority = info.priority.max(priority);
        group
    }

    /// What the pods of a group wait for.
    pub(super) fn waits_for(&self, group: Group) -> Option<(EventSet, WaitReason)> {
        self.groups.get(&group).map(|info| (info.events, info.wants))
    }

    /// Forgets all groups. Their numbers are not reused.
    pub(super) fn clear(&mut self) {
        self.ids.clear();
        self.groups.clear();
    }

    fn forget(&mut self, group: Group) {
        if let Some(info) = self.groups.remove(&group) {
            self.ids.remove(&(Arc::as_ptr(&info.def).addr(), info.first, info.wants));
        }
    }
}

impl Engine {
    /// Processes the recorded events and wakes the pods that they may help.
    pub(super) fn take_hints(&mut self, now: Instant) {
        let noted = self.hints.noted;
        if noted.is_empty() {
            return;
        }
        // A placement rarely helps other pods, so several are batched.
        if noted == EventSet::POD_ADD && self.queue.has_active() && self.hints.postponed < MAX_POSTPONED {
            self.hints.postponed += 1;
            return;
        }
        self.process_hints(now);
    }

    /// Processes the events immediately, so that pods that join a group later are not woken by them.
    pub(super) fn process_hints(&mut self, now: Instant) {
        let noted = self.hints.noted;
        self.hints.noted = EventSet::NONE;
        self.hints.postponed = 0;
        let groups: Vec<Group> = self.hints.groups.keys().copied().collect();
        for group in groups {
            if !self.queue.has_group(group) {
                self.hints.forget(group);
            } else if self.helps(group, noted, now) {
                self.queue.wake(group, now);
                self.hints.forget(group);
            }
        }
    }

    fn helps(&mut self, group: Group, noted: EventSet, now: Instant) -> bool {
        let Some(info) = self.hints.groups.get_mut(&group) else { return false };
        if !info.events.intersects(noted) {
            return false;
        }
        let Some(profile) = self.profiles.get_mut(info.profile) else { return true };
        match info.wants {
            WaitReason::Event => true,
            // If the plugin fails, the pods are woken and the failure is reported when they are tried.
            WaitReason::Gate => profile.gate(&info.def, true, &self.table, now).map_or(true, |b| b.is_none()),
            WaitReason::Node | WaitReason::PreFilter => {
                let nodes = EventSet::NODE_ADD
                    .or(EventSet::NODE_ALLOCATABLE)
                    .or(EventSet::NODE_LABELS)
                    .or(EventSet::NODE_TAINTS)
                    .or(EventSet::POD_LEFT);
                let lower = self.priorities.keys().next().is_some_and(|lowest| *lowest < info.priority);
                match profile.fits_now(&info.def, &self.table, now) {
                    // The reported reason is outdated, and preemption has not been tried yet.
                    Ok(Fits::Nowhere(_)) if info.wants == WaitReason::PreFilter => true,
                    Ok(Fits::Nowhere(events) | Fits::Rejected(events)) => {
                        info.events = info.events.or(events);
                        // On a node that changed or lost a pod, preemption may now succeed.
                        noted.intersects(nodes)
                            && lower
                            && profile.with_hook(Hooks::POST_FILTER).next().is_some()
                    }
                    Ok(_) | Err(_) => true,
                }
            }
        }
    }
}
