//! ResourceQuota admission: computes what a write consumes, and the quota updates that belong in its transaction.
//!
//! Because the updates are part of the write's transaction, `status.used` is correct at every revision, whichever masters write.
//! `orlop_registry` decides what an object consumes and whether that is allowed. A lock per namespace keeps the writes of one
//! master from conflicting with each other.
//!
//! A quota takes effect as soon as its status lists it. The writer of that status decides when usage is recounted, but the server
//! does the counting, because only the server sees all objects at one revision.

mod devices;

pub use devices::DeviceUsage;

use crate::metadata;
use crate::offload::offload_in_place;
use crate::target::Target;
use orlop_apimachinery::{Selector, Status};
use orlop_cacher::cache::{Entry, Filter, Scope, WatchCache};
use orlop_cacher::selectors::FieldFilter;
use orlop_cacher::{status, storage};
use orlop_registry::quota::{self, Consumption, Footprint};
use orlop_registry::{Row, find};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

/// The number of namespace locks at which unused ones are dropped.
const MAX_LOCKS: usize = 1024;

/// One write lock for each namespace with quotas. It holds the revision of the last write under that lock.
#[derive(Default)]
struct NamespaceLocks(Mutex<HashMap<Box<str>, Arc<tokio::sync::Mutex<u64>>>>);

/// Exclusive permission, within this master, to change a namespace's quota usage.
pub type NamespaceLock = OwnedMutexGuard<u64>;

impl NamespaceLocks {
    async fn take(&self, namespace: &str) -> NamespaceLock {
        let lock = {
            let mut known = self.0.lock();
            if known.len() >= MAX_LOCKS {
                known.retain(|_, lock| Arc::strong_count(lock) > 1);
            }
            known.entry(namespace.into()).or_default().clone()
        };
        lock.lock_owned().await
    }
}

/// Returns the ResourceQuota type.
pub fn row() -> Result<&'static Row, Status> {
    find("", "v1", "resourcequotas").ok_or_else(status::no_such_path)
}

fn of_namespace(namespace: &str) -> Filter {
    let scope = Scope::Namespace(namespace.into());
    Filter { scope, labels: Selector::everything(), fields: FieldFilter::default() }
}

/// An updated quota, which replaces the one stored at `revision`.
pub struct Charge {
    pub key: bytes::Bytes,
    pub revision: u64,
    pub value: bytes::Bytes,
}

/// Checks writes against the ResourceQuotas of their namespace.
pub struct Quotas {
    cache: Arc<WatchCache>,
    locks: NamespaceLocks,
    pub devices: DeviceUsage,
}

impl Quotas {
    pub fn new(cache: Arc<WatchCache>) -> Self {
        Self { devices: DeviceUsage::new(cache.clone()), cache, locks: NamespaceLocks::default() }
    }

    /// Returns the cached quotas of a namespace.
    fn quotas(&self, namespace: &str) -> Result<Vec<Arc<Entry>>, Status> {
        let cacher = self.cache.require(row()?)?;
        if namespace.is_empty() || cacher.is_empty() {
            return Ok(Vec::new());
        }
        Ok(cacher.list(&of_namespace(namespace), "", 0).entries)
    }

    /// Whether there is any quota in a namespace.
    pub fn has_quotas(&self, namespace: &str) -> bool {
        // If the quotas cannot be read, the write itself reports the error.
        self.quotas(namespace).map_or(true, |quotas| !quotas.is_empty())
    }

    /// Returns a write's effect on the quotas of its namespace, or `None` if it has none. `may_grow` specifies whether
    /// an update is checked against the limits.
    pub fn consumption(
        &self,
        target: &Target<'_>,
        may_grow: bool,
        old: Option<&Value>,
        new: Option<&Value>,
    ) -> Option<Consumption> {
        let gvr = &target.row.gvr;
        let affects_usage = old.is_none() || new.is_none() || Footprint::varies(gvr);
        if !target.row.namespaced || !affects_usage || !self.has_quotas(target.namespace) {
            return None;
        }
        let now = jiff::Timestamp::now();
        let of = |object: Option<&Value>| object.map(|object| self.devices.increment(gvr, object, now));
        let (old, new) = (of(old), of(new));
        let is_limited = new.is_some() && (old.is_none() || may_grow);
        (old != new).then_some(Consumption { old, new, is_limited })
    }

