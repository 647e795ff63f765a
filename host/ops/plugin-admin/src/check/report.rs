//! The result for one object, from the API server's response.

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
                let violations = split(without_object(&status.message));
                let is_denied =
                    matches!(status.code, 400 | 403 | 422) || violations.iter().any(|it| it.policy.is_some());
                (if is_denied { Outcome::Denied } else { Outcome::Unchecked }, violations)
            }
            Err(error) => (Outcome::Unchecked, split(&error.to_string())),
        };

        // A request that is admitted again repeats its warnings.
        let mut distinct = Vec::new();
        for warning in warnings.iter().flat_map(|warning| split(warning)) {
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

/// Splits `a (policy p); b (policy q)`. A message may have semicolons and parentheses of its own.
fn split(message: &str) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut pending: Vec<&str> = Vec::new();
    for part in message.split("; ") {
        let named = part.strip_suffix(')').and_then(|part| part.rsplit_once(POLICY));
        let Some((text, policy)) = named.filter(|(_, policy)| !policy.contains(' ')) else {
            pending.push(part);
            continue;
        };

        pending.push(text);
        let message = std::mem::take(&mut pending).join("; ");
        violations.push(Violation { message, policy: Some(policy.to_owned()) });
    }

    if !pending.is_empty() {
        violations.push(Violation { message: pending.join("; "), policy: None });
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_is_split_into_the_violations_of_its_policies() {
        let message = r#"pods "x" is forbidden: no; never (see docs) (policy a); an owner is required (policy b); rest"#;

        let violations = split(without_object(message));

        let found: Vec<_> = violations.iter().map(|it| (it.message.as_str(), it.policy.as_deref())).collect();
        assert_eq!(
            found,
            [("no; never (see docs)", Some("a")), ("an owner is required", Some("b")), ("rest", None)]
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
