//! The types of the hooks from Reserve to PostBind.

use std::sync::Arc;
use std::time::Duration;

/// A pod and the node that was chosen for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// Number of the pod in calls.
    pub pod: u64,
    /// `metadata.namespace`
    pub namespace: Arc<str>,
    /// `metadata.name`
    pub name: Arc<str>,
    /// `metadata.uid`
    pub uid: Arc<str>,
    /// JSON with the fields that the plugin declared.
    pub fields: Arc<[u8]>,
    /// Row of the node.
    pub slot: u32,
    /// Name of the node.
    pub node: Arc<str>,
}

/// A plugin's verdict on a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The pod may proceed.
    Allow,
    /// The pod must wait.
    Wait {
        /// The maximum wait.
        timeout: Duration,
        /// The reason.
        message: String,
    },
    /// The pod returns to the queue.
    Reject {
        /// The reason.
        message: String,
    },
}

/// A decision about another pod that waits in Permit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Its number.
    pub pod: u64,
    /// The reason for rejecting it, or `None` to allow it.
    pub rejected: Option<String>,
}

/// How a pod is bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Binder {
    /// The host, by the subresource `binding`.
    Host,
    /// The next plugin.
    Next,
    /// These writes, in JSON.
    Writes(Vec<Vec<u8>>),
}
