//! Reads API objects as JSON, without the server's own types.

use serde_json::Value;

/// The objects of one namespace. The lists are read one after another, in the order of the fields.
#[derive(Default)]
pub(super) struct Snapshot {
    pub(super) pods: Vec<Value>,
    pub(super) jobs: Vec<Value>,
    pub(super) queued_jobs: Vec<Value>,
}

impl Snapshot {
    /// Returns null if the Job does not exist.
    pub(super) fn job(&self, job: &str) -> &Value {
        find(&self.jobs, job)
    }

    /// Returns null if the Job has no QueuedJob.
    pub(super) fn queued_job(&self, job: &str) -> &Value {
        self.queued_jobs.iter().find(|it| it["status"]["owner"]["name"] == job).unwrap_or(&Value::Null)
    }

    /// The status of a Job's QueuedJob.
    pub(super) fn status(&self, job: &str) -> &Value {
        &self.queued_job(job)["status"]
    }

    pub(super) fn pods_of(&self, job: &str) -> impl Iterator<Item = &Value> {
        self.pods.iter().filter(move |pod| job_name(pod) == job)
    }
}

/// Returns null if no object has the name.
pub(super) fn find<'a>(objects: &'a [Value], wanted: &str) -> &'a Value {
    objects.iter().find(|object| name(object) == wanted).unwrap_or(&Value::Null)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// An integer, or a quantity without a suffix. The API omits most fields that are 0.
pub(super) fn number(value: &Value) -> u64 {
    let number = value.as_u64().or_else(|| text(value).parse().ok());
    assert!(number.is_some() || value.is_null(), "{value} is not an integer");
    number.unwrap_or(0)
}

/// The sum of a map of quantities. Pods, quotas and limits name only their scenario's GPUs.
pub(super) fn total(quantities: &Value) -> u64 {
    quantities.as_object().into_iter().flatten().map(|(_, quantity)| number(quantity)).sum()
}

pub(super) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// Returns a condition if it is true.
pub(super) fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    object["status"]["conditions"].as_array()?.iter().find(|it| it["type"] == kind && it["status"] == "True")
}

pub(super) fn is_complete(job: &Value) -> bool {
    condition(job, "Complete").is_some()
}

pub(super) fn is_failed(job: &Value) -> bool {
    condition(job, "Failed").is_some()
}

pub(super) fn is_finished(job: &Value) -> bool {
    is_complete(job) || is_failed(job)
}

pub(super) fn is_terminal(pod: &Value) -> bool {
    matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
}

pub(super) fn is_deleted(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_string()
}

/// Whether a pod has a node and has not ended.
pub(super) fn is_placed(pod: &Value) -> bool {
    !node_name(pod).is_empty() && !is_terminal(pod)
}

pub(super) fn node_name(pod: &Value) -> &str {
    text(&pod["spec"]["nodeName"])
}

pub(super) fn job_name(pod: &Value) -> &str {
    text(&pod["metadata"]["labels"]["job-name"])
}

/// The request of a pod or a pod template.
pub(super) fn gpus(pod: &Value) -> u64 {
    total(&pod["spec"]["containers"][0]["resources"]["limits"])
}
