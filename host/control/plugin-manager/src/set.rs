//! The set of active plugins: an immutable snapshot, swapped as a whole.
//!
//! Whoever decides takes one snapshot at the beginning of a cycle, batch or request, and ends on it.

use super::comparison::Candidate;
use super::health::Health;
use super::names::Names;
use super::object::PluginSpec;
use orlop_apimachinery::Gvr;
use orlop_plugin::manifest::Permission;
use orlop_plugin::{Compiled, Digest, Kind, Manifest, PluginOptions};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

/// What becomes of a decision for which a plugin fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FailurePolicy {
    /// The request is refused; the pod stays Pending.
    #[default]
    Fail,
    /// It is decided without the plugin.
    Ignore,
}

/// Hooks of which only one plugin has the say: nobody can stand in there for one that is not active.
const SOLE: [&str; 3] = ["queue-sort", "post-filter", "bind"];

/// One revision of a plugin, ready to be asked: the active one, or a candidate to become it.
pub(crate) struct ActivePlugin {
    /// Name of the `Plugin` object, such as `node-name`.
    pub(crate) object: String,
    /// Counts the revisions of this process; unique.
    pub(crate) revision: u64,
    /// The code, ready to be linked by the adapter of its kind.
    pub(crate) compiled: Compiled,
    /// Configuration and limits.
    pub(crate) options: PluginOptions,
    /// See [`FailurePolicy`].
    pub(crate) failure_policy: FailurePolicy,
    /// Whoever calls it reports here.
    pub(crate) health: Arc<Health>,
    /// Whether it came with this program.
    pub(crate) builtin: bool,
    /// What it is made of, as its `PluginRevision` records it.
    pub(crate) facts: Arc<Facts>,
    /// What `spec.grants` give it; for a built-in plugin what its manifest asks for, where they are silent.
    pub(crate) grants: Vec<Permission>,
    /// Number of its `PluginRevision`; 0 while there is none. See [`ActivePlugin::number`].
    pub(crate) number: AtomicU64,
}

impl ActivePlugin {
    pub(crate) fn manifest(&self) -> &Arc<Manifest> {
        self.compiled.manifest()
    }

    /// Name in profiles and policies, such as `NodeName`.
    pub(crate) fn name(&self) -> &str {
        &self.manifest().name
    }

    /// Hooks of a scheduler plugin, as its manifest names them.
    pub(crate) fn hooks(&self) -> impl Iterator<Item = &str> {
        self.manifest().scheduler.iter().flat_map(|s| &s.hooks).map(String::as_str)
    }

    /// Its hooks at which it is not asked while no revision of it is active.
    pub(crate) fn left_out(&self) -> Vec<&str> {
        self.hooks().filter(|hook| SOLE.contains(hook)).collect()
    }

    pub(crate) fn digest(&self) -> Digest {
        self.compiled.digest()
    }

    /// Number of its `PluginRevision`; 0 while there is none.
    pub(crate) fn number(&self) -> u64 {
        self.number.load(Ordering::Relaxed)
    }
}

/// What a revision is made of.
#[derive(Debug)]
pub(crate) struct Facts {
    /// What was asked for, without what only says how it takes effect.
    pub(crate) spec: PluginSpec,
    /// Of the module.
    pub(crate) digest: Digest,
    /// What the plugin decides.
    pub(crate) kind: Kind,
    /// What it was built for.
    pub(crate) world: String,
    /// What it calls itself.
    pub(crate) names: Names,
    /// Of the object or of the artifact.
    pub(crate) signature: Option<String>,
    /// The key that made it, where the policy knows it.
    pub(crate) signed_by: Option<String>,
    /// Names in the manifest that stand for nothing; see [`super::manifest_names`].
    pub(crate) unknown: Vec<String>,
    /// Resources that it waits for and that somebody else brings.
    pub(crate) custom: Vec<Gvr>,
    /// Rights that somebody has to give it.
    pub(crate) needs: Vec<Permission>,
    /// The module, gzipped, in base64; not for what came with the program, nor where it is too large for an object. What
    /// was fetched is on disk, see [`super::modules`].
    pub(crate) packed: Option<String>,
}

/// A snapshot.
#[derive(Clone, Default)]
pub(crate) struct PluginSet {
    /// Grows with every change.
    pub(crate) generation: u64,
    /// By name of the `Plugin` object.
    pub(crate) plugins: BTreeMap<String, Arc<ActivePlugin>>,
    /// Revisions in shadow or canary, by name of the `Plugin` object; see [`super::comparison`]. The
    /// object need not be among `plugins`: a new plugin may begin in shadow.
    pub(crate) candidates: BTreeMap<String, Arc<Candidate>>,
    /// Names, as in profiles, of plugins that were switched off, or given up before they ever decided.
    pub(crate) off: BTreeSet<String>,
    /// Names, as in policies, of admission plugins that must be asked, decided before this process started, and are still
    /// being loaded: nobody knows what they would see.
    pub(crate) awaited: BTreeSet<String>,
}

impl PluginSet {
    /// The plugins of one kind, in the order of their objects' names.
    pub(crate) fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Arc<ActivePlugin>> {
        self.plugins.values().filter(move |p| p.manifest().kind == kind)
    }

    /// The candidates of one kind, in the order of their objects' names.
    pub(crate) fn candidates_of_kind(&self, kind: Kind) -> impl Iterator<Item = &Arc<Candidate>> {
        self.candidates.values().filter(move |c| c.plugin.manifest().kind == kind)
    }

    /// Candidates of one kind that nothing active stands beside.
    pub(crate) fn newcomers_of_kind(&self, kind: Kind) -> impl Iterator<Item = &Arc<Candidate>> {
        self.candidates_of_kind(kind).filter(|c| !self.plugins.contains_key(&c.plugin.object))
    }
}

/// Where snapshots come from: `borrow` it at a cycle boundary, or wait for changes.
pub(crate) type PluginSets = watch::Receiver<Arc<PluginSet>>;
