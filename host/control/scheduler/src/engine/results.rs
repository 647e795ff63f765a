//! Routes the results of actions, and the progress of bindings, to the part that placed the pod.

use super::Engine;
use crate::action::{BindResult, WriteError};
use crate::batch::Aborted;
use crate::placement::{Cause, Pod, Progress, State};
use crate::pod::Uid;
use crate::preemption;
use std::time::Instant;

impl Engine {
    /// Handles the result of a binding.
    pub fn bound(&mut self, uid: &Uid, node: &str, result: BindResult, now: Instant) {
        self.binder.bound(&mut self.placer, uid, node, &result, now);

        let is_assumed = |pod: &Pod| matches!(pod.state, State::Assumed(_));
        match result {
            BindResult::Bound => self.cycle.remove(uid),
            BindResult::Gone if self.placer.pods().get(uid).is_some_and(is_assumed) => self.forget(uid, now),
            BindResult::Gone | BindResult::Failed(_) => {}
        }
        self.settle(now);
    }

    /// Handles the result of a plugin's writes.
    pub fn written(&mut self, uid: &Uid, ticket: u64, result: Result<(), WriteError>, now: Instant) {
        if self.binder.written(&self.placer, uid, ticket, result, now) {
            self.settle(now);
        }
    }

    /// Handles an [`Action::Condition`](super::Action::Condition) that the API server could not process. The pod's next
    /// attempt requests it again, because users and autoscalers depend on it.
    pub fn condition_failed(&mut self, uid: &Uid, now: Instant) {
        if self.placer.pods().get(uid).is_some_and(|pod| pod.state == State::Waiting) {
            self.reclassify(uid, now);
            self.cycle.wake_later(uid, now);
        }
    }

    /// Handles a failed eviction. The preemptor must try again.
    pub fn eviction_failed(&mut self, victim: &Uid, by: &Uid, now: Instant) {
        if preemption::eviction_failed(&mut self.placer, victim, by) {
            self.cycle.wake_later(by, now);
        }
    }

    /// Handles a failed [`Action::Rebalance`](super::Action::Rebalance). The pod is left alone for a while.
    pub fn rebalance_failed(&mut self, pod: &Uid, now: Instant) {
        self.rebalancing.eviction_failed(pod, now);
    }

    /// Advances all bindings as far as they can go.
    pub(super) fn settle(&mut self, now: Instant) {
        while let Some(progress) = self.binder.advance(&mut self.placer, now) {
            match progress {
                Progress::Ready(uid) => {
                    for uid in self.batch.gather(&uid) {
                        self.binder.bind_gathered(&mut self.placer, &uid, now);
                    }
                }
                Progress::Failed(uid, cause) => self.requeue(&uid, cause, now),
                Progress::Bound(uid) => self.cycle.remove(&uid),
            }
        }
    }

    /// Takes a pod's node back, and returns the pod to its queue.
    fn requeue(&mut self, uid: &Uid, cause: Cause, now: Instant) {
        let Some(returned) = self.binder.undo(&mut self.placer, uid, cause, now) else { return };
        if !self.batch.is_member(uid) {
            self.reclassify(uid, now);
            return self.cycle.retry(&mut self.placer, uid, returned, now);
        }

        let message = match &returned.cause {
            Cause::Rejected(_, message) | Cause::Failed(message) => message,
            Cause::Preempted => "it was preempted",
            Cause::Exchanged => "a scheduler plugin was replaced",
        };
        let aborted = self.batch.lost_node(&self.placer, &self.binder, uid, message.into(), now);
        self.requeue_gang(aborted, now);

        self.reclassify(uid, now);
        self.placer.status().withdraw_expected_node(uid);
    }

    pub(super) fn requeue_gang(&mut self, aborted: Option<Aborted>, now: Instant) {
        let Some(Aborted { pods, message }) = aborted else { return };
        for uid in pods {
            self.requeue(&uid, Cause::Failed(message.to_string()), now);
        }
    }

    /// Ends the binding of a pod that was deleted, or bound by another client.
    pub(super) fn abandon(&mut self, uid: &Uid, now: Instant) {
        if self.binder.abandon(&mut self.placer, uid, now) {
            let aborted = self.batch.abandoned(&self.placer, &self.binder, uid, now);
            self.requeue_gang(aborted, now);
        }
    }
}
