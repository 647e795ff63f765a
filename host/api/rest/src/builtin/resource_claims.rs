//! Prevents a device from being allocated twice, whichever schedulers and masters write.
//!
//! A new allocation is checked against the claims in the watch cache. Its transaction then writes a *fence* key for each device
//! and counter set that it uses, on the condition that none of them was written after the cache's revision. An allocation
//! that the check has missed therefore fails the transaction, and the write is checked again.
//!
//! The claims are the only record of who holds a device. Fences have no content, so they are never released or repaired.

pub(crate) mod authorization;
mod pools;

use crate::hooks::{HookFuture, Reserved, TypeHooks, Update};
use crate::transaction::Claims;
use bytes::Bytes;
use orlop_admission::quota::Quotas;
use orlop_admission::target::Target;
use orlop_apimachinery::Status;
use orlop_cacher::cache::{Scope, WatchCache};
use orlop_cacher::status;
use orlop_store::{Compare, Op, Operand, Relation, Span};
use parking_lot::{Mutex, RwLock};
use pools::{Allocated, Allocation, Pools};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

pub(crate) const GROUP: &str = "resource.k8s.io";
/// The storage prefix of the fences. They are not API objects, so it is outside the registry.
const PREFIX: &str = "/orlop/device-fences/";
/// The number of fences. Devices that share one are only allocated one after the other.
const FENCES: u16 = 16_384;

/// Returns the fence of a device or counter set. All masters must compute the same number, even across releases.
fn fence(driver: &str, pool: &str, name: &str) -> u16 {
    let [high, low, ..]: [u8; 32] = Sha256::digest(format!("{driver}/{pool}/{name}")).into();
    u16::from_be_bytes([high, low]) % FENCES
}

pub(crate) struct ResourceClaimHooks {
    cache: Arc<WatchCache>,
    pools: Arc<RwLock<Pools>>,
    /// One lock for each fence, so that this master's transactions do not fail each other.
    locks: Mutex<HashMap<u16, Arc<tokio::sync::Mutex<()>>>>,
}

impl ResourceClaimHooks {
    /// Call this before the cache is loaded.
    pub(crate) fn new(cache: Arc<WatchCache>, quotas: &Arc<Quotas>) -> Self {
        let pools = Arc::new(RwLock::new(Pools::default()));
        let cacher = |resource| cache.cacher(orlop_registry::find(GROUP, "v1", resource)?);
        if let Some(claims) = cacher("resourceclaims") {
            let (pools, quotas) = (pools.clone(), Arc::downgrade(quotas));
            claims.observe(Box::new(move |key, old, new| {
                pools.write().claim_changed(key, old, new);
                if let Some(quotas) = quotas.upgrade() {
                    quotas.devices.claim_changed(old, new);
                }
            }));
        }
        if let Some(slices) = cacher("resourceslices") {
            let pools = pools.clone();
            slices.observe(Box::new(move |name, old, new| pools.write().slice_changed(name, old, new)));
        }
        Self { cache, pools, locks: Mutex::default() }
    }

    fn fences(&self, results: &[Allocated]) -> BTreeSet<u16> {
        let pools = self.pools.read();
        let fences = results.iter().flat_map(|result| {
            let names = pools.counter_sets(result).chain([&*result.device]);
            names.map(move |name| fence(&result.driver, &result.pool, name))
        });
        fences.collect()
    }

    /// Takes the locks in ascending order. Also returns whether another write held one.
    async fn lock(&self, fences: BTreeSet<u16>) -> (Vec<OwnedMutexGuard<()>>, bool) {
        let (mut guards, mut has_waited) = (Vec::new(), false);
        for fence in fences {
            let lock = self.locks.lock().entry(fence).or_default().clone();
            has_waited |= Arc::strong_count(&lock) > 2;
            guards.push(lock.lock_owned().await);
        }
        (guards, has_waited)
    }

    async fn reserve_devices(
        &self,
        target: &Target<'_>,
        allocation: &Value,
    ) -> Result<Box<dyn Reserved>, Status> {
        let allocation =
            Allocation::deserialize(allocation).map_err(|e| Status::bad_request(e.to_string()))?;
        let results: Vec<_> = allocation.into_held().collect();
        let (guards, has_waited) = self.lock(self.fences(&results)).await;
        let mut catches_up = has_waited || !self.pools.read().publishes(&results);
        loop {
            if catches_up {
                self.cache.wait_current().await.map_err(|e| status::from_store(&e))?;
            }
            // Read the revision first: the pools contain at least the changes up to it.
            let revision = self.cache.revision();
            let checked = self.pools.read().check(&target.key(), &results);
            self.cache.require(target.row)?.ensure_readable(&Scope::All)?;
            match checked {
                Ok(()) => {
                    return Ok(Box::new(Fences { fences: self.fences(&results), revision, _guards: guards }));
                }
                Err(error) if catches_up => {
                    return Err(Status::conflict(&target.row.gvr, target.name, &error.to_string()));
                }
                // The device may have been released a moment ago.
                Err(_) => catches_up = true,
            }
        }
    }
}

impl TypeHooks for ResourceClaimHooks {
    fn reserve_chosen<'a>(
        &'a self,
        update: Update<'a>,
        new: &'a Value,
        old: &Value,
    ) -> Option<HookFuture<'a, Box<dyn Reserved>>> {
        // Validation keeps an existing allocation from changing.
        let allocation = &new["status"]["allocation"];
        if allocation["devices"]["results"].is_null() || !old["status"]["allocation"].is_null() {
            return None;
        }
        Some(Box::pin(self.reserve_devices(update.target, allocation)))
    }
}

/// The fences of an allocation that was possible at `revision`.
struct Fences {
    fences: BTreeSet<u16>,
    revision: u64,
    _guards: Vec<OwnedMutexGuard<()>>,
}

impl Reserved for Fences {
    fn claims(&self, _claim: &Value) -> Result<Claims, Status> {
        let next = i64::try_from(self.revision + 1).map_err(|e| Status::internal(e.to_string()))?;
        let mut claims = Claims::default();
        for fence in &self.fences {
            let key = Bytes::from(format!("{PREFIX}{fence:04x}"));
            let (span, operand) = (Span::single(key.clone()), Operand::ModRevision(next));
            claims.compares.push(Compare::Field { span, relation: Relation::Less, operand });
            claims.ops.push(Op::Put { key, value: Bytes::new() });
        }
        Ok(claims)
    }

    fn keep(self: Box<Self>) {}
}
