//! The Jobs that scenarios submit, and the behavior of their containers.

use super::server::URGENT;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The pod annotation that contains the [`Program`].
pub(super) const PROGRAM_ANNOTATION: &str = "example.com/program";
/// The exit code for which the `podFailurePolicy` fails the Job.
pub(super) const FATAL_EXIT_CODE: u64 = 42;

/// What a container does on a fake node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Program {
    /// Without it, the container runs until it is stopped.
    pub(super) run_millis: Option<i64>,
    /// The exit code of index 0, or of every pod if the Job is not indexed. Other indexes exit with 0.
    pub(super) exit_code: u64,
    /// Without it, the container ignores SIGTERM.
    pub(super) sigterm_exit_code: Option<u64>,
    pub(super) image_is_missing: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Dependency {
    pub(super) after: &'static str,
    pub(super) job: String,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Workload {
    pub(super) name: String,
    /// Appended to the name of the scenario's queue.
    pub(super) queue_suffix: &'static str,
    pub(super) completions: u64,
    pub(super) parallelism: u64,
    /// The request of each pod.
    pub(super) gpus: u64,
    pub(super) indexed: bool,
    pub(super) backoff_limit: u64,
    /// Whether `backoff_limit` is the `backoffLimitPerIndex`.
    pub(super) per_index: bool,
    /// Whether a `podFailurePolicy` ignores disruptions, and fails the Job on [`FATAL_EXIT_CODE`].
    pub(super) failure_policy: bool,
    pub(super) time_limit_seconds: u64,
    pub(super) urgent: bool,
    pub(super) dependency: Option<Dependency>,
    pub(super) program: Program,
}

impl Workload {
    /// A gang whose pods request one GPU each, and run until they are stopped.
    pub(super) fn endless(name: &str, pods: u64) -> Self {
        Self {
            name: name.to_owned(),
            completions: pods,
            parallelism: pods,
            gpus: 1,
            time_limit_seconds: 3600,
            ..Self::default()
        }
    }

    /// As [`Self::endless`], but the pods succeed at once.
    pub(super) fn short(name: &str, pods: u64) -> Self {
        Self { program: Program { run_millis: Some(0), ..Program::default() }, ..Self::endless(name, pods) }
    }

    pub(super) fn manifest(&self, queue: &str, resource: &str) -> Value {
        let template = json!({
            "metadata": {"annotations": {PROGRAM_ANNOTATION: json!(self.program).to_string()}},
            "spec": {
                "restartPolicy": "Never",
                "terminationGracePeriodSeconds": 1,
                "automountServiceAccountToken": false,
                "priorityClassName": self.urgent.then_some(URGENT),
                "tolerations": [{
                    "key": "node.kubernetes.io/unreachable",
                    "operator": "Exists",
                    "effect": "NoExecute",
                    "tolerationSeconds": 2,
                }],
                "containers": [{
                    "name": "main",
                    "image": "program",
                    "resources": {"limits": {resource: self.gpus.to_string()}},
                }],
            },
        });

        let backoff_field = if self.per_index { "backoffLimitPerIndex" } else { "backoffLimit" };
        let mut spec = json!({
            "completions": self.completions,
            "parallelism": self.parallelism,
            "completionMode": if self.indexed { "Indexed" } else { "NonIndexed" },
            backoff_field: self.backoff_limit,
            "template": template,
        });
        if self.failure_policy {
            spec["podFailurePolicy"] = json!({"rules": [
                {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
                {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [FATAL_EXIT_CODE]}},
            ]});
        }

        let mut metadata = json!({
            "name": self.name,
            "labels": {"orlop.dev/queue": format!("{queue}{}", self.queue_suffix)},
            "annotations": {"orlop.dev/time-limit": format!("{}s", self.time_limit_seconds)},
        });
        if let Some(Dependency { after, job }) = &self.dependency {
            metadata["annotations"]["orlop.dev/dependencies"] = json!(format!("{after}:{job}"));
        }
        json!({"metadata": metadata, "spec": spec})
    }
}
