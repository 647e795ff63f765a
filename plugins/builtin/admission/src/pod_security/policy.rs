//! Parses levels and versions from the labels of a namespace.
//!
//! Source: `api/helpers.go`.

use orlop_pod_security::{Level, Standard, Version};
use orlop_sdk::apimachinery::field::{Path, invalid};
use orlop_sdk::apimachinery::status::Cause;
use serde_json::Value;

pub(crate) const PREFIX: &str = "pod-security.kubernetes.io/";

/// Whether a namespace has this Pod Security label.
pub(crate) fn has_label(labels: &Value, key: &str) -> bool {
    labels.get(format!("{PREFIX}{key}")).is_some()
}

/// The standard for each mode in a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Policy {
    pub(crate) enforce: Standard,
    pub(crate) audit: Standard,
    pub(crate) warn: Standard,
}

impl Policy {
    /// Reads the policy from a namespace's labels, using `defaults` for missing labels. An invalid label selects the
    /// strictest level for `enforce`, and produces no warnings in the other modes.
    pub(crate) fn of(labels: &Value, defaults: Self) -> (Self, Vec<Cause>) {
        let mut faults = Vec::new();
        let mut read = |mode: &str, mut standard: Standard, otherwise: Level| {
            let label = |key: &str| {
                let key = format!("{PREFIX}{key}");
                let text = labels.get(&key).and_then(Value::as_str)?;
                Some((Path::new("metadata").child("labels").key(&key), text))
            };
            if let Some((path, text)) = label(mode) {
                standard.level = Level::parse(text).unwrap_or_else(|why| {
                    faults.push(invalid(&path, text, why));
                    otherwise
                });
            }
            if let Some((path, text)) = label(&format!("{mode}-version")) {
                standard.version = Version::parse(text).unwrap_or_else(|why| {
                    faults.push(invalid(&path, text, why));
                    Version::LATEST
                });
            }
            standard
        };
        let enforce = read("enforce", defaults.enforce, Level::Restricted);
        let audit = read("audit", defaults.audit, Level::Privileged);
        let mut warn = read("warn", defaults.warn, Level::Privileged);
        // A namespace that only sets `enforce` warns of workloads whose pods it will reject.
        if has_label(labels, "enforce") && !has_label(labels, "warn") && enforce.level > warn.level {
            warn.level = enforce.level;
            if !has_label(labels, "warn-version") {
                warn.version = enforce.version;
            }
        }
        (Self { enforce, audit, warn }, faults)
    }

    /// The three modes by name.
    pub(crate) const fn modes(self) -> [(&'static str, Standard); 3] {
        [("enforce", self.enforce), ("audit", self.audit), ("warn", self.warn)]
    }

    /// Whether no mode restricts anything.
    pub(crate) fn is_privileged(self) -> bool {
        self.modes().iter().all(|(_, standard)| standard.level == Level::Privileged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const OPEN: Policy =
        Policy { enforce: Standard::PRIVILEGED, audit: Standard::PRIVILEGED, warn: Standard::PRIVILEGED };

    #[test]
    fn warn_follows_a_stricter_enforce_label_unless_it_is_set() {
        let warn = |labels: &[(&str, &str)]| {
            let labels = labels.iter().map(|(key, value)| (format!("{PREFIX}{key}"), json!(value)));
            Policy::of(&Value::Object(labels.collect()), OPEN).0.warn.to_string()
        };
        assert_eq!(warn(&[("enforce", "restricted"), ("enforce-version", "v1.30")]), "restricted:v1.30");
        assert_eq!(warn(&[("enforce", "baseline"), ("warn-version", "v1.25")]), "baseline:v1.25");
        assert_eq!(warn(&[("enforce", "restricted"), ("warn", "privileged")]), "privileged:latest");
    }

    #[test]
    fn labels_determine_the_policy() {
        let labels = json!({
            "pod-security.kubernetes.io/enforce": "baseline", "pod-security.kubernetes.io/enforce-version": "v1.30",
            "pod-security.kubernetes.io/warn": "restricted"});
        let (policy, faults) = Policy::of(&labels, OPEN);
        assert_eq!(
            (policy.enforce.to_string(), policy.warn.to_string()),
            ("baseline:v1.30".into(), "restricted:latest".into())
        );
        assert_eq!(faults, []);
        assert_eq!(Policy::of(&Value::Null, OPEN).0, OPEN);
        let bad = json!({"pod-security.kubernetes.io/enforce": "strict", "pod-security.kubernetes.io/warn": "loud",
            "pod-security.kubernetes.io/audit-version": "1"});
        let (policy, faults) = Policy::of(&bad, OPEN);
        assert_eq!((policy.enforce.level, policy.warn.level), (Level::Restricted, Level::Privileged));
        let said: Vec<String> = faults.iter().map(|f| format!("{}: {}", f.field, f.message)).collect();
        assert_eq!(
            said,
            [
                "metadata.labels[pod-security.kubernetes.io/enforce]: Invalid value: \"strict\": must be one of privileged, baseline, restricted",
                "metadata.labels[pod-security.kubernetes.io/audit-version]: Invalid value: \"1\": must be \"latest\" or \"v1.x\"",
                "metadata.labels[pod-security.kubernetes.io/warn]: Invalid value: \"loud\": must be one of privileged, baseline, restricted"
            ]
        );
    }
}
