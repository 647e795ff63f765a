//! Stored objects that this master cannot decrypt or decode.
//!
//! Such an object is neither absent nor its previous state. Reads that would include it fail, and all other objects are
//! served. An unreadable role, binding or token grants nothing. If the object may *restrict* requests, writes are rejected,
//! because the restriction cannot be applied.

use super::{Cacher, Scope, WatchCache};
use crate::storage::{self, StorageError};
use orlop_apimachinery::Status;
use orlop_registry::Resource;
use orlop_store::{Range, StoreError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often an encrypted object is read again, in case its key has been added.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Why one object cannot be read.
#[derive(Clone, Debug)]
pub(super) struct Unreadable {
    pub(super) revision: u64,
    pub(super) error: Arc<StorageError>,
}

/// By `namespace/name` or `name`.
pub(super) type UnreadableByKey = BTreeMap<Box<str>, Unreadable>;

impl Unreadable {
    pub(super) fn new(revision: u64, error: StorageError) -> Self {
        Self { revision, error: Arc::new(error) }
    }

    fn is_encrypted(&self) -> bool {
        matches!(*self.error, StorageError::Encrypted)
    }

    pub(super) fn describe(&self, row: &Resource, key: &str) -> String {
        format!("{}{}/{key} cannot be read: {}", storage::ROOT, row.storage().unwrap_or_default(), self.error)
    }
}

/// The stored objects that an API server cannot read.
#[derive(Clone, Debug)]
pub struct UnreadableObjects {
    /// How many there are.
    pub count: usize,
    /// Whether an encryption key is missing for one of them.
    pub lacks_key: bool,
    /// The store's key of one of them, and the reason.
    pub example: String,
}

impl WatchCache {
    /// Call it before an unreadable object leaves its cacher, so that no write is admitted without a policy.
    pub(super) fn suspend_admission(&self, cacher: &Cacher, key: &str, found: &Unreadable) {
        if (self.is_policy)(cacher.row()) {
            *self.unreadable_policy.write() = Some(Status::internal(found.describe(cacher.row(), key)));
        }
    }

    /// Recomputes [`Self::unreadable_policy`] after the set of unreadable objects has changed.
    pub(super) fn review_policies(&self) {
        let mut policies = self.cachers.iter().filter(|cacher| (self.is_policy)(cacher.row()));
        *self.unreadable_policy.write() = policies.find_map(|it| it.ensure_readable(&Scope::All).err());
    }

    /// The error of an unreadable policy object, if there is one.
    pub fn unreadable_policy(&self) -> Option<Status> {
        self.unreadable_policy.read().clone()
    }

    /// One encrypted object that cannot be read, with its cacher and key.
    fn encrypted(&self) -> Option<(Arc<Cacher>, Box<str>, Unreadable)> {
        self.cachers().into_iter().find_map(|cacher| {
            let (key, found) = cacher.with_unreadable(|all| {
                all.iter().find(|(_, it)| it.is_encrypted()).map(|(key, it)| (key.clone(), it.clone()))
            })?;
            Some((cacher, key, found))
        })
    }

    /// Whether clients should use another master: this one lacks an encryption key, or rejects writes.
    pub fn is_degraded(&self) -> bool {
        self.unreadable_policy().is_some() || self.encrypted().is_some()
    }

    /// Returns when objects that were unreadable can be read, which the store's watch does not report.
    pub(super) async fn needs_reload(&self) {
        loop {
            tokio::time::sleep(RETRY_INTERVAL).await;
            if self.is_incomplete.load(Ordering::Relaxed) || self.has_gained_key().await.unwrap_or(false) {
                return;
            }
        }
    }

    /// New keys take effect only if they decrypt all objects, so one object stands for all.
    async fn has_gained_key(&self) -> Result<bool, StoreError> {
        let Some((cacher, key, known)) = self.encrypted() else { return Ok(false) };
        let start = storage::key(cacher.row().storage().unwrap_or_default(), "", &key);
        let found = self.store.range(Range { start, serializable: true, ..Range::default() }).await?;
        Ok(found.kvs.first().is_some_and(|kv| {
            kv.mod_revision == known.revision
                && !matches!(storage::open(&kv.value), Err(StorageError::Encrypted))
        }))
    }

    /// The stored objects that this server cannot read, if there are any.
    #[must_use]
    pub fn unreadable_objects(&self) -> Option<UnreadableObjects> {
        let cachers = self.cachers();
        let encrypted = self.encrypted().map(|(cacher, key, found)| found.describe(cacher.row(), &key));
        let other =
            || cachers.iter().find_map(|it| it.ensure_readable(&Scope::All).err()).map(|it| it.message);
        Some(UnreadableObjects {
            count: cachers.iter().map(|cacher| cacher.with_unreadable(BTreeMap::len)).sum(),
            lacks_key: encrypted.is_some(),
            example: encrypted.or_else(other)?,
        })
    }
}
