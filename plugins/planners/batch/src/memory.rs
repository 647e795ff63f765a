//! What one pass leaves for the next. If it is lost, the host still knows which groups had a reservation.

use crate::tree::UNKNOWN;
use orlop_sdk::planner::{GroupId, Time};
use std::collections::{BTreeMap, BTreeSet};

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
}

impl Reservation {
    /// A reservation whose time the next pass has to find.
    pub(crate) const fn pending(group: GroupId, now: Time) -> Self {
        Self { group, at: UNKNOWN, without: Vec::new(), since: now, review_at: now }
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

/// What is known about a waiting group.
#[derive(Default)]
pub(crate) struct Note {
    /// Whether its `check` step was possible.
    pub(crate) is_checked: bool,
    /// Whether it has taken over another group's reservation. It may do so once.
    pub(crate) has_displaced: bool,
    /// When to search for victims again, after a search that failed.
    pub(crate) preempt_after: Option<Time>,
    /// When to search for a reservation again, after a search that failed.
    pub(crate) reserve_after: Option<Time>,
    /// Why the host last refused to start it.
    pub(crate) refusal: Option<String>,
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
    /// The groups that began to wait since the last pass.
    pub(crate) arrived: BTreeSet<GroupId>,
    pub(crate) sweep: Sweep,
}

impl Memory {
    pub(crate) fn note(&mut self, group: GroupId) -> &mut Note {
        self.notes.entry(group).or_default()
    }
}
