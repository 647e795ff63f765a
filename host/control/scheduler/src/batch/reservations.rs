//! Reserved capacity: the nodes of advance reservations, and the places that a plan keeps for waiting groups.

use super::NEVER;
use crate::class::put_bit;
use crate::pod::Uid;
use crate::table::{NodeTable, Slot};
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::{GroupId, Time};
use orlop_apimachinery::selector::Selector;
use orlop_batch::AdvanceReservation;
use orlop_types::decode_or_warn;
use std::collections::{BTreeMap, BTreeSet};

/// The capacity that is kept for a waiting group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hold {
    pub(super) group: GroupId,
    pub(super) priority: i32,
    /// When the group starts. Groups with a deadline up to then have ended.
    pub(super) at: Time,
    pub(super) until: Time,
    /// Further groups that have ended.
    pub(super) without: BTreeSet<GroupId>,
    /// The group's pods on each node.
    pub(super) pods: BTreeMap<Slot, Vec<Uid>>,
}

impl Hold {
    /// Whether a group that ends at `end` is gone when the reservation begins.
    pub(super) fn outlasts(&self, group: GroupId, end: Time) -> bool {
        end <= self.at || self.without.contains(&group)
    }
}

/// An advance reservation.
pub(super) struct Reservation {
    selector: Selector,
    /// The starts and ends of the windows that have not ended.
    pub(super) windows: Vec<(Time, Time)>,
    pub(super) queues: Vec<String>,
    namespaces: Vec<String>,
    /// Its nodes, as a bit set over slots.
    pub(super) nodes: Vec<u64>,
}

impl Reservation {
    /// Whether pods of a namespace may use its nodes. `path` is their queue with its ancestors.
    pub(super) fn admits(&self, namespace: &str, path: &[String]) -> bool {
        self.namespaces.iter().any(|it| it == namespace)
            || path.iter().any(|queue| self.queues.contains(queue))
    }
}

/// All advance reservations, by name.
#[derive(Default)]
pub(super) struct Reservations {
    pub(super) all: BTreeMap<String, Reservation>,
    is_stale: bool,
    has_nodes: bool,
    /// When the next window begins or ends.
    boundary: Option<Time>,
}

impl Reservations {
    pub(super) fn set(&mut self, name: &str, object: Option<&Object>) {
        (self.is_stale, self.has_nodes) = (true, false);
        self.all.remove(name);
        let Some(object) = object else { return };
        let Some(AdvanceReservation { spec, .. }) = decode_or_warn(object) else { return };
        let reservation = Reservation {
            selector: Selector::from_label_selector(&spec.node_selector)
                .unwrap_or_else(|_| Selector::nothing()),
            windows: spec
                .windows
                .iter()
                .map(|it| (it.start.as_millisecond(), it.end.as_millisecond()))
                .collect(),
            queues: spec.queues,
            namespaces: spec.namespaces,
            nodes: Vec::new(),
        };
        self.all.insert(name.to_owned(), reservation);
    }

    pub(super) const fn is_stale(&self) -> bool {
        self.is_stale
    }

    pub(super) const fn next_boundary(&self) -> Option<Time> {
        self.boundary
    }

    /// Drops the windows that have ended. Returns whether any has changed, begun or ended since the last call.
    pub(super) fn advance(&mut self, now: Time) -> bool {
        if !std::mem::take(&mut self.is_stale) && now < self.boundary.unwrap_or(NEVER) {
            return false;
        }
        self.all.values_mut().for_each(|it| it.windows.retain(|(_, end)| *end > now));
        self.all.retain(|_, it| !it.windows.is_empty());
        let times = self.all.values().flat_map(|it| &it.windows).flat_map(|(start, end)| [*start, *end]);
        self.boundary = times.filter(|time| *time > now).min();
        true
    }

    /// Must be called when a node was added or its labels changed.
    pub(super) const fn nodes_changed(&mut self) {
        self.has_nodes = false;
    }

    /// Finds each reservation's nodes, unless they are known.
    pub(super) fn select_nodes(&mut self, table: &NodeTable) {
        if std::mem::replace(&mut self.has_nodes, true) {
            return;
        }
        for reservation in self.all.values_mut() {
            reservation.nodes = vec![0; table.live().len()];
            for slot in table.live_slots() {
                let is_selected = reservation.selector.matches_with(|key| table.label(slot, key));
                put_bit(&mut reservation.nodes, slot as usize, is_selected);
            }
        }
    }

    /// Returns the nodes that such pods must not use at some time in a period, and the name of a reservation among them.
    pub(super) fn closed(
        &self,
        namespace: &str,
        path: &[String],
        from: Time,
        until: Time,
    ) -> (Vec<u64>, &str) {
        let (mut closed, mut name) = (Vec::new(), "");
        for (its_name, reservation) in &self.all {
            let overlaps = reservation.windows.iter().any(|(start, end)| *start < until && from < *end);
            if overlaps && !reservation.admits(namespace, path) {
                closed.resize(closed.len().max(reservation.nodes.len()), 0);
                closed.iter_mut().zip(&reservation.nodes).for_each(|(word, nodes)| *word |= nodes);
                name = its_name;
            }
        }
        (closed, name)
    }
}

/// The reservations of waiting groups.
#[derive(Default)]
pub(super) struct Holds {
    /// Those of the last plan.
    pub(super) all: Vec<Hold>,
    /// The groups that had a reservation under the previous leader, until the next plan.
    pub(super) restored: Vec<GroupId>,
    /// Whether a reservation was released and other pods have not been told yet.
    pub(super) has_released: bool,
}

impl Holds {
    /// Replaces all. Returns the groups whose reservation has changed, and when each begins.
    pub(super) fn replace(&mut self, holds: Vec<Hold>) -> Vec<(GroupId, Option<Time>)> {
        let before = std::mem::replace(&mut self.all, holds);
        let lacking = |these: &[Hold], those: &[Hold]| -> Vec<(GroupId, Time)> {
            let known: BTreeMap<GroupId, &Hold> = those.iter().map(|hold| (hold.group, hold)).collect();
            let is_known = |hold: &Hold| {
                known.get(&hold.group).is_some_and(|it| it.at == hold.at && it.pods == hold.pods)
            };
            these.iter().filter(|hold| !is_known(hold)).map(|hold| (hold.group, hold.at)).collect()
        };

        let released = lacking(&before, &self.all);
        let added = lacking(&self.all, &before);
        self.has_released |= !released.is_empty();
        let restored = std::mem::take(&mut self.restored);
        let released = released.into_iter().map(|(id, _)| id).chain(restored).map(|id| (id, None));
        released.chain(added.into_iter().map(|(id, at)| (id, Some(at)))).collect()
    }

    /// Releases the reservation of a group that no longer waits, or may not start.
    pub(super) fn release(&mut self, id: GroupId) {
        let before = self.all.len();
        self.all.retain(|hold| hold.group != id);
        self.has_released |= self.all.len() < before;
    }
}
