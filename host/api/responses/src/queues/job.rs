//! A QueuedJob, and its place in the plan.

use jiff::{SignedDuration, Timestamp};
use orlop_batch::{JobPhase, JobStatus, QueuedJob, Span};
use orlop_types::kind;
use orlop_types::resources::QUEUED_JOBS;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// A QueuedJob. It deserializes from the API's object, and serializes to one flat object.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(from = "QueuedJob")]
pub struct Job {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// `spec.hold`
    pub hold: bool,
    /// Its status.
    #[serde(flatten)]
    pub status: JobStatus,
}

kind!(Job, QUEUED_JOBS);

impl From<QueuedJob> for Job {
    fn from(QueuedJob { metadata, spec, status }: QueuedJob) -> Self {
        Self {
            namespace: metadata.namespace.unwrap_or_default(),
            name: metadata.name.unwrap_or_default(),
            hold: spec.hold,
            status,
        }
    }
}

impl Job {
    /// Returns a key for the order of the plan: running jobs by start time, waiting jobs by position, and then the jobs
    /// that cannot start. The planner gives positions only to the front of a long queue; the others follow by age.
    /// Finished jobs come last, the latest first.
    #[must_use]
    pub fn plan_order(&self) -> impl Ord + '_ {
        let status = &self.status;
        let (rank, position, since) = match status.phase {
            JobPhase::Terminating => (0, None, status.start_time),
            JobPhase::Running => (1, None, status.start_time),
            JobPhase::Waiting => (2, status.position, status.submit_time),
            JobPhase::Held => (3, None, status.submit_time),
            JobPhase::Blocked => (4, None, status.submit_time),
            JobPhase::Finished => (5, None, status.submit_time),
        };
        let position = position.unwrap_or(u32::MAX);
        (
            rank,
            position,
            Reverse(status.end_time),
            since.unwrap_or(Timestamp::MAX),
            &self.namespace,
            &self.name,
        )
    }

    /// Returns when its oldest running group reaches the time limit.
    #[must_use]
    pub fn deadline(&self) -> Option<Timestamp> {
        let limit = SignedDuration::from_millis(self.status.time_limit?.0.try_into().ok()?);
        self.status.start_time?.checked_add(limit).ok()
    }

    /// Returns the time from the start of a finished job to its end.
    #[must_use]
    pub fn run_time(&self) -> Option<Span> {
        let elapsed = self.status.end_time?.duration_since(self.status.start_time?);
        Some(Span(elapsed.as_millis().try_into().unwrap_or(0)))
    }

    /// Returns its owner as `KIND/NAME`, or an empty string.
    #[must_use]
    pub fn owner(&self) -> String {
        let owner = &self.status.owner;
        if owner.kind.is_empty() { String::new() } else { format!("{}/{}", owner.kind, owner.name) }
    }
}
