//! Keeps the batch queue's members in step with the pods.

use super::bound::kill_time;
use super::deleted_claims::{requests_of_ended, restore_devices};
use super::gpu_types::{Labels, required_labels};
use super::member::Member;
use super::resources::devices;
use super::summary::add_hours;
use super::{Aborted, Batch, parse_time};
use crate::action::Key;
use crate::placement::{Binder, Placer, State};
use crate::pod::Uid;
use crate::pod::life::{Condition, PodLife, Status};
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::Time;
use orlop_batch::condition::TERMINATION_OVERDUE;
use orlop_batch::{Hours, JOB_LABEL, Submission};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

/// Set by the Job controller, in `plugins/builtin/controllers/src/job/attempt.rs`.
const REQUEUE_TIME_ANNOTATION: &str = "orlop.dev/requeue-time";

/// Returns when a pod got its node.
pub(super) fn bound_at(status: &Status) -> Option<Time> {
    let scheduled = status.conditions.get_true("PodScheduled").and_then(Condition::transition_time);
    scheduled.or_else(|| status.start_time.parse())
}

/// Returns when a pod ended, or was given up.
pub(super) fn ended_at(status: &Status) -> Option<Time> {
    if let Some(lost) = status.conditions.get_true(TERMINATION_OVERDUE) {
        return lost.transition_time();
    }

    let finished = status.terminated().filter_map(|exit| exit.finished_at.parse()).max();
    finished.or_else(|| status.conditions.0.iter().filter_map(Condition::transition_time).max())
}

impl Batch {
    pub(crate) fn is_member(&self, uid: &Uid) -> bool {
        self.jobs.members.contains(uid)
    }

    /// Returns why a member waits, for its user.
    pub(crate) fn wait_message(&self, placer: &Placer, uid: &Uid) -> Option<String> {
        let (namespace, name) = &self.jobs.members.get(uid)?.job;
        let status = self.job_status(placer, namespace, name)?;
        Some(format!("it waits in the queue {:?}. {}", status.queue, status.message))
    }

    /// Whether a pod waits for a planner instead of in the scheduling queue.
    pub(crate) fn is_queued(&self, uid: &Uid, pod: &Object) -> bool {
        !self.is_disabled
            && pod.label(JOB_LABEL).is_some()
            && (self.jobs.members.contains(uid) || !matches!(Submission::of(pod), Ok(None)))
    }

    /// Ends the loading, and charges the pods that have ended. Returns the queued pods, in the order in which they must be
    /// passed to [`Self::pod_changed`].
    pub(crate) fn loaded(&mut self, placer: &mut Placer, ended: &[Arc<Object>], now: Instant) -> Vec<Uid> {
        let time = self.time(now);
        self.is_loading = false;
        self.jobs.refresh(time);
        self.jobs.admission.dependencies.notify_missed_deletions(&mut self.jobs.jobs, &mut self.jobs.effects);

        let mut hours: HashMap<Key, Hours> = HashMap::new();
        for pod in ended {
            if placer.pods().get(pod.uid()).is_some() {
                continue;
            }

            let Some(PodLife { status, .. }) = PodLife::of(pod) else { continue };
            if let (Ok(Some((job, submission))), Some(from), Some(to)) =
                (Submission::of(pod), bound_at(&status), ended_at(&status))
            {
                let requests = requests_of_ended(&self.jobs.jobs, &mut self.jobs.resources, placer, pod);
                let account = (submission.queue, submission.user);
                if self.jobs.ledger.charge_past(&account, &requests, from, to.min(time)) {
                    self.jobs.effects.account_changed(&account, i64::MIN);
                    self.jobs.effects.outbox.publish_account(&account);
                }

                let hours = hours.entry((pod.namespace().into(), job.into())).or_default();
                add_hours(hours, &requests, to - from, &self.jobs.resources);
            }
        }
        for (key, hours) in hours {
            if let Some(job) = self.jobs.jobs.get_mut(&key) {
                job.summary.raise_hours(hours);
            }
        }

        let queued = placer.pods().iter().filter(|(_, pod)| pod.object.label(JOB_LABEL).is_some());
        let mut queued: Vec<_> = queued.map(|(uid, pod)| (pod.object.clone(), uid.clone())).collect();
        queued.sort_by(|(a, _), (b, _)| {
            let order = |pod: &Object| (pod.meta().creation_timestamp.clone(), pod.meta().resource_version);
            order(a).cmp(&order(b)).then_with(|| (a.namespace(), a.name()).cmp(&(b.namespace(), b.name())))
        });
        queued.into_iter().map(|(_, uid)| uid).collect()
    }

