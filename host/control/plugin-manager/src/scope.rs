//! `status.admission`: the requests that an admission plugin checks, for masters that do not have its module.

use crate::object::PluginSpec;
use crate::set::ActivePlugin;
use orlop_plugin::Digest;
use orlop_plugin::manifest::admission::{AdmissionManifest, ContextObject, Rule};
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
    /// What the plugin reads, which `--cluster-manifests` must not prune.
    #[serde(default)]
    pub(crate) context: Vec<ContextObject>,
}

impl Scope {
    /// Returns `None` for other kinds of plugins.
    pub(crate) fn from_plugin(plugin: &ActivePlugin) -> Option<Self> {
        let manifest = plugin.manifest().admission.as_ref()?;
        Some(Self::new(plugin.number(), &plugin.facts.spec, Some(manifest)))
    }

    /// Derives the scope from a `PluginRevision`. Without its module, only the selectors narrow the scope.
    pub(crate) fn from_record(revision: u64, spec: &PluginSpec, module: Option<&[u8]>) -> Self {
        let module = module.filter(|module| Digest::of(module).to_string() == spec.digest);
        let manifest = module.and_then(|module| orlop_plugin::manifest_of(module).ok()?.admission);
        Self::new(revision, spec, manifest.as_ref())
    }

    fn new(revision: u64, spec: &PluginSpec, manifest: Option<&AdmissionManifest>) -> Self {
        let rules = match manifest {
            Some(manifest) => {
                manifest.rules.iter().map(|rule| Rule { omit: Default::default(), ..rule.clone() }).collect()
            }
            None => vec![Rule {
                operations: vec!["*".to_owned()],
                api_groups: vec!["*".to_owned()],
                resources: vec!["*/*".to_owned()],
                scope: "*".to_owned(),
                omit: Default::default(),
            }],
        };

        Self {
            revision,
            rules,
            nodes_only: manifest.is_some_and(|manifest| manifest.nodes_only),
            namespace_selector: spec.namespace_selector.clone(),
            object_selector: spec.object_selector.clone(),
            failure_policy: spec.failure_policy.clone(),
            context: manifest.map(|manifest| manifest.context.clone()).unwrap_or_default(),
        }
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
