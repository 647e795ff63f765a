//! Expected start times, from the totals and the predicted run times. Each group takes the first gap that those before it
//! leave in the cluster and in its limits.

use crate::pass::Pass;
use crate::planner::View;
use crate::tree::{CLUSTER, QueueId, UNKNOWN};
use orlop_sdk::planner::{Amounts, Group, State, Time};
use std::collections::BTreeMap;

/// The ends of running groups are merged into about this many steps.
const MAX_STEPS: usize = 256;

/// What a queue has left from each time on.
struct Profile(Vec<(Time, Amounts)>);

impl Profile {
    fn new(pass: &Pass, queue: QueueId) -> Self {
        let now = pass.view.cluster.now;
        let ends = pass
            .room
            .ending(queue)
            .map(|(deadline, group)| (expected_end(pass.view, group, deadline), group));
        let mut ends: Vec<_> = ends.filter(|(end, _)| *end != UNKNOWN).collect();
        ends.sort_by_key(|(end, _)| *end);
        let mut left = pass.room.left(queue);
        let mut steps = vec![(now, left.clone())];
        let mut rest = ends.as_slice();
        // The first ends matter most, so the steps grow.
        while let Some((merged, later)) =
            rest.split_at_checked((1 + (ends.len() - rest.len()) * 8 / MAX_STEPS).min(rest.len().max(1)))
        {
            merged.iter().for_each(|(_, group)| left += &group.requests);
            let at = merged.last().map_or(now, |(end, _)| now.max(*end));
            steps.pop_if(|(last, _)| *last == at);
            steps.push((at, left.clone()));
            rest = later;
        }
        Self(steps)
    }

    /// Returns the first time, from `from` on, at which `fits` holds for a duration.
    fn first_gap(&self, from: Time, duration: Time, fits: impl Fn(&Amounts) -> bool) -> Time {
        let mut start = None;
        for (at, left) in &self.0[self.0.partition_point(|(at, _)| *at <= from).saturating_sub(1)..] {
            if start.is_some_and(|start: Time| start.saturating_add(duration) <= *at) {
                break;
            }
            start = fits(left).then(|| start.unwrap_or(from.max(*at)));
        }
        start.unwrap_or(UNKNOWN)
    }

    /// Returns the position of the step that begins at a time, after adding it if necessary.
    fn split(&mut self, at: Time) -> usize {
        self.0.binary_search_by_key(&at, |(at, _)| *at).unwrap_or_else(|position| {
            self.0.insert(position, (at, self.0[position.saturating_sub(1)].1.clone()));
            position
        })
    }

    fn occupy(&mut self, start: Time, end: Time, requests: &Amounts) {
        let first = self.split(start);
        let last = if end == UNKNOWN { self.0.len() } else { self.split(end) };
        self.0[first..last].iter_mut().for_each(|(_, left)| *left -= requests);
    }
}

/// Once a group has run for twice its prediction, that says nothing about it, and it is expected to reach its deadline.
fn expected_end(view: View, group: &Group, deadline: Time) -> Time {
    let now = view.cluster.now;
    let started = group.started.unwrap_or(now);
    let Some(run_time) = view.usage.predict(view.tree, group).filter(|_| group.state != State::Terminating)
    else {
        return deadline;
    };

    let mut ends =
        [run_time, run_time.saturating_mul(2)].into_iter().map(|time| started.saturating_add(time));
    match ends.find(|end| *end > now) {
        Some(end) => end.min(deadline),
        // Without a time limit, it is expected to run as long again.
        None if deadline == UNKNOWN => now + (now - started),
        None => deadline,
    }
}

#[derive(Default)]
pub(super) struct Forecast(BTreeMap<QueueId, Profile>);

impl Forecast {
    /// Adds the next group, and returns when it is expected to start.
    pub(super) fn add(&mut self, pass: &Pass, group: &Group, not_before: Time) -> Option<Time> {
        let View { cluster, tree, usage, .. } = pass.view;
        if let Some((_, victims)) = pass.holders.preemptors.iter().find(|(id, _)| *id == group.id) {
            // The totals count it already. A victim's deadline is that of its grace period once it terminates.
            let end = |id| cluster.running.get(id).filter(|v| v.state == State::Terminating)?.deadline;
            return victims.iter().try_fold(cluster.now, |latest, id| Some(latest.max(end(id)?)));
        }
        let duration = usage.predict(tree, group).unwrap_or(UNKNOWN).max(1);
        let queues =
            || tree.path(group).iter().copied().filter(|&q| q == CLUSTER || !pass.room.limit(q).is_empty());
        let mut start = not_before;
        loop {
            let mut next = tree.blocked_until(cluster, group, start).unwrap_or(start);
            for queue in queues() {
                let profile = self.0.entry(queue).or_insert_with(|| Profile::new(pass, queue));
                next = profile.first_gap(next, duration, |left| pass.room.fits(queue, &group.requests, left));
            }
            if next == start {
                // It does not start now, so it has to wait at least until the next group ends.
                let first_end = || self.0.get(&CLUSTER)?.0.get(1).map(|(at, _)| *at);
                if start > cluster.now {
                    break;
                }
                next = first_end().unwrap_or(UNKNOWN);
            }
            start = next;
        }
        let reserved = pass.holders.reservations.iter().find(|reservation| reservation.group == group.id);
        if let Some(reservation) = reserved {
            let waits_for_window = cluster.reservations.iter().any(|window| window.end == reservation.at);
            start = if waits_for_window { reservation.at } else { start.min(reservation.at) };
        }
        if start == UNKNOWN {
            return None;
        }
        for queue in queues() {
            self.0
                .entry(queue)
                .and_modify(|profile| profile.occupy(start, start.saturating_add(duration), &group.requests));
        }
        Some(start)
    }
}
