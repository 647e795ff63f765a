//! The operator's plugin policy: `plugins.yaml`, with the PluginPolicy object merged into it.
//!
//! Parsing is strict. An unknown field or invalid value is an error that names it, and the current policy remains in
//! effect.

pub mod admission;
mod naming;
pub mod signature;

pub use naming::{InstalledPlugin, Owners, PluginName};

use super::object::{PluginSpec, StageError};
use super::set::FailurePolicy;
use orlop_plugin::{Limits, Manifest, PluginOptions, hinted};
use serde::{Deserialize, Serialize};
use serde_json::Value;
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
    /// The file is valid, but not with the object's spec merged into it. The user must fix one of them.
    #[error("{message}")]
    Object {
        /// The field of the spec, and what is wrong with it.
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
    /// The section `plugins` of the file, and then that of the object. They may call a plugin by different names.
    rules: Vec<BTreeMap<String, Rule>>,
    /// The configuration of plugins that have none in `rules`, by the name in their manifest.
    host_config: BTreeMap<String, Value>,
    owners: Owners,
    ceiling: LimitsSpec,
    user_plugins: bool,
    signatures: SignaturePolicy,
    /// Whether the PluginPolicy object may change it.
    pub allows_object: bool,
}

/// Everything from which a policy is made.
#[derive(Clone, Copy)]
pub struct Parts<'a> {
    /// The text of `plugins.yaml`.
    pub file: &'a str,
    /// The spec of the PluginPolicy object. It is ignored unless the file allows it.
    pub object: Option<&'a Value>,
    /// Configuration from the host, by plugin name. The operator's configuration takes precedence.
    pub host_config: &'a [(String, Value)],
    pub owners: &'a Owners,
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
    config: Option<Value>,
}

impl Rule {
    fn merge(&mut self, later: &Self) {
        self.failure_policy = later.failure_policy.clone().or(self.failure_policy.take());
        self.limits = LimitsSpec {
            memory_bytes: later.limits.memory_bytes.or(self.limits.memory_bytes),
            deadline_milliseconds: later.limits.deadline_milliseconds.or(self.limits.deadline_milliseconds),
        };
        match (&mut self.config, &later.config) {
            (Some(config), Some(later)) => json_patch::merge(config, later),
            (config @ None, later) => config.clone_from(later),
            (Some(_), None) => {}
        }
    }
}

#[derive(Serialize, Deserialize)]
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
    #[serde(default, skip_serializing)]
    plugins: BTreeMap<String, Rule>,
    #[serde(default)]
    signatures: signature::File,
    #[serde(default)]
    precedence: Precedence,
}

/// Whether the file or the object wins. By default the file does, so users with only API access cannot lift its
/// restrictions.
#[derive(Default, Serialize, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Precedence {
    #[default]
    File,
    Object,
}

const fn yes() -> bool {
    true
}

impl File {
    /// Merges the spec of the object into the file. The result has only the object's section `plugins`.
    fn overlaid(&self, spec: &Value) -> Result<Self, serde_json::Error> {
        // In a merge patch, an empty section would delete the restrictions of the file.
        let mut spec = spec.clone();
        orlop_yaml::remove_nulls(&mut spec);

        let mut whole = serde_json::to_value(self)?;
        json_patch::merge(&mut whole, &spec);
        serde_json::from_value(whole)
    }
}

impl PluginPolicy {
    /// Makes the policy from all of its parts.
    ///
    /// # Errors
    /// If the file is invalid, alone or together with the object.
    pub fn new(parts: Parts<'_>) -> Result<Self, PolicyError> {
        let file: File = orlop_yaml::from_str(parts.file)
            .map_err(|e| PolicyError::Syntax { message: hinted(e.to_string()) })?;
        let spec = parts.object.filter(|_| file.precedence == Precedence::Object);
        let overlaid = spec.map(|spec| file.overlaid(spec));
        let mut policy = Self::checked(file, parts.owners)?;

        if let Some(overlaid) = overlaid {
            let invalid = |message| PolicyError::Object { message };
            let overlaid =
                overlaid.map_err(|error| invalid(format!("spec: {}", hinted(error.to_string()))))?;
            let whole = Self::checked(overlaid, parts.owners).map_err(|error| match error {
                PolicyError::Value { path, message } => invalid(format!("spec.{path}: {message}")),
                other => other,
            })?;
            policy = Self { rules: [policy.rules, whole.rules].concat(), allows_object: true, ..whole };
        }

        policy.rules.retain(|rules| !rules.is_empty());
        for (name, config) in parts.host_config {
            policy.default_config(name, config);
        }
        Ok(policy)
    }

    /// Makes a policy from a file alone.
    pub fn parse(yaml: &str) -> Result<Self, PolicyError> {
        Self::new(Parts { file: yaml, object: None, host_config: &[], owners: &Owners::default() })
    }

