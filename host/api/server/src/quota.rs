//! ResourceQuotas: what a write takes, or gives back, is noted in the transaction of the write.
//!
//! So what a quota says is used is true at every revision, whichever masters write: where another one was quicker, the quota
//! is another one, the transaction fails, and the write is measured again. What an object takes and whether it may is
//! decided in `orlop_registry`; here are only the transaction and the turns of a namespace, without which the writes of one
//! master would fail each other.
//!
//! A quota is in force as soon as its status says so. Whoever writes that status says when to count; the server counts, since
//! it alone sees all objects at one revision.

use crate::cache::{Entry, Filter, Scope};
use crate::core::{Core, Target};
use crate::decode;
use crate::metadata;
use crate::selectors::FieldFilter;
use crate::status;
use crate::storage;
use crate::write::Part;
use orlop_apimachinery::{Selector, Status};
use orlop_registry::quota::{self, Consumption, Footprint};
use orlop_registry::{Row, find};
use orlop_store::{Compare, Op, OpResult, Txn, TxnResult};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

/// How often a write is measured again.
const ATTEMPTS: usize = 64;
/// Namespaces whose turns are remembered before those are forgotten that nobody waits for.
const MOST: usize = 1024;

/// Who writes in which namespace with quotas, and the revision of the last such write.
#[derive(Default)]
pub(crate) struct Turns(Mutex<HashMap<Box<str>, Arc<tokio::sync::Mutex<u64>>>>);

/// The right to change what is used of the quotas of a namespace, as far as this master is concerned.
pub(crate) type Turn = OwnedMutexGuard<u64>;

impl Turns {
    async fn take(&self, namespace: &str) -> Turn {
        let turn = {
            let mut known = self.0.lock();
            if known.len() >= MOST {
                known.retain(|_, turn| Arc::strong_count(turn) > 1);
            }
            known.entry(namespace.into()).or_default().clone()
        };
        turn.lock_owned().await
    }
}

fn row() -> Result<&'static Row, Status> {
    find("", "v1", "resourcequotas").ok_or_else(status::no_such_path)
}

fn of_namespace(namespace: &str) -> Filter {
    let scope = Scope::Namespace(namespace.into());
    Filter { scope, labels: Selector::everything(), fields: FieldFilter::default() }
}

/// A quota as it is to be stored, in place of the one of `revision`.
struct Charge {
    key: bytes::Bytes,
    revision: u64,
    value: bytes::Bytes,
}

impl Core {
    /// The quotas of a namespace, as the cache has them.
    fn quotas(&self, namespace: &str) -> Result<Vec<Arc<Entry>>, Status> {
        let cacher = self.cacher(row()?)?;
        if namespace.is_empty() || cacher.len() == 0 {
            return Ok(Vec::new());
        }
        Ok(cacher.list(&of_namespace(namespace), "", 0).entries)
    }

    /// Whether there is any quota in a namespace.
    pub(crate) fn has_quotas(&self, namespace: &str) -> bool {
        // Where that cannot be said, the write itself will tell.
        self.quotas(namespace).map_or(true, |quotas| !quotas.is_empty())
    }

    /// What a write means for the quotas of its namespace; `None` for nothing. `part` is that of an update.
    pub(crate) fn consumption(
        &self,
        target: &Target<'_>,
        part: Option<Part>,
        old: Option<&Value>,
        new: Option<&Value>,
    ) -> Option<Consumption> {
        let gvr = &target.row.gvr;
        let changes = old.is_none() || new.is_none() || Footprint::varies(gvr);
        if !target.row.namespaced || !changes || !self.has_quotas(target.namespace) {
            return None;
        }
        let now = jiff::Timestamp::now();
        let of = |object: Option<&Value>| object.map(|object| Footprint::of(gvr, object, now));
        let (old, new) = (of(old), of(new));
        // A pod that is there takes what it takes, until somebody wants more for it.
        let may_grow = if gvr.resource == "pods" {
            target.subresource.is_some_and(|s| s.name == "resize")
        } else {
            part == Some(Part::Main)
        };
        let is_limited = new.is_some() && (old.is_none() || may_grow);
        (old != new).then_some(Consumption { old, new, is_limited })
    }

    /// Refuses what exceeds a quota, and changes nothing.
    ///
    /// # Errors
    /// 403 in upstream's words.
    pub(crate) fn check_quotas(
        &self,
        target: &Target<'_>,
        consumption: Option<&Consumption>,
    ) -> Result<(), Status> {
        match consumption {
            Some(consumption) => self.charge(target, consumption).map(|_| ()),
            None => Ok(()),
        }
    }

