//! What the batch queue reads from a queued `batch/v1` Job, and the conditions that it writes there.
//!
//! It is called a workload here, because a job of the queue can consist of several Jobs, or of none.

use super::dependencies::Dependencies;
use super::queues::Block;
use super::status::timestamp;
use crate::pod::life::{Condition, Conditions, TimeText};
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::Time;
use orlop_apimachinery::resources::{ResourceList, pod_limits, pod_requests};
use orlop_batch::condition::{
    DEPENDENCIES_MET, PODS_REJECTED, PODS_WITHHELD, QuotaShortage, TIME_LIMIT_EXCEEDED,
};
use orlop_batch::{
    JobProgress, Outcome, PodCounts, RESTART_COUNT_ANNOTATION, Span, Submission, TIME_LIMIT_ANNOTATION,
};
use orlop_types::resources::JOBS;
use orlop_types::{ConditionStatus, decode_or_warn, kind, nullable};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// What is read of every Job, queued or not.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct AnyJob {
    #[serde(deserialize_with = "nullable")]
    status: JobStatus,
}

kind!(AnyJob, JOBS);

/// What is read of a queued Job.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct JobView {
    #[serde(deserialize_with = "nullable")]
    spec: JobSpec,
    #[serde(deserialize_with = "nullable")]
    status: JobStatus,
}

