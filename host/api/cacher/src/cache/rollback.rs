//! Nodes that have seen revisions which the store does not have, because it was replaced by an older copy.

use super::WatchCache;
use crate::status;
use orlop_apimachinery::Status;
use std::sync::atomic::Ordering;

impl WatchCache {
    /// Returns 410 to a node that resumes a watch from beyond the store's revision, so that it relists. It would
    /// otherwise ignore all changes until the store has reached that revision.
    pub async fn check_node_revision(&self, since: Option<u64>) -> Result<(), Status> {
        let Some(since) = since.filter(|since| *since > self.revision()) else { return Ok(()) };
        let current = self.store.read_index().await.map_err(|e| status::from_store(&e))?;
        if since <= current {
            return Ok(());
        }
        self.lost_revision.fetch_max(since, Ordering::Relaxed);
        Err(Status::expired(format!("resource version {since} is newer than the store's ({current})")))
    }

    /// The highest revision that a node has seen and the store did not have, since the previous call.
    #[must_use]
    pub fn take_lost_revision(&self) -> Option<u64> {
        Some(self.lost_revision.swap(0, Ordering::Relaxed)).filter(|revision| *revision > 0)
    }
}
