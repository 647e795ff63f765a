//! Follows queued pods on their nodes: whether they start, and whether they end once they were told to.
//!
//! A pod whose end is overdue is *lost*: it stops being a member, so it is neither counted nor charged. It stays in the
//! node table, because its node may only be cut off.

use super::startup::NotStarted;
use super::state::{Jobs, Timer};
use super::status::timestamp;
use super::workload::{transition_time, true_condition};
use super::{NEVER, SECOND, Stop, parse_time};
use crate::action::Publication;
use crate::placement::{Placer, State};
use crate::pod::Uid;
use orlop_apimachinery::Object;
use orlop_batch::condition::{TERMINATION_OVERDUE, TIME_LIMIT_EXCEEDED};
use orlop_batch::{END_TIME_ANNOTATION, reason};
use orlop_sdk::planner::Time;
use serde_json::json;

/// The default of `spec.terminationGracePeriodSeconds`.
const DEFAULT_GRACE_SECONDS: Time = 30;
/// How long a node may take to report that it has killed a pod.
const REPORT_TIMEOUT: Time = 15 * SECOND;
const LOST_MESSAGE: &str = "A node did not report the end of a pod after its grace period.";

pub(super) fn grace_seconds(pod: &Object) -> Time {
    pod.value_at("spec.terminationGracePeriodSeconds").as_i64().unwrap_or(DEFAULT_GRACE_SECONDS)
}

/// Returns when the grace period ends of a pod that was deleted, or stopped at its time limit.
pub(super) fn kill_time(pod: &Object) -> Option<Time> {
    if let Some(deleted) = &pod.meta().deletion_timestamp {
        return parse_time(deleted);
    }

    pod.written("spec.activeDeadlineSeconds").filter(|seconds| seconds == "1")?;
    let stopped = transition_time(true_condition(&pod.value_at("status.conditions"), TIME_LIMIT_EXCEEDED)?)?;
    Some(stopped.saturating_add(grace_seconds(pod).saturating_mul(SECOND)))
}

impl Jobs {
    /// Whether this or an earlier leader has given a pod up.
    pub(super) fn is_lost(&self, uid: &Uid, pod: &Object) -> bool {
        let is_marked = || true_condition(&pod.value_at("status.conditions"), TERMINATION_OVERDUE).is_some();
        self.lost.contains(uid) || !self.members.contains_key(uid) && kill_time(pod).is_some() && is_marked()
    }

    /// Must be called after a member's pod has changed. In a simulation, pods start and end at once.
    pub(super) fn observe_pod(&mut self, placer: &Placer, uid: &Uid, bound: impl FnOnce() -> Time) {
        let Some(pod) = placer.pods().get(uid).filter(|_| self.outbox.is_enabled()) else { return };
        let State::Bound(slot) = pod.state else { return };
        let Some(member) = self.members.get_mut(uid) else { return };
        let Some(job) = self.jobs.get_mut(&member.job) else { return };

        let bound = *member.bound.get_or_insert_with(|| {
            let bound = bound();
            if !member.submission.task && pod.object.controller_ref().is_some() {
                job.summary.restart_if_idle();
            }
            job.summary.pod_bound(&member.requests, placer.table().name(slot).map_or("", |name| name), bound);
            bound
        });

        member.lost_at = kill_time(&pod.object).map(|at| at.saturating_add(REPORT_TIMEOUT));
        let not_started = NotStarted::of(&pod.object, bound).map(Box::new);
        if member.not_started != not_started {
            member.not_started = not_started;
            self.outbox.publish_job(&member.job, false);
        }

        self.set_pod_timer(uid);
        if self.pod_publication(placer, uid, bound).is_some() {
            self.outbox.publish_pod(uid);
        }
    }

    pub(super) fn set_pod_timer(&mut self, uid: &Uid) {
        let at =
            self.members.get(uid).and_then(|member| member.lost_at.or_else(|| self.start_deadline(member)));
        let Some(member) = self.members.get_mut(uid) else { return };
        if let Some(before) = std::mem::replace(&mut member.timer, at) {
            self.timers.remove(&(before, Timer::Pod(uid.clone())));
        }
        self.timers.extend(at.map(|at| (at, Timer::Pod(uid.clone()))));
    }

    /// Handles a pod that has not started or not ended in time.
    pub(super) fn pod_timer(&mut self, uid: &Uid, now: Time) -> Option<Stop> {
        let member = self.members.get(uid)?;
        if member.lost_at.is_none() {
            return self.start_timed_out(uid, now);
        }

        self.jobs.get_mut(&member.job)?.stop.get_or_insert((reason::NODE_LOST, LOST_MESSAGE.into()));
        self.remove_member(uid, now);
        self.lost.insert(uid.clone());
        self.outbox.publish_pod(uid);
        None
    }

    /// Returns the write that marks a pod as lost, or that corrects its end time.
    pub(super) fn pod_publication(&self, placer: &Placer, uid: &Uid, now: Time) -> Option<Publication> {
        let pod = placer.pods().get(uid).filter(|pod| matches!(pod.state, State::Bound(_)))?;
        let mut patch = if self.lost.contains(uid) {
            let condition = json!({
                "type": TERMINATION_OVERDUE, "status": "True", "reason": reason::NODE_LOST, "message": LOST_MESSAGE,
                "lastTransitionTime": timestamp(now),
            });
            json!({"status": {"conditions": [condition]}})
        } else {
            let group = self.groups.get(&self.members.get(uid)?.group?).filter(|group| group.is_running())?;
            let end =
                if group.deadline == NEVER { String::new() } else { (group.deadline / SECOND).to_string() };
            pod.object.annotation(END_TIME_ANNOTATION).filter(|written| *written != end)?;
            json!({"metadata": {"annotations": {END_TIME_ANNOTATION: end}}})
        };

        patch["metadata"]["uid"] = json!(uid);
        Some(Publication::Pod { pod: pod.reference(uid), patch })
    }
}
