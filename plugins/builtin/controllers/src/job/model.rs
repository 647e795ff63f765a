//! The fields of Jobs and their pods that this controller reads.

use crate::job::backoff::finished_at;
use crate::job::policies::{PodFailurePolicy, SuccessPolicy};
use orlop_job_conditions::{TERMINATION_OVERDUE, TIME_LIMIT_EXCEEDED};
use orlop_sdk::controller::{Meta, Object, now_text, parse_time};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The reason of the condition DisruptionTarget on a pod whose gang was evicted and waits again.
const REQUEUED: &str = "RequeuedByScheduler";
/// The termination message with which a pod asks for a requeue. The scheduler reads it too, in `batch/ended.rs`.
const REQUEUE_MESSAGE: &str = "orlop.dev/requeue";
/// Keeps a pod until its Job has counted it.
pub(crate) const FINALIZER: &str = "batch.kubernetes.io/job-tracking";
/// Label and annotation of the pods of indexed Jobs.
pub(crate) const INDEX: &str = "batch.kubernetes.io/job-completion-index";

pub(crate) type Job = Object<Spec, Status>;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Spec {
    pub(crate) parallelism: Option<i64>,
    pub(crate) completions: Option<i64>,
    pub(crate) active_deadline_seconds: Option<i64>,
    pub(crate) backoff_limit: Option<i64>,
    pub(crate) backoff_limit_per_index: Option<i64>,
    pub(crate) max_failed_indexes: Option<i64>,
    pub(crate) pod_failure_policy: Option<PodFailurePolicy>,
    pub(crate) success_policy: Option<SuccessPolicy>,
    pub(crate) completion_mode: Option<String>,
    pub(crate) pod_replacement_policy: Option<String>,
    pub(crate) managed_by: Option<String>,
    pub(crate) suspend: Option<bool>,
    pub(crate) selector: Value,
    pub(crate) template: Value,
    /// From the Job's annotation.
    #[serde(skip)]
    pub(crate) requeues_left: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Status {
    pub(crate) conditions: Vec<Condition>,
    pub(crate) start_time: Option<String>,
    pub(crate) completion_time: Option<String>,
    pub(crate) active: i64,
    pub(crate) succeeded: i64,
    pub(crate) failed: i64,
    pub(crate) ready: Option<i64>,
    pub(crate) terminating: Option<i64>,
    pub(crate) completed_indexes: String,
    pub(crate) failed_indexes: Option<String>,
    pub(crate) uncounted_terminated_pods: Option<Uncounted>,
}

/// The UIDs of terminated pods that have not been added to a counter yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Uncounted {
    pub(crate) succeeded: Vec<String>,
    pub(crate) failed: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Condition {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) status: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_probe_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_transition_time: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) reason: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) message: String,
}

impl Status {
    /// Returns the condition of this type if its status is true.
    pub(crate) fn holds(&self, kind: &str) -> Option<&Condition> {
        self.conditions.iter().find(|c| c.kind == kind && c.status == "True")
    }

    /// Sets a condition and returns whether it changed. A false condition is not added if it is absent.
    pub(crate) fn set(&mut self, kind: &str, holds: bool, reason: &str, message: &str, now: i64) -> bool {
        let status = if holds { "True" } else { "False" };
        let known = self.conditions.iter_mut().find(|c| c.kind == kind);
        if known.as_ref().map_or(!holds, |c| c.status == status && c.reason == reason && c.message == message)
        {
            return false;
        }
        let stamp = Some(now_text(now));
        let condition = Condition {
            kind: kind.into(),
            status: status.into(),
            last_probe_time: stamp.clone(),
            last_transition_time: stamp,
            reason: reason.into(),
            message: message.into(),
        };
        match known {
            Some(known) => *known = condition,
            None => self.conditions.push(condition),
        }
        true
    }
}

impl Spec {
    pub(crate) fn is_indexed(&self) -> bool {
        self.completion_mode.as_deref() == Some("Indexed")
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.suspend == Some(true)
    }

    /// Whether another controller manages the Job.
    pub(crate) fn is_managed_elsewhere(&self) -> bool {
        self.managed_by.as_deref().is_some_and(|manager| manager != "kubernetes.io/job-controller")
    }

    /// Whether a terminating pod is replaced only after it has fully terminated.
    pub(crate) fn replaces_only_failed(&self) -> bool {
        self.pod_failure_policy.is_some() || self.pod_replacement_policy.as_deref() == Some("Failed")
    }

    /// Returns the completion index of a pod, if it is valid for this Job.
    pub(crate) fn index_of(&self, pod: &Pod) -> Option<i64> {
        pod.index().filter(|index| *index < self.completions.unwrap_or(0))
    }
}

