//! The set of active plugins: an immutable snapshot that is replaced as a whole.
//!
//! Callers take one snapshot at the start of a cycle, batch or request, and use it until the end.

use super::comparison::Candidate;
use super::custom_metrics::CustomMetrics;
use super::exceptions::Exceptions;
use super::health::Health;
use super::names::Names;
use super::object::{AuditSpec, PluginSpec, StageError};
use super::planner::Roles;
use super::policy::{PluginName, PluginPolicy};
use super::scope::Awaited;
use orlop_plugin::manifest::Permission;
use orlop_plugin::{Compiled, Digest, Kind, Manifest, PluginOptions, Sample};
use orlop_queries::Outbound;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use tokio::sync::watch;

/// How a decision is made if a plugin fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FailurePolicy {
    /// The request is denied, or the pod stays Pending.
    #[default]
    Fail,
    /// The decision is made without the plugin.
    Ignore,
}

/// The hooks that only one plugin handles. There is no neutral baseline for them.
const EXCLUSIVE_HOOKS: [&str; 3] = ["queue-sort", "post-filter", "bind"];

/// A staged revision of a plugin: the active one or a candidate.
pub struct ActivePlugin {
    /// Name of the `Plugin` object, such as `node-name`.
    pub object: String,
    /// UID of the `Plugin` object; empty while a built-in plugin has none.
    pub uid: String,
    /// A number that is unique among the revisions in this process.
    pub revision: u64,
    /// The code, ready to be linked by the adapter of its kind.
    pub compiled: Compiled,
    /// Configuration and limits.
    pub options: PluginOptions,
    /// See [`FailurePolicy`].
    pub failure_policy: FailurePolicy,
    /// The health to which adapters report.
    pub health: Arc<Health>,
    /// Whether it is embedded in this binary.
    pub builtin: bool,
    /// Its properties, as recorded in its `PluginRevision`.
    pub facts: Arc<Facts>,
    /// Its `spec.grants`. For a built-in plugin, they default to the manifest's permissions.
    pub grants: Vec<Permission>,
    /// Its own `spec.namespaces`, without those that the current spec lacks.
    pub namespaces: Option<BTreeSet<String>>,
    /// Number of its `PluginRevision`; 0 while there is none. See [`ActivePlugin::number`].
    pub number: AtomicU64,
    /// Answers its queries that leave the cluster.
    pub outbound: Option<Arc<dyn Outbound>>,
    /// Shared by all revisions of the `Plugin` object.
    pub metrics: Arc<CustomMetrics>,
}

impl ActivePlugin {
    /// The namespaces to which it is confined, or `None` if it is not confined. An empty set means no namespace.
    pub fn namespaces(&self) -> Option<&BTreeSet<String>> {
        self.namespaces.as_ref()
    }

    /// The settings of the continuous audit, if that is enabled.
    pub fn audit(&self) -> Option<&AuditSpec> {
        self.facts.spec.audit.as_ref()
    }

    /// Publishes the samples of a call whose decision takes effect.
    pub fn record_samples(&self, samples: Vec<Sample>) {
        if !samples.is_empty() {
            self.metrics.record(&self.manifest().metrics, samples, Instant::now());
        }
    }

    pub fn options_under(&self, policy: &PluginPolicy) -> PluginOptions {
        let spec = &self.facts.spec;
        let limits = spec.limits().unwrap_or_default();
        policy.options(&self.object, self.manifest(), self.builtin, limits, spec.config.as_ref())
    }

    /// Whether a policy gives it the settings with which it was staged.
    pub fn has_settings(&self, policy: &PluginPolicy) -> bool {
        super::policy::is_same(&self.options, &self.options_under(policy))
            && self.failure_policy_under(policy) == self.failure_policy
    }

    /// Checks that a policy allows its source and its signature.
    pub fn check_trust(&self, policy: &PluginPolicy) -> Result<(), StageError> {
        let Facts { spec, digest, signature, .. } = &*self.facts;
        policy.check_origin(spec)?;
        policy.signatures().check(&self.object, &spec.source, *digest, signature.as_deref())?;
        policy.signatures().check_by_manifest(
            self.policy_name(),
            &spec.source,
            *digest,
            signature.as_deref(),
        )?;
        Ok(())
    }

    pub fn manifest(&self) -> &Arc<Manifest> {
        self.compiled.manifest()
    }

    /// Name in profiles and policies, such as `NodeName`.
    pub fn name(&self) -> &str {
        &self.manifest().name
    }

