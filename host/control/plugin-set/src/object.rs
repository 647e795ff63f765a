//! The `Plugin` object and the module that it refers to.
//!
//! Every change of `spec` that affects what runs creates an immutable `PluginRevision` (`orlop.dev/v1`, cluster-scoped,
//! named `<plugin>-<number>`, owned by the `Plugin`). `status.activeRevision` is the number of the active one.
//! `spec.revisionHistoryLimit` (default 10) is the number of unused revisions to keep.
//!
//! To roll back, set `spec.revision: <number>`. That `PluginRevision` becomes active immediately, without shadow or
//! canary, with its recorded module, configuration, limits, grants and failure policy, regardless of the rest of the
//! spec, except that `spec.namespaces` still restricts it.
//! `spec.revision: null` (or 0) returns to the spec; see also [`controls`]. An unknown number is refused with the reason
//! `RevisionNotFound`, and the active revision keeps running.

pub mod controls;
mod embedded;
mod module;
mod program;
mod source;

use super::access::Denied;
use super::chunks::ChunkError;
use super::crds::CrdError;
use super::interpreter::{self, InterpreterError};
use super::policy::signature::SignatureError;
use super::policy::{LimitsSpec, check_limits, parse_failure_policy};
use super::replacement::NameConflict;
use super::rollout::{Rollout, RolloutError};
use super::selection::Selection;
use super::set::FailurePolicy;
use super::trial::TrialError;
pub use embedded::EmbeddedModule;
pub use module::Module;
use orlop_apimachinery::{ErrorChain, Gvr, Object, names};
use orlop_config_schema::ConfigError;
use orlop_gateway::Endpoint;
use orlop_plugin::manifest::Permission;
use orlop_plugin::manifest::policy::{ExistingViolations, Mode, Workloads, check_patterns};
use orlop_plugin::{Digest, PluginError, hinted};
use orlop_plugin_api::ConditionReason;
use orlop_plugin_api::annotations::{MODULE, SKIP_TRIAL};
pub use orlop_plugin_api::{AuditSpec, FinalizerPolicy};
pub use program::Program;
use serde::{Deserialize, Serialize};
use serde_json::Value;
pub use source::{FetchError, Fetched, embed_module, pack, read_module};
pub use source::{MAX_MODULE, ModuleError, SIGNATURE, Source, unpack, unpack_text};
use std::collections::{BTreeMap, BTreeSet};

/// The plugins embedded in the binary, as object name and module.
pub type Builtins = &'static [(&'static str, EmbeddedModule)];

/// The default of `spec.revisionHistoryLimit`.
const HISTORY: u64 = 10;
const MAX_NAMESPACES: usize = 256;

