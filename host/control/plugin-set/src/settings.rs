//! The settings of an admission plugin: each is the field of its spec, otherwise what its source declares in
//! `admission.policy`, otherwise the default.
//!
//! The operator's plugin policy also has a say in the failure policy; see [`PluginPolicy::effective_failure_policy`].

mod namespaces;

pub use namespaces::NamespacePatterns;
pub use orlop_plugin::manifest::policy::label_selector;

use crate::object::{PluginSpec, SpecError};
use crate::policy::PluginPolicy;
use crate::selection::Selection;
use crate::set::{ActivePlugin, FailurePolicy};
use orlop_client::Confinement;
use orlop_plugin::manifest::policy::{self, DeclaredPolicy, ExistingViolations, Mode, Workloads};
use orlop_plugin::{Kind, Manifest};
use serde_json::Value;

/// The effective settings. The default checks everything, and denies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicySettings {
    pub mode: Mode,
    pub workloads: Workloads,
    pub existing_violations: ExistingViolations,
    /// A `LabelSelector`.
    pub namespace_selector: Option<Value>,
    /// A `LabelSelector`.
    pub object_selector: Option<Value>,
    /// The namespaces that are checked, apart from the confinement to `spec.namespaces`.
    pub namespaces: NamespacePatterns,
}

impl PolicySettings {
    /// `config` is the JSON that the plugin gets. One that [`check_config`] refuses exempts nothing.
    #[must_use]
    pub fn new(spec: &PluginSpec, manifest: &Manifest, config: &[u8]) -> Self {
        let Some(declared) = declared(manifest) else { return Self::from_spec(spec) };

        let selector = |given: &Option<Value>, declared: &Option<String>| {
            given.clone().or_else(|| label_selector(declared.as_ref()?).ok())
        };
        let included = declared.namespaces.clone().filter(|_| spec.namespaces.is_none());
        let exempt = spec.exempt_namespaces.clone().or_else(|| declared_exemptions(manifest, config).ok());

        Self {
            mode: spec.mode.or(declared.mode).unwrap_or_default(),
            workloads: spec.workloads.or(declared.workloads).unwrap_or_default(),
            existing_violations: spec
                .existing_violations
                .or(declared.existing_violations)
                .unwrap_or_default(),
            namespace_selector: selector(&spec.namespace_selector, &declared.namespace_selector),
            object_selector: selector(&spec.object_selector, &declared.object_selector),
            namespaces: NamespacePatterns {
                included: included.unwrap_or_default(),
                exempt: exempt.unwrap_or_default(),
            },
        }
    }

    /// Returns the settings of a plugin that declares none.
    pub(crate) fn from_spec(spec: &PluginSpec) -> Self {
        Self {
            mode: spec.mode.unwrap_or_default(),
            workloads: spec.workloads.unwrap_or_default(),
            existing_violations: spec.existing_violations.unwrap_or_default(),
            namespace_selector: spec.namespace_selector.clone(),
            object_selector: spec.object_selector.clone(),
            namespaces: NamespacePatterns {
                included: Vec::new(),
                exempt: spec.exempt_namespaces.clone().unwrap_or_default(),
            },
        }
    }
}

impl ActivePlugin {
    /// Merges its spec and its source. This parses its configuration, so keep the result.
    pub fn policy_settings(&self) -> PolicySettings {
        PolicySettings::new(&self.facts.spec, self.manifest(), &self.options.config)
    }

    /// Returns the requests that it checks, within the namespaces to which it is confined.
    pub fn selection(&self) -> Selection {
        // Staging has refused malformed selectors.
        let mut selection = Selection::of(&self.facts.spec, &self.policy_settings()).unwrap_or_default();
        selection.confinement = Confinement::new(self.namespaces());
        selection
    }

    /// Returns the failure policy that it gets if it is staged under `policy`.
    pub fn failure_policy_under(&self, policy: &PluginPolicy) -> FailurePolicy {
        policy.effective_failure_policy(&self.object, &self.facts.spec, self.manifest())
    }
}

fn declared(manifest: &Manifest) -> Option<&DeclaredPolicy> {
    Some(&manifest.admission.as_ref()?.policy)
}

/// Returns the failure policy that the source or the mode implies.
pub(crate) fn default_failure_policy(spec: &PluginSpec, manifest: &Manifest) -> Option<FailurePolicy> {
    let declared = declared(manifest)?;
    match declared.failure_policy {
        Some(policy::FailurePolicy::Fail) => Some(FailurePolicy::Fail),
        Some(policy::FailurePolicy::Ignore) => Some(FailurePolicy::Ignore),
        None => (spec.mode.or(declared.mode) == Some(Mode::Warn)).then_some(FailurePolicy::Ignore),
    }
}

fn declared_exemptions(manifest: &Manifest, config: &[u8]) -> Result<Vec<String>, SpecError> {
    let Some(declared) = declared(manifest) else { return Ok(Vec::new()) };
    let Some(field) = &declared.exempt_namespaces_from else { return Ok(declared.exempt_namespaces.clone()) };
    let invalid = |message| SpecError::Field { path: "config", message };

    let config: Value = match config {
        [] => Value::Null,
        json => serde_json::from_slice(json).map_err(|error| invalid(format!("invalid JSON: {error}")))?,
    };
    let configured = config.get(field).filter(|value| !value.is_null());
    let patterns = configured.or_else(|| declared.default_exemptions(manifest.config_schema.as_ref()));

    policy::parse_patterns(patterns.unwrap_or(&Value::Null))
        .map_err(|error| invalid(format!("{field}: {error}")))
}

/// Checks the field of the configuration that `exemptNamespacesFrom` names.
///
/// # Errors
/// An error of `spec.config`, if the field is not a list of names and patterns.
pub fn check_config(manifest: &Manifest, config: &[u8]) -> Result<(), SpecError> {
    declared_exemptions(manifest, config).map(drop)
}

/// Checks that a plugin of this kind can have the settings in its spec.
///
/// # Errors
/// For the first setting that would have no effect.
pub fn check_applicable(spec: &PluginSpec, kind: Kind) -> Result<(), SpecError> {
    let is_admission = kind == Kind::Admission;
    let refuse =
        |path, plugins| Err(SpecError::Field { path, message: format!("may only be set for {plugins}") });

    // Kubernetes' own checks are not policies: the cluster depends on their denials.
    for (path, is_set) in [
        ("mode", spec.mode.is_some()),
        ("workloads", spec.workloads.is_some()),
        ("existingViolations", spec.existing_violations.is_some()),
    ] {
        if is_set && (!is_admission || spec.is_builtin()) {
            return refuse(path, "custom admission plugins");
        }
    }

    let selects_by_label =
        !Selection::new(spec.namespace_selector.as_ref(), spec.object_selector.as_ref())?.is_everything();
    for (path, is_set) in [
        ("audit", spec.audit.is_some()),
        ("exemptNamespaces", spec.exempt_namespaces.is_some()),
        ("objectSelector", selects_by_label && spec.object_selector.is_some()),
        ("namespaceSelector", selects_by_label),
    ] {
        if is_set && !is_admission {
            return refuse(path, "admission plugins");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
