//! NodeUnschedulable: rejects cordoned nodes, unless the pod tolerates them.
//!
//! Nodes are rarely cordoned, so the result is kept precomputed as a bit set.

mod cordon;

pub use cordon::NodeUnschedulable;
