//! Queueing hints: which events requeue which pods.
//!
//! Pods that wait for an event are grouped by class and by the events that may help them. Events are collected as they
//! arrive and processed together before the next pod is scheduled.

use crate::class::Preemption;
use crate::framework::EventSet;
use crate::placement::{Placer, PodClass};
use crate::profile::{Fits, Prospect, Rejections};
use crate::queue::{Group, Queue};
use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

/// The number of placements for which hint processing is postponed while other pods are active.
const MAX_POSTPONED: u32 = 64;

/// On a node that changed or lost a pod, or at a later time, preemption may now succeed.
const NODE_CHANGES: EventSet = EventSet::NODE_ADD
    .or(EventSet::NODE_ALLOCATABLE)
    .or(EventSet::NODE_LABELS)
    .or(EventSet::NODE_TAINTS)
    .or(EventSet::POD_LEFT)
    .or(EventSet::CLOCK);

/// When a group is retried because of events.
enum Retry {
    No,
    /// Only preemption could help. Some events never stop, so the backoff limits the number of searches.
    AfterBackoff,
    Now,
}

/// The state of a group's search for victims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Search {
    /// None has failed.
    None,
    Failed,
    /// It has failed, and each pod is retried when its backoff ends.
    Due,
}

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
    /// As of the last attempt or check.
    rejections: Option<Rejections>,
    /// The events since then.
    unchecked: EventSet,
    search: Search,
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

        let fresh = || Info {
            class: class.clone(),
            first: events,
            events,
            wants,
            priority,
            rejections: None,
            unchecked: EventSet::NONE,
            search: Search::None,
        };
        let info = self.groups.entry(group).or_insert_with(fresh);
        info.priority = info.priority.max(priority);
        group
    }

    /// Records the result of an attempt for a pod that joins a group.
    pub(super) fn attempted(&mut self, placer: &mut Placer, group: Group, preemption: &Preemption) {
        let Some(info) = self.groups.get_mut(&group) else { return };
        info.rejections = placer.plugins().rejections(&info.class);
        info.unchecked = EventSet::NONE;
        if matches!(preemption, Preemption::NotFound(_)) {
            info.search = Search::Failed;
        }
    }

    /// Whether preemption has failed for a pod of the group, although there are pods with a lower priority.
    pub(super) fn has_failed_search(&self, placer: &mut Placer, group: Group) -> bool {
        self.groups.get(&group).is_some_and(|info| info.has_failed_search(placer))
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
            let Some(info) = self.groups.get_mut(&group).filter(|_| queue.has_group(group)) else {
                self.forget(group);
                continue;
            };

            match info.retry(placer, noted, now) {
                Retry::AfterBackoff if info.search == Search::Failed => {
                    info.search = Search::Due;
                    queue.wake_after_backoff(group);
                }
                Retry::No | Retry::AfterBackoff => {}
                Retry::Now => {
                    queue.wake(group, now);
                    self.forget(group);
                }
            }
        }
    }
}

impl Info {
    const fn awaits(&self, noted: EventSet) -> bool {
        self.events.or(EventSet::CLOCK).intersects(noted)
    }

    /// Whether the cluster has pods that these could evict.
    fn can_preempt(&self, placer: &mut Placer) -> bool {
        placer.pods().has_lower_than(self.priority) && placer.plugins().post_filter(&self.class).is_some()
    }

    fn has_failed_search(&self, placer: &mut Placer) -> bool {
        self.search != Search::None && self.can_preempt(placer)
    }

    fn retry(&mut self, placer: &mut Placer, noted: EventSet, now: Instant) -> Retry {
        match self.wants {
            WaitReason::Node | WaitReason::PreFilter => self.retry_unfit(placer, noted, now),
            _ if !self.awaits(noted) => Retry::No,
            // If the plugin fails, the pods are woken and the failure is reported when they are tried.
            WaitReason::Gate if matches!(placer.plugins().gate(&self.class, true, now), Ok(Some(_))) => {
                Retry::No
            }
            WaitReason::Gate | WaitReason::Event => Retry::Now,
        }
    }

    fn retry_unfit(&mut self, placer: &mut Placer, noted: EventSet, now: Instant) -> Retry {
        // A node counts for the first filter that rejects it, but any of them can make preemption fail.
        let is_awaited = self.awaits(noted);
        let has_failed_search = self.has_failed_search(placer);
        let concerns_search = self.rejections.as_ref().is_some_and(|it| it.events().intersects(noted));
        self.unchecked = self.unchecked.or(noted);
        if !(is_awaited || has_failed_search && concerns_search) {
            return Retry::No;
        }

        if is_awaited && noted.intersects(NODE_CHANGES) && self.can_preempt(placer) {
            return Retry::Now;
        }

        match self.check(placer, now) {
            Prospect::Node if is_awaited => Retry::Now,
            Prospect::Node | Prospect::Preemption if has_failed_search => Retry::AfterBackoff,
            _ => Retry::No,
        }
    }

    /// Finds out what the unchecked events have changed, if possible without evaluating the class.
    fn check(&mut self, placer: &mut Placer, now: Instant) -> Prospect {
        let noted = std::mem::take(&mut self.unchecked);
        let mut plugins = placer.plugins();
        if !noted.intersects(EventSet::NODE_ADD.or(EventSet::PROFILE).or(EventSet::CLOCK))
            && let Some(rejections) = &mut self.rejections
            && let Some(prospect) = plugins.recheck(&self.class, rejections, noted, now)
        {
            if prospect != Prospect::Unchanged {
                self.events = self.events.or(rejections.events());
            }
            return prospect;
        }

        match plugins.fits_now(&self.class, now) {
            // The reported reason is outdated, and preemption has not been tried yet.
            Some(Fits::Nowhere(_)) if self.wants == WaitReason::PreFilter => Prospect::Node,
            Some(Fits::Nowhere(events) | Fits::Rejected(events)) => {
                self.events = self.events.or(events);
                let before = std::mem::replace(&mut self.rejections, plugins.rejections(&self.class));
                let may_help = self.rejections.as_ref().is_some_and(|after| {
                    before
                        .is_none_or(|before| plugins.may_help_preemption(&self.class, &before, after, noted))
                });
                if may_help { Prospect::Preemption } else { Prospect::Unchanged }
            }
            _ => {
                self.unchecked = noted;
                Prospect::Node
            }
        }
    }
}
