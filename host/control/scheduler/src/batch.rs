//! The state of the batch queue: queues, jobs, their groups and pods, reservations and usage.
//!
//! It decides nothing about order or placement. The engine tells it about pods, and carries out a planner's plans on it.
//!
//! Invariants: a queued pod is a member of exactly one job, and of at most one group. The members of a waiting group have
//! no node, and those of any other group have one. An account's allocation is the sum over its members that have a node.

mod feed;
mod groups;
mod jobs;
mod ledger;
mod queues;
mod reservations;
mod resources;
mod status;

pub(crate) use feed::Feed;
pub(crate) use groups::{Group, Member};
pub(crate) use ledger::AccountKey;
pub use ledger::record_name;
pub(crate) use reservations::{Hold, Reservation};
pub use status::Publication;

use crate::action::Key;
use crate::pod::Uid;
use jiff::Timestamp;
use jobs::Job;
use ledger::Ledger;
use orlop_apimachinery::{Gvr, Object};
use orlop_batch::{ADVANCE_RESERVATIONS, BATCH_QUEUES, QUEUE_USAGES, QUEUED_JOBS};
use orlop_sdk::planner::{GroupId, Time};
use queues::Queues;
use reservations::Reservations;
use resources::Resources;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// The end of a group that has no time limit.
pub(crate) const NEVER: Time = Time::MAX;
/// The beginning of a reservation that waits for groups without a time limit. It is later than every deadline.
pub(crate) const UNKNOWN: Time = NEVER - 1;
pub(crate) const SECOND: Time = 1000;

/// The kinds of objects that the batch queue reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BatchKind {
    /// BatchQueue
    Queue,
    /// AdvanceReservation
    Reservation,
    /// QueueUsage
    Usage,
    /// QueuedJob
    Job,
}

impl BatchKind {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Queue, Self::Reservation, Self::Usage, Self::Job];

    /// Its resource.
    #[must_use]
    pub fn gvr(self) -> &'static Gvr {
        match self {
            Self::Queue => &BATCH_QUEUES,
            Self::Reservation => &ADVANCE_RESERVATIONS,
            Self::Usage => &QUEUE_USAGES,
            Self::Job => &QUEUED_JOBS,
        }
    }
}

/// Something that is due at a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// A running group reaches its time limit, the replacements for a gang's lost pods have waited too long, or the pods
    /// of a terminating group are told again to stop.
    Group(GroupId),
    /// A job may try to start again, or its record is deleted.
    Job(Key),
}

/// See the module.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) resources: Resources,
    pub(crate) queues: Queues,
    pub(crate) reservations: Reservations,
    pub(crate) ledger: Ledger,
    jobs: HashMap<Key, Job>,
    pub(crate) members: HashMap<Uid, Member>,
    pub(crate) groups: BTreeMap<GroupId, Group>,
    /// The running and terminating groups, by when they will have ended.
    pub(crate) deadlines: BTreeSet<(Time, GroupId)>,
    /// The number of waiting groups that the planner sees.
    pub(crate) startable: usize,
    /// The reservations of the last plan.
    pub(crate) holds: Vec<Hold>,
    /// The groups that had a reservation under the previous leader, until the next plan.
    restored_holds: Vec<GroupId>,
    /// Whether a reservation was released since the engine last looked.
    pub(crate) has_released: bool,
    timers: BTreeSet<(Time, Timer)>,
    /// The jobs whose pods may form new groups, in the order of their changes.
    regroup: Vec<Key>,
    /// Numbers groups and members.
    serial: u64,
    /// What the active and the shadow planner have yet to be told.
    pub(crate) feeds: [Feed; 2],
    /// Whether anything has changed since the last pass.
    pub(crate) is_changed: bool,
    /// Why there is no working planner.
    planner_failure: Option<Arc<str>>,
    /// What has to be written to the API. `None` if nothing is ever written.
    outbox: Option<status::Outbox>,
}

impl Batch {
    /// Records that an object was added, updated or deleted.
    pub(crate) fn object(&mut self, kind: BatchKind, key: Key, object: Option<&Object>, now: Time) {
        match kind {
            BatchKind::Queue => {
                self.queues.set(&key.1, object, &mut self.resources);
                self.publish_queues();
            }
            BatchKind::Reservation => self.reservations.set(&key.1, object),
            BatchKind::Usage => {
                if let Some(account) = self.ledger.stored(&key.1, object, &mut self.resources, now) {
                    self.feeds.iter_mut().for_each(Feed::reset);
                    if object.is_none() {
                        // Without a record, a new leader would charge the pods that have ended again.
                        self.publish_account(&account);
                    }
                }
            }
            BatchKind::Job => self.stored_job(key, object, now),
        }
    }

    /// Brings everything that is derived up to date. Until then, changes of many objects cost little.
    pub(crate) fn refresh(&mut self, now: Time) {
        self.refresh_queues();
        if self.reservations.advance(now) {
            (self.is_changed, self.has_released) = (true, true);
        }
        for key in std::mem::take(&mut self.regroup) {
            self.form_groups(&key, now);
        }
    }

    pub(crate) fn refresh_queues(&mut self) {
        if self.queues.resolve() {
            self.feeds.iter_mut().for_each(|feed| feed.queues = true);
            self.is_changed = true;
            let waiting: Vec<GroupId> =
                self.groups.values().filter(|g| g.is_waiting()).map(|g| g.id).collect();
            waiting.into_iter().for_each(|id| self.review(id));
            self.publish_all();
        }
    }

    /// Whether [`Self::refresh`] has work to do, apart from what is due at [`Self::next_timer`].
    pub(crate) fn is_stale(&self) -> bool {
        !self.regroup.is_empty()
            || self.queues.is_stale()
            || self.reservations.is_stale()
            || self.has_released
    }

    pub(crate) fn next_timer(&self) -> Option<Time> {
        self.timers.first().map(|(at, _)| *at).into_iter().chain(self.reservations.next_boundary()).min()
    }

    /// Returns a group whose timer has expired, and handles the expired timers of jobs.
    pub(crate) fn next_expired(&mut self, now: Time) -> Option<GroupId> {
        while self.timers.first().is_some_and(|(at, _)| *at <= now) {
            match self.timers.pop_first()?.1 {
                Timer::Group(id) => return Some(id),
                Timer::Job(key) => self.job_timer(&key, now),
            }
        }
        None
    }

    pub(crate) fn planner_failure(&self) -> Option<&str> {
        self.planner_failure.as_deref()
    }

    /// Records why there is no working planner, or that there is one.
    pub(crate) fn set_planner_failure(&mut self, failure: Option<Arc<str>>) {
        if self.planner_failure != failure {
            self.planner_failure = failure;
            self.publish_all();
        }
    }

    const fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }
}

/// Parses an RFC 3339 time.
pub(crate) fn parse_time(text: &str) -> Option<Time> {
    text.parse::<Timestamp>().ok().map(Timestamp::as_millisecond)
}

fn millis(span: orlop_batch::Span) -> Time {
    span.0.cast_signed()
}

fn span(time: Time) -> orlop_batch::Span {
    orlop_batch::Span(time.max(0).cast_unsigned())
}
