//! The spec of a Plugin, as the API stores it.

use crate::Unchecked;
use orlop_types::nullable;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// `spec` before validation. `orlop_plugin_set::object::PluginSpec` is a spec that the manager accepts.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoredSpec {
    /// Where the module comes from.
    #[serde(deserialize_with = "nullable")]
    pub source: StoredSource,
    /// The digest that the module must have, or empty.
    #[serde(deserialize_with = "nullable")]
    pub digest: String,
    /// See [`Self::is_enabled`].
    pub enabled: Option<Unchecked<bool>>,
    /// Passed to the plugin.
    pub config: Option<Value>,
    /// `Fail` or `Ignore`.
    pub failure_policy: Option<String>,
    /// An `orlop_plugin_set::policy::LimitsSpec`.
    pub limits: Option<Value>,
    /// The kind that the module must have, or empty.
    #[serde(deserialize_with = "nullable")]
    pub kind: String,
    /// The world that the module must have, or empty.
    #[serde(deserialize_with = "nullable")]
    pub world: String,
    /// A list of `orlop_plugin::manifest::Permission`.
    pub grants: Option<Value>,
    /// See [`Self::namespaces`].
    pub namespaces: Option<Unchecked<BTreeSet<String>>>,
    /// See [`Self::audit`].
    pub audit: Option<Unchecked<AuditSpec>>,
    /// The signature of the module, or empty.
    #[serde(deserialize_with = "nullable")]
    pub signature: String,
    /// A label selector for the namespaces of requests.
    pub namespace_selector: Option<Value>,
    /// A label selector for the objects of requests.
    pub object_selector: Option<Value>,
    /// `Deny` or `Warn`.
    pub mode: Option<String>,
    /// `Warn`, `Deny` or `Ignore`.
    pub workloads: Option<String>,
    /// `Deny` or `Allow`.
    pub existing_violations: Option<String>,
    /// See [`Self::exempt_namespaces`].
    pub exempt_namespaces: Option<Unchecked<Vec<String>>>,
    /// See [`Self::endpoints`].
    pub endpoints: Option<Unchecked<Vec<Unchecked<EndpointRef>>>>,
    /// An `orlop_plugin_set::rollout::Rollout`.
    pub rollout: Option<Value>,
    /// Keeps the revision with this digest in shadow.
    pub shadow_digest: Option<String>,
    /// See [`Self::pinned`].
    pub revision: Option<Unchecked<u64>>,
    /// The number of unused revisions to keep.
    pub revision_history_limit: Option<Unchecked<u64>>,
    /// By the name of the finalizer.
    pub stranded_finalizers: Option<Unchecked<BTreeMap<String, FinalizerPolicy>>>,
}

impl StoredSpec {
    /// False only if `enabled` is false.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.enabled != Some(Unchecked::Valid(false))
    }

    /// The number of the `PluginRevision` that runs instead of what the rest of the spec describes.
    #[must_use]
    pub fn pinned(&self) -> Option<u64> {
        self.revision.as_ref()?.valid().copied().filter(|number| *number > 0)
    }

    /// The namespaces to which the plugin is confined.
    #[must_use]
    pub fn namespaces(&self) -> Option<&BTreeSet<String>> {
        self.namespaces.as_ref()?.valid()
    }

    /// The names and patterns of the namespaces that an admission plugin does not check.
    #[must_use]
    pub fn exempt_namespaces(&self) -> Option<&[String]> {
        self.exempt_namespaces.as_ref()?.valid().map(Vec::as_slice)
    }

    /// The settings of the continuous audit, if it is enabled.
    #[must_use]
    pub fn audit(&self) -> Option<&AuditSpec> {
        self.audit.as_ref()?.valid()
    }

    /// The endpoints that the plugin may call.
    pub fn endpoints(&self) -> impl Iterator<Item = &EndpointRef> {
        self.endpoints.iter().filter_map(Unchecked::valid).flatten().filter_map(Unchecked::valid)
    }
}

/// `spec.source`. In a valid one, exactly one field is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct StoredSource {
    /// Whether `inline` is set. Its text is skipped.
    #[serde(rename = "inline", deserialize_with = "is_set")]
    pub is_inline: bool,
    /// The names of the `PluginChunk`s that hold the module.
    pub chunks: Option<Vec<String>>,
    /// A path on the masters.
    pub file: Option<String>,
    /// The name of a module in the binary.
    pub builtin: Option<String>,
    /// An OCI artifact.
    pub image: Option<String>,
    /// Source files that an interpreter runs.
    pub program: Option<StoredProgram>,
}

/// `spec.source.program`
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct StoredProgram {
    /// The digest of the interpreter's index chunk, or the interpreter's name.
    pub interpreter: String,
    /// The path of the file that runs first.
    pub main: String,
    /// The text of each file, by path.
    #[serde(deserialize_with = "nullable")]
    pub files: BTreeMap<String, String>,
    /// The names of the chunks that hold its dependencies.
    #[serde(deserialize_with = "nullable")]
    pub dependencies: Vec<String>,
    /// JSON.
    pub manifest: String,
}

/// The fields that identify an entry of `spec.endpoints`. `orlop_gateway::Endpoint` has all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct EndpointRef {
    /// The name that queries use. The endpoints of cloud plugins have none.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// Requests may go to this URL and to paths below it.
    #[serde(deserialize_with = "nullable")]
    pub url: String,
    /// The Secret in `kube-system` whose credentials are added to requests, or empty.
    #[serde(deserialize_with = "nullable")]
    pub secret_name: String,
    /// For a registry, what the names of its images begin with.
    #[serde(deserialize_with = "nullable")]
    pub images: String,
}

/// `spec.audit`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AuditSpec {
    /// The time between two audits of all objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_seconds: Option<u64>,
    /// Whether the plugin only reports, and is not called for requests.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only: bool,
}

/// What becomes of a finalizer that the active revision does not handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FinalizerPolicy {
    /// The host removes it, without the plugin's cleanup.
    Remove,
    /// Another controller handles it.
    Keep,
}

fn is_set<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    Option::<IgnoredAny>::deserialize(from).map(|value| value.is_some())
}
