//! The cloud controller manager: instances, load balancers, routes and volumes.
//!
//! A cloud plugin knows the provider's API but not the cluster; the loops here know the cluster but no provider. The
//! gateway sits between the plugin and the network. The number of machines is decided by the controller plugin
//! `cluster-autoscaler`, which creates and deletes Instance objects.
#![forbid(unsafe_code)]

mod api;
mod loops;
mod provider;
mod run;
mod session;

pub use provider::{Check, Cloud, ResponseError, Sandbox, SandboxError, check_answer};
pub use run::{Clouds, Options, run};

/// The name of the Lease, the event source and the field manager.
const COMPONENT: &str = "cloud-controller-manager";
