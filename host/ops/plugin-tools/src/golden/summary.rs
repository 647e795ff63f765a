//! A view of the output of a test of any kind.
//!
//! Authors edit expected outputs, and the comparison with the actual output shows their mistakes. A field of the wrong type
//! therefore counts as absent here.

use crate::head::lenient;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

/// The whole output, or the part of it that is about a request, a pod, a plan or a hook.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Summary<'a> {
    #[serde(deserialize_with = "lenient")]
    pub(super) title: &'a str,
    #[serde(deserialize_with = "lenient")]
    pub(super) allowed: Option<bool>,
    pub(super) warnings: Option<IgnoredAny>,
    /// Why the plugin could not decide.
    #[serde(deserialize_with = "lenient")]
    pub(super) error: &'a str,
    #[serde(deserialize_with = "lenient", borrow)]
    pub(super) failure: Option<FailureSummary<'a>>,
    #[serde(deserialize_with = "lenient", borrow)]
    pub(super) plan: Option<Box<Summary<'a>>>,
    #[serde(deserialize_with = "lenient", borrow)]
    pub(super) requests: Vec<Summary<'a>>,
    #[serde(deserialize_with = "lenient")]
    pub(super) pods: Vec<Value>,
}

#[derive(Deserialize)]
pub(super) struct FailureSummary<'a> {
    #[serde(default)]
    pub(super) reason: &'a str,
    pub(super) message: &'a str,
}

/// An item of `pods`. Its other fields are the results of hooks.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct PodSummary {
    #[serde(deserialize_with = "lenient")]
    pub(super) pod: String,
    /// The message of the error that keeps the pod pending.
    #[serde(deserialize_with = "lenient")]
    pub(super) failure: Option<String>,
    /// The reasons by node.
    #[serde(deserialize_with = "lenient")]
    pub(super) rejected: Map<String, Value>,
    /// The results by hook.
    #[serde(deserialize_with = "lenient")]
    pub(super) placing: Map<String, Value>,
}

impl<'a> Summary<'a> {
    pub(super) fn of(output: &'a Value) -> Self {
        output.as_object().and_then(|fields| Self::deserialize(fields).ok()).unwrap_or_default()
    }

    pub(super) fn failure_message(&self) -> Option<&'a str> {
        self.failure.as_ref().map(|failure| failure.message)
    }

    /// Returns the error of a request's plan, and that of its verdict. Either can be empty.
    pub(super) fn errors(&self) -> [&'a str; 2] {
        [self.plan.as_ref().map_or("", |plan| plan.error), self.error]
    }
}
