//! Keeps nodes, or a part of a queue's limit, for a group that has to wait.
//!
//! All times come from time limits and never from predictions, so a group that is backfilled cannot delay a reservation.
//!
//! Invariant: competing reservations with a known time never overlap in time. A pass renews them one by one, the earliest
//! first, and may move each to an earlier time and to other nodes. If they overlapped, that could take a later one's nodes.

use super::Pass;
use super::renew::with_slack;
use crate::memory::Reservation;
use crate::tree::{CLUSTER, UNKNOWN, end_of};
use orlop_sdk::planner::{Group, GroupId, Step, Time};
use std::cmp::Reverse;

const MAX_RESERVATIONS: usize = 4;
/// How long a group first waits for the same groups without a time limit. The interval then doubles.
const FIRST_REVIEW: Time = 10 * 60_000;
/// Before how many windows of advance reservations a gap is searched for.
const MAX_GAPS: usize = 16;

impl<'a> Pass<'a> {
    /// One reservation is the rule, because each leaves nodes idle. But one that waits for an unknown time or for the end
    /// of a window must not keep other large groups from getting a reservation that ends before it.
    pub(super) fn may_add_reservation(&self) -> bool {
        let is_distant =
            |at| at == UNKNOWN || self.view.cluster.reservations.iter().any(|window| window.end == at);
        let reservations = &self.holders.reservations;
        reservations.len() < MAX_RESERVATIONS
            && reservations.iter().all(|reservation| is_distant(reservation.at))
    }

    pub(super) fn may_search_reservation(&mut self, group: &Group) -> bool {
        let failed = self.memory.note(group.id).failed_reservation;
        self.may_search(failed)
    }

    /// Reserves nodes at the earliest time, and returns whether that was possible. `before` is the group's last reservation.
    /// The group must end by `horizon`.
    pub(super) async fn reserve(
        &mut self,
        group: &'a Group,
        before: &Reservation,
        horizon: Option<Time>,
    ) -> bool {
        let (now, path) = (self.view.cluster.now, self.view.tree.path(group));
        let earliest = |queue| self.room.earliest(queue, &group.requests);
        let limits =
            path.iter().copied().filter(|&queue| queue != CLUSTER && !self.room.limit(queue).is_empty());
        let within_limits = limits.map(earliest).fold(now, Time::max);
        if within_limits == UNKNOWN {
            return false;
        }
        let from = with_slack(group, before, within_limits.max(earliest(CLUSTER)));
        let questions = self.effort.search_questions;

        let mut reservation = before.clone();
        if let Some(at) = self.reserve_without_overlap(group, from, horizon, before.at).await {
            (reservation.at, reservation.without) = (at, Vec::new());
        } else if horizon.is_none() && self.reserve_without(group, &mut reservation).await {
            reservation.at = UNKNOWN;
            self.wake(reservation.review_at);
        } else {
            if self.effort.search_questions > questions {
                // The cluster may have changed so that the group can no longer fit.
                let failed = self.failed_search();
                let note = self.memory.note(group.id);
                note.failed_reservation = Some(failed);
                note.is_checked = false;
            }
            return false;
        }
        self.hold(group, reservation);
        true
    }

    /// Reserves nodes for exactly the time of `reservation`, and returns whether that was possible.
    pub(super) async fn keep_reservation(&mut self, group: &'a Group, reservation: &Reservation) -> bool {
        let step = Step::Reserve { group: group.id, at: Some(reservation.at), without: Vec::new() };
        let is_possible = self.probe(step, true).await;
        if is_possible {
            self.hold(group, reservation.clone());
        }
        is_possible
    }

    /// Records a reservation that the host has accepted.
    fn hold(&mut self, group: &'a Group, reservation: Reservation) {
        self.room.claim(CLUSTER, group, reservation.at, &reservation.without);
        for &queue in self.view.tree.path(group) {
            if queue != CLUSTER && !self.room.limit(queue).is_empty() {
                let is_independent = |other| {
                    !self.memory.partitions.compete(group.id, other)
                        && self.holders.reservations.iter().any(|it| it.group == other)
                };
                self.room.claim_beside(queue, group, reservation.at, is_independent);
            }
        }

        self.holders.reservations.push(reservation);
        self.place(group);
    }

