//! The `controller` section of a manifest: watches, keys and inputs.
//!
//! `wit/controller/controller.wit` documents the fields for plugin authors.

mod desired;
mod input;
mod watch;

pub use crate::paths::split_step;
pub use desired::{Owned, Primary};
pub use input::{Input, InputRule, OnlyIf};
pub use watch::{KeyRule, Link, Then, Watch};

use crate::header::Header;
use orlop_apimachinery::Gvr;
use orlop_queries::{DeclaredQueries, Read};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// The path at which a pod lists its PersistentVolumeClaims, including those of generic ephemeral volumes.
pub const REQUESTED_CLAIMS: &str = "computed.requestedClaims";

/// An invalid declaration. Not retryable: the author must fix the plugin.
#[derive(Debug, thiserror::Error)]
pub enum DeclarationError {
    /// Unknown or missing fields, or wrong types.
    #[error("the controller section of the manifest cannot be read: {path}: {message}")]
    Syntax {
        /// Path within the section, as far as it is known; `.` stands for the section.
        path: String,
        /// The parser's message.
        message: String,
    },
    /// A field has an invalid value.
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
    /// API groups. The empty string is the core group, and `*` matches all.
    pub api_groups: Vec<String>,
    /// Resources, with subresources as `pods/status`. `*` matches all.
    pub resources: Vec<String>,
    /// `create`, `update`, `patch` or `delete`. `*` matches all.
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
    /// The service account in kube-system that is used for writes. Defaults to `name`.
    #[serde(default)]
    pub service_account: String,
    /// Component in its Events; `name` by default.
    #[serde(default)]
    pub event_source: String,
    /// The resource whose objects the keys refer to. Without it, keys are plain names.
    #[serde(default)]
    pub primary: Option<Resource>,
    /// For a handler, the kinds whose objects are keys, instead of `primary`, `watches` and `inputs`.
    #[serde(default)]
    pub primaries: Vec<Primary>,
    /// The kinds of the primaries' children.
    #[serde(default)]
    pub owns: Vec<Owned>,
    /// A handler's `queries`, which is a top-level field of its manifest.
    #[serde(skip)]
    pub queries: DeclaredQueries,
    /// Whether the plugin has the world of `orlop:handler`. See [`Self::for_handler`].
    #[serde(skip)]
    pub is_handler: bool,
    /// The watches that produce keys.
    #[serde(default)]
    pub watches: Vec<Watch>,
    /// The inputs that are passed with each key, in addition to its own object.
    #[serde(default)]
    pub inputs: Vec<Input>,
    /// The condition under which a key is skipped.
    #[serde(default)]
    pub idle: Option<Idle>,
    /// Keys that are reconciled once when the controller starts.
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

/// Skips a key without a memo or failure while an input is non-empty and all its objects lack certain fields.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Idle {
    /// Name of the input.
    pub input: String,
    /// The paths at which no object may have a field.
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
        if section.get("watches").is_none() && parsed.primaries.is_empty() && parsed.start.is_empty() {
            let message = "missing field `watches`, `primaries` or `start`".to_owned();
            return Err(DeclarationError::Syntax { path: ".".to_owned(), message });
        }

