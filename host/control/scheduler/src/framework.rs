//! The interface between the scheduler and its plugins. The implementations for WebAssembly, and for native code in
//! tests, live in other crates.
//!
//! Call order, semantics and units are those of `wit/scheduler/scheduler.wit`. One thread owns all plugins and calls
//! them sequentially.

mod factory;
mod hooks;
mod parts;
mod rebalancing;

pub use factory::PluginFactory;
pub use hooks::Hooks;
pub use rebalancing::{Proposal, RebalanceSettings};

use crate::columns::{self, ColumnSet};
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// A failed plugin call.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PluginError {
    /// The plugin trapped or the runtime aborted it. The instance is discarded.
    #[error("plugin trapped: {message}")]
    Trap {
        /// The runtime's message.
        message: String,
    },
    /// The plugin did not return in time. The instance is discarded.
    #[error("plugin missed its deadline")]
    Deadline,
    /// The plugin exceeded its memory limit. The instance is discarded.
    #[error("plugin exceeded its memory limit")]
    MemoryLimit,
    /// The result is invalid, for example a bit set of the wrong length. The instance is no longer trusted.
    #[error("plugin returned an invalid result: {message}")]
    BadOutput {
        /// What was wrong with it.
        message: String,
    },
    /// The plugin returned its own error: invalid arguments, or a pod that it cannot evaluate.
    #[error("{message}")]
    Refused {
        /// The plugin's message.
        message: String,
    },
}

impl PluginError {
    /// Whether the plugin ran out of time or memory.
    pub(crate) const fn is_exhaustion(&self) -> bool {
        matches!(self, Self::Deadline | Self::MemoryLimit)
    }
}

/// How raw scores become 0 to 100.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Normalize {
    /// The plugin returns bytes.
    #[default]
    None,
    /// Scaled so that the highest among the feasible nodes is 100.
    Default,
    /// Like `Default`, then subtracted from 100.
    Reverse,
    /// The plugin normalizes its raw scores itself.
    Custom,
    /// The plugin scores all nodes together, without raw scores.
    WholeSet,
}

impl Normalize {
    /// Whether the plugin's `normalize` is called.
    #[must_use]
    pub const fn is_own(self) -> bool {
        matches!(self, Self::Custom | Self::WholeSet)
    }

    /// Whether the plugin returns raw scores.
    #[must_use]
    pub const fn has_raw(self) -> bool {
        matches!(self, Self::Default | Self::Reverse | Self::Custom)
    }
}

/// Kinds of cluster events that may make a pod schedulable, one bit each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EventSet(pub u32);

impl EventSet {
    /// No event.
    pub const NONE: Self = Self(0);
    /// A node appeared.
    pub const NODE_ADD: Self = Self(1);
    /// A node's allocatable resources changed.
    pub const NODE_ALLOCATABLE: Self = Self(1 << 1);
    /// A node's labels changed.
    pub const NODE_LABELS: Self = Self(1 << 2);
    /// A node's taints or `spec.unschedulable` changed.
    pub const NODE_TAINTS: Self = Self(1 << 3);
    /// A node's images changed.
    pub const NODE_IMAGES: Self = Self(1 << 4);
    /// A placed pod was deleted, terminated or reduced its requests.
    pub const POD_DELETE: Self = Self(1 << 5);
    /// The waiting pod itself changed.
    pub const POD_UPDATE: Self = Self(1 << 6);
    /// The set of plugins or their configuration changed.
    pub const PROFILE: Self = Self(1 << 7);
    /// A pod was placed, or a field that plugins read changed on a placed pod.
    pub const POD_ADD: Self = Self(1 << 8);
    /// A watched object changed.
    pub const OBJECTS: Self = Self(1 << 9);
    /// The features that a node declares changed.
    pub const NODE_FEATURES: Self = Self(1 << 10);
    /// A node was deleted.
    pub const NODE_DELETE: Self = Self(1 << 11);
    /// Set with [`Self::POD_DELETE`] if a real pod left rather than a nomination, so preemption on its node may now
    /// succeed. Manifests have no name for it.
    pub const POD_LEFT: Self = Self(1 << 12);
    /// A node's measured usage changed.
    pub const NODE_USAGE: Self = Self(1 << 13);
    /// Every event.
    pub const ALL: Self = Self(u32::MAX);

