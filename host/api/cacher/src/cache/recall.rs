//! Reads changes from before the cache was loaded from the store's history, when a watch needs them.
//!
//! Without this, every node would relist all Nodes, Services and EndpointSlices after a master restarts.

use super::WatchCache;
use super::cacher::{Cacher, MAX_CAPACITY, MAX_HISTORY_BYTES};
use super::entry::{Change, Entry};
use crate::storage;
use orlop_store::{Event, EventKind, KeyValue, StoreError};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of revisions to scan. A watch gets a bookmark once a minute, and 5,000 nodes write a thousand
/// revisions a second.
const MAX_REVISIONS: u64 = 1 << 18;
const TIMEOUT: Duration = Duration::from_secs(10);

/// All changes of a type after `floor`, up to the revision at which it was loaded.
pub(super) struct RecoveredHistory {
    pub(super) floor: u64,
    pub(super) changes: VecDeque<Change>,
    bytes: usize,
}

impl RecoveredHistory {
    /// `root` is the length of the prefix before the object's key.
    fn add(&mut self, root: usize, event: &Event) {
        let Some(change) = change(root, event) else {
            (self.floor, self.bytes) = (event.kv.mod_revision, 0);
            return self.changes.clear();
        };
        self.bytes += change.weight();
        self.changes.push_back(change);
        while (self.bytes > MAX_HISTORY_BYTES || self.changes.len() > MAX_CAPACITY)
            && let Some(oldest) = self.changes.pop_front()
        {
            (self.floor, self.bytes) = (oldest.revision, self.bytes - oldest.weight());
        }
    }
}

/// Returns `None` if the old or new state is unknown or unreadable.
fn change(root: usize, event: &Event) -> Option<Change> {
    let entry = |kv: &KeyValue| Entry::decode(&kv.value, kv.mod_revision).ok().map(Arc::new);
    let is_put = event.kind != EventKind::Delete;
    let old = if is_put && event.kv.version == 1 { None } else { Some(entry(event.prev.as_ref()?)?) };
    let new = if is_put { Some(entry(&event.kv)?) } else { None };
    let key = std::str::from_utf8(event.kv.key.get(root..)?).ok()?;
    Some(Change::new(key.into(), event.kv.mod_revision, old, new))
}

impl WatchCache {
    /// Loads the changes after `since` into a cacher, if `since` is shortly before its load revision. The store is read
    /// once for all watches. Cancel-safe.
    pub async fn recall(&self, cacher: &Cacher, since: u64) {
        let lacking = || cacher.missing_history_until(since).filter(|loaded| loaded - since <= MAX_REVISIONS);
        if lacking().is_none() {
            return;
        }
        let mut tried = cacher.recalled.lock().await;
        let Some(loaded) = lacking().filter(|loaded| loaded != &*tried) else { return };
        let past = tokio::time::timeout(TIMEOUT, self.past(cacher, loaded)).await;
        *tried = loaded;
        match past.unwrap_or(Err(StoreError::Unavailable)) {
            Ok(past) => cacher.prepend_history(past, loaded),
            Err(error) => {
                tracing::debug!(resource = %cacher.row().gvr, %error, "cannot read the store's history")
            }
        }
    }

    async fn past(&self, cacher: &Cacher, loaded: u64) -> Result<RecoveredHistory, StoreError> {
        match self.between(cacher, loaded.saturating_sub(MAX_REVISIONS).max(1), loaded).await {
            Err(StoreError::Compacted { compacted, .. }) if compacted < loaded => {
                self.between(cacher, compacted, loaded).await
            }
            past => past,
        }
    }

    async fn between(&self, cacher: &Cacher, floor: u64, until: u64) -> Result<RecoveredHistory, StoreError> {
        let root = storage::key(cacher.row().storage().ok_or(StoreError::Unavailable)?, "", "");
        let mut batches = self.store.watch(root.clone(), storage::prefix_end(&root), floor).await?;
        let mut past = RecoveredHistory { floor, changes: VecDeque::new(), bytes: 0 };
        loop {
            // A watch that has caught up reports its progress only on request.
            self.store.request_progress();
            let Ok(batch) = tokio::time::timeout(Duration::from_millis(50), batches.recv()).await else {
                continue;
            };
            let batch = batch.ok_or(StoreError::Unavailable)??;
            let is_own = |event: &&Event| {
                self.locate(&event.kv.key).is_some_and(|(found, _)| std::ptr::eq(&*found, cacher))
            };
            for event in batch.events.iter().filter(|event| event.kv.mod_revision <= until).filter(is_own) {
                past.add(root.len(), event);
            }
            if batch.revision >= until {
                return Ok(past);
            }
        }
    }
}