/// An invalid `Plugin` spec, detected before the module is read. The user must fix the object.
#[derive(Debug, thiserror::Error)]
pub enum SpecError {
    /// A field is unknown or has the wrong type.
    #[error("spec: {message}")]
    Syntax {
        /// The parser's message.
        message: String,
    },
    /// A field has an invalid value.
    #[error("spec.{path}: {message}")]
    Field {
        /// The path of the field.
        path: &'static str,
        /// What is wrong with it.
        message: String,
    },
    /// A limit is out of range.
    #[error(transparent)]
    Limit(#[from] super::policy::PolicyError),
}

/// Why a revision could not be staged.
#[derive(Debug, thiserror::Error)]
pub enum StageError {
    /// The spec is invalid.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// The module could not be fetched.
    #[error("the module cannot be fetched: {}", ErrorChain(.0))]
    Fetch(FetchError),
    /// The module does not have the digest that the object specifies.
    #[error("the module has digest {found}, but spec.digest requires {wanted}")]
    Digest {
        /// The module's digest.
        found: Digest,
        /// The digest in the spec.
        wanted: String,
    },
    /// The module is not signed as the policy requires.
    #[error(transparent)]
    Signature(#[from] SignatureError),
    /// The plugin's user lacks a permission that it needs.
    #[error(
        "the plugin reads {} of API group \"{}\", which system:plugin:{object} may not {verb}{}",
        .watched.gvr.resource,
        .watched.gvr.group,
        .denied.advice(.object, .watched)
    )]
    Forbidden { object: String, verb: &'static str, watched: Box<crate::access::Watched>, denied: Denied },
    /// See the manager's `Prerequisites`.
    #[error("{0}")]
    Prerequisite(String),
    /// The active revision stays recorded, so that it returns when the kind is enabled again.
    #[error("{kind} plugins are not enabled in this installation (enabled kinds: {enabled})")]
    KindNotEnabled { kind: &'static str, enabled: String },
    #[error("this installation does not run the built-in plugin \"{0}\"")]
    BuiltinNotEnabled(String),
    /// The cluster contradicts a new module. Correcting a CRD can end that.
    #[error(transparent)]
    Declaration(Box<crate::declarations::Mismatch>),
    /// A confined plugin reads a resource that could be cluster-scoped. A running revision keeps running.
    #[error(
        "the API does not serve {0}, so it is unknown whether spec.namespaces applies to it; install the \
         CustomResourceDefinition, or correct the manifest"
    )]
    UnknownScope(Box<Gvr>),
    /// A CRD of the module cannot be installed.
    #[error(transparent)]
    Crd(#[from] CrdError),
    /// The update drops a finalizer that objects have, or may have, and `spec.strandedFinalizers` does not name it.
    #[error("{0}")]
    StrandedFinalizers(String),
    /// The permissions could not be checked. That is no denial, so a running revision keeps running.
    #[error("cannot check the plugin's permissions: {0}")]
    Review(Box<orlop_client::ApiError>),
    /// `spec.revision` names a revision that does not exist or belongs to another plugin.
    #[error("spec.revision: there is no PluginRevision \"{name}\" that belongs to this plugin")]
    RevisionNotFound {
        /// The name of the PluginRevision.
        name: String,
    },
    /// The revision cannot be rolled out with shadow or canary.
    #[error(transparent)]
    Rollout(#[from] RolloutError),
    /// `waiver` is the value of [`SKIP_TRIAL`] for this revision.
    #[error(
        "{failures}; to activate it anyway, apply it with --skip-trial, or annotate the Plugin with {}={waiver}",
        SKIP_TRIAL
    )]
    TrialFailed { failures: String, waiver: String },
    #[error(
        "cannot try the new revision: {}; this is retried, or apply it with --skip-trial",
        ErrorChain(.0)
    )]
    TrialIncomplete(TrialError),
    /// The plugin policy forbids user plugins.
    #[error("the plugin policy allows built-in plugins only (userPlugins: false)")]
    UserPluginsDisabled,
    /// Another plugin has its name, which may become free later.
    #[error(
        "the {what} {name} is taken by the plugin \"{object}\"; to replace it, name the object \"{object}\""
    )]
    NameTaken {
        /// The kind of name.
        what: &'static str,
        /// The name.
        name: String,
        /// The plugin that has it.
        object: String,
    },
    /// The object's name is the name in another plugin's manifest, so profiles and policies cannot tell them apart.
    #[error(
        "the object name {name} is taken by the plugin \"{object}\", which has it in its manifest; apply this \
         plugin under another name"
    )]
    ObjectNameTaken { name: String, object: String },
    /// The object has the name of a built-in plugin, for which the module is not a replacement.
    #[error(transparent)]
    NameConflict(#[from] NameConflict),
    /// The code of a program declares something else than its manifest.
    #[error(
        "spec.source.program.manifest does not match the code: {differences}; change the source file instead, \
         and generate the object again with `orlop plugin apply --grant {path} --dry-run -o yaml`"
    )]
    ManifestMismatch { path: String, differences: String },
    /// The code is refused.
    #[error(transparent)]
    Plugin(#[from] PluginError),
}

impl StageError {
    /// The reason in conditions and metrics.
    pub fn reason(&self) -> ConditionReason {
        match self {
            Self::Spec(_) => ConditionReason::InvalidSpec,
            Self::Fetch(
                FetchError::Chunks(ChunkError::Missing(_))
                | FetchError::Interpreter(InterpreterError::Missing(_)),
            ) => ConditionReason::ChunkMissing,
            Self::Fetch(FetchError::Interpreter(InterpreterError::Unavailable { .. })) => {
                ConditionReason::InterpreterUnavailable
            }
            Self::Fetch(_) => ConditionReason::FetchFailed,
            Self::Digest { .. } => ConditionReason::DigestMismatch,
            Self::Signature(_) => ConditionReason::SignatureRefused,
            Self::Forbidden { .. } | Self::Prerequisite(_) => ConditionReason::Forbidden,
            Self::KindNotEnabled { .. } | Self::BuiltinNotEnabled(_) => ConditionReason::NotEnabled,
            Self::UnknownScope(_) => ConditionReason::NotServed,
            Self::Declaration(_) => ConditionReason::InvalidDeclaration,
            Self::Crd(error) if error.is_forbidden() => ConditionReason::Forbidden,
            Self::Crd(_) => ConditionReason::InstallFailed,
            Self::StrandedFinalizers(_) => ConditionReason::StrandedFinalizers,
            Self::Review(_) => ConditionReason::ReviewFailed,
            Self::RevisionNotFound { .. } => ConditionReason::RevisionNotFound,
            Self::Rollout(_) => ConditionReason::RolloutImpossible,
            Self::TrialFailed { .. } => ConditionReason::TrialFailed,
            Self::TrialIncomplete(_) => ConditionReason::TrialIncomplete,
            Self::UserPluginsDisabled | Self::NameTaken { .. } | Self::ObjectNameTaken { .. } => {
                ConditionReason::NotAllowed
            }
            Self::NameConflict(_) => ConditionReason::NameConflict,
            Self::ManifestMismatch { .. } => ConditionReason::ManifestMismatch,
            Self::Plugin(error) => error.reason().into(),
        }
    }