    /// Returns the union.
    #[must_use]
    pub const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether the sets share an event.
    #[must_use]
    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Whether the set is empty.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    fn by_name(name: &str) -> Option<Self> {
        Some(match name {
            "node/add" => Self::NODE_ADD,
            "node/update-allocatable" => Self::NODE_ALLOCATABLE,
            "node/update-labels" => Self::NODE_LABELS,
            "node/update-taints" => Self::NODE_TAINTS,
            "node/update-images" => Self::NODE_IMAGES,
            "node/update-declared-features" => Self::NODE_FEATURES,
            "node/update-usage" => Self::NODE_USAGE,
            "node/delete" => Self::NODE_DELETE,
            "pod/add" => Self::POD_ADD,
            "pod/delete" => Self::POD_DELETE,
            "objects" => Self::OBJECTS,
            "pod/update" => Self::POD_UPDATE,
            _ => return None,
        })
    }
}

/// A set of objects that a plugin watches.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Watch {
    /// `v1`, `storage.k8s.io/v1`
    pub api_version: String,
    /// The plural resource name.
    pub resource: String,
    /// Restricts the watch to this namespace.
    #[serde(default)]
    pub namespace: String,
    /// Restricts the watch to objects that match this selector.
    #[serde(default)]
    pub label_selector: String,
    /// The fields to send. If empty, whole objects are sent.
    #[serde(default)]
    pub fields: Vec<String>,
}

/// What a plugin declares about itself.
#[derive(Clone, Debug)]
pub struct Descriptor {
    /// `NodeResourcesFit`
    pub name: String,
    /// The hooks that it implements.
    pub hooks: Hooks,
    /// The columns of the node table that it receives.
    pub columns: ColumnSet,
    /// Whether deltas leave out the columns in which none of their rows changed.
    pub only_changed_columns: bool,
    /// Whether the result for a row depends only on the class and on the row's values in these columns.
    pub row_by_row: bool,
    /// Paths into the pod.
    pub pod_fields: Vec<String>,
    /// Paths into placed pods; they make the entries of its dictionary of pods.
    pub placed_pod_fields: Vec<String>,
    /// The objects that it watches.
    pub watches: Vec<Watch>,
    /// How its scores become 0 to 100.
    pub normalize: Normalize,
    /// The events that may help a pod that its filter rejected.
    pub events: EventSet,
}

/// An invalid `scheduler` section in a manifest.
#[derive(Debug, thiserror::Error)]
pub enum DescriptorError {
    /// The section has the wrong shape.
    #[error("the manifest's scheduler section is malformed")]
    Malformed(#[source] serde_json::Error),
    /// A name that this version does not know.
    #[error("the manifest names an unknown {what} `{name}`")]
    Unknown {
        /// `hook`, `column` or `event`
        what: &'static str,
        /// The name.
        name: String,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Section {
    hooks: Vec<String>,
    #[serde(default)]
    columns: Vec<String>,
    #[serde(default)]
    only_changed_columns: bool,
    #[serde(default)]
    row_by_row: bool,
    #[serde(default)]
    pod_fields: Vec<String>,
    #[serde(default)]
    placed_pod_fields: Vec<String>,
    #[serde(default)]
    watches: Vec<Watch>,
    #[serde(default)]
    normalize: Normalize,
    events: Option<Vec<String>>,
}

impl Descriptor {
    /// Reads the `scheduler` section of a manifest.
    ///
    /// # Errors
    /// Fails if the section is malformed or has a name that this version does not know.
    pub fn from_manifest(name: &str, section: &Value) -> Result<Self, DescriptorError> {
        let section = Section::deserialize(section).map_err(DescriptorError::Malformed)?;
        let unknown = |what, name: &str| DescriptorError::Unknown { what, name: name.to_owned() };
        let mut this = Self {
            name: name.to_owned(),
            hooks: Hooks::default(),
            columns: ColumnSet::NONE,
            only_changed_columns: section.only_changed_columns,
            row_by_row: section.row_by_row,
            pod_fields: section.pod_fields,
            placed_pod_fields: section.placed_pod_fields,
            watches: section.watches,
            normalize: section.normalize,
            events: EventSet::ALL,
        };
        for hook in &section.hooks {
            let known = Hooks::TABLE.iter().find(|(name, _)| name == hook);
            let (_, bit) = known.ok_or_else(|| unknown("hook", hook))?;
            this.hooks = this.hooks.or(*bit);
        }
        for column in &section.columns {
            let index = columns::by_name(column).ok_or_else(|| unknown("column", column))?;
            this.columns = this.columns.or(ColumnSet::one(index));
        }
        if let Some(events) = &section.events {
            this.events = EventSet::PROFILE;
            for event in events {
                let event = EventSet::by_name(event).ok_or_else(|| unknown("event", event))?;
                this.events = this.events.or(event);
            }
        }
        Ok(this)
    }
}

/// A column of numbers; `values` has one entry per row of the delta.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Column<T> {
    /// Number on the wire.
    pub column: u32,
    /// One per row.
    pub values: Vec<T>,
}

/// A column of lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListColumn {
    /// Number on the wire.
    pub column: u32,
    /// One more than there are rows.
    pub offsets: Vec<u32>,
    /// The cells, one after the other.
    pub values: Vec<u64>,
}

/// New entries of a dictionary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DictionaryDelta {
    /// Number on the wire.
    pub dictionary: u32,
    /// Number of the first entry.
    pub first: u32,
    /// The entries.
    pub entries: Vec<String>,
}

