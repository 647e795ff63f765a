//! Schedules ordinary pods: keeps them in the scheduling queue, and chooses a node for one at a time.

mod choice;
mod hints;
#[cfg(test)]
mod tests;

use crate::class::{Preemption, Unfit};
use crate::decisions::{AttemptFailure, truncated};
use crate::error::Failed;
use crate::framework::EventSet;
use crate::placement::{
    Assignment, Cause, Evaluator, GATED, OpenClass, Placer, PodClass, Returned, Step, WaitingPod,
};
use crate::pod::Uid;
use crate::queue::{Backoff, Group, Queue};
use crate::table::Slot;
use hints::{Hints, WaitReason};
use std::sync::Arc;
use std::time::Instant;

/// What limits or guides the choice of a node, besides the plugins.
pub(crate) trait Constraints {
    /// Returns the node that a pod should get if it fits there.
    fn preferred_node(&self, uid: &Uid) -> Option<&Arc<str>>;

    /// Returns the nodes that a pod must not use, as a bit set. It may be empty if `best` is not among them.
    fn barred(&mut self, evaluator: &mut Evaluator<'_>, uid: &Uid, best: Slot) -> Result<Vec<u64>, Failed>;

    /// Returns `unfit` with the barred nodes added, if there are any.
    fn explain(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        uid: &Uid,
        unfit: &Unfit,
    ) -> Result<Option<Unfit>, Failed>;
}

/// The result of one attempt to schedule a pod.
pub(crate) enum Attempt {
    Fits(Assignment),
    /// No node fits. The attempt ends with [`Cycle::unschedulable`].
    Unfit(OpenClass, Arc<Unfit>),
    /// The pod is gated or a plugin failed, and the pod is back in the queue.
    Postponed,
}

/// See the module.
pub(crate) struct Cycle {
    queue: Queue,
    hints: Hints,
    /// The pod of the last attempt.
    attempted: Option<Uid>,
}

impl Cycle {
    pub(crate) fn new(backoff: Backoff) -> Self {
        Self { queue: Queue::new(backoff), hints: Hints::default(), attempted: None }
    }

    pub(crate) const fn queue(&self) -> &Queue {
        &self.queue
    }

    pub(crate) fn throttle(&mut self, namespaces: Vec<Arc<str>>) {
        self.queue.throttle(namespaces);
    }

    /// Forgets what the pods wait for. Each must then be enqueued and woken again.
    pub(crate) fn profiles_changed(&mut self, backoff: Backoff) {
        self.hints.clear();
        self.queue.set_backoff(backoff);
    }

    /// Adds a pod to the queue, or updates it.
    pub(crate) fn enqueue(&mut self, placer: &mut Placer, uid: &Uid, pod: &WaitingPod, now: Instant) {
        match &pod.nominated {
            Some(node) => placer.status().nominate(uid, node, pod.priority),
            None => placer.status().remove_nomination(uid),
        }

        let gate = self.gate(placer, uid, &pod.class, now).unwrap_or_default();
        let Some(sort) = placer.plugins().sort_key(&pod.class, pod.priority, now) else { return };
        self.queue.update(uid, sort, gate, now);

        if pod.has_new_class && gate.is_none() {
            self.changed_class(placer, uid, &pod.class, pod.priority, now);
        }
    }

    pub(crate) fn remove(&mut self, uid: &Uid) {
        self.queue.remove(uid);
    }

    /// Retries a pod without an event.
    pub(crate) fn wake(&mut self, uid: &Uid, now: Instant) {
        self.queue.wake_one(uid, now);
    }

    /// Like [`Self::wake`], but only after the pod's full backoff.
    pub(crate) fn wake_later(&mut self, uid: &Uid, now: Instant) {
        self.queue.wake_one_later(uid, now);
    }

    /// Wakes the pods that recent events may help, and takes the next pod from the queue.
    pub(crate) fn pop(&mut self, placer: &mut Placer, now: Instant) -> Option<Uid> {
        self.hints.process_if_due(placer, &mut self.queue, now);
        self.queue.defer_throttled(now, |uid| Some(placer.pods().get(uid)?.key.0.clone()));

        let uid = self.queue.pop(now)?;
        self.attempted = Some(uid.clone());
        Some(uid)
    }

    /// Looks for a node for the pod that was taken from the queue.
    pub(crate) fn attempt(
        &mut self,
        placer: &mut Placer,
        constraints: &mut impl Constraints,
        uid: &Uid,
        class: PodClass,
        now: Instant,
    ) -> Attempt {
        let attempt = self.gate(placer, uid, &class, now).and_then(|gate| match gate {
            Some(group) => {
                self.queue.gate(uid, group);
                Ok(Attempt::Postponed)
            }
            None => choice::attempt(placer, constraints, uid, class, now),
        });

        attempt.unwrap_or_else(|failed| {
            if placer.has_outdated_classes() {
                self.queue.retry_now(uid);
                return Attempt::Postponed;
            }

            self.queue.retry_later(uid, now);
            placer.status().failed(uid, "SchedulerError", failed.message.into(), None);
            Attempt::Postponed
        })
    }