    /// Must be called after a pod was added or changed, or lost its node.
    #[must_use]
    pub(crate) fn pod_changed(
        &mut self,
        placer: &mut Placer,
        binder: &Binder,
        uid: &Uid,
        now: Instant,
    ) -> Option<Aborted> {
        if self.is_loading || placer.pods().get(uid).is_none_or(|pod| pod.object.label(JOB_LABEL).is_none()) {
            return None;
        }

        let time = self.time(now);
        let pod = placer.pods().get(uid).filter(|pod| !self.jobs.members.is_lost(uid, &pod.object))?;
        let is_placed = pod.slot().is_some();
        let is_usable = match pod.state {
            State::Foreign => false,
            State::Waiting => !pod.has_gates && !placer.devices().lacks_claims(uid),
            State::Assumed(_) | State::Bound(_) => kill_time(&pod.object).is_none(),
        };

        let mut requests = self.jobs.resources.of_pod(&pod.footprint, placer.table());
        restore_devices(&self.jobs.jobs, &self.jobs.members, placer, uid);
        self.jobs.shared_claims.count_devices(placer, uid, &mut requests, &mut self.jobs.resources);

        let pod = placer.pods().get(uid)?;
        let since =
            || PodLife::of(&pod.object).and_then(|life| bound_at(&life.status)).unwrap_or(time).min(time);
        let awaits_device = !is_placed && devices(&requests).next().is_some();
        let node_labels = if awaits_device { required_labels(&pod.object) } else { Labels::new() };

        let Some(member) = self.jobs.members.get_mut(uid) else {
            let (job, submission) = match Submission::of(&pod.object) {
                Ok(Some(found)) => found,
                Err(error) if pod.state == State::Waiting => {
                    let message = format!(
                        "its annotation {} cannot be read: {error}",
                        orlop_batch::SUBMISSION_ANNOTATION
                    );
                    placer.status().condition(uid, "SchedulerError", message.into());
                    return None;
                }
                Ok(None) | Err(_) => return None,
            };

            let created = parse_time(&pod.object.meta().creation_timestamp).unwrap_or(time);
            let never = pod.object.written("spec.preemptionPolicy").as_deref() == Some(b"\"Never\"");
            let mut member =
                Member::new((pod.key.0.clone(), job.into()), submission, created, pod.priority, never);
            member.requests = requests;
            member.node_labels = node_labels;
            member.is_usable = is_usable;
            member.requeue_time =
                pod.object.annotation(REQUEUE_TIME_ANNOTATION).and_then(|it| parse_time(&it));

            self.jobs.refresh_queues();
            self.jobs.add_member(uid, member, is_placed.then(since), time);
            self.jobs.observe_pod(placer, uid, since);
            return None;
        };

        // They can change while the pod has a scheduling gate.
        member.node_labels = node_labels;

        let aborted = match (member.is_placed, is_placed) {
            (false, true) => {
                self.jobs.adopt(uid, since(), time);
                None
            }
            (true, false) => self.lost_node(placer, binder, uid, "one of its pods was deleted".into(), now),
            _ => None,
        };
        self.jobs.update_member(uid, requests, is_usable, time);
        self.jobs.observe_pod(placer, uid, since);
        aborted
    }

    /// Must be called after a pod was forgotten.
    #[must_use]
    pub(crate) fn pod_deleted(
        &mut self,
        placer: &Placer,
        binder: &Binder,
        uid: &Uid,
        now: Instant,
    ) -> Option<Aborted> {
        self.jobs.members.lost.remove(uid);
        let group = self.jobs.members.get(uid)?.group;
        let time = self.time(now);
        self.jobs.remove_member(uid, time);
        self.abort_start(placer, binder, group?, "one of its pods was deleted".into(), now)
    }
}
