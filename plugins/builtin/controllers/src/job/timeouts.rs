//! The pods that a batch queue has stopped at their time limit. They count as failed, and are not replaced.
//!
//! A condition records them in the same write that lists them as failed, so the pods may be deleted afterwards.

use crate::job::indexes::Indexes;
use crate::job::model::{Job, Pod, Spec, Status};
use orlop_job_conditions::{TIME_LIMIT_EXCEEDED, TimedOutPods};
use serde_json::Value;

const SUBMISSION_ANNOTATION: &str = "orlop.dev/submission";

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timeouts {
    pub(crate) pods: i64,
    pub(crate) indexes: Indexes,
}

impl Timeouts {
    pub(crate) fn read(job: &Job) -> Result<Self, String> {
        let Some(condition) = job.status.holds(TIME_LIMIT_EXCEEDED) else { return Ok(Self::default()) };
        let message = &condition.message;

        let TimedOutPods { count, indexes } = TimedOutPods::decode(message)
            .ok_or_else(|| format!("cannot read the condition {TIME_LIMIT_EXCEEDED}: {message:?}"))?;
        Ok(Self { pods: count, indexes: Indexes::parse(indexes, job.spec.completions.unwrap_or(0)) })
    }

    /// Adds those of the newly failed pods that have timed out.
    pub(crate) fn with(&self, spec: &Spec, failed: &[&Pod]) -> Self {
        let new = failed.iter().filter(|pod| pod.is_timed_out());
        let indexes =
            new.clone().filter(|_| spec.is_indexed()).filter_map(|pod| spec.index_of(pod)).collect();
        Self {
            pods: self.pods + i64::try_from(new.count()).unwrap_or(0),
            indexes: self.indexes.with(&indexes),
        }
    }

    pub(crate) fn write(&self, status: &mut Status, now: i64) {
        if self.pods == 0 {
            return;
        }

        let message = TimedOutPods { count: self.pods, indexes: &self.indexes.to_string() }.encode();
        status.set(TIME_LIMIT_EXCEEDED, true, TIME_LIMIT_EXCEEDED, &message, now);
    }

    /// Whether no further pod may start, because the pods of the Job share one time limit and it is over.
    pub(crate) fn ends_gang(&self, job: &Job) -> bool {
        let is_array = job.spec.completions > job.spec.parallelism;
        let has_tasks = |json: &str| serde_json::from_str::<Value>(json).is_ok_and(|it| it["task"] == true);
        self.pods > 0 && !is_array && !job.metadata.annotation(SUBMISSION_ANNOTATION).is_some_and(has_tasks)
    }
}
