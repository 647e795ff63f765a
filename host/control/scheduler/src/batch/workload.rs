//! What the batch queue reads from a queued `batch/v1` Job, and the conditions that it writes there.
//!
//! It is called a workload here, because a job of the queue can consist of several Jobs, or of none.

use super::dependencies::Dependencies;
use super::parse_time;
use super::queues::Block;
use super::status::timestamp;
use orlop_apimachinery::Object;
use orlop_apimachinery::json::{flag, items, list, number, text};
use orlop_apimachinery::protocol::planner::Time;
use orlop_apimachinery::resources::{ResourceList, pod_limits, pod_requests};
use orlop_batch::condition::{
    DEPENDENCIES_MET, PODS_REJECTED, PODS_WITHHELD, QuotaShortage, TIME_LIMIT_EXCEEDED,
};
use orlop_batch::{
    JobProgress, Outcome, PodCounts, RESTART_COUNT_ANNOTATION, Span, Submission, TIME_LIMIT_ANNOTATION,
};
use serde_json::{Value, json};

/// Returns the condition of this type if it is true.
pub(super) fn true_condition<'v>(conditions: &'v Value, kind: &str) -> Option<&'v Value> {
    items(conditions).find(|it| it["type"] == kind && it["status"] == "True")
}

/// Returns the `lastTransitionTime` of a condition.
pub(super) fn transition_time(condition: &Value) -> Option<Time> {
    parse_time(text(&condition["lastTransitionTime"]))
}

/// Returns the number of earlier attempts of a Job or a pod, if the Job controller counts them.
pub(super) fn restart_count(object: &Object) -> Option<u32> {
    object.annotation(RESTART_COUNT_ANNOTATION)?.parse().ok()
}

/// Returns how a Job with these conditions has finished.
pub(super) fn outcome_of(conditions: &Value) -> Option<Outcome> {
    if true_condition(conditions, "Complete").is_some() {
        return Some(Outcome::Succeeded);
    }

    let is_timed_out = true_condition(conditions, "Failed")?["reason"] == "DeadlineExceeded"
        || true_condition(conditions, TIME_LIMIT_EXCEEDED).is_some();
    Some(if is_timed_out { Outcome::TimedOut } else { Outcome::Failed })
}

/// See the module.
pub(super) struct Workload {
    resource_version: u64,
    conditions: Value,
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
    pub(super) fn read(job: &Object, submission: &Submission) -> Self {
        let spec = job.value_at("spec");
        let status = job.value_at("status");
        let conditions = &status["conditions"];
        let template = &spec["template"];

        let counts = PodCounts::of(&spec);
        let outcome = outcome_of(conditions);
        let is_ending = outcome.is_some()
            || job.is_being_deleted()
            || ["FailureTarget", "SuccessCriteriaMet"]
                .iter()
                .any(|it| true_condition(conditions, it).is_some());

        let is_owner = submission.owner.uid == job.uid();
        // Admission rejects an invalid limit, and stamps a changed one.
        let is_in_template = template["metadata"]["annotations"][TIME_LIMIT_ANNOTATION].is_string();
        let time_limit = job.annotation(TIME_LIMIT_ANNOTATION).and_then(|limit| limit.parse().ok());
        let time_limit =
            time_limit.filter(|_| is_owner && (!is_in_template || time_limit == submission.time_limit));
        let rejected = true_condition(conditions, PODS_REJECTED).filter(|_| !is_ending);

        Self {
            resource_version: job.meta().resource_version,
            conditions: conditions.clone(),
            is_owner,
            is_suspended: flag(&spec["suspend"]) && !is_ending,
            outcome,
            is_ending,
            initial: counts.initial().try_into().unwrap_or(0),
            remaining: if is_ending {
                0
            } else {
                counts.remaining(JobProgress::of(&status)).try_into().unwrap_or(0)
            },
            succeeded: number(&status["succeeded"]).try_into().unwrap_or(0),
            failed: number(&status["failed"]).try_into().unwrap_or(0),
            time_limit,
            requests: pod_requests(&template["spec"]),
            limits: pod_limits(&template["spec"]),
            dependencies: Dependencies::read(job, conditions).filter(|_| !is_ending),
            shortage: rejected.and_then(|it| QuotaShortage::parse(text(&it["message"]))),
            should_retry: false,
            is_patched: false,
        }
    }

    /// Returns the condition with which it has finished.
    pub(super) fn final_condition(&self) -> Option<&Value> {
        ["Complete", "Failed"].iter().find_map(|kind| true_condition(&self.conditions, kind))
    }

    /// Returns why the API server rejected its last pod.
    pub(super) fn rejection(&self) -> Option<&str> {
        true_condition(&self.conditions, PODS_REJECTED).map(|it| text(&it["message"]))
    }

    /// Whether its controller has been told to delete the waiting pods.
    pub(super) fn is_withheld(&self) -> bool {
        !self.is_ending && true_condition(&self.conditions, PODS_WITHHELD).is_some()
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

        let mut conditions = list(&self.conditions).to_vec();
        let withheld =
            withheld.map(|it| json!({"status": "True", "reason": it.reason, "message": it.message}));
        set_condition(&mut conditions, PODS_WITHHELD, withheld, now);
        if self.should_retry {
            set_condition(&mut conditions, PODS_REJECTED, None, now);
        }
        if let Some(dependencies) = &self.dependencies {
            set_condition(&mut conditions, DEPENDENCIES_MET, dependencies.condition(), now);
        }

        self.is_patched = conditions != list(&self.conditions);
        let metadata = json!({"resourceVersion": self.resource_version.to_string()});
        self.is_patched.then(|| json!({"metadata": metadata, "status": {"conditions": conditions}}))
    }
}

fn set_condition(conditions: &mut Vec<Value>, kind: &str, wanted: Option<Value>, now: Time) {
    if let Some((known, wanted)) = conditions.iter().find(|it| it["type"] == kind).zip(wanted.as_ref())
        && ["status", "reason", "message"].iter().all(|field| text(&known[field]) == text(&wanted[field]))
    {
        return;
    }

    conditions.retain(|it| it["type"] != kind);
    if let Some(mut wanted) = wanted {
        wanted["type"] = kind.into();
        wanted["lastTransitionTime"] = json!(timestamp(now));
        conditions.push(wanted);
    }
}