/// The changes since the plugin's last sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delta {
    /// Whether the plugin must discard its mirror first.
    pub full: bool,
    /// Number of slots from now on.
    pub slots: u32,
    /// Changed slots, strictly ascending.
    pub rows: Vec<u32>,
    /// Bit i: `rows[i]` holds a node.
    pub live: Vec<u64>,
    /// New entries.
    pub dictionaries: Vec<DictionaryDelta>,
    /// Columns of s64.
    pub s64_columns: Vec<Column<i64>>,
    /// Columns of u32.
    pub u32_columns: Vec<Column<u32>>,
    /// Columns of lists.
    pub list_columns: Vec<ListColumn>,
}

/// The classes whose results may have changed for any row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Stale {
    /// No class.
    #[default]
    Nothing,
    /// These classes.
    Classes(Vec<u32>),
    /// All classes.
    Everything,
}

impl Stale {
    /// Converts from the wire format, in which 0 means all classes.
    #[must_use]
    pub fn from_wire(classes: Vec<u32>) -> Self {
        if classes.is_empty() {
            Self::Nothing
        } else if classes.contains(&0) {
            Self::Everything
        } else {
            Self::Classes(classes)
        }
    }

    /// Whether a class is among them.
    #[must_use]
    pub fn names(&self, class: u32) -> bool {
        match self {
            Self::Nothing => false,
            Self::Classes(classes) => classes.contains(&class),
            Self::Everything => true,
        }
    }
}

/// The result of `sync`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Synced {
    /// The checksum of the mirror, or 0 if the plugin keeps none.
    pub checksum: u64,
    /// The classes whose results may have changed for rows outside the delta.
    pub stale: Stale,
}

/// The result of `prepare`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Prepared {
    /// Every node passes.
    pub skip_filter: bool,
    /// The score is 0 everywhere.
    pub skip_score: bool,
    /// Both skip flags remain valid until the class becomes stale. It must then be prepared again.
    pub until_stale: bool,
    /// The hooks from Reserve to PostBind are not to be called.
    pub skip_placing: bool,
    /// The class must be prepared again after watched objects change.
    pub reads_objects: bool,
    /// No node fits, whatever its state.
    pub rejected: Option<Reason>,
}

impl Prepared {
    /// Whether the plugin is not called for the class, whatever the state of the cluster.
    pub(crate) const fn always_skips(&self) -> bool {
        self.skip_filter && self.skip_score && !self.until_stale && !self.reads_objects
    }
}

/// Why a node, or all of them, are rejected.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Reason {
    /// `Insufficient cpu`
    pub text: String,
    /// Evicting pods cannot help (Kubernetes' UnschedulableAndUnresolvable).
    pub unresolvable: bool,
}

/// Reasons of several rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explanation {
    /// Each reason once.
    pub reasons: Vec<Reason>,
    /// Has one more entry than there are rows.
    pub offsets: Vec<u32>,
    /// Indexes into `reasons`.
    pub refs: Vec<u32>,
}