    /// Reserves before the competing reservations with a known time, or else after them.
    async fn reserve_without_overlap(
        &mut self,
        group: &Group,
        from: Time,
        horizon: Option<Time>,
        hint: Time,
    ) -> Option<Time> {
        let waiting = &self.view.cluster.waiting;
        let others = || {
            self.holders
                .reservations
                .iter()
                .filter(|other| other.at != UNKNOWN && self.memory.partitions.compete(group.id, other.group))
        };
        let first_start = others().map(|other| other.at).min();
        let last_end = others().filter_map(|other| Some(end_of(waiting.get(&other.group)?, other.at))).max();
        match (self.reserve_at_time(group, from, horizon.or(first_start), hint).await, horizon, last_end) {
            (None, None, Some(end)) => self.reserve_at_time(group, from.max(end), None, hint).await,
            (at, ..) => at,
        }
    }

    /// Reserves at the first deadline or end of a window at which the group fits. `hint` is the time of the last pass.
    async fn reserve_at_time(
        &mut self,
        group: &Group,
        from: Time,
        horizon: Option<Time>,
        hint: Time,
    ) -> Option<Time> {
        let (cluster, tree) = (self.view.cluster, self.view.tree);
        let step = |at| Step::Reserve { group: group.id, at: Some(at), without: Vec::new() };
        let is_candidate = |at: &Time| {
            (from..UNKNOWN).contains(at) && horizon.is_none_or(|horizon| end_of(group, *at) <= horizon)
        };
        if from == UNKNOWN {
            return None;
        }
        if is_candidate(&from) && self.probe(step(from), true).await {
            return Some(from);
        }

        let deadlines = tree[CLUSTER].deadlines.iter().map(|(deadline, _)| *deadline);
        let started = self.placed.iter().map(|other| end_of(other, cluster.now));
        let window_ends = cluster.reservations.iter().map(|window| window.end);
        let mut times: Vec<Time> = deadlines.chain(started).chain(window_ends).chain([hint]).collect();
        times.retain(|at| *at > from && is_candidate(at));
        times.sort();
        times.dedup();

        // A later time is at least as good as an earlier one, unless the group then runs into another window.
        let windows_reached =
            |at: Time| cluster.reservations.partition_point(|w| w.start < end_of(group, at));
        let gaps: Vec<&[Time]> = times.chunk_by(|a, b| windows_reached(*a) == windows_reached(*b)).collect();
        for (position, gap) in gaps.iter().enumerate() {
            let hinted = gap.binary_search(&hint).ok();
            if (position < MAX_GAPS || hinted.is_some() || position + 1 == gaps.len())
                && let Some(found) = self.take_first(gap.len(), hinted, |n| step(gap[n])).await
            {
                return Some(gap[found]);
            }
        }
        None
    }

    /// Reserves for an unknown time, when some groups without a time limit have ended.
    ///
    /// The latest groups are chosen, because one that has run for long is likely to continue. The choice stays, so that the
    /// same nodes drain, and it shrinks as capacity becomes free. One of those groups may never end, so it is reviewed.
    async fn reserve_without(&mut self, group: &Group, reservation: &mut Reservation) -> bool {
        let cluster = self.view.cluster;
        let kept = reservation.without.iter().filter_map(|id| cluster.running.get(id));
        let kept: Vec<&Group> = kept.filter(|other| other.deadline.is_none()).collect();
        if cluster.now < reservation.review_at
            && let Some(without) = self.take_fewest(group, &kept, true).await
        {
            reservation.without = without;
            return true;
        }
        let unlimited = self.room.ending(CLUSTER).filter(|(end, _)| *end == UNKNOWN).map(|(_, other)| other);
        let mut latest: Vec<&Group> =
            unlimited.filter(|other| other.started.is_some() || self.started.contains(&other.id)).collect();
        latest.sort_by_key(|other| Reverse((other.started.unwrap_or(cluster.now), other.id)));
        let Some(without) = self.take_fewest(group, &latest, false).await else { return false };
        if without != reservation.without {
            self.memory.changed();
        }
        reservation.without = without;
        reservation.review_at = cluster.now + FIRST_REVIEW.max(cluster.now - reservation.since);
        true
    }

