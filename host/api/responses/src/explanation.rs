//! The response of `api/why`: why a pod is in its state.

use crate::devices::PodDevices;
use crate::scheduling::{Shortage, Wait};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Explains a pod's state to one user. It serializes to the output of `orlop why -o json`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    pub namespace: String,
    pub pod: String,
    pub state: PodState,
    pub summary: String,
    pub details: Vec<String>,
    /// What the user can do.
    pub hints: Vec<String>,
    /// The pod's node, or the one that is reserved or nominated for it.
    pub node: Option<String>,
    /// The name of its QueuedJob, if it was submitted to a batch queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queued_job: Option<String>,
    pub sees_nodes: bool,
    pub fit: Option<Fit>,
    pub waiting: Vec<Wait>,
    pub placement: Option<Placement>,
    /// Only for an unfinished pod that requests devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub devices: Option<PodDevices>,
    pub events: Vec<RelatedEvent>,
}

impl Explanation {
    /// Sets the state, and the sentence that describes it.
    pub fn conclude(&mut self, state: PodState, summary: impl Into<String>) {
        self.state = state;
        self.summary = summary.into();
    }
}

/// A pod's state in one word.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub enum PodState {
    /// The pod has no node, and neither the scheduler nor the pod's status gives a reason.
    #[default]
    Unknown,
    OtherScheduler,
    Gated,
    /// It waits for its next attempt.
    Queued,
    /// It waits for the planner to start its QueuedJob.
    InBatchQueue,
    Unschedulable,
    /// It waits for the victims of its preemption to terminate.
    Nominated,
    SchedulerError,
    /// Nodes fit, but its last attempt failed.
    Retrying,
    /// It waits in Permit or PreBind.
    Waiting,
    Binding,
    NotRunning,
    NotReady,
    Running,
    Succeeded,
    Failed,
    Terminating,
    /// A state that only a newer server knows.
    #[serde(untagged)]
    #[cfg_attr(test, ts(skip))]
    Other(String),
}

impl fmt::Display for PodState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// How a pod fits the current nodes. See [`crate::scheduling::Diagnosis`] for the counts.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Fit {
    pub nodes: u32,
    pub feasible: u32,
    pub large_enough: Option<u32>,
    pub resolvable: u32,
    pub reasons: Vec<Reason>,
    /// Empty unless the user may list Nodes.
    pub closest: Vec<CloseNode>,
}

/// A reason for rejecting the pod, and the number of nodes that count for it.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Reason {
    pub plugin: String,
    pub reason: String,
    pub nodes: u32,
    /// `resource` in words.
    pub text: Option<String>,
    pub resource: Option<Shortage>,
}

/// A rejected node that comes close to fitting.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct CloseNode {
    pub node: String,
    pub reasons: Vec<String>,
}

/// The recorded decision that chose a pod's node.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    pub time: String,
    pub profile: String,
    pub nodes: u32,
    pub feasible: u32,
    /// The weighted sum of `scores`.
    pub score: i64,
    pub runner_up: Option<RunnerUp>,
    pub scores: Vec<Score>,
}

/// The best of the other feasible nodes.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct RunnerUp {
    /// Set if the user may list Nodes.
    pub node: Option<String>,
    pub score: i64,
}

/// One plugin's scores for the chosen node and the runner-up.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Score {
    pub plugin: String,
    pub weight: i64,
    pub score: i64,
    /// Set if the user may list Nodes.
    pub runner_up: Option<i64>,
}

/// An Event of the pod, or of one of its PersistentVolumeClaims.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct RelatedEvent {
    /// `KIND/NAME`
    pub object: String,
    pub reason: String,
    pub message: String,
    pub count: i64,
    /// When it last occurred.
    pub time: String,
}
