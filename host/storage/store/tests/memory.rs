//! Runs the store test suite against the in-memory store.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use orlop_store::MemoryStore;
use orlop_store_suite::{Opened, store_suite};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

async fn open() -> (Opened, DropGuard) {
    let cancel = CancellationToken::new();
    (MemoryStore::new(TaskTracker::new(), cancel.clone()), cancel.drop_guard())
}

store_suite!(open);
