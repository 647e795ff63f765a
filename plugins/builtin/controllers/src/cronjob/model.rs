//! The fields of CronJobs and Jobs that this controller reads.

use orlop_sdk::controller::{Condition, Meta, Object, parse_time};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The annotation that holds a Job's scheduled time.
pub(crate) const SCHEDULED_AT: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

pub(crate) type CronJob = Object<Spec, Status>;
pub(crate) type Job = Object<Value, JobStatus>;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Spec {
    pub(crate) schedule: String,
    pub(crate) time_zone: Option<String>,
    pub(crate) starting_deadline_seconds: Option<i64>,
    pub(crate) concurrency_policy: String,
    pub(crate) suspend: Option<bool>,
    pub(crate) job_template: Value,
    pub(crate) successful_jobs_history_limit: Option<usize>,
    pub(crate) failed_jobs_history_limit: Option<usize>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Status {
    pub(crate) active: Vec<Reference>,
    pub(crate) last_schedule_time: Option<String>,
    pub(crate) last_successful_time: Option<String>,
}

/// The fields of `v1.ObjectReference` that are used for Jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Reference {
    pub(crate) api_version: String,
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) resource_version: String,
    pub(crate) uid: String,
}

impl Reference {
    pub(crate) fn to(job: &Meta) -> Self {
        Self {
            api_version: "batch/v1".into(),
            kind: "Job".into(),
            name: job.name.clone(),
            namespace: job.namespace.clone(),
            resource_version: job.resource_version.clone(),
            uid: job.uid.clone(),
        }
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct JobStatus {
    conditions: Vec<Condition>,
    pub(crate) start_time: Option<String>,
    pub(crate) completion_time: Option<String>,
}

impl JobStatus {
    /// Returns `Complete` or `Failed` once the Job has finished.
    pub(crate) fn end(&self) -> Option<&str> {
        let ends = |c: &&Condition| c.status == "True" && matches!(c.kind.as_str(), "Complete" | "Failed");
        self.conditions.iter().find(ends).map(|c| c.kind.as_str())
    }
}

/// Parses an optional timestamp into milliseconds.
pub(crate) fn time(text: Option<&String>) -> Option<i64> {
    text.and_then(|text| parse_time(text))
}

/// Returns the name of the Job for a scheduled time in milliseconds. Each minute has its own name.
pub(crate) fn job_name(cron: &CronJob, at: i64) -> String {
    format!("{}-{}", cron.metadata.name, at / 60_000)
}
