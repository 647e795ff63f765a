//! The order of one round: timeouts, the batch queue, one ordinary pod with preemption, and last rebalancing.

use super::Engine;
use crate::batch::{Batch, Command, Stop};
use crate::class::{Preemption, Unfit};
use crate::cycle::{Attempt, Constraints};
use crate::error::Failed;
use crate::placement::{Assignment, Evaluator, OpenClass};
use crate::pod::Uid;
use crate::rebalancing::Rebalancing;
use crate::table::Slot;
use std::sync::Arc;
use std::time::Instant;

/// What the other parts require of an ordinary pod's node.
struct OtherParts<'a> {
    batch: &'a mut Batch,
    rebalancing: &'a Rebalancing,
    now: Instant,
}

impl Constraints for OtherParts<'_> {
    fn preferred_node(&self, uid: &Uid) -> Option<&Arc<str>> {
        self.rebalancing.target_of(uid)
    }

    fn barred(&mut self, evaluator: &mut Evaluator<'_>, uid: &Uid, best: Slot) -> Result<Vec<u64>, Failed> {
        self.batch.barred(evaluator, uid, Some(best), self.now)
    }

    fn explain(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        uid: &Uid,
        unfit: &Unfit,
    ) -> Result<Option<Unfit>, Failed> {
        self.batch.with_barred(evaluator, uid, unfit, self.now)
    }
}

impl Engine {
    /// Makes a planning pass if one is due. Otherwise it schedules the next pod, or if none is ready, takes one step of
    /// rebalancing. Returns `false` if there was nothing to do.
    pub fn cycle(&mut self, now: Instant) -> bool {
        self.advance_clock(now);
        self.binder.expire(&self.placer, now);
        self.settle(now);

        let has_worked = self.plan(now) || self.schedule(now) || self.rebalancing.step(&mut self.placer, now);
        self.renew_classes(now) || has_worked
    }

    /// Returns when there may next be work even if no change arrives.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Instant> {
        let times = [
            self.cycle.queue().next_wakeup(),
            self.binder.next_deadline(),
            self.batch.next_wakeup(&self.placer),
            self.rebalancing.next_wakeup(),
            self.next_clock_expiry(),
        ];
        times.into_iter().flatten().min()
    }

    /// Does what is due in the batch queue. Returns whether there was a pass.
    fn plan(&mut self, now: Instant) -> bool {
        if !self.batch.refresh(now) {
            return false;
        }
        while let Some(stop) = self.batch.next_expired(now) {
            self.stop(stop, now);
        }

        let is_due = self.batch.prepare_pass(&self.placer, now);
        if is_due {
            // Counting devices once for a pass costs less than for each change of a node or a ResourceSlice.
            for uid in self.placer.devices_mut().take_stale() {
                self.track_member(&uid, now);
            }
            self.batch.refresh(now);
        }
        if is_due && let Some(mut commit) = self.batch.pass(&mut self.placer, now) {
            while let Some(command) =
                self.batch.next_command(&mut self.placer, &self.binder, &mut commit, now)
            {
                match command {
                    Command::Assume(assignment) => self.assume(assignment, now),
                    Command::Requeue(aborted) => self.requeue_gang(Some(aborted), now),
                    Command::Stop(stop) => self.stop(stop, now),
                }
            }
            self.settle(now);
            self.batch.finish_pass(&self.placer, commit);
        }

        self.batch.announce(&mut self.placer, now);
        is_due
    }

    /// Schedules the next ordinary pod. Returns whether one was ready.
    fn schedule(&mut self, now: Instant) -> bool {
        let Some(uid) = self.cycle.pop(&mut self.placer, now) else { return false };
        if self.placer.pods().get(&uid).is_some_and(|pod| pod.class.is_none()) {
            self.reclassify(&uid, now);
        }
        let Some(class) = self.placer.pods().get(&uid).and_then(|pod| pod.class.clone()) else {
            self.cycle.remove(&uid);
            return true;
        };

        let mut others = OtherParts { batch: &mut self.batch, rebalancing: &self.rebalancing, now };
        match self.cycle.attempt(&mut self.placer, &mut others, &uid, class, now) {
            Attempt::Fits(assignment) => {
                self.assume(assignment, now);
                self.batch.capacity_changed();
            }
            Attempt::Unfit(open, unfit) => {
                let preemption = self.preempt(&uid, &open, &unfit, now);
                self.cycle.unschedulable(&mut self.placer, &uid, open.class(), &unfit, &preemption, now);
            }
            Attempt::Postponed => {}
        }

        self.settle(now);
        true
    }

    fn preempt(&mut self, uid: &Uid, open: &OpenClass, unfit: &Unfit, now: Instant) -> Preemption {
        let victims = match self.preemptor.preempt(&mut self.placer, uid, open, unfit, now) {
            Ok(victims) => victims,
            Err(outcome) => return outcome,
        };

        for victim in victims {
            match self.batch.preempted(&victim.uid, &victim.message) {
                Some(stop) => self.stop(stop, now),
                None => victim.evict(&mut self.placer, &mut self.binder),
            }
        }
        Preemption::Found
    }

    fn assume(&mut self, assignment: Assignment, now: Instant) {
        let is_in_gang = self.batch.is_in_gang(&assignment.uid);
        self.binder.assume(&mut self.placer, assignment, is_in_gang, now);
        self.settle(now);
    }

    fn stop(&mut self, stop: Stop, now: Instant) {
        let aborted = self.batch.begin_stop(&self.placer, &self.binder, &stop, now);
        self.requeue_gang(aborted, now);
        self.batch.finish_stop(&mut self.placer, stop, now);
    }
}
