//! The running and waiting jobs of an input, and the pods that admission would have made of them.

use super::input::{GANG_SIZE, PlannerInput, RunningJob, WaitingJob};
use crate::golden::{InputError, defaults};
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::Object;
use orlop_apimachinery::patch::merge_patch;
use orlop_batch::{JOB_LABEL, MAX_GANG_SIZE, Owner, SUBMISSION_ANNOTATION, Span, Submission, Topology};
use serde_json::{Value, json};
use std::sync::Arc;

/// The queue, namespace and user of a job that names none.
pub(super) const DEFAULT: &str = "default";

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
    /// A pod with only its spec.
    template: Value,
}

/// Reads the jobs in the order of their arrival, the running ones first.
pub(super) fn read(input: &PlannerInput) -> Result<Vec<Job>, InputError> {
    let running =
        input.running.iter().enumerate().map(|(i, job)| Job::running(format!("running[{i}]"), job.clone()));
    let waiting =
        input.waiting.iter().enumerate().map(|(i, job)| Job::waiting(format!("waiting[{i}]"), job.clone()));

    let mut jobs = running.chain(waiting).collect::<Result<Vec<_>, _>>()?;
    jobs.sort_by_key(|job| (job.nodes.is_empty(), std::cmp::Reverse(job.age)));
    Ok(jobs)
}

impl Job {
    fn running(at: String, job: RunningJob) -> Result<Self, InputError> {
        let RunningJob { name, queue, user, priority, requests, time_limit, nodes, ran } = job;
        let pods = Some(nodes.len().max(1));
        let job =
            WaitingJob { name, queue, user, priority, requests, time_limit, pods, ..WaitingJob::default() };

        let job = Self::waiting(at, job)?;
        if nodes.is_empty() {
            return Err(InputError::missing(format!("{}.nodes", job.at)));
        }
        Ok(Self { nodes, age: ran.unwrap_or_default(), ..job })
    }

    pub(super) fn waiting(at: String, job: WaitingJob) -> Result<Self, InputError> {
        let name = job.name;
        if name.is_empty() {
            return Err(InputError::missing(format!("{at}.name")));
        }
        let gang_size =
            u32::try_from(job.pods.unwrap_or(1)).ok().filter(|pods| (1..=MAX_GANG_SIZE).contains(pods));
        let gang_size = gang_size.ok_or_else(|| InputError::mismatch(format!("{at}.pods"), GANG_SIZE))?;

        let (api_version, kind, uid) =
            if gang_size > 1 { ("batch/v1", "Job", name.as_str()) } else { ("v1", "Pod", "") };
        let submission = Submission {
            queue: job.queue.unwrap_or_else(|| DEFAULT.to_owned()),
            // Queues need not list a namespace.
            mandatory: true,
            user: job.user.unwrap_or_else(|| DEFAULT.to_owned()),
            owner: Owner {
                api_version: api_version.into(),
                kind: kind.into(),
                name: name.clone(),
                uid: uid.into(),
            },
            gang_size,
            time_limit: job.time_limit,
            topology: job.required_topology.map(|key| Topology { key, required: true }),
            task: false,
        };

        let policy = job.preemption_policy;
        if policy.as_deref().is_some_and(|policy| !["Never", "PreemptLowerPriority"].contains(&policy)) {
            return Err(InputError::mismatch(
                format!("{at}.preemptionPolicy"),
                "Never or PreemptLowerPriority",
            ));
        }

        let mut template = json!({ "spec": {
            "containers": [{ "name": "main", "resources": { "requests": job.requests } }],
            "priority": job.priority.unwrap_or(0),
            "preemptionPolicy": policy,
            "nodeSelector": job.node_selector,
            // So that a job's deadline is exactly its time limit after its start.
            "terminationGracePeriodSeconds": 0,
        } });
        defaults::apply("v1", "pods", &mut template)
            .map_err(|source| InputError::Decode { at: at.clone(), source })?;
        Ok(Self { at, name, age: job.waited.unwrap_or_default(), nodes: Vec::new(), submission, template })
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
            let node = self.nodes.get(index);
            let fields = json!({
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
                "spec": { "nodeName": node },
                "status": { "phase": if node.is_some() { "Running" } else { "Pending" }, "startTime": node.map(|_| since) },
            });

            let mut pod = self.template.clone();
            merge_patch(&mut pod, &fields);
            Object::from_value(&pod)
                .map(Arc::new)
                .map_err(|source| InputError::Object { at: self.at.clone(), source })
        };
        (0..self.submission.gang_size as usize).map(pod).collect()
    }
}