    /// Whether the operator forbids the plugin, so that its active revision must stop too.
    pub const fn is_ban(&self) -> bool {
        matches!(self, Self::UserPluginsDisabled | Self::Signature(_)) || self.lacks_permission()
    }

    /// Whether the plugin, or its host, lacks a permission.
    pub const fn lacks_permission(&self) -> bool {
        matches!(self, Self::Forbidden { .. } | Self::Prerequisite(_))
    }

    /// Whether the RBAC objects that `orlop plugin grant` writes for `orlop attach` are insufficient.
    pub const fn lacks_roles(&self) -> bool {
        match self {
            Self::Prerequisite(_) => true,
            Self::Crd(error) => error.is_host_forbidden(),
            _ => false,
        }
    }

    /// Whether the module was built for a world that this release no longer runs.
    pub const fn is_retired(&self) -> bool {
        matches!(self, Self::Plugin(PluginError::Retired(_)))
    }

    /// Whether the module's schema or its `init` has refused the configuration.
    pub fn refuses_config(&self) -> bool {
        matches!(
            self,
            Self::Spec(SpecError::Field { path: "config", .. })
                | Self::Plugin(PluginError::Refused { stage: "init", .. })
        )
    }

    /// Whether a retry may succeed without a change to the object.
    pub const fn is_retryable(&self) -> bool {
        matches!(
            self,
            Self::Fetch(_)
                | Self::Forbidden { .. }
                | Self::Prerequisite(_)
                | Self::UnknownScope(_)
                | Self::Declaration(_)
                | Self::Crd(_)
                | Self::StrandedFinalizers(_)
                | Self::Review(_)
                | Self::TrialIncomplete(_)
                | Self::RevisionNotFound { .. }
                | Self::Rollout(RolloutError::SecondPlanner { .. })
        )
    }
}

impl From<ConfigError> for StageError {
    fn from(error: ConfigError) -> Self {
        match error {
            ConfigError::Schema(_) => PluginError::Incompatible { message: error.to_string() }.into(),
            ConfigError::Config { message } => SpecError::Field { path: "config", message }.into(),
        }
    }
}

/// `spec`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PluginSpec {
    pub source: Source,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub digest: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure_policy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<Value>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub world: String,
    /// Its permissions, limited to those that its manifest requests; see [`super::access`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grants: Option<Vec<Permission>>,
    /// The namespaces to which a controller or an admission plugin is confined.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<BTreeSet<String>>,
    /// Enables the continuous audit by an admission plugin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit: Option<AuditSpec>,
    /// See [`super::policy::signature`].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub signature: String,
    /// See [`Selection`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_selector: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object_selector: Option<Value>,
    /// This field and the next three replace what an admission plugin declares; see [`super::settings`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workloads: Option<Workloads>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub existing_violations: Option<ExistingViolations>,
    /// Names, with `*` anywhere. An empty list removes the declared exemptions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exempt_namespaces: Option<Vec<String>>,
    /// The endpoints that the plugin may call.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<Endpoint>,
    /// How a change is rolled out. By default it takes effect immediately.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
    /// Keeps a new revision in shadow; see [`controls`].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub shadow_digest: String,
    /// Pins a `PluginRevision`; see the module documentation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision_history_limit: Option<u64>,
    /// By the name of the finalizer.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stranded_finalizers: BTreeMap<String, FinalizerPolicy>,
}

impl PluginSpec {
    /// Returns the default spec of a built-in plugin.
    pub fn builtin(name: &str) -> Self {
        Self { source: Source { builtin: Some(name.to_owned()), ..Source::default() }, ..Self::default() }
    }

