//! The flags of `orlop plugin apply` that set `spec.audit`, and the summary of `status.audit`.

use orlop_apimachinery::json::pointer::text;
use serde_json::Value;

#[derive(clap::Args, Clone, Copy, Debug, Default)]
#[group(multiple = false)]
pub(super) struct AuditFlags {
    /// Also check existing objects with an admission plugin, and write PolicyReports [default: the current setting]
    #[arg(long)]
    audit: bool,
    /// Like --audit, but do not call the plugin for requests, so that it denies and changes nothing
    #[arg(long)]
    audit_only: bool,
    /// Stop the audit and delete its reports; the plugin checks requests
    #[arg(long)]
    no_audit: bool,
}

impl AuditFlags {
    /// Whether the plugin will have an audit, given whether it has one now.
    pub(super) const fn enables(self, is_enabled: bool) -> bool {
        self.audit || self.audit_only || is_enabled && !self.no_audit
    }

    /// Changes a Plugin's spec. The interval is kept.
    pub(super) fn apply(self, spec: &mut Value) {
        if self.audit || self.audit_only {
            let mut audit = spec["audit"].as_object().cloned().unwrap_or_default();
            audit.remove("only");
            audit.extend(self.audit_only.then(|| ("only".to_owned(), true.into())));
            spec["audit"] = audit.into();
        } else if self.no_audit
            && let Some(spec) = spec.as_object_mut()
        {
            spec.remove("audit");
        }
    }
}

/// Returns the lines of `orlop plugin status` about the audit.
pub(super) fn describe(plugin: &Value) -> Vec<(&'static str, String)> {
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
