//! The interface between the scheduler and its plugins. The implementations for WebAssembly, and for native code in
//! tests, live in other crates.
//!
//! Call order, semantics and units are those of `wit/scheduler/scheduler.wit`. One thread owns all plugins and calls
//! them sequentially.

mod call;
mod clock;
mod cost;
mod descriptor;
mod details;
mod error;
mod evaluation;
mod events;
mod factory;
mod hooks;
mod mirror;
mod parts;
mod placing;
pub mod planner;
mod rebalancing;
mod result_cache;
mod supervised;

pub use call::{Call, DeferredCall, Effect, Reply, Subject};
pub use clock::is_same_minute;
pub(crate) use clock::until_next_minute;
pub use cost::Cost;
pub use descriptor::{Descriptor, DescriptorError, Normalize, PodDependency, Watch};
pub use details::{Details, ExactScore};
pub use error::PluginError;
pub use evaluation::{CandidatePods, Choice, Explanation, Prepared, Reason, Rows};
pub use events::EventSet;
pub use factory::PluginFactory;
pub(crate) use hooks::{EXCLUSIVE_HOOKS, ExclusiveHook};
pub use hooks::{Hooks, PRIORITY_SORT};
pub use mirror::{Column, Delta, DictionaryDelta, ListColumn, ObjectChange, Stale, Synced};
pub use placing::{Binder, Decision, Placement, Verdict};
pub use rebalancing::{Proposal, RebalanceSettings};
pub use result_cache::{Recalled, ResultCache};
pub use supervised::Supervised;

/// A scheduler plugin, configured. After an error other than `Refused` and `NeedsName` the scheduler calls
/// [`SchedulerPlugin::reset`] before anything else, then sends a full delta.
///
/// The calls on the mirror and on classes are methods. All other hooks are variants of [`Call`]. No method has a default,
/// so a wrapper cannot omit one.
pub trait SchedulerPlugin: Supervised + Send {
    /// Returns the plugin's declaration, which never changes.
    fn descriptor(&self) -> &Descriptor;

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
    fn overlay(&mut self, class: u32, delta: &Delta) -> Result<Vec<u64>, PluginError>;

    /// Sends watched objects. Called only if there are [`Descriptor::watches`].
    fn objects(&mut self, full: bool, changes: &[ObjectChange]) -> Result<Stale, PluginError>;

    /// Runs any other hook. The reply must be the variant with the call's name.
    fn call(&mut self, call: Call<'_>) -> Result<Reply, PluginError>;
}
