//! The entry point of the node agent.

mod wiring;

use crate::config::NodeConfig;
use orlop_client::{ApiClient, Persistence};
use orlop_container::{Runtime, RuntimeError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Why the agent could not start.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A directory of the agent cannot be created. Check permissions and free space.
    #[error("cannot create {path}")]
    Directory {
        /// The directory.
        path: PathBuf,
        /// Cause.
        #[source]
        source: std::io::Error,
    },
    /// The address of the node's server is in use or does not belong to this host.
    #[error("cannot listen on {address} for the node's API")]
    Listen {
        /// The listen address.
        address: std::net::SocketAddr,
        /// Cause.
        #[source]
        source: std::io::Error,
    },
    /// The runtime's status or pods cannot be read. Retryable.
    #[error("cannot query the container runtime")]
    Runtime(#[source] RuntimeError),
}

/// Removes the logs and volumes that the pods of a stopped node have outside its directory `root_dir`. The data of
/// PersistentVolumes stays. Idempotent; blocks.
///
/// # Errors
/// The first failure, after everything else was tried.
pub fn remove_pod_files(root_dir: &Path) -> io::Result<()> {
    for_each_entry(&root_dir.join("pods"), crate::volumes::layout::reset)
        .and(for_each_entry(&root_dir.join("logs"), crate::logs::layout::remove))?;

    // The node bind-mounts its kubelet directory if the host's mounts are not shared.
    crate::volumes::teardown::remove_tree(&root_dir.join("kubelet"))
}

/// Unmounts the volumes of the pods of a stopped node, as a reboot does. Idempotent; blocks.
///
/// # Errors
/// If a mount remains.
pub fn unmount_pod_volumes(root_dir: &Path) -> io::Result<()> {
    crate::csi::unmount_all(root_dir)?;
    for_each_entry(&root_dir.join("pods"), crate::volumes::layout::unmount)
}

/// Returns the first failure, after trying all entries.
fn for_each_entry(directory: &Path, action: fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let results = entries.map(|entry| entry.path()).map(|path| {
        action(&path).map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    });
    results.collect::<Vec<_>>().into_iter().collect()
}

/// The agent of one node.
pub struct Node {
    config: Arc<NodeConfig>,
    client: Arc<dyn ApiClient>,
    runtime: Arc<dyn Runtime>,
    persistence: Persistence,
}

impl Node {
    /// Creates an agent without starting it.
    #[must_use]
    pub fn new(config: NodeConfig, client: Arc<dyn ApiClient>, runtime: Arc<dyn Runtime>) -> Self {
        Self { config: Arc::new(config), client, runtime, persistence: Persistence::default() }
    }

    /// Saves the objects that the next start needs if no API server is reachable. The caller must save all
    /// Services there, as the node's shared informers do.
    #[must_use]
    pub fn with_persistence(self, persistence: Persistence) -> Self {
        Self { persistence, ..self }
    }

    /// Runs until `cancel`. Containers keep running afterwards, but all tasks of the agent have ended when this
    /// returns.
    ///
    /// # Errors
    /// Returns [`NodeError`] if the agent cannot start. After the start, all failures are retried.
    pub async fn run(self, cancel: CancellationToken) -> Result<(), NodeError> {
        let tasks = TaskTracker::new();
        let result = wiring::start(&self, &tasks, &cancel).await;
        if result.is_ok() {
            cancel.cancelled().await;
        } else {
            cancel.cancel();
        }
        tasks.close();
        tasks.wait().await;
        result
    }
}
