//! Views of an admission plugin's verdict, in the form that recordings have.

use serde::Deserialize;
use serde_json::Value;

/// See the module.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct RecordedVerdict {
    pub(crate) allowed: Option<bool>,
    /// As the plugin wrote it.
    pub(crate) patch: Value,
    /// As the plugin wrote it.
    pub(crate) status: Value,
}

impl RecordedVerdict {
    /// Null stands for a call without a verdict.
    pub(crate) fn of(recorded: &Value) -> Self {
        Self::deserialize(recorded).unwrap_or_default()
    }
}

/// The fields of a status with which a plugin asks or fails, and does not deny.
#[derive(Default, Deserialize)]
pub(crate) struct RecordedStatus {
    pub(crate) queries: Option<Value>,
    pub(crate) error: Option<Value>,
    /// The messages of the Rego interpreter in a gator suite.
    pub(crate) violations: Option<Value>,
}

impl RecordedStatus {
    /// The status of a denial can be any value, and then has none of these fields.
    pub(crate) fn of(status: &Value) -> Self {
        status.as_object().and_then(|fields| Self::deserialize(fields).ok()).unwrap_or_default()
    }
}
