//! The cloud controller manager: instances, load balancers, routes and volumes.
//!
//! A cloud plugin knows the provider's API but not the cluster; the loops here know the cluster but no provider. The
//! gateway sits between the plugin and the network. The number of machines is decided by the controller plugin
//! `cluster-autoscaler`, which creates and deletes Instance objects.
//!
//! [`run`] elects one master, and starts `loops` for each active plugin. Informers put keys into a queue, and a worker
//! reconciles each key. It reads the object from the API server and not from a cache, because a provider cannot refuse
//! an operation for being based on old state. `provider` passes the operation to the plugin and checks its answer.
#![forbid(unsafe_code)]

mod loops;
mod provider;
mod run;
mod session;

pub use provider::{Check, Cloud, ResponseError, Sandbox, SandboxError, check_answer};
pub use run::{Clouds, Options, run};

/// The name of the Lease, the event source and the field manager.
const COMPONENT: &str = "cloud-controller-manager";
/// The namespace of the Lease, of the credentials and of join tokens.
const SYSTEM: &str = "kube-system";
