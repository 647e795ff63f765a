//! `plugins.yaml`: the operator's plugin policy.
//!
//! Parsing is strict. An unknown field or invalid value is an error that names it, and the current policy remains in
//! effect.

pub mod admission;
pub mod signature;

use super::object::{PluginSpec, StageError};
use super::set::FailurePolicy;
use orlop_plugin::{Limits, Manifest, PluginOptions, hinted};
use serde::{Deserialize, Serialize};
use signature::SignaturePolicy;
use std::collections::BTreeMap;
use std::time::Duration;

/// The default policy, embedded in the binary.
pub const DEFAULT: &str = include_str!("../../../../policies/plugins.yaml");

/// Limits of built-in plugins, which must handle the largest object that the API accepts. An instance takes only the
/// memory that it uses.
const BUILT_IN_MEMORY: usize = 256 << 20;
const BUILT_IN_DEADLINE: Duration = Duration::from_secs(5);

/// An invalid policy. The user must fix the file.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// The file exists but cannot be read.
    #[error(transparent)]
    File(#[from] orlop_policy_file::ReadError),
    /// The YAML is invalid or has the wrong shape.
    #[error("plugins.yaml cannot be read: {message}")]
    Syntax {
        /// Line and field.
        message: String,
    },
    /// A plugin would not load under the policy.
    #[error("the plugin {plugin} would stop working: {message}")]
    Plugin {
        /// The name of its object.
        plugin: String,
        /// Why it would be refused.
        message: String,
    },
    /// A field has an invalid value.
    #[error("plugins.yaml: {path}: {message}")]
    Value {
        /// The path of the field.
        path: String,
        /// What is wrong with it.
        message: String,
    },
}

/// The policy.
#[derive(Clone, Debug, PartialEq)]
pub struct PluginPolicy {
    /// Enabled admission plugins by name, in their order, including those that are on by default.
    pub admission: Vec<String>,
    disabled_admission: Vec<String>,
    /// Whether unlisted user admission plugins are called too, after the listed ones and ordered by name.
    user_admission: bool,
    rules: BTreeMap<String, Rule>,
    ceiling: LimitsSpec,
    user_plugins: bool,
    signatures: SignaturePolicy,
    /// Whether the PluginPolicy object may change it.
    pub allows_object: bool,
}

/// Limits as they are written in files and objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct LimitsSpec {
    /// Memory of one instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Deadline of one call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deadline_milliseconds: Option<u64>,
}

/// The settings for one plugin.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Rule {
    failure_policy: Option<String>,
    limits: LimitsSpec,
    config: Option<serde_json::Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    #[serde(rename = "apiVersion")]
    api_version: String,
    kind: String,
    #[serde(default)]
    admission: admission::File,
    #[serde(default)]
    limits: LimitsSpec,
    #[serde(default = "yes")]
    user_plugins: bool,
    #[serde(default)]
    plugins: BTreeMap<String, Rule>,
    #[serde(default)]
    signatures: signature::File,
    #[serde(default)]
    precedence: Precedence,
}

/// Whether the file or the object wins. By default the file does, so users with only API access cannot lift its
/// restrictions.
#[derive(Default, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Precedence {
    #[default]
    File,
    Object,
}

/// The spec of the `PluginPolicy` object is invalid. The user must fix the object.
#[derive(Debug, thiserror::Error)]
pub enum OverlayError {
    #[error("spec: {}", hinted(.0.to_string()))]
    Syntax(serde_json::Error),
    #[error("spec.{path}: {message}")]
    Value { path: String, message: String },
    #[error(transparent)]
    File(#[from] PolicyError),
}

const fn yes() -> bool {
    true
}

impl PluginPolicy {
    /// Parses and checks a policy.
    pub fn parse(yaml: &str) -> Result<Self, PolicyError> {
        let file: File =
            orlop_yaml::from_str(yaml).map_err(|e| PolicyError::Syntax { message: hinted(e.to_string()) })?;
        Self::checked(file)
    }

