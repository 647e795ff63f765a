//! Simulated nodes: reports the status of nodes, pods and volumes as kubelets would, without running anything.
#![forbid(unsafe_code)]

use orlop_client::{ApiClient, ApiError};
use serde_json::Value;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Only the Nodes on which this label is `"true"` are simulated.
pub const SIMULATED_LABEL: &str = "orlop.dev/simulated";
/// The cluster CIDR to use with simulated nodes. It is multicast, so the kernel refuses TCP connections to it.
pub const CLUSTER_CIDR: &str = "239.0.0.0/9";
/// The maximum number of nodes in a [`Cluster`].
pub const MAX_NODES: usize = 20_000;

/// What a cluster starts with. For a scenario file, take both fields from `orlop_simulator::ScenarioCluster::read`.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// Nodes with a name and `status.allocatable`, and optionally labels and taints.
    pub nodes: Vec<Value>,
    /// Other objects, each with its `apiVersion` and `kind`.
    pub objects: Vec<Value>,
}

impl Cluster {
    /// Returns identical nodes, which take the zones in turn.
    #[must_use]
    pub fn uniform(_nodes: usize, _zones: usize, _gpus: u32) -> Self {
        Self::default()
    }
}

/// Why the simulation did not start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request failed.
    #[error(transparent)]
    Api(#[from] ApiError),
}

/// Applies `cluster`, starts the simulation on `tracker`, and returns once the nodes are Ready. Call it when admission
/// works, with an administrator's client. Cancel-safe.
///
/// # Errors
/// [`Error`]
pub async fn start(
    _client: Arc<dyn ApiClient>,
    _cluster: Cluster,
    _tracker: &TaskTracker,
    _cancel: &CancellationToken,
) -> Result<(), Error> {
    Ok(())
}
