//! What the scheduler is doing with a pod right now.
//!
//! Masters of different versions exchange these types as JSON, so a new field needs a default. They name nodes, but
//! never other pods.

use serde::{Deserialize, Serialize};

/// How far the scheduler has got with a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(tag = "state")]
pub enum SchedulingState {
    /// The pod is not in the scheduler's cache.
    Unknown,
    /// No profile has the pod's `schedulerName`, or the pod is being deleted.
    Ignored,
    /// Scheduling gates, a PreEnqueue plugin or a batch queue keep the pod out of the scheduling queue.
    Gated {
        /// The reason.
        message: String,
    },
    /// The pod is in the queue.
    Queued {
        /// How it fits the current nodes.
        diagnosis: Diagnosis,
        /// The node on which capacity is held for it.
        nomination: Option<Nomination>,
    },
    /// A required filter plugin fails for the pod.
    Failing {
        /// The plugin's name.
        plugin: String,
        /// The error.
        message: String,
    },
    /// A node is reserved, and plugins delay the binding.
    Waiting {
        /// The reserved node.
        node: String,
        /// One entry for each of those plugins.
        waits: Vec<Wait>,
    },
    /// The binding was sent or has succeeded.
    Bound {
        /// The pod's node.
        node: String,
    },
}

/// A node that preemption or another component nominated for a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Nomination {
    /// The node.
    pub node: String,
    /// The number of lower-priority pods that are terminating on it.
    pub terminating: u32,
}

/// Where a plugin can delay a binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub enum ExtensionPoint {
    /// The message is the plugin's reason when the wait began.
    Permit,
    /// The message is the error that is reported on timeout.
    PreBind,
}

/// A plugin that delays a binding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Wait {
    /// The plugin's name.
    pub plugin: String,
    /// Where the pod waits.
    pub extension_point: ExtensionPoint,
    /// The plugin's message, which may be empty.
    pub message: String,
    /// How long the pod has waited.
    pub waited_seconds: u64,
    /// The time until the timeout, or `None` while the plugin's writes are in progress.
    pub remaining_seconds: Option<u64>,
}

/// How a pod fits the current nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Diagnosis {
    /// The number of nodes.
    pub nodes: u32,
    /// The number of nodes that fit.
    pub feasible: u32,
    /// The number of nodes whose allocatable resources cover the requests. `None` if a plugin rejects the pod without
    /// looking at nodes; its reason is then the only one.
    pub large_enough: Option<u32>,
    /// The number of rejected nodes that could fit if other pods left, according to all plugins.
    pub resolvable: u32,
    /// The number of nodes that are rejected only because of pods that are nominated for them.
    pub reserved: u32,
    /// The most frequent reasons first. As in the pod's condition, a node counts for the first plugin that rejects it.
    pub reasons: Vec<ReasonCount>,
    /// The number of nodes that count for a lack of resources.
    pub insufficient: u32,
    /// What the best of those nodes lacks.
    pub best: Vec<Shortage>,
    /// The rejected nodes that come closest to fitting.
    pub closest: Vec<RejectedNode>,
    /// What the last attempt found out, besides the results of the filters.
    #[serde(default)]
    pub last_failure: Option<AttemptFailure>,
}

/// Why an attempt to schedule a pod failed after filtering.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(tag = "cause")]
pub enum AttemptFailure {
    /// The pod lost the node that was chosen for it.
    Rejected {
        /// The reason.
        message: String,
    },
    /// The nodes where preemption could help have no pods of lower priority.
    NoVictims,
    /// Preemption did not free a node for another reason.
    PreemptionFailed {
        /// The reasons, without the nodes where preemption cannot help.
        message: String,
    },
}

/// A reason, and the number of nodes that count for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct ReasonCount {
    /// The number of nodes.
    pub nodes: u32,
    /// The reason. Its shortage has the highest `free` and the highest `allocatable` among those nodes.
    pub rejection: Rejection,
}

/// A node with the reasons of all plugins that reject it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct RejectedNode {
    /// The node.
    pub node: String,
    /// In the order of the filters.
    pub rejections: Vec<Rejection>,
}

/// One reason of one plugin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Rejection {
    /// The plugin's name.
    pub plugin: String,
    /// The plugin's words.
    pub reason: String,
    /// The amounts, if the reason is a lack of a resource.
    pub shortage: Option<Shortage>,
}

/// A resource of which a node has too little. CPU is in millicores, and memory in bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Shortage {
    /// The resource's name.
    pub name: String,
    /// What the pod requests.
    pub requested: i64,
    /// What neither placed pods nor nominated pods of equal or higher priority request.
    pub free: i64,
    /// What the empty node offers.
    pub allocatable: i64,
}
