//! Finds the failures in the output of a golden test, so that none is saved as expected by accident.

use orlop_apimachinery::json::pointer::{list, text};
use orlop_scheduler::framework::PluginError;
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

fn all(output: &Value) -> Vec<TestFailure> {
    let requests =
        list(output, "/requests").iter().map(|request| (text(request, "/title"), message(request)));
    let pods = list(output, "/pods").iter().map(|pod| (text(pod, "/pod"), of_pod(pod)));
    let found = [("", message(output)), ("the pass", message(&output["plan"]))]
        .into_iter()
        .chain(requests)
        .chain(pods);
    let failure = |(subject, message): (&str, Option<&str>)| {
        Some(TestFailure { subject: subject.to_owned(), message: message?.to_owned() })
    };
    found.filter_map(failure).collect()
}

fn message(result: &Value) -> Option<&str> {
    result["failure"]["message"].as_str()
}

/// Returns the first failure of any hook. A plugin's own error for a pod is a decision, not a failure.
fn of_pod(pod: &Value) -> Option<&str> {
    let message_of = |result| Some(message(result)?).filter(|_| !is_own_error(result));
    let faults = [
        PluginError::Trap { message: String::new() },
        PluginError::BadOutput { message: String::new() },
        PluginError::RuleFailed { message: String::new() },
        PluginError::Deadline,
        PluginError::MemoryLimit,
    ];
    let is_fault = |message: &&str| faults.iter().any(|fault| message.contains(&fault.to_string()));
    let hooks = pod.as_object()?.values();
    let nested = ["rejected", "placing"].into_iter().filter_map(|field| pod[field].as_object()).flatten();
    let mut results = hooks.chain(nested.map(|(_, result)| result));
    pod["failure"].as_str().filter(is_fault).or_else(|| results.find_map(message_of))
}

/// Whether a hook returned an error itself. The host uses the same reason when it rejects a write.
fn is_own_error(result: &Value) -> bool {
    result["failure"]["reason"] == "Refused"
        && !text(result, "/failure/message").ends_with("does not request in permissions")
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