/// The rows that a call is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rows<'a> {
    /// All slots. The result is indexed by slot.
    All,
    /// These slots. The result is indexed by position.
    Some(&'a [u32]),
}

/// A watched object that was added, updated or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectChange {
    /// Position in [`Descriptor::watches`].
    pub watch: u32,
    /// `metadata.namespace`
    pub namespace: Arc<str>,
    /// `metadata.name`
    pub name: Arc<str>,
    /// JSON with the declared fields, or empty if the object was deleted.
    pub object: Arc<[u8]>,
}

/// A pod and the node that was chosen for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// Number of the pod in calls.
    pub pod: u64,
    /// `metadata.namespace`
    pub namespace: Arc<str>,
    /// `metadata.name`
    pub name: Arc<str>,
    /// `metadata.uid`
    pub uid: Arc<str>,
    /// JSON with the fields that the plugin declared.
    pub fields: Arc<[u8]>,
    /// Row of the node.
    pub slot: u32,
    /// Name of the node.
    pub node: Arc<str>,
}

/// A plugin's verdict on a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The pod may proceed.
    Allow,
    /// The pod must wait.
    Wait {
        /// The maximum wait.
        timeout: Duration,
        /// The reason.
        message: String,
    },
    /// The pod returns to the queue.
    Reject {
        /// The reason.
        message: String,
    },
}

/// A decision about another pod that waits in Permit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Its number.
    pub pod: u64,
    /// The reason for rejecting it, or `None` to allow it.
    pub rejected: Option<String>,
}

/// How a pod is bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Binder {
    /// The host, by the subresource `binding`.
    Host,
    /// The next plugin.
    Next,
    /// These writes, in JSON.
    Writes(Vec<Vec<u8>>),
}

/// The outcome of node selection for a pod, from the perspective of one plugin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Choice {
    /// The pod's class.
    pub class: u32,
    /// `namespace/name`
    pub pod: String,
    /// The chosen node, or `None` if no node fits.
    pub slot: Option<u32>,
    /// The nodes that pass all other plugins' filters, by slot.
    pub others: Vec<u64>,
    /// The sum of all other plugins' scores, by slot. It is meaningless if no node fits.
    pub totals: Vec<i64>,
    /// Whether the plugin's filter applies.
    pub filters: bool,
    /// The weight of its score, or 0 if it does not score.
    pub weight: i64,
}

/// Pods of lower priority on candidate nodes of a preemption, column by column.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CandidatePods {
    /// Those of candidate i are `offsets[i]..offsets[i + 1]` of the other lists.
    pub offsets: Vec<u32>,
    /// `spec.priority`
    pub priorities: Vec<i32>,
    /// Milliseconds since the epoch.
    pub started: Vec<i64>,
    /// 1 if an eviction would violate a PodDisruptionBudget.
    pub violating: Vec<u8>,
    /// 1 if the pod is being deleted.
    pub terminating: Vec<u8>,
}

/// A scheduler plugin, configured. After an error other than `Refused` the scheduler calls
/// [`SchedulerPlugin::reset`] before anything else, then sends a full delta.
pub trait SchedulerPlugin: Send {
    /// Returns the plugin's declaration, which never changes.
    fn descriptor(&self) -> &Descriptor;

    /// Returns the user for the plugin's watches and writes, or an empty string for the scheduler's own. It never
    /// changes.
    fn user(&self) -> &str {
        ""
    }

    /// Whether pods stay pending while the filter fails. Otherwise every node passes during the failure.
    fn required(&self) -> bool {
        true
    }

    /// Whether the plugin may be called now. After repeated failures this is `false` for a while, and the scheduler
    /// proceeds as if the call had failed. After `true`, the scheduler must make a call.
    fn admits(&self) -> bool {
        true
    }

    /// Whether the plugin needs all watched objects and a full delta again, although it did not fail. All its results
    /// are then recomputed. Returns `true` only once per request.
    fn needs_full_sync(&mut self) -> bool {
        false
    }

    /// Whether the plugin must receive every change and call immediately, because they are being compared or recorded.
    fn is_observed(&self) -> bool {
        false
    }

