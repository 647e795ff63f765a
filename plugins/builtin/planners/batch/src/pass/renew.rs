//! Starts the groups that had a reservation in the last pass, or renews their reservations.
//!
//! Reservations of different partitions can overlap in time and share nodes. One that moves to an earlier time could then
//! take the nodes of another. So only one of them moves in a pass, after the others were renewed, and a *round* of passes
//! lets each move once.

use super::Pass;
use crate::memory::Reservation;
use crate::order::Outcome;
use crate::tree::{CLUSTER, UNKNOWN, end_of};
use orlop_sdk::planner::{Group, GroupId, HOUR, Step, Time};

/// A reservation that moves to an earlier time leaves the wait divided by this for backfill.
const SLACK_DIVISOR: Time = 10;
/// Slack can leave the cluster idle. Without a maximum, long waits would cause more slack and thus longer waits.
const MAX_SLACK: Time = HOUR;

impl<'a> Pass<'a> {
    pub(super) async fn renew_reservations(&mut self, mut reservations: Vec<Reservation>) {
        reservations.retain(|it| self.view.cluster.waiting.contains_key(&it.group));
        reservations.sort_by_key(|it| it.at);

        // A new instance has reservations whose partition it does not know.
        let groups = reservations.iter().map(|it| it.group);
        let unknown: Vec<GroupId> = groups.filter(|id| self.memory.partitions.unknown.contains(id)).collect();
        self.check_all(&unknown).await;

        let movable = self.movable(&reservations).await;
        let moving = self.choose_moving(&movable);
        reservations.sort_by_key(|it| (it.at == UNKNOWN, Some(it.group) == moving));

        for reservation in &reservations {
            let Some(group) = self.eligible(reservation.group) else { continue };
            let stays = movable.contains(&group.id) && moving != Some(group.id);
            if stays && self.keep_reservation(group, reservation).await {
                continue;
            }

            let has_slack =
                !self.may_collide(reservation, &reservations) && self.may_have_slack(group, reservation);
            if !self.renew(group, Reservation { has_slack, ..reservation.clone() }).await {
                self.considered.remove(&group.id);
            }
        }
    }

    /// Returns whether the group starts, preempts or still has a reservation.
    async fn renew(&mut self, group: &'a Group, reservation: Reservation) -> bool {
        // A group that can start before its time first leaves one pass to backfill, because it may fill the cluster.
        let has_yielded = std::mem::take(&mut self.memory.note(group.id).has_yielded);
        if reservation.has_slack
            && !has_yielded
            && self.may_backfill_before(group, &reservation)
            && self.can_start(group).await
        {
            let now = self.view.cluster.now;
            let at = with_slack(group, &reservation, now);
            if self.keep_reservation(group, &Reservation { at, ..reservation.clone() }).await {
                self.memory.note(group.id).has_yielded = true;
                self.wake(now);
                return true;
            }
        }

        if self.start(group).await == Outcome::Placed {
            self.charge_turn(group);
            self.end_drain(group);
            if !self.is_recovering() {
                self.memory.turn = self.memory.turn_after(group.id);
            }
            return true;
        }
        self.preempt(group).await || self.reserve(group, &reservation, None).await
    }

    fn may_have_slack(&self, group: &Group, reservation: &Reservation) -> bool {
        let cluster = self.view.cluster;
        self.view.config.is_default_order()
            && (cluster.now + 1..UNKNOWN).contains(&reservation.at)
            // With a delay, it could miss the gap before a window.
            && cluster.reservations.iter().all(|window| window.start >= end_of(group, reservation.at))
            // Groups that it outranks must not delay it.
            && self.room.guarantor(self.view.tree.path(group), &group.requests).is_none()
            && self.view.backlog.lines(&group.queue).filter_map(|(_, line)| line.places.last()).all(|last| last.priority.0 >= group.priority)
    }

    /// Whether the totals have room for a group, and for another that ends within its slack or fits beside it.
    fn may_backfill_before(&self, group: &Group, reservation: &Reservation) -> bool {
        let now = self.view.cluster.now;
        let slack = with_slack(group, reservation, now) - now;
        let free = self.room.left(CLUSTER);
        let mut beside = free.clone();
        beside -= &group.requests;

        group.requests.fits_in(&free)
            && self.view.backlog.classes().any(|class| {
                let is_short = class.time_limit.is_some_and(|limit| limit <= slack);
                class.requests.fits_in(if is_short { &free } else { &beside })
                    && class.places.iter().any(|place| place.id != group.id)
            })
    }

    async fn can_start(&self, group: &Group) -> bool {
        self.room.obstacle(group).is_none()
            && self.host.ask(Step::Start { group: group.id, until: None }).await.is_ok()
    }

    /// Whether a reservation could take the nodes of one in another partition.
    fn may_collide(&self, reservation: &Reservation, all: &[Reservation]) -> bool {
        let partitions = &self.memory.partitions;
        all.iter().any(|other| {
            other.at != UNKNOWN
                && !partitions.compete(reservation.group, other.group)
                && partitions.share_nodes(reservation.group, other.group)
        })
    }

    /// Returns the groups whose reservations may collide with others, and could move to an earlier time.
    async fn movable(&mut self, reservations: &[Reservation]) -> Vec<GroupId> {
        let cluster = self.view.cluster;
        let mut movable = Vec::new();
        for reservation in reservations.iter().filter(|it| (cluster.now + 1..UNKNOWN).contains(&it.at)) {
            let Some(group) = cluster.waiting.get(&reservation.group) else { continue };
            let earlier =
                Step::Reserve { group: group.id, at: Some(reservation.at - 1), without: Vec::new() };
            if self.may_collide(reservation, reservations)
                && self.room.earliest(CLUSTER, &group.requests) < reservation.at
                && (self.probe(earlier, false).await || self.can_start(group).await)
            {
                movable.push(group.id);
            }
        }
        movable
    }

    /// Returns the group that moves in this pass. Backfill waits for the last pass of the round.
    fn choose_moving(&mut self, movable: &[GroupId]) -> Option<GroupId> {
        let round = &mut self.memory.round;
        let mut remaining = movable.iter().copied().filter(|id| !round.moved.contains(id));
        let moving = remaining.next();

        if remaining.next().is_some() {
            round.moved.extend(moving);
            self.cut_short();
        } else if std::mem::take(round).is_stale {
            self.wake(self.view.cluster.now);
        }
        moving
    }
}

/// Returns the time to reserve for a group that could start at `earliest`. Slack never delays it beyond its last reservation.
pub(super) fn with_slack(group: &Group, last: &Reservation, earliest: Time) -> Time {
    let slack = if last.has_slack { earliest.saturating_sub(group.submitted) / SLACK_DIVISOR } else { 0 };
    earliest.saturating_add(slack.min(MAX_SLACK)).min(last.at).max(earliest)
}
