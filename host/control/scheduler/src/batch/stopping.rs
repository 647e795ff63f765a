//! Aborts the start of a gang, and stops groups as a whole.

use super::bound::kill_time;
use super::effects::Timer;
use super::grouping::COMPLETION_TIMEOUT;
use super::groups::GroupState;
use super::state::Jobs;
use super::{Batch, SECOND};
use crate::action::{Action, MAX_GRACE_SECONDS, Termination};
use crate::placement::{Binder, Placer};
use crate::pod::Uid;
use crate::pod::life::PodLife;
use orlop_apimachinery::protocol::planner::GroupId;
use orlop_batch::Span;
use std::sync::Arc;
use std::time::Instant;

/// The pods of a failed start. They have left their group, and must give their nodes back.
pub(crate) struct Aborted {
    pub(crate) pods: Vec<Uid>,
    pub(crate) message: Arc<str>,
}

/// The decision to stop a group, for [`Batch::begin_stop`] and then [`Batch::finish_stop`].
pub(crate) struct Stop {
    /// `None` if nothing is left to stop.
    group: Option<GroupId>,
    cause: Termination,
    message: Arc<str>,
}

impl Stop {
    /// Evicts a group if it is running.
    pub(super) fn eviction(jobs: &Jobs, id: GroupId, message: Arc<str>) -> Self {
        let is_running = jobs.groups.get(id).is_some_and(|group| group.is_running());
        Self { group: is_running.then_some(id), cause: Termination::Requeued, message }
    }
}

impl Batch {
    /// Handles the expired timers until one requires a group to stop.
    pub(crate) fn next_expired(&mut self, now: Instant) -> Option<Stop> {
        if self.jobs.effects.timers.is_empty() {
            return None;
        }

        let time = self.time(now);
        loop {
            let id = match self.jobs.effects.next_expired(time)? {
                Timer::Group(id) => id,
                Timer::Pod(uid) => match self.jobs.pod_timer(&uid, time) {
                    None => continue,
                    stop => return stop,
                },
                Timer::Job(key) => {
                    self.jobs.job_timer(&key, time);
                    continue;
                }
                Timer::Quotas(namespace) => {
                    self.jobs.review_quotas(&namespace, time);
                    continue;
                }
            };
            let Some(group) = self.jobs.groups.get(id) else { continue };

            let stop = |id, cause, message| Some(Stop { group: Some(id), cause, message });
            match (group.state(), group.completes) {
                (GroupState::Terminating { cause, message, .. }, _) => {
                    return stop(id, cause.clone(), message.clone());
                }
                (_, Some(_)) if self.jobs.planner_failure.is_some() => {
                    self.jobs.groups.update(id, &mut self.jobs.effects, |group| {
                        group.timer = Some(time + COMPLETION_TIMEOUT)
                    });
                }
                (_, Some(gang)) => {
                    let message =
                        "The gang lost pods, and their replacements could not start within a minute.";
                    return stop(gang, Termination::Requeued, message.into());
                }
                (_, None) => {
                    let limit = Span(group.time_limit.unwrap_or(0).cast_unsigned());
                    let message = format!("The time limit of {limit} was exceeded.");
                    return stop(id, Termination::TimeLimit { is_overdue: false }, message.into());
                }
            }
        }
    }

    /// Returns the eviction of a preempted pod's whole group, if it has one.
    pub(crate) fn preempted(&self, uid: &Uid, message: &Arc<str>) -> Option<Stop> {
        Some(Stop::eviction(&self.jobs, self.jobs.members.get(uid)?.group?, message.clone()))
    }

    /// Handles a pod whose binding had begun, but which this scheduler will not bind.
    #[must_use]
    pub(crate) fn abandoned(
        &mut self,
        placer: &Placer,
        binder: &Binder,
        uid: &Uid,
        now: Instant,
    ) -> Option<Aborted> {
        let id = self.jobs.members.get(uid)?.group?;
        self.abort_start(
            placer,
            binder,
            id,
            "one of its pods was deleted, or bound by another client".into(),
            now,
        )
    }

    /// Handles a queued pod that had to give its node back.
    #[must_use]
    pub(crate) fn lost_node(
        &mut self,
        placer: &Placer,
        binder: &Binder,
        uid: &Uid,
        message: Arc<str>,
        now: Instant,
    ) -> Option<Aborted> {
        let id = self.jobs.members.get(uid).filter(|member| member.is_placed)?.group?;
        let time = self.time(now);

        self.jobs.start_failed(id, message.clone(), time);
        self.jobs.leave_group(uid, time);
        self.abort_start(placer, binder, id, message, now)
    }

    /// If a group is starting, makes all its pods that are not being bound yet wait again.
    #[must_use]
    pub(super) fn abort_start(
        &mut self,
        placer: &Placer,
        binder: &Binder,
        id: GroupId,
        message: Arc<str>,
        now: Instant,
    ) -> Option<Aborted> {
        let members = self.jobs.groups.get_mut(id)?.cancel_start()?;
        let time = self.time(now);
        self.jobs.start_failed(id, message.clone(), time);

        let mut pods = Vec::new();
        for uid in members {
            if binder.is_waiting(&uid) {
                self.jobs.leave_group(&uid, time);
                pods.push(uid);
            } else if placer.pods().get(&uid).is_some_and(|pod| pod.slot().is_none()) {
                self.jobs.leave_group(&uid, time);
            }
        }
        Some(Aborted { pods, message })
    }

    /// Takes the pods that are not being bound yet out of a group that must stop.
    #[must_use]
    pub(crate) fn begin_stop(
        &mut self,
        placer: &Placer,
        binder: &Binder,
        stop: &Stop,
        now: Instant,
    ) -> Option<Aborted> {
        self.abort_start(placer, binder, stop.group?, stop.message.clone(), now)
    }

    /// Stops all pods of a group. If it is terminating already, the requests that have had no effect are repeated.
    pub(crate) fn finish_stop(&mut self, placer: &mut Placer, stop: Stop, now: Instant) {
        let Stop { group: Some(id), cause, message } = stop else { return };
        let time = self.time(now);
        let Some(group) = self.jobs.groups.get(id) else { return };

        let mut grace = 0;
        for uid in group.members.values() {
            let Some(pod) = placer.pods().get(uid) else { continue };
            // A pod that cannot be read is stopped all the same, with the default grace period.
            let life = PodLife::of(&pod.object).unwrap_or_default();
            grace = grace.max(life.grace_seconds());

            let is_stopping = pod.evicting && kill_time(&pod.object).is_some();
            let deletion_grace = life.metadata.deletion_grace_period_seconds;
            let is_too_slow = deletion_grace.unwrap_or(life.grace_seconds()) > MAX_GRACE_SECONDS;
            let is_overdue = is_stopping && is_too_slow && !group.is_running() && group.deadline <= time;
            if is_stopping && !is_overdue {
                continue;
            }

            let cause = match cause {
                Termination::Requeued => Termination::Requeued,
                Termination::TimeLimit { .. } => Termination::TimeLimit { is_overdue },
            };

            if pod.slot().is_some() {
                placer.request(Action::Terminate {
                    pod: pod.reference(uid),
                    cause,
                    message: message.clone(),
                });
            }
            placer.status().set_evicting(uid, true);
        }
        self.jobs.stop(id, cause, message, grace.saturating_mul(SECOND), time);
    }
}
