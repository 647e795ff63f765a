//! The steps of a handler, and the host's replies. `wit/handler/handler.wit` is the plugin's side.
//!
//! Recordings contain these types as JSON.

mod status;

use crate::{Outcome, Query};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
pub use status::Droppable;
use std::time::Duration;

/// Performs a step, and blocks until it has a reply.
pub type Perform = Box<dyn FnMut(Step) -> Reply + Send>;

/// Something that the host does for a handler.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Step {
    /// A read, a request or the look-up of an image.
    Query(Query),
    /// A write to the API server.
    Write(Write),
    /// An Event about the key's object.
    Event(Event),
    /// A wait. If the reply comes earlier, the handler's clocks skip the rest. Recordings omit this step.
    Sleep(Duration),
}

/// A write to the API server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Write {
    /// What to do.
    pub verb: Verb,
    /// `v1` or `group/version`.
    pub api_version: String,
    /// The plural name.
    pub resource: String,
    /// Not used for a cluster-scoped resource.
    pub namespace: String,
    /// Empty for a create with `generateName`.
    pub name: String,
    /// Empty for the object itself.
    pub subresource: String,
    /// A precondition, unless empty.
    pub uid: String,
    /// The object or the patch. Null for a deletion.
    pub body: Value,
}

/// The kind of a [`Write`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Verb {
    /// Creates an object, or a subresource such as `eviction`.
    Create,
    /// A forced server-side apply.
    Apply,
    /// RFC 7386.
    MergePatch,
    /// Like a merge patch, but merges lists by their keys.
    StrategicMergePatch,
    /// RFC 6902.
    JsonPatch,
    /// Deletes an object if it exists.
    Delete(Propagation),
}

/// `propagationPolicy`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Propagation {
    /// Dependents are deleted after their owner.
    Background,
    /// Dependents are deleted before their owner.
    Foreground,
    /// Dependents are kept.
    Orphan,
}

/// A Kubernetes Event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// `Normal` or `Warning`.
    #[serde(rename = "type")]
    pub kind: String,
    /// In CamelCase.
    pub reason: String,
    /// For humans.
    pub message: String,
}

/// The result of a [`Step`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reply {
    /// The JSON of the objects that were read, or of the one that was written.
    Objects(Vec<String>),
    /// The result of [`Query::Https`] or [`Query::Image`].
    Result(Value),
    /// A write was rejected.
    Rejected(Rejection),
    /// Another step has no result.
    Failed(String),
    /// The run has ended, and the step was not performed.
    Interrupted,
}

/// The fields of the API server's `Status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    /// The HTTP status, or 0 if no response arrived.
    pub code: u16,
    /// Such as `AlreadyExists`.
    pub reason: String,
    /// The whole message.
    pub message: String,
}

/// A step in a recording.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RecordedStep {
    /// What the handler asked for.
    pub step: Step,
    /// What it received.
    pub reply: Reply,
}

impl Step {
    /// Returns a write or an Event as an entry of a plan's `writes`, in which form tests and comparisons show it.
    #[must_use]
    pub fn to_planned_write(&self) -> Option<Value> {
        let write = match self {
            Self::Query(_) | Self::Sleep(_) => return None,
            Self::Event(event) => return Some(json!({ "op": "event", "event": event })),
            Self::Write(write) => write,
        };

        let mut planned = match write.verb {
            Verb::Create => json!({ "op": "create" }),
            Verb::Apply => json!({ "op": "apply" }),
            Verb::MergePatch => json!({ "op": "patch" }),
            Verb::StrategicMergePatch => json!({ "op": "patch", "strategicMerge": true }),
            Verb::JsonPatch => json!({ "op": "patch", "jsonPatch": true }),
            Verb::Delete(policy) => json!({ "op": "delete", "propagation": policy, "ignore": ["NotFound"] }),
        };

        let is_named_by_body = write.verb == Verb::Create && write.subresource.is_empty();
        planned["name"] = if is_named_by_body { "" } else { &write.name }.into();
        planned["apiVersion"] = write.api_version.as_str().into();
        planned["resource"] = write.resource.as_str().into();
        planned["namespace"] = write.namespace.as_str().into();
        planned["subresource"] = write.subresource.as_str().into();
        planned["uid"] = write.uid.as_str().into();
        planned["body"] = write.body.clone();
        Some(planned)
    }
}

impl From<Outcome> for Reply {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Result(result) => Self::Result(result),
            Outcome::Error(message) | Outcome::Refused(message) => Self::Failed(message),
        }
    }
}
