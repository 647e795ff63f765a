//! When a job is created, restored, finished and forgotten.

use super::SECOND;
use super::jobs::Job;
use super::state::{Jobs, Timer};
use super::summary::Summary;
use super::workload::transition_time;
use crate::action::Key;
use orlop_apimachinery::Object;
use orlop_batch::{JobPhase, JobStatus, QueuedJob, reason};
use orlop_sdk::planner::Time;

/// How long the results of a job's last pods may take to arrive, and its owner to replace them.
const SETTLE_TIME: Time = 2 * SECOND;
/// How long a finished job stays in memory. If it gets new pods in that time, they keep its age and its totals.
const LINGER_TIME: Time = 60 * SECOND;

/// The life of a job. A new pod or an unfinished Job makes it active again.
///
/// ```text
/// Active → Ending → Finished → only its QueuedJob is left
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum JobState {
    /// It has a pod or an unfinished Job.
    #[default]
    Active,
    /// It has had neither since this time.
    Ending(Time),
    /// The same, and its outcome is known.
    Finished(Time),
}

/// Keeps the hold of a job that cannot be decoded. Its status is rebuilt from the pods.
fn read_job(object: &Object) -> QueuedJob {
    object.parse().unwrap_or_else(|error| {
        tracing::warn!(namespace = object.namespace(), name = object.name(), %error, "cannot read a QueuedJob");
        let mut job = QueuedJob::default();
        job.spec.hold = object.written("spec.hold").is_some_and(|hold| *hold != *b"false");
        job.spec.time_limit = object.value_at("spec.timeLimit").as_str().and_then(|limit| limit.parse().ok());
        job
    })
}

impl Job {
    pub(super) fn has_pods(&self) -> bool {
        !self.groups.is_empty() || !self.ungrouped.is_empty()
    }

    fn is_active(&self) -> bool {
        self.has_pods() || self.workloads.values().any(|workload| workload.outcome.is_none())
    }

    /// Returns when it ended, if it is finished.
    pub(super) fn end_time(&self) -> Option<Time> {
        let JobState::Finished(noticed) = self.state else { return None };
        let reported = self.owner().and_then(|owner| transition_time(owner.final_condition()?));
        (!self.is_active()).then_some(reported.unwrap_or(noticed))
    }
}

impl Jobs {
    /// Returns a job, which is created if necessary.
    pub(super) fn job_entry(&mut self, key: &Key) -> &mut Job {
        self.jobs.entry(key.clone()).or_insert_with(|| {
            let mut job = Job::default();
            job.spec = self.records.spec(key).cloned().unwrap_or_default();
            job.completed_members = self.ended.completed(key);
            job
        })
    }

    /// Handles a change of a QueuedJob.
    pub(super) fn stored_job(&mut self, key: Key, object: Option<&Object>, now: Time) {
        self.refresh_queues();
        let stored = object.map(read_job);
        let progress = self.records.progress(&key);
        self.records.set(&key, stored.as_ref(), &self.queues);
        if self.records.progress(&key) != progress {
            self.notify_dependents(&key, self.outcome_of(&key));
        }

        let Some(QueuedJob { spec, status }) = stored else {
            if !self.forget_if_finished(&key)
                && let Some(job) = self.jobs.get_mut(&key)
            {
                job.stored = None;
                self.outbox.publish_job(&key, true);
            }
            return;
        };

        if !self.jobs.contains_key(&key) {
            match status.phase {
                JobPhase::Finished if status.end_time.is_some() => return,
                // An earlier version wrote it, so its outcome is unknown.
                JobPhase::Finished if !spec.hold => return self.outbox.publish_deletion(&key, true),
                _ => self.restore(&key, status, now),
            }
        }

        let job = self.job_entry(&key);
        let before = std::mem::replace(&mut job.spec, spec.clone());
        if before.hold && !spec.hold {
            job.paused_until = None;
        }
        if before.time_limit != spec.time_limit {
            self.time_limit_changed(&key, spec.time_limit.is_none());
        }
        if before != spec {
            self.review_job(&key);
        }
    }

    fn restore(&mut self, key: &Key, status: JobStatus, now: Time) {
        let job = self.job_entry(key);
        if status.phase != JobPhase::Running {
            job.requeued.extend(status.submit_time.map(|time| time.as_millisecond()));
        }
        job.summary = Summary::restore(&status);
        job.start_timeouts = status.start_timeouts.unwrap_or(0);
        job.is_restored = true;

        if status.reason == reason::START_TIMEOUT {
            job.stop = Some((reason::START_TIMEOUT, status.message.as_str().into()));
        }
        if status.reason == reason::START_TIMEOUT && status.phase != JobPhase::Held {
            self.pause(key, &status.queue, &status.message, now);
        }
        self.job_entry(key).stored = Some(Box::new(status));
        self.update_state(key, now);
    }

    /// Must be called after the pods or the Jobs of a job have changed.
    pub(super) fn update_state(&mut self, key: &Key, now: Time) {
        let Some(job) = self.jobs.get_mut(key) else { return };
        if job.is_active() {
            job.state = JobState::Active;
        } else if job.state == JobState::Active {
            let is_certain = job.owner().is_some() || !self.outbox.is_enabled();
            job.state = if is_certain { JobState::Finished(now) } else { JobState::Ending(now) };
            let delay = if is_certain { LINGER_TIME } else { SETTLE_TIME };
            self.timers.insert((now + delay, Timer::Job(key.clone())));
        }
    }

    /// Takes the next step of a job that is not active, if that is due.
    pub(super) fn advance_state(&mut self, key: &Key, now: Time) {
        let Some(job) = self.jobs.get_mut(key) else { return };
        match job.state {
            JobState::Ending(since) if since + SETTLE_TIME <= now => {
                job.state = JobState::Finished(since);
                self.outbox.publish_job(key, false);
            }
            JobState::Finished(since) if since + LINGER_TIME <= now => {
                let is_written = job.stored.as_ref().is_some_and(|stored| stored.end_time.is_some());
                if is_written || !self.outbox.is_enabled() || self.outbox.is_overloaded() {
                    self.outbox.publish_deletion(key, job.stored.is_some() && !is_written);
                    self.forget_if_finished(key);
                    return;
                }
            }
            _ => return,
        }
        self.timers.insert((now + LINGER_TIME, Timer::Job(key.clone())));
    }

    /// Deletes the QueuedJobs that have expired or are too many.
    pub(super) fn expire_records(&mut self, now: Time) {
        while let Some(key) = self.records.pop_expired(now) {
            self.forget_if_finished(&key);
            self.outbox.publish_deletion(&key, true);
        }
    }

    fn forget_if_finished(&mut self, key: &Key) -> bool {
        let is_finished = self.jobs.get(key).is_some_and(|job| job.end_time().is_some());
        if is_finished {
            self.jobs.remove(key);
            self.quotas.remove_job(key);
        }
        is_finished
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_unreadable_job_keeps_its_hold() {
        for hold in [true, false] {
            let job =
                json!({"metadata": {"name": "j"}, "spec": {"hold": hold}, "status": {"phase": "Unknown"}});
            assert_eq!(read_job(&Object::from_value(&job).unwrap()).spec.hold, hold);
        }
    }
}
