//! `status.admission`: the requests that an admission plugin checks, for masters that do not have its module.

use crate::declarations::Served;
use crate::object::{Module, PluginSpec};
use crate::policy::PluginPolicy;
use crate::set::{ActivePlugin, FailurePolicy};
use crate::settings::{self, PolicySettings};
use orlop_plugin::Manifest;
use orlop_plugin::manifest::admission::{ContextObject, Rule};
use orlop_queries::Read;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Instant;

/// The rules and selectors of one revision.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Scope {
    /// A scope counts only for the revision with this number.
    pub revision: u64,
    /// Without those that fail open. Their filters include the patterns for namespaces, as far as they can.
    pub rules: Vec<Rule>,
    pub nodes_only: bool,
    pub namespace_selector: Option<Value>,
    pub object_selector: Option<Value>,
    /// The revision's `spec.namespaces`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<BTreeSet<String>>,
    /// The effective failure policy, unless only the plugin policy of each master determines it.
    pub failure_policy: Option<String>,
    /// What the plugin reads, which `--cluster-manifests` must not prune.
    #[serde(default)]
    pub context: Vec<ContextObject>,
}

impl Scope {
    /// Returns `None` for other kinds of plugins.
    pub fn from_plugin(plugin: &ActivePlugin) -> Option<Self> {
        Self::staged(plugin, &plugin.options.config, plugin.failure_policy)
    }

    /// Returns the scope that a plugin will have once it is staged under `policy`, which may configure its exemptions.
    pub fn under(plugin: &ActivePlugin, policy: &PluginPolicy) -> Option<Self> {
        Self::staged(plugin, &plugin.options_under(policy).config, plugin.failure_policy_under(policy))
    }

    fn staged(plugin: &ActivePlugin, config: &[u8], failure_policy: FailurePolicy) -> Option<Self> {
        let manifest = plugin.manifest();
        manifest.admission.as_ref()?;

        let spec = &plugin.facts.spec;
        let mut scope =
            Self::new(plugin.number(), spec, Some(manifest), PolicySettings::new(spec, manifest, config));
        scope.namespaces = plugin.namespaces().cloned();

        // A master without the module cannot know the default that its source implies.
        if settings::default_failure_policy(spec, manifest).is_some() {
            let name = if failure_policy == FailurePolicy::Fail { "Fail" } else { "Ignore" };
            scope.failure_policy = Some(name.to_owned());
        }
        Some(scope)
    }

    /// Derives the scope from a `PluginRevision`. Without its module, only the spec narrows the scope.
    ///
    /// The plugin policy is unknown here, so the defaults that it can replace neither exempt a namespace nor let
    /// requests fail open.
    pub fn from_record(revision: u64, spec: &PluginSpec, module: Option<&Module>) -> Self {
        let module = module.filter(|module| module.digest().is_ok_and(|it| it.to_string() == spec.digest));
        let Some(declared) = module.and_then(|module| module.manifest().ok()) else {
            return Self::new(revision, spec, None, PolicySettings::from_spec(spec));
        };

        let mut manifest = Served::built_in().resolve(&declared);
        if let Some(admission) = manifest.admission.as_mut().filter(|_| spec.config.is_none()) {
            admission.policy.exempt_namespaces_from = None;
        }

        let config = spec.config.as_ref().map(Value::to_string).unwrap_or_default();
        Self::new(revision, spec, Some(&manifest), PolicySettings::new(spec, &manifest, config.as_bytes()))
    }

    fn new(revision: u64, spec: &PluginSpec, manifest: Option<&Manifest>, settings: PolicySettings) -> Self {
        let queries = manifest.and_then(|manifest| manifest.queries.as_ref());
        let reads = queries.into_iter().flat_map(|queries| &queries.reads).map(as_context);
        let manifest = manifest.and_then(|manifest| manifest.admission.as_ref());

        let mut rules = match manifest {
            _ if spec.audit.as_ref().is_some_and(|audit| audit.only) => Vec::new(),
            Some(manifest) => {
                let mandatory = manifest.rules.iter().filter(|rule| !rule.fails_open);
                // Only what affects matching is recorded. Masters of the previous release reject unknown fields.
                let recorded =
                    |rule: &Rule| Rule { omit: Default::default(), api_versions: Vec::new(), ..rule.clone() };
                mandatory.map(recorded).collect()
            }
            None => vec![Rule::everything()],
        };
        settings.namespaces.narrow(&mut rules);

        Self {
            revision,
            rules,
            nodes_only: manifest.is_some_and(|manifest| manifest.nodes_only),
            namespace_selector: settings.namespace_selector,
            object_selector: settings.object_selector,
            namespaces: spec.namespaces.clone(),
            failure_policy: spec.failure_policy.clone(),
            context: manifest
                .into_iter()
                .flat_map(|manifest| manifest.context.clone())
                .chain(reads)
                .collect(),
        }
    }
}

/// Describes a read as a context with all objects of its resource.
fn as_context(read: &Read) -> ContextObject {
    ContextObject {
        name: "queries".to_owned(),
        api_version: read.api_version.clone(),
        resource: read.resource.clone(),
        object_name: None,
        cluster_scoped: true,
        live: false,
        required: false,
        wait_for: Vec::new(),
        only_for: Vec::new(),
        most: None,
    }
}

/// An admission plugin whose active revision or current settings this master does not run.
#[derive(Clone, Debug, PartialEq)]
pub struct Awaited {
    /// Its name in policies.
    pub plugin: String,
    /// The explanation for clients.
    pub message: String,
    /// `None` if the scope is unknown, in which case every request matches.
    pub scope: Option<Scope>,
    /// Requests wait for the plugin until then. `None` if it has failed to load.
    pub deadline: Option<Instant>,
    /// Whether requests are rejected after the deadline, instead of admitted without the plugin.
    pub is_mandatory: bool,
}
