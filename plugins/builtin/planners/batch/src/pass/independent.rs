//! Gives further reservations to groups that do not compete with those that have one.

use super::{MAX_PASSED, Pass, RETRY_INTERVAL};
use crate::backlog::Backlog;
use crate::memory::Reservation;
use crate::order::{Order, Outcome};
use crate::planner::View;
use crate::tree::CLUSTER;
use orlop_sdk::planner::{Group, GroupId};

/// The most reservations of all partitions together.
const MAX_RESERVATIONS: usize = 16;
/// For how many groups a pass finds the partition.
const MAX_CHECKS: usize = 64;
/// How many groups of one user in one partition are candidates.
const MAX_CANDIDATES_OF_USER: usize = 4;

impl<'a> Pass<'a> {
    pub(super) async fn reserve_independent(&mut self) {
        if self.view.config.is_easy() || !(1..MAX_RESERVATIONS).contains(&self.holders.reservations.len()) {
            return;
        }
        self.find_partitions().await;

        let mut attempts = 0;
        for group in self.independent_groups() {
            let reservations = &self.holders.reservations;
            if reservations.len() == MAX_RESERVATIONS || attempts == MAX_PASSED {
                return;
            }
            if reservations.iter().any(|other| self.memory.partitions.compete(group.id, other.group))
                || !self.is_allowed(group)
                || self.room.waits_for_user_limit(group)
                || !self.fits_limits_beside_claims(group)
                || !self.may_search_reservation(group)
            {
                continue;
            }

            attempts += 1;
            if self.start(group).await == Outcome::Placed {
                // Backfill left it out, so the groups behind it may fit too.
                self.wake(self.view.cluster.now);
            } else if self.check(group).await == Some(true) {
                self.memory.note(group.id).turn = self.memory.turn;
                self.reserve(group, &Reservation::pending(group.id, self.view.cluster.now), None).await;
            }
        }
    }

    /// Asks the host about the oldest and the newest groups whose partition is unknown.
    async fn find_partitions(&mut self) {
        let now = self.view.cluster.now;
        let partitions = &mut self.memory.partitions;
        for id in self.started.iter().chain(self.unfit.keys()) {
            partitions.unknown.remove(id);
        }

        if !partitions.unknown.is_empty() && partitions.next_check.is_none_or(|next| next <= now) {
            partitions.next_check = Some(now + RETRY_INTERVAL);
            let ends = (0..MAX_CHECKS / 2)
                .flat_map(|_| [partitions.unknown.pop_first(), partitions.unknown.pop_last()]);
            let groups: Vec<GroupId> = ends.flatten().collect();
            self.check_all(&groups).await;
        }

        if let Some(next) =
            self.memory.partitions.next_check.filter(|_| !self.memory.partitions.unknown.is_empty())
        {
            self.wake(next);
        }
    }

    /// Returns the first groups of the partitions without a reservation, in the order of the queue.
    fn independent_groups(&self) -> Vec<&'a Group> {
        let waiting = &self.view.cluster.waiting;
        let holders: Vec<GroupId> = self.holders.reservations.iter().map(|it| it.group).collect();
        let is_open = |id: &GroupId| {
            !self.started.contains(id)
                && !self.unfit.contains_key(id)
                && self.holders.preemptors.iter().all(|(preemptor, _)| preemptor != id)
        };

        let mut candidates: Option<Backlog> = None;
        for places in self.memory.partitions.independent_of(&holders) {
            let first = places.iter().map(|place| place.id).filter(is_open).take(MAX_CANDIDATES_OF_USER);
            for group in first.filter_map(|id| waiting.get(&id)) {
                candidates.get_or_insert_default().insert(group);
            }
        }
        let Some(backlog) = &candidates else { return Vec::new() };

        let mut order = Order::new(View { backlog, ..self.view }, &self.room, self.memory, &self.placed, &[]);
        let mut groups = Vec::new();
        while let Some((group, _)) = order.peek() {
            groups.extend(waiting.get(&group.id));
            order.pop(Outcome::Skipped, &self.room);
        }
        groups
    }

    /// Whether a group and the groups that have a claim on its limits fit in them together. If not, they compete.
    fn fits_limits_beside_claims(&self, group: &Group) -> bool {
        self.view.tree.path(group).iter().filter(|&&queue| queue != CLUSTER).all(|&queue| {
            let others = || self.room.claims(queue).iter().filter(|claim| claim.group.id != group.id);
            let mut left = self
                .room
                .left_at(queue, others().map(|claim| claim.at).min().unwrap_or(self.view.cluster.now));
            others().for_each(|claim| left -= &claim.group.requests);
            self.room.fits(queue, &group.requests, &left)
        })
    }
}
