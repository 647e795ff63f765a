//! NetworkPolicies of `networking.k8s.io/v1`, enforced for the pods of one node by iptables.
//!
//! A pod that a policy selects is *isolated*: what no policy allows is dropped, on the node of the sender for what leaves it
//! and on the node of the receiver for what comes. [`PolicyController`] watches the API and keeps the rules;
//! [`Isolation`] lets whoever starts a pod wait until the policies hold for it.
//!
//! - A flow is judged when it begins: one that is established goes on.
//! - What a node sends to its own pods, such as probes, and what they send to it, passes always; so does what a pod sends to
//!   itself.
//! - A packet passes a number of rules that grows with the logarithm of the cluster, and a change of a pod rewrites a few
//!   chains: see `tree`.
//!
//! Where no pod of the node needs it nothing is watched but the policies, and nothing is in the packet filter.
#![forbid(unsafe_code)]

mod controller;
mod isolation;
mod model;
mod peers;
mod render;
mod ruleset;
mod state;
mod tree;
mod watches;

pub use controller::PolicyController;
pub use isolation::{Isolation, NotIsolated};
pub use orlop_netfilter::NetfilterError;
