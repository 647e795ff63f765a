//! Machines, load balancers, routes and volumes of a provider.
//!
//! A cloud plugin knows the provider's API and nothing of the cluster; the loops here know the cluster and no provider. Between
//! the plugin and the network stands the gateway. How many machines there shall be is decided by neither, but by the controller
//! plugin `cluster-autoscaler`, which makes and deletes Instance objects.
#![forbid(unsafe_code)]

mod api;
mod endpoint;
mod gateway;
mod loops;
mod provider;
mod run;

pub use endpoint::Endpoint;
pub use provider::{Check, Cloud, Sandbox, check_answer};
pub use run::{Clouds, Options, run};

/// Name of the Lease, and who writes Events and fields.
const COMPONENT: &str = "cloud-controller-manager";