pub(crate) fn is_finished(job: &Job) -> bool {
    job.status.holds("Complete").or(job.status.holds("Failed")).is_some()
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Pod {
    pub(crate) metadata: Meta,
    pub(crate) spec: PodSpec,
    pub(crate) status: PodStatus,
    /// Whether its Job has the annotation `orlop.dev/requeues-left`.
    #[serde(skip)]
    pub(crate) may_request_requeue: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PodSpec {
    pub(crate) node_name: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PodStatus {
    pub(crate) phase: String,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) container_statuses: Vec<ContainerStatus>,
    pub(crate) init_container_statuses: Vec<ContainerStatus>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ContainerStatus {
    pub(crate) name: String,
    pub(crate) restart_count: i64,
    pub(crate) state: ContainerState,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ContainerState {
    pub(crate) terminated: Option<Terminated>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Terminated {
    pub(crate) exit_code: i64,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) started_at: Option<String>,
    pub(crate) finished_at: Option<String>,
}

impl Pod {
    pub(crate) fn has_succeeded(&self) -> bool {
        self.status.phase == "Succeeded"
    }

    pub(crate) fn is_over(&self) -> bool {
        matches!(self.status.phase.as_str(), "Succeeded" | "Failed")
    }

    /// Whether a container may have run. A lost node may have started one without reporting it.
    pub(crate) fn has_started(&self) -> bool {
        let has_run =
            |it: &ContainerStatus| it.state.terminated.as_ref().is_some_and(|it| it.started_at.is_some());
        self.status.phase == "Running"
            || self.is_lost()
            || self.has_vanished()
            || self.status.container_statuses.iter().any(has_run)
    }

    /// Whether its node no longer finds its container, as after a reboot.
    pub(crate) fn has_vanished(&self) -> bool {
        let mut exits = self.status.container_statuses.iter().filter_map(|it| it.state.terminated.as_ref());
        // A deleted pod gets the same reason for a container that never started.
        let has_run = |exit: &Terminated| !self.metadata.is_being_deleted() || exit.started_at.is_some();
        self.disruption().is_none()
            && exits
                .any(|exit| matches!(&*exit.reason, "ContainerStatusUnknown" | "Unknown") && has_run(exit))
    }

    /// Whether no container runs, or ever will.
    pub(crate) fn has_stopped(&self) -> bool {
        self.is_over() || self.metadata.is_being_deleted() && self.spec.node_name.is_empty()
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.status.conditions.iter().any(|c| c.kind == TERMINATION_OVERDUE && c.status == "True")
    }

    /// Whether its node has evicted it for lack of a resource.
    pub(crate) fn is_evicted_by_node(&self) -> bool {
        self.status.reason == "Evicted"
    }

    pub(crate) fn disruption(&self) -> Option<&Condition> {
        self.status.conditions.iter().find(|c| c.kind == "DisruptionTarget" && c.status == "True")
    }

    pub(crate) fn is_active(&self) -> bool {
        !self.is_over() && !self.metadata.is_being_deleted()
    }

    pub(crate) fn is_terminating(&self) -> bool {
        !self.is_over() && self.metadata.is_being_deleted()
    }

    /// Whether the pod counts as failed. A terminating pod may never finish, so it counts as failed unless the Job
    /// waits for it.
    pub(crate) fn has_failed(&self, spec: &Spec) -> bool {
        self.status.phase == "Failed" || !spec.replaces_only_failed() && self.is_terminating()
    }

    /// Returns the condition with which the scheduler has marked the pod when it evicted the pod's gang.
    fn requeued(&self) -> Option<&Condition> {
        self.disruption().filter(|condition| condition.reason == REQUEUED)
    }

    /// Whether the pod has ended with the request to run again.
    pub(crate) fn requests_requeue(&self) -> bool {
        let containers = self.status.container_statuses.iter().chain(&self.status.init_container_statuses);
        let mut exits = containers.filter_map(|it| it.state.terminated.as_ref());
        self.may_request_requeue
            && self.is_over()
            && exits.any(|exit| exit.exit_code != 0 && exit.message == REQUEUE_MESSAGE)
    }

    /// Whether the pod was evicted to wait in its queue again, or has asked for that. Neither is a failure of the Job.
    pub(crate) fn is_requeued(&self) -> bool {
        self.requests_requeue() || self.requeued().is_some() && !self.is_timed_out()
    }

    fn timed_out(&self) -> Option<&Condition> {
        self.status.conditions.iter().find(|c| c.status == "True" && c.reason == TIME_LIMIT_EXCEEDED)
    }

    /// Whether the batch queue has told the pod to stop at its time limit, and the pod has not asked for a requeue.
    pub(crate) fn is_timed_out(&self) -> bool {
        self.timed_out().is_some() && !self.requests_requeue()
    }

    /// Whether the pod has failed although its phase differs. A program that the batch queue stops may exit with code 0
    /// before its work is done, and a dead node reports no phase.
    pub(crate) fn was_interrupted(&self, template: &Value) -> bool {
        let is_earlier = |c: &Condition| {
            time(c.last_transition_time.as_ref()).is_some_and(|at| finished_at(self, template) < at)
        };
        let stops = [self.timed_out(), self.requeued().filter(|_| self.metadata.is_being_deleted())];
        self.is_lost() || self.has_succeeded() && stops.into_iter().flatten().any(|c| !is_earlier(c))
    }

    pub(crate) fn ready(&self) -> Option<&Condition> {
        self.status.conditions.iter().find(|c| c.kind == "Ready")
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.ready().is_some_and(|c| c.status == "True")
    }

    /// Whether the pod still has the tracking finalizer.
    pub(crate) fn is_tracked(&self) -> bool {
        self.metadata.finalizers.iter().any(|f| f == FINALIZER)
    }

    pub(crate) fn index(&self) -> Option<i64> {
        self.metadata.annotations.get(INDEX)?.parse().ok().filter(|index| *index >= 0)
    }

    /// Parses a numeric annotation. A missing or invalid value is 0.
    pub(crate) fn number(&self, annotation: &str) -> i64 {
        let number = self.metadata.annotations.get(annotation).and_then(|n| n.parse::<i32>().ok());
        number.map_or(0, |n| i64::from(n.max(0)))
    }
}

/// Parses an optional timestamp into milliseconds.
pub(crate) fn time(text: Option<&String>) -> Option<i64> {
    text.and_then(|text| parse_time(text))
}
