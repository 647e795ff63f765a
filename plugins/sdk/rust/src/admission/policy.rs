//! The settings of an admission plugin that the host applies.

use crate::plugin::compact;
use serde::Serialize;
use serde_json::{Value, json};

/// The settings of an [`Admission`](crate::Admission) plugin that the host applies. A field of the Plugin object replaces
/// each one.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Policy {
    /// The effect of a denial.
    pub mode: Option<Mode>,
    /// What happens if a check of pods rejects the template of a workload.
    pub workloads: Option<Workloads>,
    /// What happens to an update that adds no violation.
    pub existing_violations: Option<ExistingViolations>,
    /// What happens to a request if the plugin fails.
    pub failure_policy: Option<FailurePolicy>,
    /// The only namespaces to check, unless it is empty. A name can contain `*`.
    pub namespaces: &'static [&'static str],
    /// The namespaces that are not checked. A name can contain `*`.
    pub exempt_namespaces: &'static [&'static str],
    /// Selects the namespaces to check by their labels, such as `env=prod`.
    pub namespace_selector: &'static str,
    /// Selects the objects to check by their labels.
    pub object_selector: &'static str,
}

/// The effect of a denial.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Mode {
    /// The request is rejected. This is the default.
    Deny,
    /// The client gets a warning.
    Warn,
}

/// What happens if a check of pods rejects the template of a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Workloads {
    /// The client gets a warning. This is the default.
    Warn,
    /// The workload is rejected.
    Deny,
    /// Templates are not checked.
    Ignore,
}

/// What happens to an update that adds no violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum ExistingViolations {
    /// The update is rejected. This is the default.
    Deny,
    /// The update passes.
    Allow,
}

/// What happens to a request if the plugin fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum FailurePolicy {
    /// The request is rejected. This is the default, except with [`Mode::Warn`].
    Fail,
    /// The request passes with a warning.
    Ignore,
}

impl Policy {
    /// Returns the manifest's `admission.policy`, unless nothing is declared.
    pub(super) fn describe(&self) -> Option<Value> {
        Some(compact(json!(self))).filter(|settings| *settings != json!({}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manifest_has_only_the_declared_settings() {
        assert_eq!(Policy::default().describe(), None);

        let policy = Policy {
            existing_violations: Some(ExistingViolations::Allow),
            exempt_namespaces: &["kube-*"],
            ..Policy::default()
        };
        assert_eq!(
            policy.describe(),
            Some(json!({"existingViolations": "Allow", "exemptNamespaces": ["kube-*"]}))
        );
    }
}
