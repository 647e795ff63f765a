//! Dynamic Resource Allocation: which devices exist, which claims hold them, and which would satisfy another claim.
//!
//! An [`Inventory`] holds ResourceSlices and allocations. [`Classes`] resolves a claim's spec into a [`Demand`], and an
//! [`Allocator`] searches one node's devices for it. The crate does no I/O and reads no clock, so the scheduler's plugins
//! and the host share it.
//!
//! Source of the behavior: `k8s.io/dynamic-resource-allocation/structured` of Kubernetes v1.36.

mod allocator;
pub mod api;
mod capacity;
mod classes;
pub mod extended;
mod inventory;
mod selectors;
mod unreadable;

pub use allocator::{Allocator, Candidate, Cause, Solution, Unsatisfied};
pub use classes::{Classes, Demand, DemandError};
pub use inventory::{
    Changed, Hold, Inventory, Located, NodeRef, Pool, PoolId, PoolProblem, is_self_contained, pinned_node,
};
pub use selectors::{Selector, SelectorError, Selectors};

/// The API group and version of the types.
pub const API_VERSION: &str = "resource.k8s.io/v1";
/// The finalizer that marks a claim as allocated by a scheduler. Such a claim is deallocated when its last pod is done.
pub const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// The maximum number of devices in one claim.
pub const MAX_RESULTS: usize = 32;
/// The maximum number of pods that share a claim.
pub const MAX_CONSUMERS: usize = 256;

#[cfg(test)]
mod tests;