    /// Provides the node names for the rows of the next delta, for wrappers that report nodes to users.
    fn names(&mut self, rows: &[u32], name: &dyn Fn(u32) -> Option<Arc<str>>) {
        let _ = (rows, name);
    }

    /// Provides the expected checksum after the next delta, or 0 if more deltas follow before the next call. This is
    /// for wrappers with mirrors that the scheduler cannot see.
    fn expects(&mut self, checksum: &dyn Fn() -> u64) {
        let _ = checksum;
    }

    /// Whether [`SchedulerPlugin::chosen`] should be called for the next pod.
    fn follows_choices(&mut self) -> bool {
        false
    }

    /// Receives the outcome for a pod whose class the plugin evaluated.
    fn chosen(&mut self, choice: Choice) {
        let _ = choice;
    }

    /// Reports an invalid result that only the scheduler can detect, such as a wrong checksum. This discards the
    /// instance, counts the failure and returns it.
    fn reject_output(&mut self, message: String) -> PluginError {
        PluginError::BadOutput { message }
    }

    /// As [`SchedulerPlugin::reject_output`], for a score out of range on a node that passed all filters.
    fn invalid_score(&mut self, class: u32, message: String) -> PluginError {
        let _ = class;
        self.reject_output(message)
    }

    /// The last failure was not caused by one pod. Only such failures lead to a rollback or suspension.
    fn blame(&mut self) {}

    /// Returns the duration of the longest call since this was last asked, or zero if calls are not measured.
    fn take_longest_call(&mut self) -> Duration {
        Duration::ZERO
    }

    /// Starts over with a fresh instance, with the same arguments.
    fn reset(&mut self) -> Result<(), PluginError>;

    /// Brings the mirror up to date.
    fn sync(&mut self, delta: &Delta) -> Result<Synced, PluginError>;

    /// Prepares a class. `pod` is JSON with the declared fields.
    fn prepare(&mut self, class: u32, pod: &[u8]) -> Result<Prepared, PluginError>;

    /// Forgets a class.
    fn release(&mut self, class: u32) -> Result<(), PluginError>;

