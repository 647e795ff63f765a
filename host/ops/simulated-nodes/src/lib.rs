//! Simulated nodes: reports the status of nodes, pods and volumes as kubelets would, without running anything.
//!
//! One set of informers and work queues serves all nodes. Each status is a pure function of the stored object and the
//! time, so a restart loses nothing. `cluster` creates the nodes at the start. `controller` then passes each changed
//! object to `node`, `pod`, `volume` or `load_balancer`, which decodes it, and writes only if its status must change.
//!
//! Invariant: this crate only makes API requests. It opens no file and no port, and starts no process.
#![forbid(unsafe_code)]

mod addresses;
mod annotations;
mod cluster;
mod controller;
mod events;
mod load_balancer;
mod node;
mod pod;
mod time;
mod volume;

pub use cluster::Cluster;
use controller::Context;
use orlop_client::{ApiClient, ApiError};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Only the Nodes on which this label is `"true"` are simulated.
pub const SIMULATED_LABEL: &str = "orlop.dev/simulated";
/// A cluster CIDR with a pod CIDR for each of [`MAX_NODES`]. The addresses of simulated pods do not come from it.
pub const CLUSTER_CIDR: &str = "10.128.0.0/9";
/// The maximum number of nodes in a [`Cluster`].
pub const MAX_NODES: usize = 20_000;

/// Why the simulation did not start. The user must correct the flags, the scenario or the cluster's admission rules.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster is too large.
    #[error("cannot simulate {0} nodes; the maximum is {MAX_NODES}")]
    TooManyNodes(usize),
    /// A kept cluster has more than the default nodes.
    #[error("the default of --nodes would delete {0} of this cluster's nodes; set --nodes too")]
    WouldDeleteNodes(usize),
    /// The API server does not serve the kind of an object.
    #[error("the cluster has no kind {kind} in {api_version}; correct it, or add its CRD to `objects`")]
    UnknownKind {
        /// The object's `apiVersion`.
        api_version: String,
        /// The object's `kind`.
        kind: String,
    },
    /// A node or an object of the scenario has a field of the wrong type.
    #[error("the scenario has an invalid node or object")]
    Invalid(#[source] serde_json::Error),
    /// A write was rejected.
    #[error("cannot write the {kind} {name:?}")]
    Write {
        /// The object's kind.
        kind: String,
        /// The object's name.
        name: String,
        /// The cause.
        #[source]
        source: Box<ApiError>,
    },
    /// A read failed.
    #[error(transparent)]
    Api(#[from] ApiError),
}

/// Applies `cluster`, starts the simulation on `tracker`, and returns the number of nodes once they are Ready. Call it
/// when admission works, with an administrator's client. Cancel-safe.
///
/// # Errors
/// [`Error`]
pub async fn start(
    client: Arc<dyn ApiClient>,
    cluster: Cluster,
    tracker: &TaskTracker,
    cancel: &CancellationToken,
) -> Result<usize, Error> {
    if cluster.nodes.len() > MAX_NODES {
        return Err(Error::TooManyNodes(cluster.nodes.len()));
    }

    let context = Context::start(client, cluster.ignores_missing_secrets, tracker, cancel);
    if !context.synced().await {
        return Ok(0);
    }
    context.start_workers(tracker, cancel);

    let existing = context.nodes.list().len();
    if cluster.is_default && existing > 0 {
        return Ok(existing);
    }

    let count = cluster.nodes.len();
    // Boxed, so that it is compiled in this crate.
    futures::FutureExt::boxed(cluster.apply(&context)).await?;
    Ok(count)
}