kind!(JobView, JOBS);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct JobSpec {
    parallelism: Option<i64>,
    completions: Option<i64>,
    #[serde(deserialize_with = "nullable")]
    suspend: bool,
    #[serde(deserialize_with = "nullable")]
    template: Template,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Template {
    #[serde(deserialize_with = "nullable")]
    metadata: TemplateMetadata,
    /// It is passed to the rules by which the API server computes a pod's quota usage.
    spec: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TemplateMetadata {
    #[serde(deserialize_with = "nullable")]
    annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct JobStatus {
    #[serde(deserialize_with = "nullable")]
    conditions: Conditions,
    #[serde(deserialize_with = "nullable")]
    active: i64,
    #[serde(deserialize_with = "nullable")]
    succeeded: i64,
    #[serde(deserialize_with = "nullable")]
    failed: i64,
    failed_indexes: Option<String>,
    #[serde(deserialize_with = "nullable")]
    uncounted_terminated_pods: UncountedPods,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct UncountedPods {
    #[serde(deserialize_with = "nullable")]
    succeeded: Vec<IgnoredAny>,
}

impl JobStatus {
    fn progress(&self) -> JobProgress<'_> {
        JobProgress {
            active: self.active,
            succeeded: self.succeeded,
            uncounted: self.uncounted_terminated_pods.succeeded.len(),
            failed_indexes: self.failed_indexes.as_deref(),
            timeout_message: self.conditions.get(TIME_LIMIT_EXCEEDED).map(|it| it.message.as_str()),
        }
    }
}

/// Returns how a Job has finished.
pub(super) fn outcome_of_job(job: &Object) -> Option<Outcome> {
    outcome_of(&decode_or_warn::<AnyJob>(job)?.status.conditions)
}

/// Returns the number of earlier attempts of a Job or a pod, if the Job controller counts them.
pub(super) fn restart_count(object: &Object) -> Option<u32> {
    object.annotation(RESTART_COUNT_ANNOTATION)?.parse().ok()
}

/// Returns how a Job with these conditions has finished.
fn outcome_of(conditions: &Conditions) -> Option<Outcome> {
    if conditions.get_true("Complete").is_some() {
        return Some(Outcome::Succeeded);
    }

    let is_timed_out = conditions.get_true("Failed")?.reason == "DeadlineExceeded"
        || conditions.get_true(TIME_LIMIT_EXCEEDED).is_some();
    Some(if is_timed_out { Outcome::TimedOut } else { Outcome::Failed })
}

/// See the module.
pub(super) struct Workload {
    resource_version: u64,
    conditions: Conditions,
    /// Whether it is the whole job, and not a part of a JobSet or a pod group.
    pub(super) is_owner: bool,
    pub(super) is_suspended: bool,
    pub(super) outcome: Option<Outcome>,
    /// Whether it will never create another pod.
    pub(super) is_ending: bool,
    /// The number of pods that it has at a time, before any has ended.
    pub(super) initial: usize,
    /// The same, now.
    pub(super) remaining: usize,
    pub(super) succeeded: u32,
    pub(super) failed: u32,
    /// Its own annotation, unless its template overrides that.
    pub(super) time_limit: Option<Span>,
    /// Those of one pod.
    pub(super) requests: ResourceList,
    limits: ResourceList,
    pub(super) dependencies: Option<Dependencies>,
    pub(super) shortage: Option<QuotaShortage>,
    /// Whether its controller should try again to create pods.
    pub(super) should_retry: bool,
    /// Whether this version has been patched.
    pub(super) is_patched: bool,
}

impl Workload {
    pub(super) fn read(job: &Object, submission: &Submission) -> Option<Self> {
        let JobView { spec, status } = decode_or_warn(job)?;
        let conditions = &status.conditions;
        let template = &spec.template;

        let counts = PodCounts::new(spec.parallelism, spec.completions);
        let outcome = outcome_of(conditions);
        let is_ending = outcome.is_some()
            || job.is_being_deleted()
            || ["FailureTarget", "SuccessCriteriaMet"].iter().any(|it| conditions.get_true(it).is_some());

        let is_owner = submission.owner.uid == job.uid();
        // Admission rejects an invalid limit, and stamps a changed one.
        let is_in_template = template.metadata.annotations.contains_key(TIME_LIMIT_ANNOTATION);
        let time_limit = job.annotation(TIME_LIMIT_ANNOTATION).and_then(|limit| limit.parse().ok());
        let time_limit =
            time_limit.filter(|_| is_owner && (!is_in_template || time_limit == submission.time_limit));
        let rejected = conditions.get_true(PODS_REJECTED).filter(|_| !is_ending);

        Some(Self {
            resource_version: job.meta().resource_version,
            conditions: conditions.clone(),
            is_owner,
            is_suspended: spec.suspend && !is_ending,
            outcome,
            is_ending,
            initial: counts.initial().try_into().unwrap_or(0),
            remaining: if is_ending {
                0
            } else {
                counts.remaining(status.progress()).try_into().unwrap_or(0)
            },
            succeeded: status.succeeded.try_into().unwrap_or(0),
            failed: status.failed.try_into().unwrap_or(0),
            time_limit,
            requests: pod_requests(&template.spec),
            limits: pod_limits(&template.spec),
            dependencies: Dependencies::read(job, conditions).filter(|_| !is_ending),
            shortage: rejected.and_then(|it| QuotaShortage::parse(&it.message)),
            should_retry: false,
            is_patched: false,
        })
    }

    /// Returns the condition with which it has finished.
    pub(super) fn final_condition(&self) -> Option<&Condition> {
        ["Complete", "Failed"].iter().find_map(|kind| self.conditions.get_true(kind))
    }

    /// Returns why the API server rejected its last pod.
    pub(super) fn rejection(&self) -> Option<&str> {
        self.conditions.get_true(PODS_REJECTED).map(|it| it.message.as_str())
    }

    /// Whether its controller has been told to delete the waiting pods.
    pub(super) fn is_withheld(&self) -> bool {
        !self.is_ending && self.conditions.get_true(PODS_WITHHELD).is_some()
    }

    /// Returns the least that one pod needs of a resource of a ResourceQuota, in thousandths.
    pub(super) fn quota_usage(&self, resource: &str) -> i64 {
        let reported = self.shortage.as_ref().and_then(|shortage| shortage.requested.get(resource));
        let declared = match resource.split_once('.') {
            _ if matches!(resource, "pods" | "count/pods") => return 1000,
            Some(("limits", name)) => self.limits.get(name),
            Some(("requests", name)) => self.requests.get(name),
            _ => self.requests.get(resource),
        };
        reported.or(declared).map_or(0, |amount| amount.milli_value())
    }

    /// Returns the merge patch that brings its conditions up to date, once for each version of the Job.
    pub(super) fn patch(&mut self, withheld: Option<&Block>, now: Time) -> Option<Value> {
        if self.is_patched || self.is_ending {
            return None;
        }

        let mut conditions = self.conditions.clone();
        let withheld = withheld
            .map(|it| Condition::new(PODS_WITHHELD, ConditionStatus::True, it.reason, it.message.clone()));
        set_condition(&mut conditions, PODS_WITHHELD, withheld, now);
        if self.should_retry {
            set_condition(&mut conditions, PODS_REJECTED, None, now);
        }
        if let Some(dependencies) = &self.dependencies {
            set_condition(&mut conditions, DEPENDENCIES_MET, dependencies.condition(), now);
        }

        self.is_patched = conditions != self.conditions;
        let metadata = json!({"resourceVersion": self.resource_version.to_string()});
        self.is_patched.then(|| json!({"metadata": metadata, "status": {"conditions": conditions}}))
    }
}

fn set_condition(conditions: &mut Conditions, kind: &str, wanted: Option<Condition>, now: Time) {
    if let Some((known, wanted)) = conditions.get(kind).zip(wanted.as_ref())
        && (&known.status, &known.reason, &known.message) == (&wanted.status, &wanted.reason, &wanted.message)
    {
        return;
    }

    conditions.0.retain(|it| it.r#type != kind);
    if let Some(mut wanted) = wanted {
        wanted.last_transition_time =
            TimeText(timestamp(now).as_ref().map(ToString::to_string).unwrap_or_default());
        conditions.0.push(wanted);
    }
}
