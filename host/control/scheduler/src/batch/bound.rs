//! Follows queued pods on their nodes: whether they start, and whether they end once they were told to.
//!
//! A pod whose end is overdue is *lost*: it stops being a member, so it is neither counted nor charged. It stays in the
//! node table, because its node may only be cut off.

use super::effects::{Effects, Timer};
use super::groups::Groups;
use super::jobs::JobTable;
use super::member::Member;
use super::queues::Queues;
use super::startup::NotStarted;
use super::status::timestamp;
use super::{NEVER, SECOND, parse_time};
use crate::action::Publication;
use crate::placement::{Placer, State};
use crate::pod::Uid;
use crate::pod::life::PodLife;
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::Time;
use orlop_batch::condition::{TERMINATION_OVERDUE, TIME_LIMIT_EXCEEDED};
use orlop_batch::{END_TIME_ANNOTATION, reason};
use serde_json::json;
use std::collections::{HashMap, HashSet};

/// How long a node may take to report that it has killed a pod.
const REPORT_TIMEOUT: Time = 15 * SECOND;
pub(super) const LOST_MESSAGE: &str = "A node did not report the end of a pod after its grace period.";

/// Returns when the grace period ends of a pod that was deleted, or stopped at its time limit.
pub(super) fn kill_time(pod: &Object) -> Option<Time> {
    if let Some(deleted) = &pod.meta().deletion_timestamp {
        return parse_time(deleted);
    }

    pod.written("spec.activeDeadlineSeconds").filter(|seconds| seconds == "1")?;
    let life = PodLife::of(pod)?;
    let stopped = life.status.conditions.get_true(TIME_LIMIT_EXCEEDED)?.transition_time()?;
    Some(stopped.saturating_add(life.grace_seconds().saturating_mul(SECOND)))
}

/// All queued pods.
#[derive(Default)]
pub(super) struct Members {
    all: HashMap<Uid, Member>,
    /// The pods that are no members any more, because their end is overdue.
    pub(super) lost: HashSet<Uid>,
}

impl Members {
    pub(super) fn get(&self, uid: &Uid) -> Option<&Member> {
        self.all.get(uid)
    }

    pub(super) fn get_mut(&mut self, uid: &Uid) -> Option<&mut Member> {
        self.all.get_mut(uid)
    }

    pub(super) fn contains(&self, uid: &Uid) -> bool {
        self.all.contains_key(uid)
    }

    pub(super) fn insert(&mut self, uid: Uid, member: Member) {
        self.all.insert(uid, member);
    }

    pub(super) fn remove(&mut self, uid: &Uid, effects: &mut Effects) -> Option<Member> {
        let member = self.all.remove(uid)?;
        if let Some(at) = member.timer {
            effects.timers.remove(&(at, Timer::Pod(uid.clone())));
        }
        Some(member)
    }

    /// Applies the current start timeouts.
    pub(super) fn queues_changed(&mut self, queues: &Queues, jobs: &JobTable, effects: &mut Effects) {
        for (uid, member) in self.all.iter_mut().filter(|(_, member)| member.not_started.is_some()) {
            if let Some(job) = jobs.get(&member.job) {
                member.set_timer(uid, &job.attempt, queues, effects);
            }
        }
    }

    /// Whether this or an earlier leader has given a pod up.
    pub(super) fn is_lost(&self, uid: &Uid, pod: &Object) -> bool {
        let is_marked = || {
            PodLife::of(pod)
                .is_some_and(|life| life.status.conditions.get_true(TERMINATION_OVERDUE).is_some())
        };
        self.lost.contains(uid) || !self.contains(uid) && kill_time(pod).is_some() && is_marked()
    }

    /// Must be called after a member's pod has changed. Returns when it was bound.
    /// In a simulation, pods start and end at once.
    pub(super) fn observe(
        &mut self,
        placer: &Placer,
        uid: &Uid,
        jobs: &mut JobTable,
        queues: &Queues,
        effects: &mut Effects,
        bound: impl FnOnce() -> Time,
    ) -> Option<Time> {
        let pod = placer.pods().get(uid).filter(|_| effects.outbox.is_enabled())?;
        let State::Bound(slot) = pod.state else { return None };
        let member = self.all.get_mut(uid)?;
        let job = jobs.get_mut(&member.job)?;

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
            effects.outbox.publish_job(&member.job, false);
        }

        member.set_timer(uid, &job.attempt, queues, effects);
        Some(bound)
    }

    /// Returns the write that marks a pod as lost, or that corrects its end time.
    pub(super) fn publication(
        &self,
        groups: &Groups,
        placer: &Placer,
        uid: &Uid,
        now: Time,
    ) -> Option<Publication> {
        let pod = placer.pods().get(uid).filter(|pod| matches!(pod.state, State::Bound(_)))?;
        let patch = if self.lost.contains(uid) {
            let condition = json!({
                "type": TERMINATION_OVERDUE, "status": "True", "reason": reason::NODE_LOST, "message": LOST_MESSAGE,
                "lastTransitionTime": timestamp(now),
            });
            json!({"metadata": {"uid": uid}, "status": {"conditions": [condition]}})
        } else {
            let group = groups.get(self.all.get(uid)?.group?).filter(|group| group.is_running())?;
            let end =
                if group.deadline == NEVER { String::new() } else { (group.deadline / SECOND).to_string() };
            pod.object.annotation(END_TIME_ANNOTATION).filter(|written| *written != end)?;
            json!({"metadata": {"uid": uid, "annotations": {END_TIME_ANNOTATION: end}}})
        };

        Some(Publication::Pod { pod: pod.reference(uid), patch })
    }
}
