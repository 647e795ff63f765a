//! Queued pods that have succeeded or failed: their exit codes, and the places that they leave empty in a gang.

use super::effects::Effects;
use super::jobs::JobTable;
use super::members::{bound_at, ended_at};
use super::summary::Exit;
use super::workload::restart_count;
use crate::action::Key;
use crate::pod::Uid;
use crate::pod::life::{PodLife, Status, Terminated};
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::Time;
use orlop_batch::{JOB_LABEL, Outcome, REQUEUED_REASON, reason};
use orlop_types::pods::PodPhase;
use std::collections::HashMap;

/// The termination message with which a pod asks the Job controller for a requeue.
const REQUEUE_MESSAGE: &str = "orlop.dev/requeue";

/// See the module.
pub(super) struct EndedPod {
    uid: Uid,
    job: Key,
    pub(super) outcome: Outcome,
    pub(super) exit: Option<Exit>,
    pub(super) restart_count: Option<u32>,
    pub(super) requests_requeue: bool,
    /// Whether no pod will replace it. The pods of a Job are left to the Job's status.
    is_completed: bool,
}

impl EndedPod {
    fn read(pod: &Object, status: &Status) -> Option<Self> {
        let time = ended_at(status).unwrap_or(0);
        let was_stopped = |reason: &str| {
            let mut conditions = status.conditions.0.iter();
            conditions.any(|it| it.reason == reason && it.transition_time().is_some_and(|at| at <= time))
        };
        let outcome = if was_stopped(reason::TIME_LIMIT_EXCEEDED) || status.reason == "DeadlineExceeded" {
            Outcome::TimedOut
        } else if pod.is_being_deleted() {
            Outcome::Cancelled
        } else if status.phase == PodPhase::Succeeded {
            Outcome::Succeeded
        } else {
            Outcome::Failed
        };

        let has_failed = outcome != Outcome::Succeeded && !was_stopped(REQUEUED_REASON);
        // Only the pods of a Job that can be requeued have a count.
        let restart_count = restart_count(pod);
        let has_request = failed_containers(status).any(|exit| exit.message == REQUEUE_MESSAGE);

        Some(Self {
            uid: pod.uid().into(),
            job: (pod.namespace().into(), pod.label(JOB_LABEL)?.into()),
            outcome,
            exit: failed_exit(pod, status, time).filter(|_| has_failed),
            restart_count,
            requests_requeue: has_request && restart_count.is_some(),
            is_completed: match pod.controller_ref() {
                Some(owner) => &*owner.kind != "Job" && outcome == Outcome::Succeeded,
                None => outcome != Outcome::Cancelled,
            },
        })
    }
}

/// Returns the terminated states of the containers that failed.
fn failed_containers(status: &Status) -> impl Iterator<Item = &Terminated> {
    status.terminated().filter(|exit| exit.exit_code.is_some_and(|code| code != 0))
}

/// Returns the exit of the pod's first container that failed.
fn failed_exit(pod: &Object, status: &Status, time: Time) -> Option<Exit> {
    let exit = failed_containers(status).next()?;

    // After a reboot, a node reports 137 for the containers that it no longer finds.
    let has_vanished = matches!(exit.reason.as_str(), "ContainerStatusUnknown" | "Unknown");
    let is_disrupted = status.conditions.get_true("DisruptionTarget").is_some();
    let is_own = !pod.is_being_deleted() && !is_disrupted && !has_vanished;

    Some(Exit { is_own, time, code: exit.exit_code? })
}

/// The ended pods that still exist.
#[derive(Default)]
pub(super) struct EndedPods {
    by_name: HashMap<Key, EndedPod>,
    /// By job: how many of them no pod will replace.
    completed: HashMap<Key, usize>,
}

impl EndedPods {
    pub(super) fn completed(&self, job: &Key) -> usize {
        self.completed.get(job).copied().unwrap_or(0)
    }

    /// Handles a change of a queued pod that has ended.
    pub(super) fn changed(
        &mut self,
        name: Key,
        object: Option<&Object>,
        jobs: &mut JobTable,
        effects: &mut Effects,
    ) {
        if self.by_name.get(&name).map(|pod| &*pod.uid) == object.map(Object::uid) {
            return;
        }
        if let Some(before) = self.by_name.remove(&name).filter(|pod| pod.is_completed) {
            self.count_completed(&before.job, -1, jobs, effects);
        }

        let Some(object) = object else { return };
        let Some(PodLife { spec, status, .. }) = PodLife::of(object) else { return };
        let Some(pod) = EndedPod::read(object, &status) else { return };
        if pod.is_completed {
            self.count_completed(&pod.job, 1, jobs, effects);
        }

        if let Some(job) = jobs.get_mut(&pod.job) {
            job.summary.pod_ended(&pod);
            // It may have started and ended before this scheduler saw it on its node.
            if let Some(bound) = bound_at(&status).filter(|_| pod.outcome != Outcome::Cancelled) {
                job.summary.ran_on(&spec.node_name, bound);
            }
            effects.outbox.publish_job(&pod.job, false);
        }
        self.by_name.insert(name, pod);
    }

    fn count_completed(&mut self, key: &Key, change: isize, jobs: &mut JobTable, effects: &mut Effects) {
        let count = self.completed(key).saturating_add_signed(change);
        match count {
            0 => self.completed.remove(key),
            _ => self.completed.insert(key.clone(), count),
        };

        if let Some(job) = jobs.get_mut(key) {
            job.completed_members = count;
            job.grouping.changed(effects);
        }
    }
}