    fn checked(file: File, owners: &Owners) -> Result<Self, PolicyError> {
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
            admission: file.admission.effective_order(owners),
            disabled_admission: file.admission.disabled,
            user_admission: file.admission.user_plugins,
            rules: vec![file.plugins],
            host_config: BTreeMap::new(),
            owners: owners.clone(),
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
        self.rules == other.rules && self.host_config == other.host_config && self.ceiling == other.ceiling
    }

    /// Whether both policies specify the same for a plugin.
    pub fn has_same_settings(&self, other: &Self, plugin: PluginName<'_>) -> bool {
        self.rule(plugin) == other.rule(plugin) && self.ceiling == other.ceiling
    }

    /// Merges the settings under both names of a plugin.
    fn rule(&self, plugin: PluginName<'_>) -> Rule {
        let mut merged = Rule::default();
        for rules in &self.rules {
            for rule in self.owners.names_of(plugin).filter_map(|name| rules.get(name)) {
                merged.merge(rule);
            }
        }

        merged.config = merged.config.or_else(|| self.host_config.get(plugin.manifest).cloned());
        merged
    }

    /// Resolves a plugin's settings. The object overrides the policy's rule, which overrides the manifest. The policy's
    /// ceiling limits all of them.
    pub fn options(
        &self,
        object: &str,
        manifest: &Manifest,
        builtin: bool,
        limits: LimitsSpec,
        config: Option<&Value>,
    ) -> PluginOptions {
        let rule = self.rule(PluginName { object, manifest: &manifest.name });
        let ruled = rule.limits;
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
        let ruled_config = rule.config.map(|config| without_empty_sections(config, manifest, builtin));
        let config = config.or(ruled_config.as_ref());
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
        let configured = self.rules.iter().flat_map(BTreeMap::keys).map(|name| ("plugins", name.as_str()));
        let signed = self.signatures.names().map(|name| ("signatures.rules", name));
        ordered.chain(disabled).chain(configured).chain(signed)
    }

    /// Sets the configuration of a plugin for which the operator has set none.
    pub fn default_config(&mut self, name: &str, config: &Value) {
        self.host_config.insert(name.to_owned(), config.clone());
    }

    /// Returns the object's failure policy, otherwise the policy's, otherwise `Fail`. If the manifest is known, use
    /// [`Self::effective_failure_policy`].
    pub fn failure_policy(&self, plugin: PluginName<'_>, reported: Option<FailurePolicy>) -> FailurePolicy {
        reported.or_else(|| self.ruled_failure_policy(plugin)).unwrap_or_default()
    }

    /// Returns the spec's failure policy, otherwise this policy's, otherwise the one that the source declares, otherwise
    /// `Ignore` in mode `Warn`, otherwise `Fail`.
    pub fn effective_failure_policy(
        &self,
        object: &str,
        spec: &PluginSpec,
        manifest: &Manifest,
    ) -> FailurePolicy {
        spec.failure_policy()
            .or_else(|| self.ruled_failure_policy(PluginName { object, manifest: &manifest.name }))
            .or_else(|| super::settings::default_failure_policy(spec, manifest))
            .unwrap_or_default()
    }

    fn ruled_failure_policy(&self, plugin: PluginName<'_>) -> Option<FailurePolicy> {
        parse_failure_policy(&self.rule(plugin).failure_policy?)
    }
}

/// Removes null fields, unless a custom plugin accepts them: null may mean something to it.
fn without_empty_sections(config: Value, manifest: &Manifest, builtin: bool) -> Value {
    let mut pruned = config.clone();
    orlop_yaml::remove_nulls(&mut pruned);

    let is_accepted = || orlop_config_schema::check(manifest.config_schema.as_ref(), &config).is_ok();
    if pruned == config || builtin || !is_accepted() { pruned } else { config }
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

    pub(super) fn merged(body: &str, spec: &Value) -> Result<PluginPolicy, PolicyError> {
        let file = format!("apiVersion: orlop.dev/v1\nkind: PluginPolicy\nprecedence: object\n{body}");
        let names = [("pod-security", "pod-security"), ("PodSecurity", "pod-security")];
        let owners = names.into_iter().collect();
        PluginPolicy::new(Parts { file: &file, object: Some(spec), host_config: &[], owners: &owners })
    }

    #[test]
    fn an_empty_section_is_an_absent_one() {
        let none = serde_json::json!({});
        for body in ["admission:\n  disabled:\n  order:", "plugins:\nlimits:\nsignatures:\n  keys:"] {
            assert_eq!(merged(body, &none).unwrap(), merged("", &none).unwrap(), "{body}");
        }

        let strict = "userPlugins: false\nlimits: {deadlineMilliseconds: 5}\nadmission: {order: [Mine]}";
        let empty = serde_json::json!({"userPlugins": null, "limits": null, "admission": {"order": null}});
        assert_eq!(merged(strict, &empty).unwrap(), merged(strict, &none).unwrap());
        assert!(merged("userPlugins:", &none).is_err());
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
