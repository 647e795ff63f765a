//! Runs the store test suite against the replicated store.

use orlop_raft::{Options, RaftStore};
use orlop_store_suite::{Opened, store_suite};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

async fn open() -> (Opened, (tempfile::TempDir, DropGuard)) {
    let directory = tempfile::tempdir().unwrap();
    let cancel = CancellationToken::new();
    let store = RaftStore::open(
        &directory.path().join("data"),
        Options::default(),
        TaskTracker::new(),
        cancel.clone(),
    )
    .await
    .unwrap();
    (store, (directory, cancel.drop_guard()))
}

store_suite!(open);