    /// Rejects a write that exceeds a quota, without charging it.
    ///
    /// # Errors
    /// 403 with upstream's message.
    pub fn check_quotas(&self, target: &Target<'_>, consumption: Option<&Consumption>) -> Result<(), Status> {
        match consumption {
            Some(consumption) => self.charge(target, consumption).map(|_| ()),
            None => Ok(()),
        }
    }

    /// Returns the conditional updates of the quotas that a write affects.
    pub fn charge(&self, target: &Target<'_>, consumption: &Consumption) -> Result<Vec<Charge>, Status> {
        let row = row()?;
        let prefix = row.storage().ok_or_else(status::no_such_path)?;
        let quotas = self.quotas(target.namespace)?;
        // A quota does not apply to its own deletion.
        let others =
            quotas.iter().filter(|quota| !(target.row.is(row) && quota.object().name() == target.name));
        let others: Vec<(&Arc<Entry>, Value)> =
            others.map(|quota| (quota, quota.object().to_value())).collect();
        let refused =
            |error: quota::QuotaError| Status::forbidden(&target.row.gvr, target.name, &error.to_string());
        for (_, quota) in &others {
            quota::demand(quota, consumption).map_err(refused)?;
        }
        let mut writes = Vec::new();
        for (entry, mut quota) in others {
            match quota::charge(&quota, consumption).map_err(refused)? {
                Some(used) => quota["status"]["used"] = used,
                // A recount may be in progress. Writing the quota makes it notice the change.
                None if !quota::is_settled(&quota) => {}
                None => continue,
            }
            metadata::of(&mut quota)?.remove("resourceVersion");
            let key = storage::key(prefix, target.namespace, entry.object().name());
            let revision = entry.object().meta().resource_version;
            let value = storage::encode(&quota).map_err(|e| status::from_storage(&e))?;
            writes.push(Charge { key, revision, value });
        }
        Ok(writes)
    }

    /// Locks a namespace, and waits until the cache has the previous holder's write.
    pub async fn lock_namespace(&self, namespace: &str) -> Result<NamespaceLock, Status> {
        let lock = self.locks.take(namespace).await;
        if !self.cache.wait_for(*lock).await {
            return Err(status::too_large_revision(*lock, self.cache.revision()));
        }
        Ok(lock)
    }

    /// Computes `status.used` for a quota's new status. This master writes no counted object until the returned lock is
    /// dropped. Such a write on another master changes the quota, which causes a conflict.
    pub async fn count_quota(
        &self,
        target: &Target<'_>,
        revision: u64,
        quota: &mut Value,
    ) -> Result<NamespaceLock, Status> {
        let lock = self.lock_namespace(target.namespace).await?;
        if !self.cache.wait_for(revision).await {
            return Err(status::too_large_revision(revision, self.cache.revision()));
        }
        let served = self.cache.resources.served();
        let mut objects = Vec::new();
        for (group, resource) in quota::tracked(quota) {
            let is_it = |row: &&Row| row.gvr.group == group && row.gvr.resource == resource && row.namespaced;
            let Some(row) = served.iter().find(is_it) else { continue };
            let Some(cacher) = self.cache.cacher(row) else { continue };
            let filter = of_namespace(target.namespace);
            let found = cacher.list(&filter, "", 0).entries;
            cacher.ensure_readable(&filter.scope)?;
            objects.extend(found.into_iter().map(|entry| (&row.gvr, entry)));
        }
        let now = jiff::Timestamp::now();
        let size = objects.iter().map(|(_, entry)| entry.object().size()).sum();
        let used = offload_in_place(size, || {
            let footprint = |(gvr, entry): (_, Arc<Entry>)| {
                // For most types only the number of objects matters.
                let object = if Footprint::varies(gvr) { entry.object().to_value() } else { Value::Null };
                self.devices.footprint(gvr, &object, now)
            };
            quota::count(quota, objects.into_iter().map(footprint))
        });
        if quota.get("status").is_none_or(Value::is_null) {
            quota["status"] = json!({});
        }
        quota["status"]["used"] = used;
        Ok(lock)
    }
}
