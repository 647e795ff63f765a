//! Enforces `networking.k8s.io/v1` NetworkPolicies for the pods of one node with iptables.
//!
//! A pod that a policy selects is *isolated*: traffic that no policy allows is dropped. Egress rules are enforced on
//! the sender's node and ingress rules on the receiver's node. [`PolicyController`] watches the API and maintains the
//! rules. [`Isolation`] lets the runtime delay a pod's start until its policies are enforced.
//!
//! `watches` reduces each changed object to the few fields of `model`, and keeps them in `state`. `render` turns that
//! state into chains, and `controller` writes those that have changed.
//!
//! - Policies are evaluated when a connection starts. Established connections continue.
//! - While another tool has removed the rules, isolated pods get no new connections; see [`orlop_netfilter::Guard`].
//!   Afterwards, their established connections are evaluated again.
//! - Traffic between a node and its own pods, such as probes, is always allowed. So is traffic from a pod to itself.
//! - The built-in ingress controller counts as a pod, not as its node; see `ingress`.
//! - The number of rules that a packet traverses is logarithmic in the cluster size, and a pod change rewrites only a
//!   few chains; see `tree`.
//!
//! If no policy applies to the node's pods, only policies are watched and no rules are installed.
#![forbid(unsafe_code)]

mod barrier;
mod controller;
mod ingress;
mod isolation;
mod model;
mod peers;
mod render;
mod ruleset;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod tree;
mod watches;

pub use controller::PolicyController;
pub use ingress::{Access, INGRESS_PEER, IngressHost, NODE_MARK};
pub use isolation::{Isolation, NotIsolated};
pub use orlop_netfilter::NetfilterError;
pub use orlop_netfilter::ingress::MARK as INGRESS_MARK;
pub use snapshot::{Snapshot, Target};
