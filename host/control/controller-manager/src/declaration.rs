//! What a controller plugin declares: watches, keys and inputs. The `controller` object of the manifest.
//!
//! The words are documented for authors in `wit/controller/controller.wit`.

mod input;
mod watch;

pub use input::{Input, InputRule, OnlyIf};
pub use watch::{KeyRule, Link, Then, Watch};

use orlop_apimachinery::Gvr;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The path at which a pod names its PersistentVolumeClaims, those of generic ephemeral volumes too.
pub const REQUESTED_CLAIMS: &str = "computed.requestedClaims";

/// Why a declaration is refused. Final: the author must repair the plugin.
#[derive(Debug, thiserror::Error)]
pub enum DeclarationError {
    /// Unknown or missing fields, or wrong types.
    #[error("the controller section of the manifest cannot be read: {path}: {message}")]
    Syntax {
        /// Path within the section, as far as it is known; `.` stands for the section.
        path: String,
        /// What the parser says.
        message: String,
    },
    /// A field has a value that it may not have.
    #[error("the controller section of the manifest is invalid: {path}: {message}")]
    Field {
        /// Path within the section.
        path: String,
        /// What is wrong.
        message: String,
    },
}

/// One RBAC rule that a plugin may use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Grant {
    /// API groups; empty text is the core group, `*` all.
    pub api_groups: Vec<String>,
    /// Resources, with subresources as `pods/status`; `*` all.
    pub resources: Vec<String>,
    /// `create`, `update`, `patch`, `delete`; `*` all.
    pub verbs: Vec<String>,
}

impl Grant {
    /// Whether the rule allows `verb` on `resource` (with its subresource, if any).
    #[must_use]
    pub fn allows(&self, verb: &str, group: &str, resource: &str, subresource: &str) -> bool {
        let has = |list: &[String], wanted: &str| list.iter().any(|x| x == "*" || x == wanted);
        let full =
            if subresource.is_empty() { resource.to_owned() } else { format!("{resource}/{subresource}") };
        let any = format!("*/{subresource}");
        has(&self.verbs, verb)
            && has(&self.api_groups, group)
            && (has(&self.resources, &full) || (!subresource.is_empty() && self.resources.contains(&any)))
    }
}

/// The `controller` section of a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Declaration {
    /// Upstream's controller name, such as `replicaset-controller`.
    pub name: String,
    /// Service account in kube-system as which it writes; `name` by default.
    #[serde(default)]
    pub service_account: String,
    /// Component in its Events; `name` by default.
    #[serde(default)]
    pub event_source: String,
    /// What a key names: an object of this resource. Without it keys name nothing.
    #[serde(default)]
    pub primary: Option<Resource>,
    /// What makes keys.
    pub watches: Vec<Watch>,
    /// What a key is handed beside its own object.
    #[serde(default)]
    pub inputs: Vec<Input>,
    /// When there is nothing to decide about a key.
    #[serde(default)]
    pub idle: Option<Idle>,
    /// Keys that are looked at once when the controller starts.
    #[serde(default)]
    pub start: Vec<String>,
    /// Read the key's own object from the API, not from the cache.
    #[serde(default)]
    pub live: bool,
    /// Keys in one call; 16 by default.
    #[serde(default = "default_batch")]
    pub batch: usize,
}

const fn default_batch() -> usize {
    16
}

/// A key without memo and failure is passed over while an input has objects, and all of them lack some fields.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Idle {
    /// Name of the input.
    pub input: String,
    /// Paths at which none of its objects has a field.
    pub lacks: Vec<String>,
}

/// Names a resource in a declaration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Resource {
    /// `v1` or `apps/v1`.
    pub api_version: String,
    /// Plural name.
    pub resource: String,
}

impl Resource {
    /// As a [`Gvr`].
    #[must_use]
    pub fn gvr(&self) -> Gvr {
        Gvr::from_api_version(&self.api_version, &self.resource)
    }
}

impl Declaration {
    /// Parses and checks the section.
    ///
    /// # Errors
    /// See [`DeclarationError`].
    pub fn parse(section: &Value) -> Result<Self, DeclarationError> {
        let parsed: Self = serde_path_to_error::deserialize(section).map_err(|error| {
            DeclarationError::Syntax { path: error.path().to_string(), message: error.inner().to_string() }
        })?;
        parsed.check()?;
        Ok(parsed)
    }

