//! Carries out a plan: binds each gang all or nothing, and stops groups as a whole.
//!
//! The pods of a gang go through Reserve, Permit and PreBind as usual, and then wait for each other. If one fails, all give
//! their nodes back. Bindings are separate requests, so one can still fail; that pod is then replaced like a lost one.

use super::placement::Placed;
use super::what_if::WhatIf;
use crate::action::{Action, Termination};
use crate::batch::SECOND;
use crate::class::bit;
use crate::engine::placing::Cause;
use crate::engine::{Engine, State};
use crate::pod::Uid;
use orlop_sdk::planner::{self, GroupId, Step, Time};
use std::sync::Arc;
use std::time::Instant;

/// The default of `spec.terminationGracePeriodSeconds`.
const DEFAULT_GRACE_SECONDS: Time = 30;

impl Engine {
    /// Returns whether every start was carried out.
    pub(super) fn commit(&mut self, what_if: WhatIf, now: Instant) -> bool {
        self.batch.set_holds(what_if.holds);
        let mut is_as_planned = true;
        for (step, placed) in what_if.steps {
            match step {
                Step::Start { group, .. } => {
                    self.planning.preferred_devices = what_if.preferred_devices.get(&group).cloned();
                    is_as_planned &= self.start_group(group, &placed, now);
                    self.planning.preferred_devices = None;
                }
                Step::Evict { group, message } => self.evict_group(group, &message.into(), now),
                Step::Preempt { group, victims } => {
                    let queue = self.batch.groups.get(&group).map_or("", |group| &group.submission.queue);
                    let message =
                        format!("The job was evicted to make room for a job in the queue {queue:?}.").into();
                    victims.into_iter().for_each(|victim| self.evict_group(victim, &message, now));
                }
                Step::Reserve { .. } | Step::Check { .. } => {}
            }
        }
        self.settle(now);
        is_as_planned
    }

    fn start_group(&mut self, id: GroupId, placed: &Placed, now: Instant) -> bool {
        let time = self.time(now);
        let Some(id) = self.batch.start(id, time) else { return false };
        placed.iter().for_each(|(uid, _)| self.batch.set_placed(uid, true, time));
        for (uid, slot) in placed {
            // A plugin's reservation for an earlier pod can change what fits.
            let fits =
                self.evaluate_pod(uid, now).map_err(|failed| failed.message).and_then(|(at, def, class)| {
                    let fits = self
                        .profiles
                        .get(at)
                        .and_then(|it| it.class(class))
                        .is_some_and(|it| bit(it.feasible(), *slot as usize));
                    if fits {
                        Ok((at, def, class))
                    } else {
                        Err("a pod no longer fitted its node".to_owned())
                    }
                });
            match fits {
                Ok((at, def, class)) => {
                    self.pods.get_mut(uid).into_iter().for_each(|pod| pod.tries.chose(now));
                    self.note(uid, (at, class), &Ok(Some(*slot)), now);
                    self.assume(uid, (at, &def), class, *slot, now);
                }
                Err(message) => self.abort_start(id, message.into(), now),
            }
            if self.batch.members.get(uid).is_none_or(|member| !member.is_placed) {
                return false;
            }
        }
        true
    }

    /// Whether a pod that is about to be placed must wait for others before it is bound.
    pub(in crate::engine) fn is_in_gang(&self, uid: &Uid) -> bool {
        let group = self.batch.members.get(uid).and_then(|member| self.batch.groups.get(&member.group?));
        group.is_some_and(|group| group.gathering > 0)
    }

    /// Records that a pod is ready to be bound. Returns the pods that can be bound now.
    pub(in crate::engine) fn gather(&mut self, uid: &Uid) -> Vec<Uid> {
        let group = self.batch.members.get(uid).and_then(|member| self.batch.groups.get_mut(&member.group?));
        let Some(group) = group.filter(|group| group.gathering > 0) else { return vec![uid.clone()] };
        group.gathering -= 1;
        if group.gathering == 0 { group.members.values().cloned().collect() } else { Vec::new() }
    }

    /// Handles a queued pod that had to give its node back.
    pub(in crate::engine) fn placement_failed(&mut self, uid: &Uid, message: Arc<str>, now: Instant) {
        let Some(id) = self.batch.members.get(uid).filter(|member| member.is_placed).and_then(|it| it.group)
        else {
            return;
        };
        let time = self.time(now);
        self.batch.start_failed(id, message.clone(), time);
        self.batch.leave_group(uid, time);
        self.abort_start(id, message, now);
    }

    /// If a group is starting, makes all its pods that are not being bound yet wait again.
    pub(in crate::engine) fn abort_start(&mut self, id: GroupId, message: Arc<str>, now: Instant) {
        let Some(group) = self.batch.groups.get_mut(&id).filter(|group| group.gathering > 0) else { return };
        group.gathering = 0;
        let members: Vec<Uid> = group.members.values().cloned().collect();
        let time = self.time(now);
        self.batch.start_failed(id, message.clone(), time);
        for uid in members {
            if self.placing.is_waiting(&uid) {
                self.batch.leave_group(&uid, time);
                self.requeue(&uid, Cause::Failed(message.to_string()), now);
            } else if self.pods.get(&uid).is_some_and(|pod| pod.slot().is_none()) {
                self.batch.leave_group(&uid, time);
            }
        }
    }

    /// Evicts the group of a pod that is preempted by a pod without a queue. Returns whether it has one.
    pub(in crate::engine) fn preempt_member(&mut self, uid: &Uid, message: &Arc<str>, now: Instant) -> bool {
        let group = self.batch.members.get(uid).and_then(|member| member.group);
        group.inspect(|id| self.evict_group(*id, message, now)).is_some()
    }

    fn evict_group(&mut self, id: GroupId, message: &Arc<str>, now: Instant) {
        if self.batch.groups.get(&id).is_some_and(|group| group.state == planner::State::Running) {
            self.terminate(id, &Termination::Requeued, message, now);
        }
    }

    /// Stops all pods of a group. If it is terminating already, the requests that have had no effect are repeated.
    pub(super) fn terminate(&mut self, id: GroupId, cause: &Termination, message: &Arc<str>, now: Instant) {
        self.abort_start(id, message.clone(), now);
        let time = self.time(now);
        let Some(group) = self.batch.groups.get(&id) else { return };
        let mut grace = 0;
        for uid in group.members.values() {
            let Some(pod) = self.pods.get_mut(uid) else { continue };
            let own = pod.object.written("spec.terminationGracePeriodSeconds");
            grace = grace
                .max(own.and_then(|it| serde_json::from_slice(&it).ok()).unwrap_or(DEFAULT_GRACE_SECONDS));
            if std::mem::replace(&mut pod.evicting, true) && pod.object.is_being_deleted() {
                continue;
            }
            let job =
                pod.object.controller_ref().filter(|owner| &*owner.kind == "Job" && !group.submission.task);
            let cause = match cause {
                Termination::Requeued => Termination::Requeued,
                Termination::TimeLimit { .. } => {
                    Termination::TimeLimit { job: job.map(|job| ((*job.name).into(), (*job.uid).into())) }
                }
            };
            if matches!(pod.state, State::Assumed(_) | State::Bound(_)) {
                self.actions.push(Action::Terminate {
                    pod: pod.reference(uid),
                    cause,
                    message: message.clone(),
                });
            }
        }
        self.batch.stop(id, cause.clone(), message.clone(), grace.saturating_mul(SECOND), time);
    }
}
