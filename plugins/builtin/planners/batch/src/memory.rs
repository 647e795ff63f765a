//! What one pass leaves for the next. If it is lost, the host still knows which groups had a reservation.

use crate::order::Turn;
use crate::partitions::Partitions;
use crate::tree::UNKNOWN;
use orlop_sdk::planner::{GroupId, Time};
use std::collections::{BTreeMap, BTreeSet};

/// The most groups whose place is remembered. The host does not say whether a group was held or deleted.
const MAX_ABSENT: usize = 1_000;

#[derive(Clone, Debug)]
pub(crate) struct Reservation {
    pub(crate) group: GroupId,
    pub(crate) at: Time,
    /// If `at` is unknown: the groups without a time limit that it waits for, latest first.
    pub(crate) without: Vec<GroupId>,
    /// When the group first got a reservation.
    pub(crate) since: Time,
    /// When `without` is chosen again.
    pub(crate) review_at: Time,
    /// Whether it leaves time for backfill when it moves to an earlier time.
    pub(crate) has_slack: bool,
}

impl Reservation {
    /// A reservation whose time the next pass has to find.
    pub(crate) const fn pending(group: GroupId, now: Time) -> Self {
        Self { group, at: UNKNOWN, without: Vec::new(), since: now, review_at: now, has_slack: false }
    }
}

/// The groups that capacity is kept for.
#[derive(Default)]
pub(crate) struct Holders {
    /// Each with the victims that it waits for.
    pub(crate) preemptors: Vec<(GroupId, Vec<GroupId>)>,
    /// On nodes.
    pub(crate) reservations: Vec<Reservation>,
    /// On the limits of queues, oldest first.
    pub(crate) limits: Vec<GroupId>,
}

impl Holders {
    pub(crate) fn contains(&self, group: GroupId) -> bool {
        self.preemptors.iter().any(|(id, _)| *id == group)
            || self.reservations.iter().any(|reservation| reservation.group == group)
            || self.limits.contains(&group)
    }
}

/// What was kept for a group when the host withdrew it.
pub(crate) struct Absence {
    pub(crate) since: Time,
    /// Without one, it had a claim on a limit.
    pub(crate) reservation: Option<Reservation>,
    pub(crate) turn: Turn,
    pub(crate) claim_number: u64,
}

/// What is known about a waiting group.
#[derive(Default)]
pub(crate) struct Note {
    /// Whether its `check` step was possible.
    pub(crate) is_checked: bool,
    /// Whether it has taken over another group's reservation. It may do so once.
    pub(crate) has_displaced: bool,
    /// Whether it could start in the last pass, and left that pass to backfill.
    pub(crate) has_yielded: bool,
    /// How it got its reservation or its claim on a limit.
    pub(crate) turn: Turn,
    /// Orders the claims on limits by when they were first made.
    pub(crate) claim_number: u64,
    pub(crate) drain: Drain,
    /// Its last search for victims that failed.
    pub(crate) failed_preemption: Option<FailedSearch>,
    /// Its last search for a reservation that failed.
    pub(crate) failed_reservation: Option<FailedSearch>,
    /// Why the host last refused to start it.
    pub(crate) refusal: Option<String>,
}

#[derive(Clone, Copy)]
pub(crate) struct FailedSearch {
    pub(crate) at: Time,
    /// [`Memory::generation`] at that time.
    pub(crate) generation: u64,
}

/// The passes in which reservations that may collide move one by one.
#[derive(Default)]
pub(crate) struct Round {
    pub(crate) moved: BTreeSet<GroupId>,
    /// Whether the cluster has changed since the first of them moved.
    pub(crate) is_stale: bool,
}

/// The capacity that a reservation leaves idle.
#[derive(Clone, Copy, Default)]
pub(crate) struct Drain {
    pub(crate) as_of: Time,
    /// Up to `as_of`, in milliseconds of the whole cluster.
    pub(crate) idle_time: f64,
    /// Since `as_of`.
    pub(crate) idle_fraction: f64,
}

impl Drain {
    pub(crate) fn idle_time_at(self, now: Time) -> f64 {
        self.idle_time + self.idle_fraction * (now - self.as_of) as f64
    }
}

/// A rotation through all waiting groups, for those that passes do not reach.
#[derive(Default)]
pub(crate) struct Sweep {
    /// The last group that was visited.
    pub(crate) cursor: GroupId,
    /// The number of groups that were visited since capacity last became free.
    pub(crate) visited: usize,
    pub(crate) next: Option<Time>,
}

#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) holders: Holders,
    pub(crate) notes: BTreeMap<GroupId, Note>,
    pub(crate) absent: BTreeMap<GroupId, Absence>,
    /// The number of claims on limits so far.
    claims: u64,
    /// When the first group that a search for victims had to spare has run for its minimum time.
    pub(crate) protection_ends: Option<Time>,
    /// The groups that began to wait since the last pass.
    pub(crate) arrived: BTreeSet<GroupId>,
    pub(crate) sweep: Sweep,
    pub(crate) round: Round,
    /// How this pass gives turns. A pass that is cut short leaves it to the next.
    pub(crate) turn: Turn,
    /// When the recovery from the last drain ends.
    pub(crate) recovers_until: Option<Time>,
    pub(crate) partitions: Partitions,
    /// Counts the changes after which a search that has failed may succeed.
    pub(crate) generation: u64,
}

impl Memory {
    /// Records a change that may have made room.
    pub(crate) fn changed(&mut self) {
        self.generation += 1;
        self.sweep.visited = 0;
        self.round.is_stale |= !self.round.moved.is_empty();
    }

    pub(crate) fn number_claim(&mut self, group: GroupId) {
        self.claims += 1;
        self.note(group).claim_number = self.claims;
    }

    /// Remembers the place of a waiting group that the host has removed, because it returns if it was only held.
    pub(crate) fn withdraw(&mut self, group: GroupId, now: Time) {
        let reservation = self.holders.reservations.extract_if(.., |it| it.group == group).last();
        let has_claim = self.holders.limits.extract_if(.., |id| *id == group).count() > 0;
        if reservation.is_none() && !has_claim {
            return;
        }

        let Note { turn, claim_number, .. } = *self.note(group);
        self.absent.insert(group, Absence { since: now, reservation, turn, claim_number });
        if self.absent.len() > MAX_ABSENT {
            self.absent.pop_first();
        }
    }

    /// Returns how the successor of a group with a reservation or a claim is chosen.
    pub(crate) fn turn_after(&self, holder: GroupId) -> Turn {
        match self.notes.get(&holder).map(|note| note.turn) {
            Some(Turn::ByUse) => Turn::ByAge,
            Some(Turn::ByAge) | None => Turn::ByUse,
        }
    }

    pub(crate) fn note(&mut self, group: GroupId) -> &mut Note {
        self.notes.entry(group).or_default()
    }
}
