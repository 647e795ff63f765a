//! Changes `spec.audit`, and summarizes `status.audit`.

use crate::draft::DraftSpec;
use orlop_plugin_api::{AuditSummary, Plugin, Unchecked};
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
    pub(crate) fn apply(self, spec: &mut DraftSpec) {
        if matches!(self, Self::Enable | Self::Only) {
            let mut audit = spec.audit.as_ref().and_then(Unchecked::valid).cloned().unwrap_or_default();
            audit.remove("only");
            audit.extend((self == Self::Only).then(|| ("only".to_owned(), true.into())));
            spec.audit = Some(Unchecked::Valid(audit));
        } else if self == Self::Disable {
            spec.audit = None;
        }
    }
}

/// Returns the lines of `orlop plugin status` about the audit.
pub(crate) fn describe(plugin: &Plugin) -> Vec<(&'static str, String)> {
    let mut lines = Vec::new();
    if let Some(audit) = &plugin.status.audit {
        let counts = audit.summary.as_ref().map(|AuditSummary { pass, fail, warn, error, skip }| {
            let skip = if *skip > 0 { format!(", {skip} skip") } else { String::new() };
            format!(": {pass} pass, {fail} fail, {warn} warn, {error} error{skip}")
        });
        lines.push(("audit", format!("{}{}", audit.state, counts.unwrap_or_default())));
        lines.extend(audit.message.clone().map(|message| ("", message)));
    }

    // The status has no rules that fail open, and the spec may not be in effect yet.
    let rules = plugin.status.admission.as_ref().map(|admission| &admission["rules"]);
    let rejects_nothing = rules.and_then(Value::as_array).is_some_and(Vec::is_empty);
    if plugin.spec.audit().is_some_and(|audit| audit.only) && rejects_nothing {
        lines.push(("requests", "not checked, because spec.audit.only is set".to_owned()));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_types::Decode;
    use serde_json::json;

    #[test]
    fn a_plugin_that_only_warns_is_not_said_to_check_nothing() {
        for (spec, is_unchecked) in [(json!({}), false), (json!({ "audit": { "only": true } }), true)] {
            let plugin = json!({ "spec": spec, "status": { "admission": { "rules": [] } } });
            let lines = describe(&Plugin::from_manifest(&plugin).unwrap());
            assert_eq!(lines.iter().any(|(label, _)| *label == "requests"), is_unchecked);
        }
    }
}
