//! The manifest section of a scheduler plugin.

use super::{ManifestError, check_len, check_text, check_texts, field};
use crate::nearest::did_you_mean;
use serde::{Deserialize, Serialize};

/// What a scheduler plugin implements and reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct SchedulerManifest {
    /// Extension points that it implements, such as `filter` and `score`.
    pub hooks: Vec<String>,
    /// Columns of the node table that its mirror holds.
    pub columns: Vec<String>,
    /// Whether a partial update contains only the columns that changed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_changed_columns: bool,
    /// Whether the result for a row depends only on the class and on the row's values in these columns.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub row_by_row: bool,
    /// The pod fields that the plugin reads, such as `spec.nodeName`. Pods that agree on them share a class.
    pub pod_fields: Vec<String>,
    /// The fields of placed pods that the plugin reads. Placed pods that agree on them share a dictionary entry.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub placed_pod_fields: Vec<String>,
    /// What makes its filter depend on other pods: `any` (the default), `capacity`, `podAffinity` or `topologySpread`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pod_dependency: String,
    /// The objects that the plugin watches.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub watches: Vec<Watch>,
    /// How raw scores are mapped to 0 to 100: `none` (the default), `default`, `reverse` or `custom`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub normalize: String,
    /// The events that may make a rejected pod schedulable, such as `node/add`. If absent, every event may.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub events: Option<Vec<String>>,
}

/// A set of objects that a plugin watches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Watch {
    /// `v1`, `storage.k8s.io/v1`
    pub api_version: String,
    /// The plural resource name.
    pub resource: String,
    /// Restricts the watch to this namespace.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Restricts the watch to objects that match this selector.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub label_selector: String,
    /// The fields to send. If empty, whole objects are sent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
}

/// The maximum number of entries in `watches`.
const MAX_WATCHES: usize = 32;

/// The valid entries of `hooks`.
const HOOKS: [&str; 14] = [
    "filter",
    "score",
    "overlay",
    "pre-enqueue",
    "queue-sort",
    "reserve",
    "permit",
    "pre-bind",
    "bind",
    "post-bind",
    "post-filter",
    "rebalance",
    "offer-devices",
    "score-devices",
];

impl SchedulerManifest {
    /// Validates the section.
    pub(super) fn check(&self) -> Result<(), ManifestError> {
        check_texts("scheduler.hooks", &self.hooks)?;
        for (i, hook) in self.hooks.iter().enumerate() {
            let path = || format!("scheduler.hooks[{i}]");
            if !HOOKS.contains(&hook.as_str()) {
                let near = did_you_mean(hook, HOOKS.iter().copied());
                let message = format!("\"{hook}\" is not one of {}{near}", HOOKS.join(", "));
                return Err(field(path(), message));
            }
            if self.hooks.iter().take(i).any(|other| other == hook) {
                return Err(field(path(), format!("\"{hook}\" is listed twice")));
            }
        }
        check_texts("scheduler.columns", &self.columns)?;
        check_texts("scheduler.podFields", &self.pod_fields)?;
        check_texts("scheduler.placedPodFields", &self.placed_pod_fields)?;
        self.check_watches()?;
        if !["", "none", "default", "reverse", "custom", "wholeSet"].contains(&self.normalize.as_str()) {
            return Err(field("scheduler.normalize", "must be none, default, reverse, custom or wholeSet"));
        }
        if !["", "any", "capacity", "podAffinity", "topologySpread"].contains(&self.pod_dependency.as_str()) {
            return Err(field(
                "scheduler.podDependency",
                "must be any, capacity, podAffinity or topologySpread",
            ));
        }
        self.events.as_ref().map_or(Ok(()), |events| check_texts("scheduler.events", events))
    }

    fn check_watches(&self) -> Result<(), ManifestError> {
        check_len("scheduler.watches", self.watches.len())?;
        if self.watches.len() > MAX_WATCHES {
            let message = format!("has {} items, more than {MAX_WATCHES}", self.watches.len());
            return Err(field("scheduler.watches", message));
        }
        for (i, watch) in self.watches.iter().enumerate() {
            let at = |name: &str| format!("scheduler.watches[{i}].{name}");
            check_text(&at("apiVersion"), &watch.api_version)?;
            check_text(&at("resource"), &watch.resource)?;
            check_text(&at("namespace"), &watch.namespace)?;
            check_text(&at("labelSelector"), &watch.label_selector)?;
            check_texts(&at("fields"), &watch.fields)?;
            if watch.api_version.is_empty() || watch.resource.is_empty() {
                return Err(field(at("*"), "apiVersion and resource must not be empty"));
            }
        }
        Ok(())
    }
}