    /// Both names by which a policy can refer to it.
    pub fn policy_name(&self) -> PluginName<'_> {
        PluginName { object: &self.object, manifest: self.name() }
    }

    /// Hooks of a scheduler plugin, as its manifest names them.
    pub fn hooks(&self) -> impl Iterator<Item = &str> {
        self.manifest().scheduler.iter().flat_map(|s| &s.hooks).map(String::as_str)
    }

    /// Returns the hooks at which it is not called while it has no active revision.
    pub fn left_out(&self) -> Vec<&str> {
        self.hooks().filter(|hook| EXCLUSIVE_HOOKS.contains(hook) || *hook == "rebalance").collect()
    }

    pub fn digest(&self) -> Digest {
        self.compiled.digest()
    }

    /// Number of its `PluginRevision`; 0 while there is none.
    pub fn number(&self) -> u64 {
        self.number.load(Ordering::Relaxed)
    }
}

/// The properties of a revision.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The spec, without the fields that only control the rollout.
    pub spec: PluginSpec,
    /// The module's digest.
    pub digest: Digest,
    /// The plugin's kind.
    pub kind: Kind,
    /// The world that it was built for.
    pub world: String,
    /// Its names.
    pub names: Names,
    /// The signature from the object or the artifact.
    pub signature: Option<String>,
    /// The name of the signing key, if the policy knows it.
    pub signed_by: Option<String>,
    /// The unknown names in the manifest; see [`super::manifest_names`].
    pub unknown: Vec<String>,
    /// The permissions that it must be granted.
    pub needs: Vec<Permission>,
    /// The module, gzipped and base64-encoded, unless it is built in or too large for an object. Fetched modules are on
    /// disk; see the manager's `ModuleStore`.
    pub packed: Option<String>,
}

/// A scheduler plugin, planner or controller that is active in the cluster, but whose revision this master does not run.
/// Nothing may decide in its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unloaded {
    pub kind: Kind,
    /// Its name in profiles and policies.
    pub plugin: String,
    /// Whether its spec requests an embedded module.
    pub builtin: bool,
    /// The explanation for the owners of the pods and jobs that wait for it.
    pub message: String,
}

/// A snapshot.
#[derive(Clone, Default)]
pub struct PluginSet {
    /// Grows with every change.
    pub generation: u64,
    /// By name of the `Plugin` object.
    pub plugins: BTreeMap<String, Arc<ActivePlugin>>,
    /// Revisions in shadow or canary, by name of the `Plugin` object; see [`super::comparison`]. The
    /// object need not be among `plugins`: a new plugin may begin in shadow.
    pub candidates: BTreeMap<String, Arc<Candidate>>,
    /// The profile names of plugins that are disabled, or were abandoned before they were ever active.
    pub off: BTreeSet<String>,
    /// The profile names of those plugins, by object name.
    pub off_objects: BTreeMap<String, String>,
    /// The admission plugins that requests wait for, by object name.
    pub awaited: BTreeMap<String, Awaited>,
    /// The plugins of other kinds that are waited for, by object name.
    pub unloaded: BTreeMap<String, Unloaded>,
    /// The object names of the admission plugins that another master's policy enables. They are called here too.
    pub enabled_elsewhere: BTreeSet<String>,
    /// The planners that the scheduler calls.
    pub planners: Roles,
    /// The PolicyExceptions. Another set is published when one changes or expires.
    pub exceptions: Arc<Exceptions>,
}

impl PluginSet {
    /// Whether a recording of its object is of this revision, which is the case unless another one is active.
    pub fn is_recordable(&self, plugin: &ActivePlugin) -> bool {
        self.plugins.get(&plugin.object).is_none_or(|active| active.revision == plugin.revision)
    }

    /// The plugins of one kind, in the order of their objects' names.
    pub fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Arc<ActivePlugin>> {
        self.plugins.values().filter(move |p| p.manifest().kind == kind)
    }

    /// The unloaded plugins of one kind, in the order of their objects' names, and with those.
    pub fn unloaded_of_kind(&self, kind: Kind) -> impl Iterator<Item = (&String, &Unloaded)> {
        self.unloaded.iter().filter(move |(_, unloaded)| unloaded.kind == kind)
    }

    /// The candidates of one kind, in the order of their objects' names.
    pub fn candidates_of_kind(&self, kind: Kind) -> impl Iterator<Item = &Arc<Candidate>> {
        self.candidates.values().filter(move |c| c.plugin.manifest().kind == kind)
    }

    /// Returns the candidates of one kind that have no active revision.
    pub fn first_candidates_of_kind(&self, kind: Kind) -> impl Iterator<Item = &Arc<Candidate>> {
        self.candidates_of_kind(kind).filter(|c| !self.plugins.contains_key(&c.plugin.object))
    }
}

/// Where snapshots come from: `borrow` it at a cycle boundary, or wait for changes.
pub type PluginSets = watch::Receiver<Arc<PluginSet>>;
