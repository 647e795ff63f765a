//! `status.admission`: the requests that an admission plugin checks, for masters that do not have its module.

use crate::set::ActivePlugin;
use orlop_plugin::manifest::admission::Rule;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::time::Instant;

/// The rules and selectors of one revision.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Scope {
    /// A leader of release 0.2.0 leaves an outdated scope in the status, which this number reveals.
    pub(crate) revision: u64,
    pub(crate) rules: Vec<Rule>,
    pub(crate) nodes_only: bool,
    pub(crate) namespace_selector: Option<Value>,
    pub(crate) object_selector: Option<Value>,
    /// The revision's `spec.failurePolicy`.
    pub(crate) failure_policy: Option<String>,
}

impl Scope {
    /// Returns `None` for other kinds of plugins.
    pub(crate) fn from_plugin(plugin: &ActivePlugin) -> Option<Self> {
        let manifest = plugin.manifest().admission.as_ref()?;
        let spec = &plugin.facts.spec;
        let rules = manifest.rules.iter().map(|rule| Rule { omit: Default::default(), ..rule.clone() });

        Some(Self {
            revision: plugin.number(),
            rules: rules.collect(),
            nodes_only: manifest.nodes_only,
            namespace_selector: spec.namespace_selector.clone(),
            object_selector: spec.object_selector.clone(),
            failure_policy: spec.failure_policy.clone(),
        })
    }
}

/// A mandatory admission plugin whose active revision this master does not run.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Awaited {
    /// Its name in policies.
    pub(crate) plugin: String,
    /// The explanation for clients.
    pub(crate) message: String,
    /// `None` if the scope is unknown, in which case every request matches.
    pub(crate) scope: Option<Scope>,
    /// Requests wait for the plugin until then. `None` if it has failed to load.
    pub(crate) deadline: Option<Instant>,
}
