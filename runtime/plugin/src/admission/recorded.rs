//! The form of a verdict in recordings and golden tests: `allowed`, `patch`, `status` and `warnings`.
//!
//! Queries and failures are in the status, and audit annotations are warnings with a prefix.

use super::{Message, Outcome, Verdict};
use serde_json::{Value, json};

const AUDIT_PREFIX: &str = "orlop.dev/audit-annotation:";

/// Returns the key and the value, if a recorded warning is an audit annotation.
#[must_use]
pub fn audit_annotation(warning: &str) -> Option<(&str, &str)> {
    warning.strip_prefix(AUDIT_PREFIX)?.split_once('=')
}

impl Verdict {
    /// Returns its form in recordings and golden tests.
    #[must_use]
    pub fn to_recorded(&self) -> Value {
        let warnings = self.messages.iter().map(|message| match message {
            Message::Warning(text) => text.clone(),
            Message::AuditAnnotation((key, value)) => format!("{AUDIT_PREFIX}{key}={value}"),
        });
        let warnings: Vec<_> = warnings.collect();

        let mut recorded =
            json!({ "allowed": self.is_allowed(), "patch": null, "status": null, "warnings": warnings });
        match &self.outcome {
            Outcome::Allow(patch) => recorded["patch"] = json_or_text(patch),
            Outcome::Deny(status) => recorded["status"] = json_or_text(status),
            Outcome::Ask(queries) => recorded["status"] = json!({ "queries": json_or_text(queries) }),
            Outcome::Fail(error) => recorded["status"] = json!({ "error": error }),
        }
        recorded
    }
}

fn json_or_text(bytes: &[u8]) -> Value {
    if bytes.is_empty() {
        return Value::Null;
    }
    serde_json::from_slice(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_outcome_is_recorded_as_a_patch_or_a_status() {
        for (outcome, allowed, patch, status) in [
            (Outcome::Allow(Vec::new()), true, Value::Null, Value::Null),
            (Outcome::Allow(b"[1]".into()), true, json!([1]), Value::Null),
            (Outcome::Deny(br#"{"code":403}"#.into()), false, Value::Null, json!({ "code": 403 })),
            (Outcome::Deny(b"no".into()), false, Value::Null, json!("no")),
            (
                Outcome::Ask(br#"[{"get":{}}]"#.into()),
                false,
                Value::Null,
                json!({ "queries": [{ "get": {} }] }),
            ),
            (Outcome::Fail("why".into()), false, Value::Null, json!({ "error": "why" })),
        ] {
            let expected = json!({ "allowed": allowed, "patch": patch, "status": status, "warnings": [] });
            assert_eq!(Verdict { outcome, messages: Vec::new() }.to_recorded(), expected);
        }
    }

    #[test]
    fn an_audit_annotation_is_recorded_as_a_warning_with_a_prefix() {
        let messages =
            vec![Message::AuditAnnotation(("k".into(), "a=b".into())), Message::Warning("c=d".into())];
        let recorded = Verdict { outcome: Outcome::Allow(Vec::new()), messages }.to_recorded();

        assert_eq!(recorded["warnings"], json!(["orlop.dev/audit-annotation:k=a=b", "c=d"]));
        assert_eq!(audit_annotation("orlop.dev/audit-annotation:k=a=b"), Some(("k", "a=b")));
        assert_eq!(audit_annotation("c=d"), None);
    }
}
