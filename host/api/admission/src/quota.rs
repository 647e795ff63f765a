//! ResourceQuota admission: computes what a write consumes, and the quota updates that belong in its transaction.
//!
//! Because the updates are part of the write's transaction, `status.used` is correct at every revision, whichever masters write.
//! `orlop_registry` decides what an object consumes and whether that is allowed. The module `pipeline` keeps the writes
//! of one master from conflicting with each other.
//!
//! A quota takes effect as soon as its status lists it. The writer of that status decides when usage is recounted, but the server
//! does the counting, because only the server sees all objects at one revision.

mod devices;
mod pipeline;

pub use devices::DeviceUsage;
pub use pipeline::NamespaceLock;

use crate::metadata;
use crate::offload::offload_in_place;
use crate::target::Target;
use bytes::Bytes;
use orlop_apimachinery::{Selector, Status};
use orlop_cacher::cache::{Entry, Filter, Scope, WatchCache};
use orlop_cacher::selectors::FieldFilter;
use orlop_cacher::{status, storage};
use orlop_registry::quota::{self, Consumption, Footprint};
use orlop_registry::{Row, find};
use pipeline::Namespaces;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;

/// Returns the ResourceQuota type.
pub fn row() -> Result<&'static Row, Status> {
    find("", "v1", "resourcequotas").ok_or_else(status::no_such_path)
}

fn of_namespace(namespace: &str) -> Filter {
    let scope = Scope::Namespace(namespace.into());
    Filter { scope, labels: Selector::everything(), fields: FieldFilter::default() }
}

/// An updated quota.
pub struct Charge {
    pub key: Bytes,
    /// The update must be stored only if the quota is in this state.
    pub replaces: Expected,
    pub value: Bytes,
    used: Value,
}

/// The state of a quota from which a [`Charge`] was computed.
#[derive(PartialEq, Eq)]
pub enum Expected {
    /// The cached quota's revision.
    Revision(u64),
    /// The stored value after the writes in progress, whose revisions are not known yet.
    Value(Bytes),
}

/// `status.used` after the writes in progress, by the key of the quota.
type PendingUsage = HashMap<Bytes, Value>;

/// Checks writes against the ResourceQuotas of their namespace.
pub struct Quotas {
    cache: Arc<WatchCache>,
    namespaces: Namespaces,
    pub devices: DeviceUsage,
}

impl Quotas {
    pub fn new(cache: Arc<WatchCache>) -> Self {
        Self { devices: DeviceUsage::new(cache.clone()), cache, namespaces: Namespaces::default() }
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
        self.charge_after(&PendingUsage::new(), target, consumption)
    }

    /// Like [`Self::charge`], for a write that follows others in progress.
    fn charge_after(
        &self,
        pending: &PendingUsage,
        target: &Target<'_>,
        consumption: &Consumption,
    ) -> Result<Vec<Charge>, Status> {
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
        let encode = |quota: &Value| storage::encode(quota).map_err(|e| status::from_storage(&e));
        let mut writes = Vec::new();
        for (entry, mut quota) in others {
            metadata::of(&mut quota)?.remove("resourceVersion");
            let key = storage::key(prefix, target.namespace, entry.object().name());
            let (mut replaces, mut used) = (Expected::Revision(entry.object().meta().resource_version), None);
            if let Some(pending) = pending.get(&key)
                && let Some(cached) = quota.get_mut("status").and_then(|status| status.get_mut("used"))
            {
                let cached = std::mem::replace(cached, pending.clone());
                used = quota::charge(&quota, consumption).map_err(refused)?;
                match used {
                    Some(_) => replaces = Expected::Value(encode(&quota)?),
                    // Without an update the store would not verify the pending usage, so it cannot be relied on.
                    None => quota["status"]["used"] = cached,
                }
            }
            if used.is_none() {
                used = quota::charge(&quota, consumption).map_err(refused)?;
            }
            match used {
                Some(used) => quota["status"]["used"] = used,
                // A recount may be in progress. Writing the quota makes it notice the change.
                None if !quota::is_settled(&quota) => {}
                None => continue,
            }
            writes.push(Charge {
                key,
                replaces,
                value: encode(&quota)?,
                used: quota["status"]["used"].take(),
            });
        }
        Ok(writes)
    }

    /// Waits until the cache has reached `revision`.
    async fn wait_for(&self, revision: u64) -> Result<(), Status> {
        if self.cache.wait_for(revision).await {
            return Ok(());
        }
        Err(status::too_large_revision(revision, self.cache.revision()))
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
        self.wait_for(revision).await?;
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