    /// Whether a key of this name is there whatever objects there are.
    pub(crate) fn fixes(&self, name: &str) -> bool {
        let fixed = |rule: &KeyRule| matches!(rule, KeyRule::Fixed { name: fixed, .. } if fixed == name);
        self.start.iter().any(|key| key == name) || self.watches.iter().flat_map(|w| &w.keys).any(fixed)
    }

    fn check(&self) -> Result<(), DeclarationError> {
        let fault =
            |path: String, message: &str| Err(DeclarationError::Field { path, message: message.into() });
        let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
        if self.name.is_empty() || self.name.len() > 63 || !self.name.bytes().all(plain) {
            return fault("name".into(), "must be 1 to 63 lower-case letters, digits or '-'");
        }
        if self.batch == 0 || self.batch > 256 {
            return fault("batch".into(), "must be 1 to 256");
        }
        for (i, watch) in self.watches.iter().enumerate() {
            for (k, rule) in watch.keys.iter().enumerate() {
                let needs_all = matches!(rule, KeyRule::Ownership {});
                if needs_all != watch.resource.is_empty() {
                    return fault(
                        format!("watches[{i}].keys[{k}]"),
                        "a watch of all resources and the rule ownership need each other",
                    );
                }
                let needs_primary = matches!(
                    rule,
                    KeyRule::Selectors { .. } | KeyRule::References { .. } | KeyRule::Primaries { .. }
                );
                if needs_primary && self.primary.is_none() {
                    return fault(format!("watches[{i}].keys[{k}]"), "needs a primary");
                }
                if let Some(link) = rule.link()
                    && !self
                        .watches
                        .iter()
                        .any(|w| w.api_version == link.api_version && w.resource == link.resource)
                {
                    return fault(
                        format!("watches[{i}].keys[{k}].then"),
                        "names a resource that is not watched",
                    );
                }
            }
        }
        for (i, input) in self.inputs.iter().enumerate() {
            if self.inputs.iter().take(i).any(|other| other.name == input.name) {
                return fault(format!("inputs[{i}].name"), "is there twice");
            }
            if input.by.has_no_resource() != input.resource.is_empty() {
                return fault(format!("inputs[{i}].resource"), "is missing, or there but not used");
            }
            let other = match &input.by {
                InputRule::OwnedByInput { input }
                | InputRule::ControllersOf { input }
                | InputRule::ControllerScales { input, .. }
                | InputRule::Namesakes { input, .. } => Some(input),
                InputRule::FieldOf { input, .. } | InputRule::Referencing { input, .. }
                    if !input.is_empty() =>
                {
                    Some(input)
                }
                _ => None,
            };
            if let Some(other) = other
                && !self.inputs.iter().take(i).any(|x| x.name == *other)
            {
                return fault(format!("inputs[{i}].input"), "names no input that stands before it");
            }
            if let InputRule::ControllerScales { except, .. } = &input.by
                && !except.iter().all(|other| self.inputs.iter().take(i).any(|x| x.name == *other))
            {
                return fault(format!("inputs[{i}].except"), "must name only earlier inputs");
            }
            if let InputRule::SelectedBy { input, .. } | InputRule::AdapterMetrics { input, .. } = &input.by
                && !self
                    .inputs
                    .iter()
                    .take(i)
                    .any(|x| x.name == *input && matches!(x.by, InputRule::Scale { .. }))
            {
                return fault(format!("inputs[{i}].input"), "names no input `scale` that stands before it");
            }
        }
        if let Some(idle) = &self.idle
            && !self.inputs.iter().any(|input| input.name == idle.input && !input.resource.is_empty())
        {
            return fault("idle.input".into(), "names no input with a resource");
        }
        Ok(())
    }

    /// Whether it watches or reads every deletable resource.
    #[must_use]
    pub fn needs_all_resources(&self) -> bool {
        self.watches.iter().any(|w| w.resource.is_empty())
            || self.inputs.iter().any(|i| matches!(i.by, InputRule::Dependents {}))
    }
}
