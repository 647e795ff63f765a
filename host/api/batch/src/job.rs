//! QueuedJob: the scheduler's record of the pods that share a [`JOB_LABEL`](crate::JOB_LABEL).
//!
//! The scheduler creates it together with its status, and keeps it for a bounded time after the job has ended.

use crate::{Owner, Quantities, Span};
use jiff::Timestamp;
use orlop_types::kind;
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::resources::QUEUED_JOBS;
use serde::{Deserialize, Serialize};

/// The reasons that the host gives. They are not an enum, because each planner plugin adds its own.
pub mod reason {
    /// The planner has not reported on it yet.
    pub const QUEUED: &str = "Queued";
    /// Its queue does not exist.
    pub const UNKNOWN_QUEUE: &str = "UnknownQueue";
    /// Its queue is not ready.
    pub const INVALID_QUEUE: &str = "InvalidQueue";
    /// Its queue does not list its namespace.
    pub const NAMESPACE_NOT_ALLOWED: &str = "NamespaceNotAllowed";
    /// Its time limit is above the queue's maximum.
    pub const TIME_LIMIT_TOO_LONG: &str = "TimeLimitTooLong";
    /// Not all pods of its gang exist, or some have scheduling gates.
    pub const WAITING_FOR_PODS: &str = "WaitingForPods";
    /// `spec.hold` is set.
    pub const HELD: &str = "Held";
    /// A pod could not be bound, and it is tried again later.
    pub const START_FAILED: &str = "StartFailed";
    /// There is no working planner.
    pub const PLANNER_FAILED: &str = "PlannerFailed";
    /// It was evicted, and waits again once its owner has replaced its pods.
    pub const EVICTED: &str = "Evicted";
    /// It was stopped at its time limit.
    pub const TIME_LIMIT_EXCEEDED: &str = "TimeLimitExceeded";
    /// A Job that it depends on has not finished.
    pub const DEPENDENCY: &str = "Dependency";
    /// A Job that it depends on has finished with another outcome, or does not exist.
    pub const DEPENDENCY_FAILED: &str = "DependencyNeverSatisfied";
    /// A ResourceQuota has no room for all its pods.
    pub const RESOURCE_QUOTA: &str = "ResourceQuota";
    /// Its pods have nodes, but some have not started a container.
    pub const CONTAINERS_NOT_STARTED: &str = "ContainersNotStarted";
    /// Its containers did not start within the queue's `startTimeout`.
    pub const START_TIMEOUT: &str = "StartTimeout";
    /// One of its nodes stopped responding.
    pub const NODE_LOST: &str = "NodeLost";
    /// Its Job has `spec.suspend` set.
    pub const SUSPENDED: &str = "Suspended";
    /// The API server rejects its pods for another reason than a full ResourceQuota.
    pub const FAILED_CREATE: &str = "FailedCreate";
}

/// The scheduler's record of one job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueuedJob {
    /// Standard metadata. It is only read: a writer sends the metadata that it owns.
    #[serde(skip_serializing)]
    pub metadata: ObjectMeta,
    /// Written by users.
    pub spec: JobSpec,
    /// Written by the scheduler.
    pub status: JobStatus,
}

kind!(QueuedJob, QUEUED_JOBS, metadata);

/// See [`QueuedJob`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct JobSpec {
    /// Whether its waiting pods must not start. Running pods continue.
    pub hold: bool,
    /// Replaces the job's time limit, even above the queue's maximum. Only an administrator of the queue can set it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_limit: Option<Span>,
}

/// How a finished job ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ts_rs::TS)]
#[ts(rename = "JobOutcome")]
pub enum Outcome {
    /// All its work was completed.
    Succeeded,
    /// It, or one of its tasks, failed.
    Failed,
    /// It, or one of its tasks, was stopped at the time limit.
    TimedOut,
    /// It was deleted before it had ended.
    Cancelled,
}

/// Where a job is in its life.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ts_rs::TS)]
pub enum JobPhase {
    /// It starts when its turn comes.
    #[default]
    Waiting,
    /// It starts only after its hold is released.
    Held,
    /// It cannot start unless it, its queue or the cluster is changed.
    Blocked,
    /// At least one of its groups runs.
    Running,
    /// Its pods are being stopped.
    Terminating,
    /// It has no pods left.
    Finished,
}

/// If several of a job's groups wait, the fields about waiting describe the oldest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ts_rs::TS)]
#[serde(default, rename_all = "camelCase")]
pub struct JobStatus {
    /// Its BatchQueue.
    pub queue: String,
    /// Who is charged.
    pub user: String,
    /// What the user submitted.
    pub owner: Owner,
    /// See [`JobPhase`].
    pub phase: JobPhase,
    /// Why it waits or was stopped, as one word.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[ts(as = "Option<_>", optional)]
    pub reason: String,
    /// The same, as a sentence.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[ts(as = "Option<_>", optional)]
    pub message: String,
    /// The number of its pods that wait.
    pub waiting_pods: u32,
    /// The number of its pods that have a node.
    pub running_pods: u32,
    /// The sum of the requests of all these pods.
    pub requests: Quantities,
    /// How long a group may run.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub time_limit: Option<Span>,
    /// Since when it has been in the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub submit_time: Option<Timestamp>,
    /// Its place among all waiting groups, from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub position: Option<u32>,
    /// When it is expected to start.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub expected_start_time: Option<Timestamp>,
    /// Whether capacity is reserved for it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<_>", optional)]
    pub reserved: bool,
    /// The time by which the reserved capacity is free, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub reservation_time: Option<Timestamp>,
    /// When its oldest running group started.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub start_time: Option<Timestamp>,
    /// The nodes on which it runs or has a reservation; at most 32.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<_>", optional)]
    pub nodes: Vec<String>,
    /// How often in a row its containers did not start in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(skip)]
    pub start_timeouts: Option<u32>,
    /// How it ended, once it is finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub outcome: Option<Outcome>,
    /// The exit code of the last container that failed, or 0 if the job succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub exit_code: Option<i32>,
    /// When it finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub end_time: Option<Timestamp>,
    /// The number of its pods that have succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub succeeded_pods: Option<u32>,
    /// The number of its pods that have failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub failed_pods: Option<u32>,
    /// What its pods that have ended were charged: by resource name, the hours of one [`unit`](crate::unit), as a number.
    #[serde(skip_serializing_if = "Quantities::is_empty")]
    #[ts(as = "Option<_>", optional)]
    pub hours: Quantities,
}
