//! Changes `spec.audit`, and summarizes `status.audit`.

use orlop_apimachinery::json::pointer::text;
use serde_json::Value;

/// The change of `spec.audit`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AuditChange {
    #[default]
    Keep,
    Enable,
    /// Enables the audit, and stops the calls for requests.
    Only,
    Disable,
}

impl AuditChange {
    /// Whether the plugin will have an audit, given whether it has one now.
    pub(crate) const fn enables(self, is_enabled: bool) -> bool {
        match self {
            Self::Keep => is_enabled,
            Self::Enable | Self::Only => true,
            Self::Disable => false,
        }
    }

    /// Changes a Plugin's spec. The interval is kept.
    pub(crate) fn apply(self, spec: &mut Value) {
        if matches!(self, Self::Enable | Self::Only) {
            let mut audit = spec["audit"].as_object().cloned().unwrap_or_default();
            audit.remove("only");
            audit.extend((self == Self::Only).then(|| ("only".to_owned(), true.into())));
            spec["audit"] = audit.into();
        } else if self == Self::Disable
            && let Some(spec) = spec.as_object_mut()
        {
            spec.remove("audit");
        }
    }
}

/// Returns the lines of `orlop plugin status` about the audit.
pub(crate) fn describe(plugin: &Value) -> Vec<(&'static str, String)> {
    let status = &plugin["status"];
    let audit = &status["audit"];
    let mut state = text(audit, "/state").to_owned();
    if audit["summary"].is_object() {
        let counts =
            ["pass", "fail", "warn", "error"].map(|result| format!("{} {result}", audit["summary"][result]));
        state = format!("{state}: {}", counts.join(", "));
    }

    let mut lines = vec![("audit", state), ("", text(audit, "/message").to_owned())];

    // The status has no rules that fail open, and the spec may not be in effect yet.
    let rejects_nothing = status["admission"]["rules"].as_array().is_some_and(Vec::is_empty);
    if plugin["spec"]["audit"]["only"] == true && rejects_nothing {
        lines.push(("requests", "not checked, because spec.audit.only is set".to_owned()));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_plugin_that_only_warns_is_not_said_to_check_nothing() {
        for (spec, is_unchecked) in [(json!({}), false), (json!({ "audit": { "only": true } }), true)] {
            let lines = describe(&json!({ "spec": spec, "status": { "admission": { "rules": [] } } }));
            assert_eq!(lines.iter().any(|(label, _)| *label == "requests"), is_unchecked);
        }
    }
}