    /// Parses and validates the spec of an object. Its `rollout` includes a pause or a promotion; see [`controls`].
    ///
    /// # Errors
    /// See [`SpecError`].
    pub fn of(object: &Object) -> Result<Self, SpecError> {
        let spec = object.value_at("spec");
        let syntax = |e: serde_json::Error| SpecError::Syntax { message: hinted(e.to_string()) };
        let mut spec: Self =
            if spec.is_null() { Self::default() } else { serde_json::from_value(spec).map_err(syntax)? };

        if spec.source.inline.as_ref().is_some_and(String::is_empty)
            && let Some(module) = object.annotation(MODULE)
        {
            spec.source.inline = Some(module);
        }
        if let Some(program) = &mut spec.source.program
            && let Some(digest) = interpreter::name::recorded_build(object, &program.interpreter)
        {
            program.interpreter = digest;
        }

        // The namespaces also restrict a pinned revision.
        if spec.is_enabled() {
            check_namespaces(spec.namespaces.as_ref())?;
        }

        // Disabling and pinning repair a plugin, so an invalid value that they leave unused must not prevent them.
        if !spec.is_enabled() || spec.pinned().is_some() {
            spec.rollout = spec.rollout.filter(|rollout| rollout.check().is_ok());
            return Ok(spec);
        }

        spec.check()?;
        if spec.source.inline.as_ref().is_some_and(String::is_empty) {
            let message =
                format!("inline is empty, and the object has no annotation {MODULE} with the module");
            return Err(SpecError::Field { path: "source", message });
        }

        controls::apply(&mut spec, object);
        Ok(spec)
    }

    pub fn check(&self) -> Result<(), SpecError> {
        let field = |path, message: &str| Err(SpecError::Field { path, message: message.to_owned() });
        self.source.check()?;
        check_namespaces(self.namespaces.as_ref())?;
        check_exempt_namespaces(self.exempt_namespaces.as_deref().unwrap_or_default())?;
        self.selection()?;
        if self.audit.as_ref().and_then(|audit| audit.interval_seconds).is_some_and(|seconds| seconds < 10) {
            return field("audit.intervalSeconds", "must be at least 10");
        }
        Endpoint::check_all(&self.endpoints).map_err(|error| SpecError::Field {
            path: "endpoints",
            message: ErrorChain(&error).to_string(),
        })?;
        if self.config.as_ref().is_some_and(|c| !c.is_object()) {
            return field("config", "must be an object");
        }
        if self.failure_policy.as_deref().is_some_and(|p| parse_failure_policy(p).is_none()) {
            return field("failurePolicy", "must be Fail or Ignore");
        }
        check_limits("spec.limits", self.limits()?)?;
        self.rollout.as_ref().map_or(Ok(()), Rollout::check)
    }

    /// Returns what the spec alone selects. A policy's source can declare more; see [`Selection::of`].
    ///
    /// # Errors
    /// Fails if a selector is malformed.
    pub fn selection(&self) -> Result<Selection, SpecError> {
        Selection::from_spec(self)
    }

    /// Returns the pinned revision, if any.
    pub fn pinned(&self) -> Option<u64> {
        self.revision.filter(|n| *n > 0)
    }

    /// `revisionHistoryLimit`, or its default.
    pub fn history(&self) -> usize {
        usize::try_from(self.revision_history_limit.unwrap_or(HISTORY)).unwrap_or(usize::MAX)
    }

    /// Returns the fields that determine what runs, without those that control how it is rolled out.
    pub fn content(&self) -> Self {
        Self {
            rollout: None,
            shadow_digest: String::new(),
            revision_history_limit: None,
            stranded_finalizers: BTreeMap::new(),
            enabled: None,
            ..self.clone()
        }
    }

    /// `limits`, typed.
    pub fn limits(&self) -> Result<LimitsSpec, SpecError> {
        let Some(limits) = &self.limits else { return Ok(LimitsSpec::default()) };
        serde_json::from_value(limits.clone())
            .map_err(|e| SpecError::Syntax { message: format!("limits: {e}") })
    }

    /// `failurePolicy`, typed.
    pub fn failure_policy(&self) -> Option<FailurePolicy> {
        self.failure_policy.as_deref().and_then(parse_failure_policy)
    }

    pub fn is_enabled(&self) -> bool {
        self.enabled != Some(false)
    }

    /// Whether the module is embedded in this binary.
    pub const fn is_builtin(&self) -> bool {
        self.source.builtin.is_some()
    }
}

