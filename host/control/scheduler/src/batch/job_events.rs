//! Passes the changes of QueuedJobs and `batch/v1` Jobs, and the timers of jobs, to the parts of the state.

use super::attempt::AttemptEvent;
use super::grouping::Grouping;
use super::jobs::Job;
use super::lifecycle::{JobRecord, read_job};
use super::parse_time;
use super::state::Jobs;
use super::summary::Summary;
use super::workload::{Workload, restart_count};
use crate::action::Key;
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::{HOUR, Time};
use orlop_batch::{JobPhase, JobStatus, Outcome, QueuedJob, Submission};
use std::sync::Arc;

/// A Job that finished unobserved gets a QueuedJob within this time. Later, it may have had one that was deleted.
const MAX_UNOBSERVED: Time = HOUR;

impl Jobs {
    /// Returns a job, which is created if necessary.
    pub(super) fn job_entry(&mut self, key: &Key) -> &mut Job {
        self.jobs.all.entry(key.clone()).or_insert_with(|| Job {
            spec: self.jobs.records.spec(key).cloned().unwrap_or_default(),
            completed_members: self.ended.completed(key),
            grouping: Grouping::new(key.clone()),
            ..Job::default()
        })
    }

    /// Handles a change of a QueuedJob.
    pub(super) fn stored_job(&mut self, key: Key, object: Option<&Object>, now: Time) {
        self.refresh_queues();
        let stored = object.map(read_job);
        let progress = self.jobs.records.progress(&key);
        self.jobs.records.set(&key, stored.as_ref(), &self.admission.queues);
        if self.jobs.records.progress(&key) != progress {
            for dependent in self.admission.dependencies.record_changed(&mut self.jobs, &key) {
                self.review_job(&dependent);
            }
        }

        let Some(QueuedJob { spec, status, .. }) = stored else {
            if !self.forget_if_finished(&key)
                && let Some(job) = self.jobs.get_mut(&key)
            {
                job.record.deleted();
                self.effects.outbox.publish_job(&key, true);
            }
            return;
        };

        if !self.jobs.all.contains_key(&key) {
            match status.phase {
                JobPhase::Finished if status.end_time.is_some() => return,
                // An earlier version wrote it, so its outcome is unknown.
                JobPhase::Finished if !spec.hold => return self.effects.outbox.publish_deletion(&key, true),
                _ => self.restore(&key, status, now),
            }
        }

        let job = self.job_entry(&key);
        let before = std::mem::replace(&mut job.spec, spec.clone());
        if before.hold && !spec.hold {
            job.attempt.advance(AttemptEvent::Released);
        }
        if before.time_limit != spec.time_limit {
            self.time_limit_changed(&key, spec.time_limit.is_none());
        }
        if before != spec {
            self.review_job(&key);
        }
    }

    pub(super) fn forget_if_finished(&mut self, key: &Key) -> bool {
        let is_finished = self.jobs.get(key).is_some_and(|job| job.end_time().is_some());
        if is_finished {
            self.jobs.all.remove(key);
            self.admission.quotas.remove_job(key);
        }
        is_finished
    }

    /// Handles a change of a Job, which need not be queued.
    pub(super) fn workload_changed(&mut self, key: &Key, object: Option<&Object>, now: Time) {
        let stamp = match object.map(Submission::of).transpose() {
            Ok(stamp) => stamp.flatten(),
            Err(error) => {
                tracing::warn!(namespace = &*key.0, name = &*key.1, %error, "cannot read the submission of a Job");
                None
            }
        };
        let job: Option<Key> = stamp.as_ref().map(|(name, _)| (key.0.clone(), (*name).into()));

        let change = self.admission.dependencies.job_changed(&mut self.jobs, key, object, job.as_ref());
        if let Some(left) = &change.left {
            self.remove_workload(left, key);
        }
        change.dependents.iter().for_each(|dependent| self.review_job(dependent));

        let Some(object) = object else { return };
        if let Some((job, (_, submission))) = job.zip(stamp) {
            self.set_workload(&job, key, object, submission, now);
        }
    }

