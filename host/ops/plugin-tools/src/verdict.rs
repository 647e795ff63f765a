//! Views of an admission plugin's verdict, in the form that recordings have.

use orlop_apimachinery::status::Cause;
use orlop_plugin_set::record::{Call, Outcome};
use serde::Deserialize;
use serde_json::Value;

/// The reason of the causes with which an SDK repeats the parts of its message for the host.
const VIOLATION: &str = "Violation";

/// See the module.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct RecordedVerdict {
    pub(crate) allowed: Option<bool>,
    /// As the plugin wrote it.
    pub(crate) patch: Value,
    /// As the plugin wrote it, but without violations.
    pub(crate) status: Value,
}

impl RecordedVerdict {
    /// Null stands for a call without a verdict.
    pub(crate) fn of(recorded: &Value) -> Self {
        let mut verdict = Self::deserialize(recorded).unwrap_or_default();
        remove_violations(&mut verdict.status);
        verdict
    }
}

/// Returns the outcome of a call without the violations in its verdicts.
pub(crate) fn without_violations(call: &Call, mut outcome: Outcome) -> Outcome {
    if let (Call::Mutate { .. } | Call::Validate { .. }, Outcome::Answer(Value::Array(verdicts))) =
        (call, &mut outcome)
    {
        verdicts.iter_mut().filter_map(|verdict| verdict.get_mut("status")).for_each(remove_violations);
    }
    outcome
}

/// Removes the violations from the causes of a status. They add nothing to its message, and the golden files and
/// recordings of earlier SDKs lack them.
fn remove_violations(status: &mut Value) {
    let is_violation = |cause: &Value| Cause::deserialize(cause).is_ok_and(|cause| cause.reason == VIOLATION);
    let Some(status) = status.as_object_mut() else { return };
    let Some(Value::Object(details)) = status.get_mut("details") else { return };
    let Some(Value::Array(causes)) = details.get_mut("causes") else { return };
    if !causes.iter().any(is_violation) {
        return;
    }

    causes.retain(|cause| !is_violation(cause));
    if causes.is_empty() {
        details.remove("causes");
    }
    if details.is_empty() {
        status.remove("details");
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_violations_are_not_recorded() {
        let violation = json!({ "reason": "Violation", "message": "no" });
        let other = json!({ "reason": "FieldValueInvalid", "field": "spec" });

        for (details, expected) in [
            (json!({ "causes": [violation] }), None),
            (json!({ "causes": [violation, other] }), Some(json!({ "causes": [other] }))),
            (json!({ "name": "a", "causes": [violation] }), Some(json!({ "name": "a" }))),
            (json!({ "causes": [] }), Some(json!({ "causes": [] }))),
        ] {
            let verdict = json!({ "allowed": false, "status": { "message": "no", "details": details } });
            let status = RecordedVerdict::of(&verdict).status;
            assert_eq!(status.get("details"), expected.as_ref());

            let call = Call::Validate { requests: Vec::new() };
            let outcome = without_violations(&call, Outcome::Answer(json!([verdict])));
            assert!(outcome.same_as(&Outcome::Answer(json!([{ "allowed": false, "status": status }]))));
        }
    }
}
