//! Tries the groups that backfill has left out.
//!
//! The totals can have room although few groups fit on the nodes, for example if only nodes with a taint are free. A pass
//! gives up after some refusals, so the groups that do fit there are found in rotation.

use super::Pass;
use crate::order::Outcome;
use orlop_sdk::planner::{GroupId, Time};
use std::ops::Bound::{Excluded, Unbounded};

const INTERVAL: Time = 1_000;
const MAX_NEW_GROUPS: u32 = 32;
const MAX_GROUPS: u32 = 256;

impl Pass<'_> {
    pub(super) async fn sweep(&mut self) {
        let cluster = self.view.cluster;
        self.try_starting(self.memory.arrived.clone().into_iter(), MAX_NEW_GROUPS).await;
        if !self.memory.arrived.is_empty() {
            self.memory.sweep.visited = 0;
        }
        if self.memory.sweep.visited >= cluster.waiting.len() {
            return;
        }
        if self.memory.sweep.next.is_none_or(|next| next <= cluster.now) {
            let cursor = self.memory.sweep.cursor;
            let rotation =
                cluster.waiting.range((Excluded(cursor), Unbounded)).chain(cluster.waiting.range(..=cursor));
            let (visited, last) = self.try_starting(rotation.map(|(id, _)| *id), MAX_GROUPS).await;
            let sweep = &mut self.memory.sweep;
            (sweep.cursor, sweep.next) = (last, Some(cluster.now + INTERVAL));
            sweep.visited += visited;
        }
        if let Some(next) =
            self.memory.sweep.next.filter(|_| self.memory.sweep.visited < cluster.waiting.len())
        {
            self.wake(next);
        }
    }

    /// Returns the number of groups that it visited, and the last of them.
    async fn try_starting(
        &mut self,
        groups: impl Iterator<Item = GroupId>,
        mut questions: u32,
    ) -> (usize, GroupId) {
        let (mut visited, mut last) = (0, 0);
        for id in groups {
            (visited, last) = (visited + 1, id);
            let may_fit =
                self.view.cluster.waiting.get(&id).is_some_and(|group| self.room.obstacle(group).is_none());
            if may_fit
                && !self.view.backlog.unfit.contains_key(&id)
                && let Some(group) = self.eligible(id)
            {
                questions -= u32::from(self.start(group).await != Outcome::Blocked);
            }
            if questions == 0 {
                break;
            }
        }
        (visited, last)
    }
}