    fn set_workload(&mut self, key: &Key, name: &Key, object: &Object, submission: Submission, now: Time) {
        self.refresh_queues();
        let Some(mut workload) = Workload::read(object, &submission) else { return };
        if let Some(finished) = workload.final_condition().filter(|_| !self.jobs.all.contains_key(key)) {
            let window = self.admission.queues.retention(&submission.queue).unwrap_or(0).min(MAX_UNOBSERVED);
            if self.jobs.records.spec(key).is_some()
                || finished.transition_time().is_none_or(|at| at + window <= now)
            {
                return;
            }
        }

        let admitted = self.admission.admit(&self.jobs, key, &submission);
        let before = self.job_entry(key).workloads.remove(&name.1);
        let is_new = before.is_none();
        let has_new_limit = before.as_ref().and_then(|it| it.time_limit) != workload.time_limit;
        self.admission.dependencies.track(
            &self.jobs,
            &mut self.effects.outbox,
            name,
            before.and_then(|it| it.dependencies),
            workload.dependencies.as_mut(),
        );
        let is_restricted = workload.is_withheld() || workload.shortage.is_some();

        let Some(job) = self.jobs.get_mut(key) else { return };
        job.quota.is_unknown |= is_new && workload.is_withheld();
        if let Some(count) = restart_count(object).filter(|_| workload.is_owner) {
            job.summary.begin_attempt(count);
        }
        job.workloads.insert(name.1.clone(), workload);
        if is_new {
            job.summary.workload_added(parse_time(&object.meta().creation_timestamp).unwrap_or(now));
        }
        job.summary.count_workloads(&job.workloads);
        if !job.has_pods() {
            job.submission = Some(Arc::new(submission.clone()));
        }

        job.grouping.changed(&mut self.effects);
        self.admission.quotas.add_job(key);
        if is_restricted {
            self.admission.quotas.schedule_review(&key.0, &mut self.effects, now);
        }
        if has_new_limit {
            self.time_limit_changed(key, false);
        }
        if has_new_limit || self.admission.admit(&self.jobs, key, &submission) != admitted {
            self.review_job(key);
        }
    }

    fn remove_workload(&mut self, key: &Key, name: &Key) {
        let Some(job) = self.jobs.get_mut(key) else { return };
        let Some(workload) = job.workloads.remove(&name.1) else { return };
        job.grouping.changed(&mut self.effects);
        job.summary.workload_removed(workload.outcome.unwrap_or(Outcome::Cancelled));
        if job.workloads.is_empty() {
            job.quota = Default::default();
            self.admission.quotas.remove_job(key);
        }

        self.admission.dependencies.track(
            &self.jobs,
            &mut self.effects.outbox,
            name,
            workload.dependencies,
            None,
        );
        self.review_job(key);
    }

    /// Moves the deadlines of a job's running groups. `is_revoked` means that `spec.timeLimit` was removed.
    fn time_limit_changed(&mut self, key: &Key, is_revoked: bool) {
        for id in self.jobs.get(key).map(|job| job.grouping.groups().clone()).unwrap_or_default() {
            let Some(group) = self.groups.get(id).filter(|group| group.is_running()) else { continue };
            let own = is_revoked
                .then(|| self.admission.accepted_limit(&self.jobs, key, &group.submission).ok())
                .flatten();
            let limit = own.unwrap_or_else(|| {
                self.admission.running_limit(&self.jobs, key, &group.submission.queue, group.time_limit)
            });
            let Some(started) = group.started.filter(|_| limit != group.time_limit) else { continue };

            group.members.values().for_each(|uid| self.effects.outbox.publish_pod(uid));
            self.groups.update(id, &mut self.effects, |group| group.time_limit = limit);
            self.groups.set_running(id, started, &mut self.effects);
        }
    }

    fn restore(&mut self, key: &Key, status: JobStatus, now: Time) {
        self.job_entry(key);
        let Some(job) = self.jobs.get_mut(key) else { return };
        if let Some(submitted) = status.submit_time.filter(|_| status.phase != JobPhase::Running) {
            job.grouping.requeue(submitted.as_millisecond());
        }

        job.summary = Summary::restore(&status);
        job.attempt.restore(key, &status, &self.admission.queues, &mut self.effects, now);
        job.record = JobRecord::restore(status);
        job.record.update(key, job.is_active(), job.owner().is_some(), &mut self.effects, now);
    }

    pub(super) fn job_timer(&mut self, key: &Key, now: Time) {
        if self.jobs.get_mut(key).is_some_and(|job| job.attempt.expire(now)) {
            self.review_job(key);
        }
        if self.jobs.get_mut(key).is_some_and(|job| job.record.advance(key, &mut self.effects, now)) {
            self.forget_if_finished(key);
        }
    }
}
