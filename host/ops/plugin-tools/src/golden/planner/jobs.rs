//! The running and waiting jobs of an input, and the pods that admission would have made of them.

use crate::golden::{InputError, check_names, defaults, list};
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::Object;
use orlop_batch::{JOB_LABEL, MAX_GANG_SIZE, Owner, SUBMISSION_ANNOTATION, Span, Submission, Topology};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The queue, namespace and user of a job that names none.
pub(super) const DEFAULT: &str = "default";

const RUNNING: &[&str] = &["name", "queue", "user", "priority", "requests", "timeLimit", "nodes", "ran"];
const WAITING: &[&str] = &[
    "name",
    "queue",
    "user",
    "priority",
    "requests",
    "timeLimit",
    "pods",
    "waited",
    "nodeSelector",
    "requiredTopology",
    "preemptionPolicy",
];

/// A gang, or a single pod.
pub(super) struct Job {
    /// Its path in the input.
    pub(super) at: String,
    pub(super) name: String,
    /// How long it has run or waited.
    pub(super) age: Span,
    /// The node of each pod, if it runs.
    pub(super) nodes: Vec<String>,
    submission: Submission,
    /// The spec of its pods.
    spec: Value,
}

/// Reads the jobs in the order of their arrival, the running ones first.
pub(super) fn read(input: &Value) -> Result<Vec<Job>, InputError> {
    let mut jobs = Vec::new();
    for (field, known) in [("running", RUNNING), ("waiting", WAITING)] {
        for (i, job) in list(input, field)?.iter().enumerate() {
            let at = format!("{field}[{i}]");
            check_names(job, &at, known)?;
            jobs.push(Job::read(at, job, field == "running")?);
        }
    }
    jobs.sort_by_key(|job| (job.nodes.is_empty(), std::cmp::Reverse(job.age)));
    Ok(jobs)
}

/// Reads an optional field.
fn field<T: DeserializeOwned>(
    at: &str,
    job: &Value,
    name: &str,
    expected: &'static str,
) -> Result<Option<T>, InputError> {
    serde_json::from_value(job[name].clone())
        .map_err(|_| InputError::mismatch(format!("{at}.{name}"), expected))
}

impl Job {
    pub(super) fn read(at: String, job: &Value, is_running: bool) -> Result<Self, InputError> {
        let text = |name| field::<String>(&at, job, name, "a string");
        let span = |name| field::<Span>(&at, job, name, "a duration, such as 90s, 1h30m or 7d");
        let name = text("name")?.filter(|name| !name.is_empty());
        let name = name.ok_or_else(|| InputError::missing(format!("{at}.name")))?;
        let nodes: Vec<String> =
            field(&at, job, "nodes", "a list with the node of each pod")?.unwrap_or_default();
        if is_running && nodes.is_empty() {
            return Err(InputError::missing(format!("{at}.nodes")));
        }
        let size = "a number from 1 to 10000";
        let pods = field(&at, job, "pods", size)?.unwrap_or(nodes.len().max(1));
        let gang_size = u32::try_from(pods).ok().filter(|pods| (1..=MAX_GANG_SIZE).contains(pods));
        let gang_size = gang_size.ok_or_else(|| InputError::mismatch(format!("{at}.pods"), size))?;
        let (api_version, kind, uid) =
            if gang_size > 1 { ("batch/v1", "Job", name.as_str()) } else { ("v1", "Pod", "") };
        let submission = Submission {
            queue: text("queue")?.unwrap_or_else(|| DEFAULT.to_owned()),
            // Queues need not list a namespace.
            mandatory: true,
            user: text("user")?.unwrap_or_else(|| DEFAULT.to_owned()),
            owner: Owner {
                api_version: api_version.into(),
                kind: kind.into(),
                name: name.clone(),
                uid: uid.into(),
            },
            gang_size,
            time_limit: span("timeLimit")?,
            topology: text("requiredTopology")?.map(|key| Topology { key, required: true }),
            task: false,
        };
        let requests: Option<Map<String, Value>> =
            field(&at, job, "requests", "a map from resources to quantities")?;
        let selector: Option<BTreeMap<String, String>> = field(&at, job, "nodeSelector", "a map of strings")?;
        let policy = text("preemptionPolicy")?;
        if policy.as_deref().is_some_and(|policy| !["Never", "PreemptLowerPriority"].contains(&policy)) {
            return Err(InputError::mismatch(
                format!("{at}.preemptionPolicy"),
                "Never or PreemptLowerPriority",
            ));
        }
        let mut pod = json!({ "spec": {
            "containers": [{ "name": "main", "resources": { "requests": requests } }],
            "priority": field::<i32>(&at, job, "priority", "an integer")?.unwrap_or(0),
            "preemptionPolicy": policy,
            "nodeSelector": selector,
            // So that a job's deadline is exactly its time limit after its start.
            "terminationGracePeriodSeconds": 0,
        } });
        defaults::apply("v1", "pods", &mut pod)
            .map_err(|source| InputError::Decode { at: at.clone(), source })?;
        let age = span(if is_running { "ran" } else { "waited" })?.unwrap_or_default();
        Ok(Self { at, name, age, nodes, submission, spec: pod["spec"].take() })
    }

    /// Returns its pods at the time `now`.
    pub(super) fn pods(&self, now: Timestamp) -> Result<Vec<Arc<Object>>, InputError> {
        let since =
            now.checked_sub(SignedDuration::from_millis(self.age.0.cast_signed())).unwrap_or_default();
        let pod = |index: usize| {
            let name = if self.submission.gang_size > 1 {
                format!("{}.{index}", self.name)
            } else {
                self.name.clone()
            };
            let mut pod = json!({
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {
                    "namespace": DEFAULT,
                    "name": name,
                    "uid": format!("pod-{name}"),
                    "creationTimestamp": since,
                    "labels": { JOB_LABEL: self.name },
                    "annotations": { SUBMISSION_ANNOTATION: json!(self.submission).to_string() },
                },
                "spec": self.spec,
                "status": { "phase": "Pending" },
            });
            if let Some(node) = self.nodes.get(index) {
                pod["spec"]["nodeName"] = json!(node);
                pod["status"] = json!({ "phase": "Running", "startTime": since });
            }
            Object::from_value(&pod)
                .map(Arc::new)
                .map_err(|source| InputError::Object { at: self.at.clone(), source })
        };
        (0..self.submission.gang_size as usize).map(pod).collect()
    }
}
