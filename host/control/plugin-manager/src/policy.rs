//! `plugins.yaml`: what the operator says about plugins.
//!
//! Strict: an unknown field or an impossible value is an error that names it, and the policy in force stays.

pub(crate) mod admission;
pub(crate) mod signature;
pub(crate) mod sources;

use super::set::FailurePolicy;
use orlop_plugin::{Limits, Manifest, PluginOptions, hinted};
use serde::{Deserialize, Serialize};
use signature::SignaturePolicy;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The policy that the program carries.
pub(crate) const DEFAULT: &str = include_str!("../../../../policies/plugins.yaml");

/// Limits of built-in plugins, which must handle the largest object that the API accepts. An instance takes only the
/// memory that it uses.
const BUILT_IN_MEMORY: usize = 256 << 20;
const BUILT_IN_DEADLINE: Duration = Duration::from_secs(5);

/// Why a policy is not taken. The user must repair the file.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// The file is there and cannot be read.
    #[error("cannot read {}", path.display())]
    File {
        /// Its path.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// No YAML, or not of the expected shape.
    #[error("plugins.yaml cannot be read: {message}")]
    Syntax {
        /// Line and field.
        message: String,
    },
    /// A value makes no sense.
    #[error("plugins.yaml: {path}: {message}")]
    Value {
        /// Where.
        path: String,
        /// What.
        message: String,
    },
}

/// The policy.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PluginPolicy {
    /// Enabled admission plugins by name, in their order, including those that are on by default.
    pub(crate) admission: Vec<String>,
    disabled_admission: Vec<String>,
    /// Whether admission plugins that users install are asked too, after those listed, in the order of their names.
    user_admission: bool,
    rules: BTreeMap<String, Rule>,
    ceiling: LimitsSpec,
    user_plugins: bool,
    signatures: SignaturePolicy,
    /// Whether the PluginPolicy object may change it.
    yields: bool,
}

/// Limits as files and objects spell them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct LimitsSpec {
    /// Memory of one instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) memory_bytes: Option<u64>,
    /// Deadline of one call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deadline_milliseconds: Option<u64>,
}

/// About one plugin by name.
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

/// Who wins. A file that does not say keeps what it forbids from all who have only the API.
#[derive(Default, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Precedence {
    #[default]
    File,
    Object,
}

const fn yes() -> bool {
    true
}

impl PluginPolicy {
    /// Parses and checks a policy.
    pub(crate) fn parse(yaml: &str) -> Result<Self, PolicyError> {
        let file: File =
            orlop_yaml::from_str(yaml).map_err(|e| PolicyError::Syntax { message: hinted(e.to_string()) })?;
        Self::checked(file)
    }

    /// The policy of a good file with the spec of an object merged into it, or what is wrong with that spec.
    fn overlaid(yaml: &str, spec: &serde_json::Value) -> Result<Self, String> {
        let mut whole = orlop_yaml::from_str(yaml).map_err(|e| e.to_string())?;
        json_patch::merge(&mut whole, spec);
        let file = serde_json::from_value(whole).map_err(|e| format!("spec: {}", hinted(e.to_string())))?;
        Self::checked(file).map_err(|error| match error {
            PolicyError::Value { path, message } => format!("spec.{path}: {message}"),
            other => other.to_string(),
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
                return Err(wrong(&format!("admission.order[{i}]"), format!("{name} is there twice")));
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
            yields: file.precedence == Precedence::Object,
            signatures: SignaturePolicy::new(file.signatures)?,
        })
    }

    /// Who must have signed what.
    pub(crate) const fn signatures(&self) -> &SignaturePolicy {
        &self.signatures
    }

    /// Whether `Plugin` objects may bring code of their own.
    pub(crate) const fn allows_user_plugins(&self) -> bool {
        self.user_plugins
    }

    /// How a plugin is run: the object's wish before the policy's rule before the manifest's wish, and
    /// nothing above the policy's ceiling.
    pub(crate) fn options(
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
        let memory = self.ceiling.memory_bytes.map_or(memory, |most| memory.min(size(most)));
        let deadline = self
            .ceiling
            .deadline_milliseconds
            .map_or(deadline, |most| deadline.min(Duration::from_millis(most)));
        let config = config.or_else(|| rule.and_then(|r| r.config.as_ref()));
        PluginOptions {
            name: object.to_owned(),
            config: config.and_then(|c| serde_json::to_vec(c).ok()).unwrap_or_else(|| b"{}".to_vec()),
            limits: Limits { memory_bytes: memory, ..wish.limits },
            deadline,
        }
    }

    /// The names of plugins, each with its place.
    pub(crate) fn names(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let ordered = self.admission.iter().map(|name| ("admission.order", name.as_str()));
        let disabled = self.disabled_admission.iter().map(|name| ("admission.disabled", name.as_str()));
        ordered.chain(disabled).chain(self.rules.keys().map(|name| ("plugins", name.as_str())))
    }

    /// Gives a plugin a configuration where the file gives it none.
    pub(crate) fn default_config(&mut self, name: &str, config: &serde_json::Value) {
        self.rules.entry(name.to_owned()).or_default().config.get_or_insert_with(|| config.clone());
    }

    /// The object's word, then the policy's, then `Fail`.
    pub(crate) fn failure_policy(&self, name: &str, said: Option<FailurePolicy>) -> FailurePolicy {
        let ruled =
            || self.rules.get(name).and_then(|r| r.failure_policy.as_deref()).and_then(parse_failure_policy);
        said.or_else(ruled).unwrap_or_default()
    }
}

/// `Fail` or `Ignore`.
pub(crate) fn parse_failure_policy(text: &str) -> Option<FailurePolicy> {
    match text {
        "Fail" => Some(FailurePolicy::Fail),
        "Ignore" => Some(FailurePolicy::Ignore),
        _ => None,
    }
}

/// Ranges of limits, for files and objects.
pub(crate) fn check_limits(path: &str, limits: LimitsSpec) -> Result<(), PolicyError> {
    let faults = [
        ("memoryBytes", limits.memory_bytes, 128 << 10, 4 << 30),
        ("deadlineMilliseconds", limits.deadline_milliseconds, 1, 60_000),
    ];
    for (name, value, least, most) in faults {
        if let Some(value) = value.filter(|v| !(least..=most).contains(v)) {
            let message = format!("{value} is not within {least} to {most}");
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
        assert!(PluginPolicy::parse(DEFAULT).unwrap().allows_user_plugins());
    }

    #[test]
    fn faults_are_named() {
        let head = "apiVersion: orlop.dev/v1\nkind: PluginPolicy\n";
        for (body, fault) in [
            ("admision: {}", "unknown field `admision`"),
            ("admission: {order: [A, B, A]}", "admission.order[2]: A is there twice"),
            (
                "plugins: {X: {failurePolicy: Maybe}}",
                "plugins.X.failurePolicy: \"Maybe\" is neither Fail nor Ignore",
            ),
            ("plugins: {X: {limits: {memoryBytes: 1}}}", "plugins.X.limits.memoryBytes: 1 is not within"),
            ("limits: {deadlineMilliseconds: 0}", "limits.deadlineMilliseconds: 0 is not within"),
        ] {
            let error = PluginPolicy::parse(&format!("{head}{body}")).unwrap_err().to_string();
            assert!(error.contains(fault), "{error} / {fault}");
        }
        assert!(PluginPolicy::parse("kind: PluginPolicy\napiVersion: v1").is_err());
        assert!(PluginPolicy::parse("").is_err());
    }
}