        desired::check(&parsed)?;
        parsed.check()?;
        Ok(parsed)
    }

    /// Marks the plugin as a handler with these `queries`.
    ///
    /// # Errors
    /// If the section has a field for batches, which a handler would not receive.
    pub fn for_handler(self, queries: DeclaredQueries) -> Result<Self, DeclarationError> {
        desired::check_no_inputs(&self, "cannot be used by a handler; use `primaries` and `queries.reads`")?;
        Ok(Self { is_handler: true, queries, ..self })
    }

    /// Returns the resources that the plugin must be allowed to list and watch. A watch or input without a resource
    /// yields the group, version and resource `*`.
    #[must_use]
    pub fn read_resources(&self) -> BTreeSet<Gvr> {
        self.resources_with(&self.queries.reads)
    }

    /// Like [`Self::read_resources`], without those that only queries read.
    pub(crate) fn input_resources(&self) -> BTreeSet<Gvr> {
        self.resources_with(&[])
    }

    fn resources_with(&self, reads: &[Read]) -> BTreeSet<Gvr> {
        let gvr = |api_version: &str, resource: &str| match resource {
            "" => Gvr::new("*", "*", "*"),
            _ => Gvr::from_api_version(api_version, resource),
        };

        let mut all: BTreeSet<Gvr> = self.primary.iter().map(Resource::gvr).collect();
        all.extend(self.primaries.iter().map(Primary::gvr));
        all.extend(self.owns.iter().map(Owned::gvr));
        all.extend(reads.iter().map(|it| gvr(&it.api_version, &it.resource)));
        all.extend(self.watches.iter().map(|it| gvr(&it.api_version, &it.resource)));
        all.extend(self.inputs.iter().map(|it| gvr(&it.api_version, &it.resource)));
        all
    }

    /// The resources that the host watches to find keys, without showing them to the plugin.
    #[must_use]
    pub fn auxiliary_resources(&self) -> BTreeSet<Gvr> {
        let rules = self.watches.iter().flat_map(|watch| &watch.keys);
        let linked = rules.filter_map(|rule| match rule {
            KeyRule::Controller { then: Some(then), .. } => {
                Some(Gvr::from_api_version(&then.api_version, &then.resource))
            }
            _ => Some(rule.link()?.gvr()),
        });
        linked.collect()
    }

    /// The primaries that have a finalizer, which stays on their objects when the plugin is deleted.
    pub fn finalizers(&self) -> impl Iterator<Item = &Primary> {
        self.primaries.iter().filter(|primary| !primary.finalizer.is_empty())
    }

    /// Returns the entry of `owns` for one of a handler's children.
    #[must_use]
    pub fn owned(&self, child: &Value) -> Option<&Owned> {
        let child = Header::of(child);
        self.owns.iter().find(|owned| child.is(&owned.api_version, &owned.kind))
    }

    /// Whether a key with this name exists independently of any object.
    pub(crate) fn is_fixed_key(&self, name: &str) -> bool {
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
                        "a watch of all resources and the key rule `ownership` must be used together",
                    );
                }
                let needs_primary = matches!(
                    rule,
                    KeyRule::Selectors { .. }
                        | KeyRule::References { .. }
                        | KeyRule::Primaries { .. }
                        | KeyRule::Controller { only_if: Some(_), .. }
                );
                if needs_primary && self.primary.is_none() {
                    return fault(format!("watches[{i}].keys[{k}]"), "requires `primary` to be set");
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
            let has_objects =
                |name: &String| self.inputs.iter().take(i).any(|x| x.name == *name && !x.by.is_counted());
            if self.inputs.iter().take(i).any(|other| other.name == input.name) {
                return fault(format!("inputs[{i}].name"), "is listed twice");
            }
            if input.by.has_no_resource() != input.resource.is_empty() {
                return fault(format!("inputs[{i}].resource"), "is either missing, or set but not used");
            }
            if input.by.is_counted() && !input.fields.is_empty() {
                return fault(
                    format!("inputs[{i}].fields"),
                    "cannot be used with `ownedCounts`; use `groupBy`",
                );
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
                && !has_objects(other)
            {
                return fault(
                    format!("inputs[{i}].input"),
                    "must name an earlier input that is not `ownedCounts`",
                );
            }
            if let InputRule::ControllerScales { except, .. } = &input.by
                && !except.iter().all(has_objects)
            {
                return fault(
                    format!("inputs[{i}].except"),
                    "must name only earlier inputs that are not `ownedCounts`",
                );
            }
            if let InputRule::SelectedBy { input, .. } | InputRule::AdapterMetrics { input, .. } = &input.by
                && !self
                    .inputs
                    .iter()
                    .take(i)
                    .any(|x| x.name == *input && matches!(x.by, InputRule::Scale { .. }))
            {
                return fault(format!("inputs[{i}].input"), "must name an earlier `scale` input");
            }
        }
        if let Some(idle) = &self.idle
            && !self
                .inputs
                .iter()
                .any(|input| input.name == idle.input && !input.resource.is_empty() && !input.by.is_counted())
        {
            return fault(
                "idle.input".into(),
                "must name an input that has a resource and is not `ownedCounts`",
            );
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn counts_cannot_be_used_as_objects() {
        let input = |fields: Value| {
            let mut input = json!({ "name": "counts", "apiVersion": "v1", "resource": "pods" });
            orlop_apimachinery::patch::merge_patch(&mut input, &fields);
            input
        };
        let counts = input(json!({ "by": "ownedCounts", "groupBy": [] }));
        let dependent = input(json!({ "name": "other", "by": "ownedByInput", "input": "counts" }));
        let with_fields = input(json!({ "by": "ownedCounts", "groupBy": [], "fields": ["spec"] }));
        for (inputs, idle, at) in [
            (json!([with_fields]), Value::Null, "inputs[0].fields"),
            (json!([counts, dependent]), Value::Null, "inputs[1].input"),
            (json!([counts]), json!({ "input": "counts", "lacks": [] }), "idle.input"),
        ] {
            let section = json!({ "name": "c", "watches": [], "inputs": inputs, "idle": idle });
            let error = Declaration::parse(&section).unwrap_err().to_string();
            assert!(error.contains(at) && error.contains("`ownedCounts`"), "{error}");
        }
    }
}
