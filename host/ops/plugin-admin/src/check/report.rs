//! The result for one object, from the API server's response.

use orlop_apimachinery::Status;
use orlop_client::ApiError;
use orlop_plugin_tools::manifests::Document;
use serde::Serialize;

/// What precedes the name of a policy in the API server's messages.
const POLICY: &str = " (policy ";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Allowed,
    Denied,
    /// No policy has decided, because the object or its file could not be submitted.
    Unchecked,
}

/// A reason for a denial, or a warning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    pub message: String,
    /// Absent if the message comes from the API server or a built-in plugin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
}

impl Violation {
    /// Parses one message, to which the API server may have appended the name of a policy.
    fn new(text: &str) -> Self {
        let named = text.strip_suffix(')').and_then(|text| text.rsplit_once(POLICY));
        match named.filter(|(_, policy)| !policy.contains(' ')) {
            Some((message, policy)) => Self { message: message.to_owned(), policy: Some(policy.to_owned()) },
            None => Self { message: text.to_owned(), policy: None },
        }
    }
}

/// The result for an object, or for a file that cannot be read.
#[derive(Debug, Serialize)]
pub struct Finding {
    pub file: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u64>,
    pub kind: String,
    pub namespace: String,
    pub name: String,
    pub outcome: Outcome,
    pub violations: Vec<Violation>,
    pub warnings: Vec<Violation>,
    /// How the check differs from that in a cluster.
    pub notes: Vec<String>,
}

impl Finding {
    pub fn unreadable(file: String, message: String) -> Self {
        Self {
            file,
            line: None,
            kind: String::new(),
            namespace: String::new(),
            name: String::new(),
            outcome: Outcome::Unchecked,
            violations: vec![Violation { message, policy: None }],
            warnings: Vec::new(),
            notes: Vec::new(),
        }
    }

    pub(super) fn unchecked(document: &Document, message: String) -> Self {
        Self {
            line: Some(document.line),
            kind: document.gvk.kind.to_string(),
            namespace: document.namespace().to_owned(),
            name: document.display_name().to_owned(),
            ..Self::unreadable(document.file.clone(), message)
        }
    }

    pub(super) fn new(
        document: &Document,
        namespace: String,
        result: Result<(), ApiError>,
        warnings: &[String],
    ) -> Self {
        let (outcome, violations) = match result {
            Ok(()) => (Outcome::Allowed, Vec::new()),
            Err(ApiError::Status(status)) => {
                let violations = violations(&status);
                let is_denied =
                    matches!(status.code, 400 | 403 | 422) || violations.iter().any(|it| it.policy.is_some());
                (if is_denied { Outcome::Denied } else { Outcome::Unchecked }, violations)
            }
            Err(error) => (Outcome::Unchecked, vec![Violation::new(&error.to_string())]),
        };

        // A request that is admitted again repeats its warnings.
        let mut distinct = Vec::new();
        for warning in warnings.iter().map(|warning| Violation::new(warning)) {
            if !distinct.contains(&warning) {
                distinct.push(warning);
            }
        }
        Self {
            namespace,
            outcome,
            violations,
            warnings: distinct,
            ..Self::unchecked(document, String::new())
        }
    }
}

/// Removes `pods "web" is forbidden: `.
fn without_object(message: &str) -> &str {
    match message.split_once(" is forbidden: ") {
        Some((object, rest)) if object.split(' ').count() <= 2 => rest,
        _ => message,
    }
}

/// A denial by policies has a cause for each violation. Any other status is one violation.
fn violations(status: &Status) -> Vec<Violation> {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    let listed = Vec::from_iter(causes.map(|cause| match cause.field.as_str() {
        "" => Violation::new(&cause.message),
        field => Violation::new(&format!("{field}: {}", cause.message)),
    }));

    if listed.iter().any(|violation| violation.policy.is_some()) {
        return listed;
    }
    vec![Violation::new(without_object(&status.message))]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_cause_of_a_denial_is_a_violation_of_the_policy_that_it_ends_with() {
        let causes = json!([
            {"message": "the label x (policy b); is wrong (policy a)"},
            {"message": "is required (policy b)", "field": "spec.owner"},
        ]);
        let status = json!({"message": "…", "details": {"causes": causes}});

        let violations = violations(&serde_json::from_value(status).unwrap());

        let found: Vec<_> = violations.iter().map(|it| (it.message.as_str(), it.policy.as_deref())).collect();
        assert_eq!(
            found,
            [("the label x (policy b); is wrong", Some("a")), ("spec.owner: is required", Some("b"))]
        );
    }

    #[test]
    fn a_message_without_an_object_is_kept() {
        assert_eq!(
            without_object("the host network is forbidden: ask us"),
            "the host network is forbidden: ask us"
        );
    }
}