    /// Conditions and writes for the quotas that a write concerns.
    fn charge(&self, target: &Target<'_>, consumption: &Consumption) -> Result<Vec<Charge>, Status> {
        let row = row()?;
        let prefix = row.storage().ok_or_else(status::no_such_path)?;
        let quotas = self.quotas(target.namespace)?;
        // A quota that goes has no say in it.
        let others =
            quotas.iter().filter(|quota| !(target.row.is(row) && quota.object().name() == target.name));
        let others: Vec<(&Arc<Entry>, Value)> =
            others.map(|quota| (quota, quota.object().to_value())).collect();
        let refused = |why: String| Status::forbidden(&target.row.gvr, target.name, &why);
        for (_, quota) in &others {
            quota::demand(quota, consumption).map_err(refused)?;
        }
        let mut writes = Vec::new();
        for (entry, mut quota) in others {
            match quota::charge(&quota, consumption).map_err(refused)? {
                Some(used) => quota["status"]["used"] = used,
                // It may be counted at this moment: the count is to see that something has changed.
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

    async fn run(&self, target: &Target<'_>, txn: Txn, is_urgent: bool) -> Result<TxnResult, Status> {
        let ended = crate::metrics::stored(target, &txn);
        let done = if is_urgent { self.store.urgent_txn(txn).await } else { self.store.txn(txn).await };
        ended(done.is_err());
        done.map_err(|e| status::from_store(&e))
    }

    /// Runs the transaction of a write, with what it takes of quotas or gives back.
    ///
    /// # Errors
    /// 403 where it exceeds one, and what the store refuses.
    pub(crate) async fn transact(
        &self,
        target: &Target<'_>,
        consumption: Option<&Consumption>,
        txn: Txn,
        is_urgent: bool,
    ) -> Result<TxnResult, Status> {
        let Some(consumption) = consumption else { return self.run(target, txn, is_urgent).await };
        let mut turn = self.quotas_turn(target.namespace).await?;
        for _ in 0..ATTEMPTS {
            let writes = self.charge(target, consumption)?;
            let mut charged = txn.clone();
            for Charge { key, revision, value } in &writes {
                charged.compares.push(Compare::ModRevision { key: key.clone(), revision: *revision });
                charged.success.push(Op::Put { key: key.clone(), value: value.clone() });
                charged.failure.push(Op::Get { key: key.clone() });
            }
            let mut result = self.run(target, charged, is_urgent).await?;
            if result.succeeded {
                if !writes.is_empty() {
                    *turn = result.revision;
                }
                result.results.truncate(txn.success.len());
                return Ok(result);
            }
            let quotas = result.results.split_off(txn.failure.len().min(result.results.len()));
            let is_current = |(found, Charge { revision, .. }): (&OpResult, &Charge)| matches!(found, OpResult::Get(Some(kv)) if kv.mod_revision == *revision);
            if quotas.iter().zip(&writes).all(is_current) {
                return Ok(result);
            }
            // Somebody else changed a quota; the cache has to know of it.
            self.cache.wait_current().await.map_err(|e| status::from_store(&e))?;
        }
        let why =
            "the object has been modified; please apply your changes to the latest version and try again";
        Err(Status::conflict(&row()?.gvr, target.namespace, why))
    }

    /// Waits for the turn of a namespace, and for the cache to know what the last one did.
    async fn quotas_turn(&self, namespace: &str) -> Result<Turn, Status> {
        let turn = self.turns.take(namespace).await;
        if !self.cache.wait_for(*turn).await {
            return Err(status::too_large_revision(*turn, self.cache.revision()));
        }
        Ok(turn)
    }

    /// Counts what a new status of a quota says is used; `None` for other writes. Nobody of this master writes what is
    /// counted until the answer is dropped, and whoever else does changes the quota.
    pub(crate) async fn count_quota(
        &self,
        target: &Target<'_>,
        part: Part,
        revision: u64,
        quota: &mut Value,
    ) -> Result<Option<Turn>, Status> {
        if part != Part::Status || !target.row.is(row()?) {
            return Ok(None);
        }
        let turn = self.quotas_turn(target.namespace).await?;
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
        let used = decode::in_place(size, || {
            let footprint = |(gvr, entry): (_, Arc<Entry>)| {
                // Most types are only counted.
                let object = if Footprint::varies(gvr) { entry.object().to_value() } else { Value::Null };
                Footprint::of(gvr, &object, now)
            };
            quota::count(quota, objects.into_iter().map(footprint))
        });
        if quota.get("status").is_none_or(Value::is_null) {
            quota["status"] = json!({});
        }
        quota["status"]["used"] = used;
        Ok(Some(turn))
    }
}