/// Whether this is the unmodified object of a built-in plugin, which the embedded module fully describes.
#[must_use]
pub fn is_unmodified_builtin(object: &Object) -> bool {
    PluginSpec::of(object).is_ok_and(|spec| {
        spec.is_enabled() && spec.rollout.is_none() && spec.content() == PluginSpec::builtin(object.name())
    })
}

/// Validates `spec.namespaces`.
///
/// # Errors
/// If the list is empty or too long, or has an invalid name.
pub fn check_namespaces(namespaces: Option<&BTreeSet<String>>) -> Result<(), SpecError> {
    let Some(namespaces) = namespaces else { return Ok(()) };
    let invalid = |message| Err(SpecError::Field { path: "namespaces", message });

    if !(1..=MAX_NAMESPACES).contains(&namespaces.len()) {
        return invalid(format!("must have 1 to {MAX_NAMESPACES} names; omit the field for all namespaces"));
    }
    match namespaces.iter().find(|name| !names::dns1123_label(name).is_empty()) {
        Some(name) => invalid(format!("{name:?} is not the name of a namespace")),
        None => Ok(()),
    }
}

fn check_exempt_namespaces(patterns: &[String]) -> Result<(), SpecError> {
    let invalid = |message| SpecError::Field { path: "exemptNamespaces", message };

    if patterns.len() > MAX_NAMESPACES {
        return Err(invalid(format!(
            "must have at most {MAX_NAMESPACES} entries; use patterns such as prod-*"
        )));
    }
    check_patterns(patterns).map_err(|error| invalid(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn spec(spec: Value) -> Result<PluginSpec, SpecError> {
        PluginSpec::of(&Object::from_value(&json!({ "metadata": { "name": "p" }, "spec": spec })).unwrap())
    }

    #[test]
    fn the_module_may_be_in_an_annotation() {
        let of = |inline: &str| {
            let object = json!({
                "metadata": { "name": "p", "annotations": { MODULE: "AAAA" } },
                "spec": { "source": { "inline": inline } },
            });
            PluginSpec::of(&Object::from_value(&object).unwrap()).unwrap().source.inline
        };
        assert_eq!(of("").as_deref(), Some("AAAA"));
        // An inline module, as older objects have it or a user may set it, takes precedence.
        assert_eq!(of("BBBB").as_deref(), Some("BBBB"));
    }

    #[test]
    fn spec_errors_name_the_field() {
        for (value, violation) in [
            (json!({}), "spec.source: exactly one of"),
            (json!({ "source": { "file": "a", "builtin": "b" } }), "spec.source: exactly one of"),
            (json!({ "source": { "builtin": "b" }, "rollout": { "canary": { "percent": 0 } } }), "percent"),
            (json!({ "source": { "builtin": "b" }, "grants": [{ "verbs": ["get"] }] }), "apiGroups"),
            (json!({ "source": { "file": "a" }, "namespaces": [] }), "spec.namespaces: must have 1 to"),
            (json!({ "revision": 1, "namespaces": ["*"] }), "is not the name of a namespace"),
            (json!({ "source": { "file": "a", "chunks": [] } }), "spec.source: exactly one of"),
            (json!({ "source": { "file": "a" }, "mode": "Audit" }), "expected `Deny` or `Warn`"),
            (
                json!({ "source": { "file": "a" }, "exemptNamespaces": ["a b"] }),
                "spec.exemptNamespaces: `a b` must be one name or pattern",
            ),
            (json!({ "source": { "url": "x" } }), "unknown field `url`"),
            (json!({ "source": { "inlin": "x" } }), "did you mean `inline`?"),
            (
                json!({ "source": { "inline": "" } }),
                "spec.source: inline is empty, and the object has no annotation",
            ),
            (json!({ "source": { "builtin": "b" }, "failurePolicy": "No" }), "spec.failurePolicy: must be"),
            (
                json!({ "source": { "builtin": "b" }, "limits": { "memoryBytes": 5 } }),
                "spec.limits.memoryBytes: 5 is not",
            ),
        ] {
            let error = spec(value.clone()).unwrap_err().to_string();
            assert!(error.contains(violation), "{value}: {error}");
        }
    }

    #[test]
    fn an_invalid_value_prevents_neither_disabling_nor_pinning() {
        let limits = json!({ "memoryBytes": 512 });
        assert!(!spec(json!({ "limits": limits, "enabled": false })).unwrap().is_enabled());
        assert_eq!(spec(json!({ "limits": limits, "revision": 1 })).unwrap().pinned(), Some(1));
    }
}
