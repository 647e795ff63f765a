//! Suspends turns by use after the cluster was drained for a large group.
//!
//! A group that goes out of order between two large ones makes the cluster drain again. Under high load, the lost capacity
//! lengthens the queue without bound.

use super::Pass;
use crate::memory::Drain;
use crate::tree::{CLUSTER, UNKNOWN};
use orlop_sdk::planner::{DAY, Group, Time};

/// The recovery from a drain lasts this many times the cluster time that the drain left idle.
const RECOVERY_FACTOR: f64 = 5.0;
const MAX_RECOVERY: Time = DAY;

impl Pass<'_> {
    /// Records how much of the cluster stays idle for each reserved group until the next pass.
    pub(super) fn measure_drains(&mut self) {
        if !self.view.config.is_default_order() || self.is_recovering() {
            return;
        }

        let cluster = self.view.cluster;
        let free = self.room.left(CLUSTER);
        for claim in self.room.claims(CLUSTER) {
            // Idle capacity counts only beyond what the group itself would leave free.
            let idle_fractions = cluster.capacity.allocatable.iter().map(|(resource, total)| {
                let used = total - free.get(resource);
                (claim.group.requests.get(resource) - used) as f64 / total as f64
            });

            let drain = &mut self.memory.note(claim.group.id).drain;
            *drain = Drain {
                as_of: cluster.now,
                idle_time: drain.idle_time_at(cluster.now),
                idle_fraction: if claim.at == UNKNOWN { 0.0 } else { idle_fractions.fold(0.0, f64::max) },
            };
        }
    }

    /// Must be called when a group starts from its reservation.
    pub(super) fn end_drain(&mut self, group: &Group) {
        if !self.is_recovering() {
            let now = self.view.cluster.now;
            let recovery = RECOVERY_FACTOR * self.memory.note(group.id).drain.idle_time_at(now);
            self.memory.recovers_until = Some(now + MAX_RECOVERY.min(recovery as Time));
        }
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.memory.recovers_until.is_some_and(|until| self.view.cluster.now < until)
    }
}
