//! Bindings of `orlop:scheduler`.
//!
//! A plugin is called through [`Instance<SchedulerWorld>`]. Results are validated as far as possible without the node
//! table: lengths, ranges, class numbers, reserved bits and codes. An invalid result is a [`PluginError::BadOutput`] and
//! discards the instance.
//!
//! A scheduler instance holds a mirror and prepared classes, so it is never replaced implicitly. After a failure, the
//! caller creates a new [`Instance`] and resends all state.

mod calls;
mod check;
mod devices;
mod evaluations;
mod placing;
mod reads;
mod rebalancing;
mod world;

pub use calls::prepared;
pub use evaluations::{Evaluation, Failure, Lookup};
pub use placing::bind;
pub use world::SchedulerWorld;
pub use world::bindings::exports::orlop::scheduler::objects::Change;
pub use world::bindings::exports::orlop::scheduler::placing::{Decision, Placement, Verdict};
pub use world::bindings::exports::orlop::scheduler::plugin::{
    Delta, Dictionary, Explanation, ListColumn, Prepared, Reason, S64Column, Synced, U32Column,
};
pub use world::bindings::exports::orlop::scheduler::preemption::Pods;
pub use world::bindings::exports::orlop::scheduler::rebalancing::{Limits as RebalanceLimits, Proposal};
