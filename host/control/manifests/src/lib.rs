//! Applies, updates and prunes the objects in a directory of manifests on a master.
//!
//! `directory` reads the files, and `manifest` parses them. `sync` records their objects in the `inventory` and applies
//! them. `prune` then deletes what no master lists any more, unless `retention` finds a reason to keep it. A manifest
//! can be of any kind, so it stays JSON.
//!
//! Invariants:
//! - An object is in the inventory before it is created, so none is forgotten after a power failure.
//! - An object is deleted only if it was created from a manifest and no master lists it any more.
//! - Nothing is deleted because a directory is missing or was replaced, or while any manifest cannot be read or applied.
//! - What may hold data or enforce a policy is deleted only if it opts in, whether directly or by a cascade.
#![forbid(unsafe_code)]

mod directory;
mod inventory;
mod manifest;
mod prune;
mod retention;
mod sync;

use directory::{Contents, Versions};
use orlop_client::ApiClient;
use orlop_polling::Backoff;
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
    let mut seen = Arc::new(Contents::default());
    let mut versions = Versions::default();
    let mut last = sync::Outcome::default();
    let mut due = None;
    let mut backoff = Backoff::new(POLL_INTERVAL, MAX_RETRY_INTERVAL);

    loop {
        let path = directory.clone();
        let Ok(contents) = tokio::task::spawn_blocking(move || directory::read(&path)).await else { return };

        if contents != *seen {
            // Wait until the next poll finds the same files, because a half-written file would prune objects.
            seen = Arc::new(contents);
            last.applied = None;
            due = Some(Instant::now());
            backoff.reset();
        } else if due.is_some_and(|due| due <= Instant::now()) {
            let outcome = sync::sync(&*client, &master, &seen, &mut versions, last.applied.take()).await;
            for error in outcome.errors.iter().filter(|error| !last.errors.contains(error)) {
                tracing::warn!(directory = %directory.display(), error, "cannot apply the cluster manifests, retrying");
            }
            for reason in outcome.kept.iter().filter(|reason| !last.kept.contains(reason)) {
                tracing::warn!(directory = %directory.display(), reason, "an object has no manifest any more");
            }

            // Kept objects are checked again, because the user may annotate or delete them.
            let is_done = outcome.errors.is_empty() && outcome.kept.is_empty();
            due = (!is_done).then(|| Instant::now() + backoff.next_delay());
            last = outcome;
        }

        tokio::time::sleep(if seen.exists() { POLL_INTERVAL } else { IDLE_POLL_INTERVAL }).await;
    }
}
