//! Applies, updates and prunes the objects in a directory of manifests on a master.
//!
//! Invariants:
//! - An object is in the inventory before it is created, so none is forgotten after a power failure.
//! - An object is deleted only if it was created from a manifest and no master lists it any more.
//! - Nothing is deleted while the directory is missing, or any of its manifests cannot be read or applied.
#![forbid(unsafe_code)]

mod directory;
mod inventory;
mod manifest;
mod sync;

use directory::Contents;
use orlop_client::ApiClient;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// How often a missing directory is looked for.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(15);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Follows `directory` for the master called `master`, until the future is dropped.
pub async fn run(client: Arc<dyn ApiClient>, master: String, directory: PathBuf) {
    let mut seen: Option<Arc<Contents>> = None;
    let (mut due, mut backoff, mut reported) = (Some(Instant::now()), POLL_INTERVAL, Vec::new());
    loop {
        let (path, last) = (directory.clone(), seen.clone());
        let read = tokio::task::spawn_blocking(move || directory::read(&path, last)).await;
        let Some(contents) = read.ok().flatten() else {
            seen = None;
            tokio::time::sleep(IDLE_POLL_INTERVAL).await;
            continue;
        };
        if seen.replace(contents.clone()).is_none_or(|last| !Arc::ptr_eq(&last, &contents)) {
            // Wait until the next poll finds the same files, because a half-written file would prune objects.
            (due, backoff) = (Some(Instant::now()), POLL_INTERVAL);
        } else if due.is_some_and(|due| due <= Instant::now()) {
            let errors = sync::sync(&*client, &master, &contents).await;
            for error in errors.iter().filter(|error| !reported.contains(*error)) {
                tracing::warn!(directory = %directory.display(), error, "cannot apply the cluster manifests, retrying");
            }
            due = (!errors.is_empty()).then(|| Instant::now() + backoff);
            (backoff, reported) = ((backoff * 2).min(MAX_RETRY_INTERVAL), errors);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
