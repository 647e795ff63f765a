//! Finds the failures in the output of a golden test, so that none is saved as expected by accident.

use super::summary::{FailureSummary, PodSummary, Summary};
use orlop_scheduler::framework::PluginError;
use serde::Deserialize;
use serde_json::Value;
use std::fmt;

/// Something in a test's output that a cluster would count as a failure of the plugin, or would reject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TestFailure {
    /// The request's title or the pod's name. It is empty if the plugin did not start.
    pub subject: String,
    /// What failed.
    pub message: String,
}

impl fmt::Display for TestFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = if self.subject.is_empty() { "the plugin did not start" } else { &self.subject };
        write!(f, "{subject}: {}", self.message)
    }
}

/// Returns the failures in `output` whose request or pod does not also fail in `expected`.
#[must_use]
pub fn unexpected(output: &Value, expected: Option<&Value>) -> Vec<TestFailure> {
    let known = expected.map(all).unwrap_or_default();
    let mut found = all(output);
    found.retain(|failure| !known.iter().any(|known| known.subject == failure.subject));
    found
}

/// Returns the requests for which the plugin could not decide, for example because of an exception.
pub fn decision_errors(output: &Value) -> impl Iterator<Item = TestFailure> {
    Summary::of(output).requests.into_iter().filter_map(|request| {
        let message = request.errors().into_iter().find(|error| !error.is_empty());
        failure(request.title, message)
    })
}

/// Whether the output of a test has a denial or a warning.
#[must_use]
pub fn denies_or_warns(output: &Value) -> bool {
    Summary::of(output)
        .requests
        .iter()
        .any(|request| request.allowed == Some(false) || request.warnings.is_some())
}

fn all(output: &Value) -> Vec<TestFailure> {
    let output = Summary::of(output);
    let of_start = failure("", output.failure_message());
    let of_pass = failure("the pass", output.plan.and_then(|plan| plan.failure_message()));
    let of_requests =
        output.requests.iter().filter_map(|request| failure(request.title, request.failure_message()));

    of_start
        .into_iter()
        .chain(of_pass)
        .chain(of_requests)
        .chain(output.pods.iter().filter_map(of_pod))
        .collect()
}

fn failure(subject: &str, message: Option<&str>) -> Option<TestFailure> {
    Some(TestFailure { subject: subject.to_owned(), message: message?.to_owned() })
}

/// Returns the first failure of any hook. A plugin's own error for a pod is a decision, not a failure.
fn of_pod(output: &Value) -> Option<TestFailure> {
    let fields = output.as_object()?;
    let pod = PodSummary::deserialize(fields).ok()?;

    let faults = [
        PluginError::Trap { message: String::new() },
        PluginError::BadOutput { message: String::new() },
        PluginError::RuleFailed { message: String::new() },
        PluginError::Deadline,
        PluginError::MemoryLimit,
    ];
    let is_fault = |message: &&str| faults.iter().any(|fault| message.contains(&fault.to_string()));
    if let Some(message) = pod.failure.as_deref().filter(is_fault) {
        return failure(&pod.pod, Some(message));
    }

    let results = fields.values().chain(pod.rejected.values()).chain(pod.placing.values());
    let found =
        results.filter_map(|result| Summary::of(result).failure).find(|failure| !is_own_error(failure));
    failure(&pod.pod, found.map(|found| found.message))
}

/// Whether a hook returned an error itself. The host uses the same reason when it rejects a write.
fn is_own_error(failure: &FailureSummary<'_>) -> bool {
    failure.reason == "Refused" && !failure.message.ends_with("does not request in permissions")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn found(output: &Value, expected: Option<&Value>) -> Vec<String> {
        unexpected(output, expected).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn failures_are_found_unless_they_are_already_expected() {
        let failed =
            |reason: &str, message: &str| json!({ "failure": { "reason": reason, "message": message } });
        let invalid = failed("InvalidSpec", "spec.config: limit: must be an integer");
        assert_eq!(
            found(&invalid, None),
            ["the plugin did not start: spec.config: limit: must be an integer"]
        );
        assert_eq!(found(&invalid, Some(&json!({ "requests": [] }))).len(), 1);
        assert_eq!(found(&invalid, Some(&failed("InvalidSpec", "other words"))), [""; 0]);

        let mut trapped = failed("Trap", "trapped: boom");
        trapped["title"] = "second".into();
        let body =
            json!({ "title": "first", "plan": { "writes": [{ "body": failed("Mine", "only data") }] } });
        assert_eq!(found(&json!({ "requests": [body, trapped] }), None), ["second: trapped: boom"]);

        let write = "the plugin tried to create secrets, which its manifest does not request in permissions";
        let pods = json!({ "pods": [
            { "pod": "a", "failure": "`much` is not a number" },
            { "pod": "b", "failure": PluginError::Trap { message: "boom".to_owned() }.to_string() },
            { "pod": "c", "placing": { "reserve": failed("Refused", "no licence is free") } },
            { "pod": "d", "placing": { "preBind": failed("Refused", write) } },
            { "pod": "e", "sortKey": failed("Deadline", "late") },
        ] });
        assert_eq!(found(&pods, None), ["b: plugin trapped: boom", &format!("d: {write}"), "e: late"]);
    }
}
