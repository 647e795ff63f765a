//! A plugin's templates and constraints, after validation and defaulting.
//!
//! `orlop-plugin-tools` includes this file to write them. A plugin names the interpreter that reads them, so the format can
//! change in any release.

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Program {
    pub(crate) templates: Vec<Template>,
    /// The kinds that `data.inventory` can contain.
    pub(crate) synced: Vec<SyncedKind>,
    pub(crate) excluded: ExcludedNamespaces,
    /// The manifest's `admission.rules`.
    pub(crate) rules: Vec<Value>,
    /// The manifest's `admission.policy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) policy: Option<Value>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Template {
    pub(crate) file: String,
    /// `None` for a Rego file, whose syntax decides.
    pub(crate) is_rego_v1: Option<bool>,
    /// The module with the rule `violation`, followed by the libraries.
    pub(crate) modules: Vec<Module>,
    pub(crate) operations: Vec<String>,
    pub(crate) constraints: Vec<Constraint>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Module {
    pub(crate) file: String,
    /// `None` if the whole file is the module.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) field: Option<Field>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) text: String,
}

/// A string in a YAML or JSON file.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Field {
    /// The index of its object in the file.
    pub(crate) object: usize,
    pub(crate) pointer: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Constraint {
    pub(crate) name: String,
    pub(crate) criteria: Match,
    pub(crate) parameters: Value,
    pub(crate) actions: Vec<(EnforcementPoint, Action)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum EnforcementPoint {
    Webhook,
    Audit,
    Gator,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    Deny,
    Warn,
    Dryrun,
}

/// A constraint's `spec.match`.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Match {
    pub(crate) kinds: Vec<Kinds>,
    pub(crate) scope: String,
    pub(crate) namespaces: Vec<String>,
    pub(crate) excluded_namespaces: Vec<String>,
    pub(crate) label_selector: Option<Value>,
    pub(crate) namespace_selector: Option<Value>,
    pub(crate) name: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Kinds {
    pub(crate) api_groups: Vec<String>,
    pub(crate) kinds: Vec<String>,
}

impl Kinds {
    pub(crate) fn contains(&self, group: &str, kind: &str) -> bool {
        let has = |list: &[String], name| is_any(list) || list.iter().any(|item| item == name);
        has(&self.api_groups, group) && has(&self.kinds, kind)
    }
}

/// Whether a list of [`Kinds`] matches every name.
pub(crate) fn is_any(list: &[String]) -> bool {
    list.is_empty() || list.iter().any(|item| item == "*")
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SyncedKind {
    pub(crate) api_version: String,
    pub(crate) kind: String,
    /// The plural name, if it is known.
    pub(crate) resource: Option<String>,
}

/// The patterns of a Config's `spec.match`, by process.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ExcludedNamespaces {
    pub(crate) webhook: Vec<String>,
    pub(crate) audit: Vec<String>,
    pub(crate) sync: Vec<String>,
}