    /// Which rows fit, as a packed bit set.
    fn filter(&mut self, class: u32, rows: Rows<'_>) -> Result<Vec<u64>, PluginError>;

    /// 0 to 100 for each row; only with [`Normalize::None`].
    fn score(&mut self, class: u32, rows: Rows<'_>) -> Result<Vec<u8>, PluginError>;

    /// Returns a raw score for each row. Called only if [`Normalize::has_raw`].
    fn score_raw(&mut self, class: u32, rows: Rows<'_>) -> Result<Vec<i64>, PluginError>;

    /// Returns 0 to 100 for each slot. Called only if [`Normalize::is_own`]. `raw` is empty if there are no raw scores.
    fn normalize(&mut self, class: u32, feasible: &[u64], raw: &[i64]) -> Result<Vec<u8>, PluginError>;

    /// Why the filter rejected these rows.
    fn explain(&mut self, class: u32, rows: &[u32]) -> Result<Explanation, PluginError>;

    /// As `filter` for the rows of `delta`, if they had these values; only with [`Hooks::OVERLAY`].
    fn overlay(&mut self, class: u32, delta: &Delta) -> Result<Vec<u64>, PluginError> {
        let _ = (class, delta);
        Err(undeclared("overlay"))
    }

    /// Sends watched objects. Called only if there are [`Descriptor::watches`].
    fn objects(&mut self, full: bool, changes: &[ObjectChange]) -> Result<Stale, PluginError> {
        let _ = (full, changes);
        Err(undeclared("objects"))
    }

    /// Returns the reason if the pod must not be scheduled yet. Requires [`Hooks::PRE_ENQUEUE`].
    fn pre_enqueue(&mut self, pod: &[u8]) -> Result<Option<String>, PluginError> {
        let _ = pod;
        Err(undeclared("pre-enqueue"))
    }

    /// Returns the key that orders the pod in the queue. Requires [`Hooks::QUEUE_SORT`].
    fn sort_key(&mut self, pod: &[u8]) -> Result<Vec<i64>, PluginError> {
        let _ = pod;
        Err(undeclared("queue-sort"))
    }

    /// Reserves resources for a pod. Requires [`Hooks::RESERVE`].
    fn reserve(&mut self, placement: &Placement) -> Result<(), PluginError> {
        let _ = placement;
        Err(undeclared("reserve"))
    }

    /// Undoes `reserve`. Requires [`Hooks::RESERVE`] or [`Hooks::PERMIT`].
    fn unreserve(&mut self, placement: &Placement) -> Result<Vec<Decision>, PluginError> {
        let _ = placement;
        Err(undeclared("reserve"))
    }

    /// Whether the pod may be bound now; only with [`Hooks::PERMIT`].
    fn permit(&mut self, placement: &Placement) -> Result<(Verdict, Vec<Decision>), PluginError> {
        let _ = placement;
        Err(undeclared("permit"))
    }

    /// Returns the JSON writes that must precede the binding. Requires [`Hooks::PRE_BIND`].
    fn pre_bind(&mut self, placement: &Placement) -> Result<(Verdict, Vec<Vec<u8>>), PluginError> {
        let _ = placement;
        Err(undeclared("pre-bind"))
    }

    /// Returns how the pod is bound. Requires [`Hooks::BIND`].
    fn bind(&mut self, placement: &Placement) -> Result<Binder, PluginError> {
        let _ = placement;
        Err(undeclared("bind"))
    }

    /// The pod is bound; only with [`Hooks::POST_BIND`].
    fn post_bind(&mut self, placement: &Placement) -> Result<(), PluginError> {
        let _ = placement;
        Err(undeclared("post-bind"))
    }

    /// Returns how many of `nodes` nodes to try for preemption. The inner error is the plugin's own reason for trying
    /// none. This and the next two methods require [`Hooks::POST_FILTER`].
    fn eligible(
        &mut self,
        pod: &[u8],
        nodes: u32,
        terminating: bool,
    ) -> Result<Result<u32, String>, PluginError> {
        let _ = (pod, nodes, terminating);
        Err(undeclared("post-filter"))
    }

    /// Returns the positions of the pods that may be evicted, in the order in which they may be reprieved.
    fn victims(&mut self, pod: &[u8], pods: &CandidatePods) -> Result<Vec<u32>, PluginError> {
        let _ = (pod, pods);
        Err(undeclared("post-filter"))
    }

    /// The best candidate.
    fn choose(&mut self, pod: &[u8], victims: &CandidatePods) -> Result<u32, PluginError> {
        let _ = (pod, victims);
        Err(undeclared("post-filter"))
    }

    /// Returns the devices of a node that could serve a pod, as JSON. Requires [`Hooks::OFFER_DEVICES`].
    fn offer_devices(&mut self, pod: &[u8], slot: u32) -> Result<Vec<u8>, PluginError> {
        let _ = (pod, slot);
        Err(undeclared("offer-devices"))
    }

    /// Returns a score for each device of an offer. Requires [`Hooks::SCORE_DEVICES`].
    fn score_devices(&mut self, pod: &[u8], slot: u32, offer: &[u8]) -> Result<Vec<u8>, PluginError> {
        let _ = (pod, slot, offer);
        Err(undeclared("score-devices"))
    }

    /// Sets the order in which the next `reserve` tries the offered devices. Requires [`Hooks::OFFER_DEVICES`].
    fn prefer_devices(&mut self, pod: &[u8], order: &[String]) -> Result<(), PluginError> {
        let _ = (pod, order);
        Err(undeclared("offer-devices"))
    }

    /// Returns the limits on rebalancing. This and the next two methods require [`Hooks::REBALANCE`].
    fn rebalance_settings(&mut self) -> Result<RebalanceSettings, PluginError> {
        Err(undeclared("rebalance"))
    }

    /// Whether a running pod may move. The inner error is the plugin's reason why it stays.
    fn movable(&mut self, pod: &[u8]) -> Result<Result<(), String>, PluginError> {
        let _ = pod;
        Err(undeclared("rebalance"))
    }

    /// Whether a move is worth an eviction. The inner error is the plugin's reason why the pod stays.
    fn approve_move(&mut self, pod: &[u8], proposal: &Proposal) -> Result<Result<(), String>, PluginError> {
        let _ = (pod, proposal);
        Err(undeclared("rebalance"))
    }
}

fn undeclared(hook: &str) -> PluginError {
    PluginError::Refused { message: format!("the plugin does not implement {hook}") }
}
