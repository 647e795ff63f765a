//! Rebalancer: evicts running pods for which the scheduler finds a clearly better node.

mod args;
mod policy;

pub use policy::Rebalancer;
