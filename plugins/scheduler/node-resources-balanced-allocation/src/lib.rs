//! NodeResourcesBalancedAllocation: prefers nodes on which a pod balances resource usage.

mod balance;

pub use balance::NodeResourcesBalancedAllocation;

orlop_sdk::export_scheduler!(NodeResourcesBalancedAllocation);
