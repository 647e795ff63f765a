//! NodeResourcesBalancedAllocation: prefers nodes on which a pod balances resource usage.

mod balance;

pub use balance::NodeResourcesBalancedAllocation;
