//! Runs the store test suite against the in-memory store.

use crate::{Opened, store_suite};
use orlop_store::MemoryStore;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

async fn open() -> (Opened, DropGuard) {
    let cancel = CancellationToken::new();
    (MemoryStore::new(TaskTracker::new(), cancel.clone()), cancel.drop_guard())
}

store_suite!(open);
