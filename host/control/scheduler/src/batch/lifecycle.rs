//! The record of a job: what its QueuedJob says, and when the job is finished and forgotten.

use super::SECOND;
use super::effects::{Effects, Timer};
use crate::action::{Key, Publication};
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::Time;
use orlop_batch::{JobStatus, QueuedJob};
use orlop_types::decode_or_warn;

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
enum JobState {
    /// It has a pod or an unfinished Job.
    #[default]
    Active,
    /// It has had neither since this time.
    Ending(Time),
    /// The same, and its outcome is known.
    Finished(Time),
}

/// Keeps the hold of a job that cannot be decoded. Its status is rebuilt from the pods.
pub(super) fn read_job(object: &Object) -> QueuedJob {
    decode_or_warn(object).unwrap_or_else(|| {
        let mut job = QueuedJob::default();
        job.spec.hold = object.written("spec.hold").is_some_and(|hold| *hold != *b"false");
        job.spec.time_limit = object.value_at("spec.timeLimit").as_str().and_then(|limit| limit.parse().ok());
        job
    })
}

/// See the module.
#[derive(Default)]
pub(super) struct JobRecord {
    state: JobState,
    /// The status of its QueuedJob, if that exists.
    stored: Option<Box<JobStatus>>,
    /// Whether the QueuedJob was written by an earlier leader, and is still as it was then.
    is_restored: bool,
}

impl JobRecord {
    /// Returns the record that an earlier leader has written.
    pub(super) fn restore(status: JobStatus) -> Self {
        Self { state: JobState::Active, stored: Some(Box::new(status)), is_restored: true }
    }

    pub(super) fn stored(&self) -> Option<&JobStatus> {
        self.stored.as_deref()
    }

    pub(super) fn restored(&self) -> Option<&JobStatus> {
        self.stored().filter(|_| self.is_restored)
    }

    /// Returns since when the job has not been active, once its outcome is known.
    pub(super) const fn finished(&self) -> Option<Time> {
        if let JobState::Finished(since) = self.state { Some(since) } else { None }
    }

    /// Returns the write that stores a changed status. The first status with a problem's reason causes a warning.
    pub(super) fn write(&mut self, key: Key, status: JobStatus, is_problem: bool) -> Publication {
        let warns = is_problem && self.stored().is_none_or(|stored| stored.reason != status.reason);
        let exists = self.stored.replace(Box::new(status)).is_some();
        self.is_restored = false;
        Publication::Job { status: self.stored.clone(), key, exists, warns }
    }

    /// Makes the status count as changed, after a write has failed.
    pub(super) fn write_failed(&mut self) {
        self.stored = Some(Box::default());
    }

    /// Must be called after the QueuedJob was deleted.
    pub(super) fn deleted(&mut self) {
        self.stored = None;
    }

    /// Must be called after the pods or the Jobs of the job have changed.
    pub(super) fn update(
        &mut self,
        key: &Key,
        is_active: bool,
        has_owner: bool,
        effects: &mut Effects,
        now: Time,
    ) {
        if is_active {
            self.state = JobState::Active;
        } else if self.state == JobState::Active {
            let is_certain = has_owner || !effects.outbox.is_enabled();
            self.state = if is_certain { JobState::Finished(now) } else { JobState::Ending(now) };
            let delay = if is_certain { LINGER_TIME } else { SETTLE_TIME };
            effects.timers.insert((now + delay, Timer::Job(key.clone())));
        }
    }

    /// Takes the next step of a job that is not active, if that is due. Returns whether the job can be forgotten.
    pub(super) fn advance(&mut self, key: &Key, effects: &mut Effects, now: Time) -> bool {
        match self.state {
            JobState::Ending(since) if since + SETTLE_TIME <= now => {
                self.state = JobState::Finished(since);
                effects.outbox.publish_job(key, false);
            }
            JobState::Finished(since) if since + LINGER_TIME <= now => {
                let is_written = self.stored.as_ref().is_some_and(|stored| stored.end_time.is_some());
                if is_written || !effects.outbox.is_enabled() || effects.outbox.is_overloaded() {
                    effects.outbox.publish_deletion(key, self.stored.is_some() && !is_written);
                    return true;
                }
            }
            _ => return false,
        }
        effects.timers.insert((now + LINGER_TIME, Timer::Job(key.clone())));
        false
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