    /// Reports that a pod fits no node, and lets it wait for the events that may help it.
    pub(crate) fn unschedulable(
        &mut self,
        placer: &mut Placer,
        uid: &Uid,
        class: &PodClass,
        unfit: &Unfit,
        preemption: &Preemption,
        now: Instant,
    ) {
        let wants = if unfit.rejected.is_some() { WaitReason::PreFilter } else { WaitReason::Node };
        let group = self.hints.group(class, unfit.events, wants, placer.pods().priority(uid));
        self.hints.attempted(placer, group, preemption);
        self.queue.unschedulable(uid, group, now);
        placer.status().failed(uid, "Unschedulable", unfit.message(preemption).into(), preemption.failure());
    }

    /// Returns the pod of the last attempt, once.
    pub(crate) fn finish_attempt(&mut self, placer: &Placer, was_slow: bool) -> Option<Step> {
        let uid = self.attempted.take()?;
        let pod = placer.pods().get(&uid)?;
        if was_slow && let Some(class) = &pod.class {
            class.mark_slow();
        }
        Some(Step { namespace: pod.key.0.clone(), pod: Some(uid) })
    }

    /// Decides when to retry a pod that has given its node back, and reports why it had to.
    pub(crate) fn retry(&mut self, placer: &mut Placer, uid: &Uid, returned: Returned, now: Instant) {
        if !matches!(returned.cause, Cause::Exchanged) {
            placer.status().withdraw_expected_node(uid);
        }
        if placer.pods().get(uid).is_none_or(|pod| pod.class.is_none()) {
            return;
        }

        match (returned.cause, returned.hint) {
            (Cause::Rejected(_, message), Some(hint)) => {
                if hint.has_occurred {
                    self.queue.retry_soon(uid, now);
                } else {
                    self.hints.process(placer, &mut self.queue, now);
                    let group = self.hints.group(&hint.class, hint.events, WaitReason::Event, i32::MIN);
                    self.queue.unschedulable(uid, group, now);
                }
                report_rejection(placer, uid, &message);
            }
            (Cause::Preempted, _) => {
                self.queue.retry_soon(uid, now);
                report_rejection(placer, uid, "preempted");
            }
            (Cause::Rejected(_, message) | Cause::Failed(message), _) => {
                self.queue.retry_later(uid, now);
                placer.status().failed(uid, "SchedulerError", message.into(), None);
            }
            (Cause::Exchanged, _) => self.queue.retry_now(uid),
        }
    }

    /// Handles a waiting pod whose class changed. It is retried if that may help; otherwise it waits for the same
    /// events in its new class.
    fn changed_class(
        &mut self,
        placer: &mut Placer,
        uid: &Uid,
        class: &PodClass,
        priority: i32,
        now: Instant,
    ) {
        let Some(group) = self.queue.group_of(uid) else { return };
        let may_preempt = self.hints.has_failed_search(placer, group);
        match self.hints.waits_for(group) {
            Some((events, wants)) if !events.intersects(EventSet::POD_UPDATE) && !may_preempt => {
                let group = self.hints.group(class, events, wants, priority);
                self.queue.regroup(uid, group);
            }
            _ => self.queue.wake_one(uid, now),
        }
    }

    /// Returns the pod's group if it is gated, and reports that to the user.
    ///
    /// # Errors
    /// Fails if a required plugin failed.
    fn gate(
        &mut self,
        placer: &mut Placer,
        uid: &Uid,
        class: &PodClass,
        now: Instant,
    ) -> Result<Option<Group>, Failed> {
        let Some(pod) = placer.pods().get(uid) else { return Ok(None) };
        let has_gates = pod.has_gates;
        let priority = pod.priority;
        let was_reported = pod.gated.is_some();

        if !has_gates && let Some(message) = placer.unsupported_feature(pod) {
            placer.status().gated(uid, Some(message.clone()));
            // With the reason Unschedulable, an autoscaler would add nodes.
            placer.status().condition(uid, "UnsupportedFeature", message);
            return Ok(Some(self.hints.group(class, EventSet::NONE, WaitReason::Gate, priority)));
        }

        let blocked = placer.plugins().gate(class, false, now)?;
        let (events, message) = match blocked {
            Some(blocked) => (blocked.events, blocked.message.clone()),
            // The API server never binds a pod with gates, whichever plugins are enabled.
            None if has_gates => (EventSet::NONE, GATED.into()),
            None => {
                if was_reported {
                    placer.status().gated(uid, None);
                }
                return Ok(None);
            }
        };

        // Every pod with a claim template waits like this for a moment, until the controller updates the pod.
        let is_routine = placer.devices().awaits_templates(uid) && class.claims_devices();
        let events = if is_routine { EventSet::NONE } else { events };
        let group = self.hints.group(class, events, WaitReason::Gate, priority);
        if has_gates {
            placer.status().condition(uid, "SchedulingGated", GATED.into());
        } else if is_routine {
            placer.status().gated_silently(uid, message);
        } else {
            placer.status().gated(uid, Some(message));
        }
        Ok(Some(group))
    }
}

/// Reports that a pod has lost its chosen node. Upstream words that as if it were the only node.
fn report_rejection(placer: &mut Placer, uid: &Uid, reason: &str) {
    let message = format!("0/1 nodes are available: 1 {reason}.");
    let failure = AttemptFailure::Rejected { message: truncated(reason) };
    placer.status().failed(uid, "Unschedulable", message.into(), Some(failure));
}
