//! Types for the hooks from `reserve` to `post-bind`, and for preemption.

use crate::controller::Write;
use serde_json::Value;
use std::ops::Range;
use std::time::Duration;

/// A pod and the node that was chosen for it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Placement {
    /// The pod's ID. It is the same in all calls about the pod, and is never reused.
    pub pod: u64,
    /// `metadata.namespace`
    pub namespace: String,
    /// `metadata.name`
    pub name: String,
    /// `metadata.uid`
    pub uid: String,
    /// The pod, reduced to the declared `podFields`.
    pub fields: Value,
    /// Slot of the node.
    pub slot: u32,
    /// Name of the node.
    pub node: String,
}

/// The result of `permit` or `pre-bind` for a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    /// The pod may proceed.
    #[default]
    Allow,
    /// The pod waits.
    Wait {
        /// The maximum wait, up to 15 minutes. The pod is rejected when it expires.
        timeout: Duration,
        /// The reason for waiting.
        message: String,
    },
    /// The pod goes back to the queue.
    Reject {
        /// The reason for the rejection.
        message: String,
    },
}

impl Verdict {
    /// Sends the pod back to the queue.
    pub fn reject(message: impl Into<String>) -> Self {
        Self::Reject { message: message.into() }
    }

    /// Makes the pod wait for at most `timeout`.
    pub fn wait(timeout: Duration, message: impl Into<String>) -> Self {
        Self::Wait { timeout, message: message.into() }
    }
}

/// A decision about another pod that is waiting in `permit`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The pod's ID, as in [`Placement::pod`].
    pub pod: u64,
    /// The reason for rejecting the pod, or `None` to allow it.
    pub rejected: Option<String>,
}

impl Decision {
    /// Allows the pod. Other plugins may still make it wait.
    #[must_use]
    pub const fn allow(pod: u64) -> Self {
        Self { pod, rejected: None }
    }

    /// Sends the pod back to the queue.
    pub fn reject(pod: u64, message: impl Into<String>) -> Self {
        Self { pod, rejected: Some(message.into()) }
    }
}

/// Selects how a pod is bound.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Binder {
    /// The host binds the pod through the `binding` subresource.
    Host,
    /// The next bind plugin decides.
    #[default]
    Next,
    /// These writes bind the pod.
    Writes(Vec<Write>),
}

/// The pods on the candidate nodes of a preemption, stored by column.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CandidatePods {
    /// The pods of candidate `i` are at `offsets[i]..offsets[i + 1]` in the other lists.
    pub offsets: Vec<u32>,
    /// `spec.priority`
    pub priorities: Vec<i32>,
    /// Start times, in milliseconds since the Unix epoch.
    pub started: Vec<i64>,
    /// 1 if evicting the pod now would violate a PodDisruptionBudget.
    pub violating: Vec<u8>,
    /// 1 if the pod is already being deleted.
    pub terminating: Vec<u8>,
}

impl CandidatePods {
    /// Positions of the pods of each candidate.
    pub fn candidates(&self) -> impl Iterator<Item = Range<usize>> {
        self.offsets.windows(2).map(|pair| match pair {
            [from, to] => *from as usize..*to as usize,
            _ => 0..0,
        })
    }
}
