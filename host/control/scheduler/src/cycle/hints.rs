//! Queueing hints: which events requeue which pods.
//!
//! Pods that wait for an event are grouped by class and by the events that may help them. Events are collected as they
//! arrive and processed together before the next pod is scheduled.

use crate::framework::EventSet;
use crate::placement::{Placer, PodClass};
use crate::profile::Fits;
use crate::queue::{Group, Queue};
use std::collections::{BTreeMap, HashMap};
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
    /// Kept alive so that its key stays unique.
    class: PodClass,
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
    /// The number of calls for which pending events were postponed.
    postponed: u32,
}

impl Hints {
    /// Returns the group for pods with these properties.
    pub(super) fn group(
        &mut self,
        class: &PodClass,
        events: EventSet,
        wants: WaitReason,
        priority: i32,
    ) -> Group {
        let id = (class.key(), events, wants);
        let group = *self.ids.entry(id).or_insert_with(|| {
            self.next += 1;
            Group(self.next)
        });

        let fresh = || Info { class: class.clone(), first: events, events, wants, priority };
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
            self.ids.remove(&(info.class.key(), info.first, info.wants));
        }
    }

    /// Processes the recorded events and wakes the pods that they may help.
    pub(super) fn process_if_due(&mut self, placer: &mut Placer, queue: &mut Queue, now: Instant) {
        let noted = placer.events().pending();
        if noted.is_empty() {
            return;
        }

        // A placement rarely helps other pods, so several are batched.
        if noted == EventSet::POD_ADD && queue.has_active() && self.postponed < MAX_POSTPONED {
            self.postponed += 1;
            return;
        }
        self.process(placer, queue, now);
    }

    /// Processes the events immediately, so that pods that join a group later are not woken by them.
    pub(super) fn process(&mut self, placer: &mut Placer, queue: &mut Queue, now: Instant) {
        let noted = placer.events_mut().take_pending();
        self.postponed = 0;
        let groups: Vec<Group> = self.groups.keys().copied().collect();

        for group in groups {
            if !queue.has_group(group) {
                self.forget(group);
            } else if self.helps(placer, group, noted, now) {
                queue.wake(group, now);
                self.forget(group);
            }
        }
    }

    fn helps(&mut self, placer: &mut Placer, group: Group, noted: EventSet, now: Instant) -> bool {
        let Some(info) = self.groups.get_mut(&group) else { return false };
        if !info.events.intersects(noted) {
            return false;
        }

        match info.wants {
            WaitReason::Event => true,
            // If the plugin fails, the pods are woken and the failure is reported when they are tried.
            WaitReason::Gate => placer.plugins().gate(&info.class, true, now).map_or(true, |b| b.is_none()),
            WaitReason::Node | WaitReason::PreFilter => {
                let nodes = EventSet::NODE_ADD
                    .or(EventSet::NODE_ALLOCATABLE)
                    .or(EventSet::NODE_LABELS)
                    .or(EventSet::NODE_TAINTS)
                    .or(EventSet::POD_LEFT);
                let lower = placer.pods().has_lower_than(info.priority);
                match placer.plugins().fits_now(&info.class, now) {
                    // The reported reason is outdated, and preemption has not been tried yet.
                    Some(Fits::Nowhere(_)) if info.wants == WaitReason::PreFilter => true,
                    Some(Fits::Nowhere(events) | Fits::Rejected(events)) => {
                        info.events = info.events.or(events);
                        // On a node that changed or lost a pod, preemption may now succeed.
                        noted.intersects(nodes)
                            && lower
                            && placer.plugins().post_filter(&info.class).is_some()
                    }
                    _ => true,
                }
            }
        }
    }
}