    /// Merges the spec of a `PluginPolicy` object into a valid policy file and validates the result.
    pub fn overlaid(yaml: &str, spec: &serde_json::Value) -> Result<Self, OverlayError> {
        let mut whole =
            orlop_yaml::from_str(yaml).map_err(|e| PolicyError::Syntax { message: e.to_string() })?;
        json_patch::merge(&mut whole, spec);
        let file = serde_json::from_value(whole).map_err(OverlayError::Syntax)?;
        Self::checked(file).map_err(|error| match error {
            PolicyError::Value { path, message } => OverlayError::Value { path, message },
            other => other.into(),
        })
    }

    fn checked(file: File) -> Result<Self, PolicyError> {
        let wrong = |path: &str, message: String| PolicyError::Value { path: path.to_owned(), message };
        if (file.api_version.as_str(), file.kind.as_str()) != ("orlop.dev/v1", "PluginPolicy") {
            return Err(wrong(
                "apiVersion",
                "must be orlop.dev/v1, and kind must be PluginPolicy".to_owned(),
            ));
        }
        for (i, name) in file.admission.order.iter().enumerate() {
            if file.admission.order.iter().take(i).any(|n| n == name) {
                return Err(wrong(&format!("admission.order[{i}]"), format!("{name} is listed twice")));
            }
        }
        for (name, rule) in &file.plugins {
            let path = |field: &str| format!("plugins.{name}.{field}");
            if let Some(policy) = &rule.failure_policy
                && parse_failure_policy(policy).is_none()
            {
                return Err(wrong(
                    &path("failurePolicy"),
                    format!("\"{policy}\" is neither Fail nor Ignore"),
                ));
            }
            if rule.config.as_ref().is_some_and(|c| !c.is_object()) {
                return Err(wrong(&path("config"), "must be an object".to_owned()));
            }
            check_limits(&path("limits"), rule.limits)?;
        }
        check_limits("limits", file.limits)?;
        Ok(Self {
            admission: file.admission.effective_order(),
            disabled_admission: file.admission.disabled,
            user_admission: file.admission.user_plugins,
            rules: file.plugins,
            ceiling: file.limits,
            user_plugins: file.user_plugins,
            allows_object: file.precedence == Precedence::Object,
            signatures: SignaturePolicy::new(file.signatures)?,
        })
    }

    /// Returns the signature policy.
    pub const fn signatures(&self) -> &SignaturePolicy {
        &self.signatures
    }

    /// Checks that the policy allows plugins from this source.
    pub const fn check_origin(&self, spec: &PluginSpec) -> Result<(), StageError> {
        if self.user_plugins || spec.is_builtin() { Ok(()) } else { Err(StageError::UserPluginsDisabled) }
    }

    /// Whether both policies give every plugin the same settings and limits.
    pub fn has_same_rules(&self, other: &Self) -> bool {
        self.rules == other.rules && self.ceiling == other.ceiling
    }

    /// Whether both policies specify the same for the plugin with this name.
    pub fn has_same_settings(&self, other: &Self, name: &str) -> bool {
        self.rules.get(name) == other.rules.get(name) && self.ceiling == other.ceiling
    }

    /// Resolves a plugin's settings. The object overrides the policy's rule, which overrides the manifest. The policy's
    /// ceiling limits all of them.
    pub fn options(
        &self,
        object: &str,
        manifest: &Manifest,
        builtin: bool,
        limits: LimitsSpec,
        config: Option<&serde_json::Value>,
    ) -> PluginOptions {
        let rule = self.rules.get(&manifest.name);
        let ruled = rule.map(|r| r.limits).unwrap_or_default();
        let mut wish = PluginOptions::from_manifest(manifest);
        if builtin {
            wish.limits.memory_bytes = wish.limits.memory_bytes.max(BUILT_IN_MEMORY);
            wish.deadline = wish.deadline.max(BUILT_IN_DEADLINE);
        }
        let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let memory = limits.memory_bytes.or(ruled.memory_bytes).map_or(wish.limits.memory_bytes, size);
        let deadline = limits
            .deadline_milliseconds
            .or(ruled.deadline_milliseconds)
            .map_or(wish.deadline, Duration::from_millis);
        let memory = self.ceiling.memory_bytes.map_or(memory, |limit| memory.min(size(limit)));
        let deadline = self
            .ceiling
            .deadline_milliseconds
            .map_or(deadline, |limit| deadline.min(Duration::from_millis(limit)));
        let config = config.or_else(|| rule.and_then(|r| r.config.as_ref()));
        PluginOptions {
            name: object.to_owned(),
            config: config.and_then(|c| serde_json::to_vec(c).ok()).unwrap_or_else(|| b"{}".to_vec()),
            limits: Limits { memory_bytes: memory, ..wish.limits },
            deadline,
        }
    }

