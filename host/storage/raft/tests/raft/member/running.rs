//! Opens and closes a single-member store, and copies its data directory.

use orlop_raft::{OpenError, Options, RaftStore};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// An open store and its tasks.
pub(crate) struct Running {
    pub(crate) store: Arc<RaftStore>,
    tracker: TaskTracker,
    cancel: CancellationToken,
}

impl Running {
    /// Stops all tasks, and returns the handle to the closed store.
    pub(crate) async fn close(self) -> Arc<RaftStore> {
        stop(&self.tracker, &self.cancel).await;
        self.store
    }
}

async fn stop(tracker: &TaskTracker, cancel: &CancellationToken) {
    cancel.cancel();
    tracker.close();
    tracker.wait().await;
}

/// Opens a store. After a failure, no task still holds its files.
pub(crate) async fn try_open(directory: &Path, options: Options) -> Result<Running, OpenError> {
    let (tracker, cancel) = (TaskTracker::new(), CancellationToken::new());
    match RaftStore::open(directory, options, tracker.clone(), cancel.clone()).await {
        Ok(store) => Ok(Running { store, tracker, cancel }),
        Err(error) => {
            stop(&tracker, &cancel).await;
            Err(error)
        }
    }
}

pub(crate) async fn open(directory: &Path) -> Running {
    try_open(directory, Options::default()).await.unwrap()
}

/// Replaces `to` with a copy of `from`.
pub(crate) fn copy(from: &Path, to: &Path) {
    let _ = std::fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-r").args([from, to]).status().unwrap().success());
}
