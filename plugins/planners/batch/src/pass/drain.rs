//! Lets groups that need nearly the whole cluster run back to back, so that it is drained once for all of them.

use super::Pass;
use crate::memory::Drain;
use crate::order::Outcome;
use crate::tree::{CLUSTER, UNKNOWN};
use orlop_sdk::planner::{Amounts, Group, Time};

/// A group is *wide* if it requests more than this fraction of one of the cluster's resources.
const WIDE: f64 = 0.75;
/// After a drain, wide groups go first for this many times the cluster time that it left idle.
const REUSE_FACTOR: f64 = 3.0;

impl Pass<'_> {
    /// Returns the resource that makes a group wide.
    fn wide_resource(&self, requests: &Amounts) -> Option<usize> {
        let allocatable = &self.view.cluster.capacity.allocatable;
        let is_wide =
            |&(resource, amount): &(usize, i64)| amount as f64 > WIDE * allocatable.get(resource) as f64;
        requests.iter().find(is_wide).map(|(resource, _)| resource)
    }

    /// Records how much of the cluster stays idle for a wide group until the next pass.
    pub(super) fn measure_drain(&mut self) {
        let cluster = self.view.cluster;
        let last = self.memory.drain.take();
        if !self.view.config.is_default_order() || self.reuses_drain() {
            return;
        }

        let mut claims = self.room.claims(CLUSTER).iter().filter(|claim| claim.at != UNKNOWN);
        self.memory.drain = claims.find_map(|claim| {
            let resource = self.wide_resource(&claim.group.requests)?;
            let total = cluster.capacity.allocatable.get(resource);
            let used = total - self.room.left(CLUSTER).get(resource);
            Some(Drain {
                group: claim.group.id,
                as_of: cluster.now,
                idle_time: last
                    .filter(|last| last.group == claim.group.id)
                    .map_or(0.0, |last| last.idle_time_at(cluster.now)),
                idle_fraction: (claim.group.requests.get(resource) - used).max(0) as f64
                    / total.max(1) as f64,
            })
        });
    }

    /// Must be called when a group starts from its reservation.
    pub(super) fn end_drain(&mut self, group: &Group) {
        let now = self.view.cluster.now;
        if let Some(drain) = self.memory.drain.take_if(|drain| drain.group == group.id) {
            self.memory.drained_until =
                Some(now.saturating_add((REUSE_FACTOR * drain.idle_time_at(now)) as Time));
        }
    }

    fn reuses_drain(&self) -> bool {
        self.memory.drained_until.is_some_and(|until| self.view.cluster.now < until)
    }

    /// After a drain, gives the next turn to the oldest wide group.
    pub(super) async fn reuse_drain(&mut self) {
        while self.reuses_drain() && self.holders.reservations.is_empty() {
            let wide =
                self.view.backlog.classes().filter(|class| self.wide_resource(&class.requests).is_some());
            let firsts = wide
                .filter_map(|class| class.places.iter().find(|place| !self.considered.contains(&place.id)));
            let oldest = firsts.min_by_key(|place| (place.submitted, place.id));
            let group = oldest.and_then(|place| self.view.cluster.waiting.get(&place.id));
            let Some(group) = group.filter(|group| !self.has_higher_priority(group)) else {
                self.memory.drained_until = None;
                return;
            };

            self.memory.note(group.id).reuses_drain = true;
            if self.consider(group, false).await != Outcome::Placed && self.holders.reservations.is_empty() {
                self.memory.drained_until = None;
            }
        }
    }
}