    /// Returns the plugin names in the policy, each with its path.
    pub fn names(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let ordered = self.admission.iter().map(|name| ("admission.order", name.as_str()));
        let disabled = self.disabled_admission.iter().map(|name| ("admission.disabled", name.as_str()));
        ordered.chain(disabled).chain(self.rules.keys().map(|name| ("plugins", name.as_str())))
    }

    /// Sets a plugin's configuration unless the file has one.
    pub fn default_config(&mut self, name: &str, config: &serde_json::Value) {
        self.rules.entry(name.to_owned()).or_default().config.get_or_insert_with(|| config.clone());
    }

    /// Returns the object's failure policy, otherwise the policy's, otherwise `Fail`.
    pub fn failure_policy(&self, name: &str, reported: Option<FailurePolicy>) -> FailurePolicy {
        let ruled =
            || self.rules.get(name).and_then(|r| r.failure_policy.as_deref()).and_then(parse_failure_policy);
        reported.or_else(ruled).unwrap_or_default()
    }
}

pub fn is_same(a: &PluginOptions, b: &PluginOptions) -> bool {
    a.config == b.config && a.limits == b.limits && a.deadline == b.deadline
}

/// `Fail` or `Ignore`.
pub fn parse_failure_policy(text: &str) -> Option<FailurePolicy> {
    match text {
        "Fail" => Some(FailurePolicy::Fail),
        "Ignore" => Some(FailurePolicy::Ignore),
        _ => None,
    }
}

/// Validates the ranges of limits in files and objects.
pub(crate) fn check_limits(path: &str, limits: LimitsSpec) -> Result<(), PolicyError> {
    let errors = [
        ("memoryBytes", limits.memory_bytes, 128 << 10, 4 << 30),
        ("deadlineMilliseconds", limits.deadline_milliseconds, 1, 60_000),
    ];
    for (name, value, least, limit) in errors {
        if let Some(value) = value.filter(|v| !(least..=limit).contains(v)) {
            let message = format!("{value} is not between {least} and {limit}");
            return Err(PolicyError::Value { path: format!("{path}.{name}"), message });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_allows_user_plugins() {
        assert!(PluginPolicy::parse(DEFAULT).unwrap().user_plugins);
    }

    #[test]
    fn errors_name_the_field() {
        let head = "apiVersion: orlop.dev/v1\nkind: PluginPolicy\n";
        for (body, violation) in [
            ("admision: {}", "unknown field `admision`"),
            ("admission: {order: [A, B, A]}", "admission.order[2]: A is listed twice"),
            (
                "plugins: {X: {failurePolicy: Maybe}}",
                "plugins.X.failurePolicy: \"Maybe\" is neither Fail nor Ignore",
            ),
            ("plugins: {X: {limits: {memoryBytes: 1}}}", "plugins.X.limits.memoryBytes: 1 is not between"),
            ("limits: {deadlineMilliseconds: 0}", "limits.deadlineMilliseconds: 0 is not between"),
        ] {
            let error = PluginPolicy::parse(&format!("{head}{body}")).unwrap_err().to_string();
            assert!(error.contains(violation), "{error} / {violation}");
        }
        assert!(PluginPolicy::parse("kind: PluginPolicy\napiVersion: v1").is_err());
        assert!(PluginPolicy::parse("").is_err());
    }
}