    /// Reserves without the shortest prefix of `others` that is enough. `is_kept` says that all were needed in the last pass.
    async fn take_fewest(&mut self, group: &Group, others: &[&Group], is_kept: bool) -> Option<Vec<GroupId>> {
        let (mut left, mut fewest) = (self.room.left_at(CLUSTER, UNKNOWN), 0);
        while !self.room.fits(CLUSTER, &group.requests, &left) {
            left += &others.get(fewest)?.requests;
            fewest += 1;
        }
        let prefix = |more: usize| others[..fewest + more].iter().map(|other| other.id).collect();
        let step = |more| Step::Reserve { group: group.id, at: None, without: prefix(more) };
        if self.probe(step(0), true).await {
            return Some(prefix(0));
        }
        let choices = others.len() - fewest;
        let hint = choices.checked_sub(1).filter(|_| is_kept);
        self.take_first(choices, hint, |n| step(n + 1)).await.map(|n| prefix(n + 1))
    }

    /// Takes the first possible one of `count` steps, each of which is possible if the one before it is. If `hint` is that
    /// step, this needs two questions.
    async fn take_first(
        &mut self,
        count: usize,
        hint: Option<usize>,
        step: impl Fn(usize) -> Step,
    ) -> Option<usize> {
        // The steps before `low` are not possible, and `high` is.
        let (mut low, mut high) = (0, count);
        if let Some(hint) = hint {
            if hint > 0 && self.probe(step(hint - 1), false).await {
                high = hint - 1;
            } else if self.probe(step(hint), true).await {
                return Some(hint);
            } else {
                low = hint + 1;
            }
        }
        if high == count {
            if low == count || !self.probe(step(count - 1), false).await {
                return None;
            }
            high = count - 1;
        }
        while low < high {
            let middle = low.midpoint(high);
            if self.probe(step(middle), false).await { high = middle } else { low = middle + 1 }
        }
        self.probe(step(high), true).await.then_some(high)
    }

    /// Renews the claims on limits, and returns the groups that have one on the limit of a queue.
    pub(super) fn keep_limits(&mut self, holders: &[GroupId]) -> Vec<&'a Group> {
        let mut pinned = Vec::new();
        for group in holders.iter().filter_map(|id| self.view.cluster.waiting.get(id)) {
            if !self.considered.contains(&group.id)
                && !self.view.backlog.unfit.contains_key(&group.id)
                && !self.has_higher_priority(group)
                && self.is_allowed(group)
                && self.may_claim_limit(group)
            {
                self.claim_limits(group);

                // A claim on a user's own limit gives no precedence over other users.
                let mut queues = self.view.tree[self.view.tree.find(&group.queue)].path.iter();
                if queues.any(|&queue| self.room.claims(queue).iter().any(|claim| claim.group.id == group.id))
                {
                    pinned.push(group);
                }
            }
        }
        pinned
    }

    /// Whether no other group of the same or a higher rank waits for the lowest limit above a group.
    pub(super) fn may_claim_limit(&self, group: &Group) -> bool {
        let lowest = self.view.tree.users_first(group).find(|&queue| !self.room.limit(queue).is_empty());
        !self.holders.limits.contains(&group.id)
            && lowest.is_some_and(|queue| {
                queue != CLUSTER
                    && self.room.claims(queue).iter().all(|claim| self.room.outranks(group, claim.group))
            })
    }

    /// Keeps smaller groups from taking the part of its limits that a group waits for. The limits above the first that is
    /// too full stay open to other queues, and so do the nodes.
    pub(super) fn claim_limits(&mut self, group: &'a Group) {
        let tree = self.view.tree;
        for queue in tree.users_first(group) {
            if queue == CLUSTER
                || self.room.claims(queue).iter().any(|claim| !self.room.outranks(group, claim.group))
            {
                break;
            }
            if !self.room.limit(queue).is_empty() {
                let at = self.room.earliest(queue, &group.requests);

                // Until the cluster has room for the group, the user's other groups can use the limit.
                let has_room =
                    tree[queue].user.as_ref().map(|_| self.room.earliest(CLUSTER, &group.requests));
                let from = has_room.filter(|time| *time != UNKNOWN).map_or(at, |time| time.max(at));
                self.room.claim(queue, group, from, &[]);
                if at > self.view.cluster.now {
                    break;
                }
            }
        }
        self.holders.limits.push(group.id);
    }
}
