//! The store transaction of every write: put or delete one object if its revision is unchanged.
//!
//! The same transaction claims the object's allocations and updates the ResourceQuotas of its namespace. If another master changed
//! a quota first, the transaction fails and the write is charged again. It also fails if the admission plugins have changed.

use crate::hooks::HookTable;
use crate::policy_fence::PolicyFence;
use orlop_admission::conversion::Converter;
use orlop_admission::quota::{self, Charge, Expected, Quotas};
use orlop_admission::target::Target;
use orlop_apimachinery::{Object, Status};
use orlop_cacher::cache::{Draft, Entry, WatchCache};
use orlop_cacher::{status, storage};
use orlop_client::admission::PolicyVersion;
use orlop_registry::Row;
use orlop_registry::quota::Consumption;
use orlop_store::{Compare, Op, OpResult, Operand, Range, Relation, Span, Store, Txn, TxnResult};
use serde_json::Value;
use std::sync::Arc;

/// The outcome of a store transaction on one key.
pub enum Commit {
    Done(Arc<Entry>),
    Lost(Option<Arc<Entry>>),
    /// The object could be written, but one of the values that it claims is already allocated.
    Taken,
}

/// The outcome of deleting a key at a revision.
pub enum Removal {
    Done,
    Lost,
}

/// The conditions and writes that accompany the write of an object.
#[derive(Debug, Default)]
pub struct Claims {
    pub compares: Vec<Compare>,
    pub ops: Vec<Op>,
    /// The quota usage that the write adds.
    pub(crate) consumption: Option<Consumption>,
}

/// How the store treats a transaction.
#[derive(Clone, Copy)]
struct Terms {
    /// The version of the plugins that admitted the write, unless it bypasses admission.
    admitted: Option<PolicyVersion>,
    is_urgent: bool,
}

/// How many times a write is charged against quotas before giving up.
const QUOTA_ATTEMPTS: usize = 64;

/// Writes objects to the store. It runs no admission.
pub struct Transactions {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) cache: Arc<WatchCache>,
    pub(crate) converter: Arc<Converter>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) hooks: Arc<HookTable>,
    pub(crate) fence: PolicyFence,
}

impl Transactions {
    /// Converts an object to its stored form.
    pub(crate) async fn draft(&self, row: &Row, object: &Value) -> Result<Draft, Status> {
        // The selectable fields of a custom resource can change at any time, so only built-in ones are used here.
        let cacher = self.cache.require(row)?;
        let declared = row.custom.is_none().then(|| cacher.fields());
        let draft = if row.converts && row.gvr != cacher.row().gvr {
            let mut value = object.clone();
            row.strategy.to_storage(&mut value);
            let value = self.converter.convert_custom(row, cacher.row(), value).await?;
            Draft::new(&value, declared)
        } else {
            Draft::new(object, declared)
        };
        draft.map_err(|e| status::from_storage(&e))
    }

    /// Reads the current revision of an object from the store, without decoding the object.
    pub(crate) async fn revision(&self, target: &Target<'_>) -> Result<Option<u64>, Status> {
        let row = target.row;
        let Some(prefix) = row.storage() else { return Ok(None) };
        let start = storage::key(prefix, if row.namespaced { target.namespace } else { "" }, target.name);

        let found = self.store.range(Range { start, ..Range::default() }).await;
        Ok(found.map_err(|e| status::from_store(&e))?.kvs.first().map(|kv| kv.mod_revision))
    }

    /// Writes an object if its key is still at `revision`. Revision 0 means that the key must not exist.
    ///
    /// This waits for the disk, so drop the object's parsed trees first. They are many times larger than the draft, and
    /// the next request can then reuse their memory while it is still in the CPU's cache.
    pub(crate) async fn commit(
        &self,
        target: &Target<'_>,
        draft: Draft,
        revision: u64,
        claims: Claims,
        admitted: Option<PolicyVersion>,
    ) -> Result<Commit, Status> {
        let row = target.row;
        let prefix = row.storage().ok_or_else(status::method_not_allowed)?;
        let key = storage::key(prefix, if row.namespaced { target.namespace } else { "" }, target.name);
        let on_created = (revision == 0).then(|| self.hooks.of(row).trace_creation(draft.meta())).flatten();
        let announced = self.cache.announce(key.clone(), draft);
        let claiming = !claims.compares.is_empty();
        let mut txn = Txn {
            compares: vec![Compare::ModRevision { key: key.clone(), revision }],
            success: vec![Op::Put { key: key.clone(), value: announced.draft().value().clone() }],
            failure: vec![Op::Get { key }],
        };
        txn.compares.extend(claims.compares);
        txn.success.extend(claims.ops);

        let is_status = target.subresource.is_some_and(|subresource| subresource.name == "status");
        let is_vital = row.strategy.is_vital() || is_status && row.strategy.has_vital_status();
        let is_urgent = is_vital || announced.draft().is_being_deleted();
        let terms = Terms { admitted, is_urgent };
        let result = self.transact(target, claims.consumption.as_ref(), txn, terms).await?;
        if result.succeeded {
            if let Some(on_created) = on_created {
                on_created();
            }
            return Ok(Commit::Done(
                announced.draft().at(result.revision).map_err(|e| status::from_storage(&e))?,
            ));
        }
        let found = match result.results.into_iter().next() {
            Some(OpResult::Get(Some(kv))) => Some(Arc::new(
                Entry::decode(&kv.value, kv.mod_revision).map_err(|e| status::from_storage(&e))?,
            )),
            _ => None,
        };
        let now = found.as_ref().map_or(0, |entry| entry.object().meta().resource_version);
        Ok(if claiming && now == revision { Commit::Taken } else { Commit::Lost(found) })
    }

    /// Like [`Self::commit`], for callers that bypass admission.
    pub async fn put_raw(
        &self,
        target: &Target<'_>,
        object: &Value,
        revision: u64,
    ) -> Result<Option<Arc<Object>>, Status> {
        self.put_charged(target, object, revision, None, None).await
    }

    /// Like [`Self::put_raw`], for a write that changes the usage of quotas.
    pub(crate) async fn put_charged(
        &self,
        target: &Target<'_>,
        object: &Value,
        revision: u64,
        consumption: Option<Consumption>,
        admitted: Option<PolicyVersion>,
    ) -> Result<Option<Arc<Object>>, Status> {
        let draft = self.draft(target.row, object).await?;
        let claims = Claims { consumption, ..Claims::default() };
        match self.commit(target, draft, revision, claims, admitted).await? {
            Commit::Done(entry) => self.converter.view(target.row, &entry).await.map(Some),
            Commit::Lost(_) | Commit::Taken => Ok(None),
        }
    }

    /// Deletes the key of `object` and its allocations, if the key is still at `revision`.
    pub async fn remove(
        &self,
        target: &Target<'_>,
        revision: u64,
        object: &Value,
        admitted: Option<PolicyVersion>,
    ) -> Result<Removal, Status> {
        let row = target.row;
        let prefix = row.storage().ok_or_else(status::method_not_allowed)?;
        let key = storage::key(prefix, if row.namespaced { target.namespace } else { "" }, target.name);
        let mut success = vec![Op::Delete { key: key.clone() }];
        success.extend(self.hooks.of(row).release_operations(object));
        let txn =
            Txn { compares: vec![Compare::ModRevision { key, revision }], success, failure: Vec::new() };
        let consumption = self.quotas.consumption(target, false, Some(object), None);
        let terms = Terms { admitted, is_urgent: false };
        let result = self.transact(target, consumption.as_ref(), txn, terms).await?;
        Ok(if result.succeeded { Removal::Done } else { Removal::Lost })
    }

    async fn run(&self, target: &Target<'_>, mut txn: Txn, terms: Terms) -> Result<TxnResult, Status> {
        let guarded = terms.admitted.filter(|version| self.fence.guard(target, *version, &mut txn));

        let ended = crate::metrics::stored(target, &txn);
        let done = if terms.is_urgent { self.store.urgent_txn(txn).await } else { self.store.txn(txn).await };
        ended(done.is_err());

        let mut result = done.map_err(|e| status::from_store(&e))?;
        if let Some(version) = guarded {
            self.fence.check(version, &mut result)?;
        }
        Ok(result)
    }

    /// Runs the transaction of a write, including the changes to quota usage.
    ///
    /// # Errors
    /// 403 if a quota is exceeded, or the store's error.
    async fn transact(
        &self,
        target: &Target<'_>,
        consumption: Option<&Consumption>,
        txn: Txn,
        terms: Terms,
    ) -> Result<TxnResult, Status> {
        let Some(consumption) = consumption else { return self.run(target, txn, terms).await };
        let commit = |charges: &[Charge]| {
            let running = self.run(target, charged(&txn, charges), terms);
            async { running.await.map(|result| result.succeeded.then_some((result.revision, result))) }
        };
        if let Some(mut result) = Box::pin(self.quotas.pipeline(target, consumption, commit)).await? {
            result.results.truncate(txn.success.len());
            return Ok(result);
        }
        let lock = self.quotas.lock_namespace(target.namespace).await?;
        for _ in 0..QUOTA_ATTEMPTS {
            let writes = self.quotas.charge(target, consumption)?;
            let mut result = self.run(target, charged(&txn, &writes), terms).await?;
            if result.succeeded {
                if !writes.is_empty() {
                    lock.written(result.revision);
                }
                result.results.truncate(txn.success.len());
                return Ok(result);
            }
            let quotas = result.results.split_off(txn.failure.len().min(result.results.len()));
            let is_current = |(found, charge): (&OpResult, &Charge)| match found {
                OpResult::Get(Some(kv)) => charge.replaces == Expected::Revision(kv.mod_revision),
                _ => false,
            };
            if quotas.iter().zip(&writes).all(is_current) {
                return Ok(result);
            }
            // Another writer changed a quota, so the cache must catch up.
            self.cache.wait_current().await.map_err(|e| status::from_store(&e))?;
        }
        let why =
            "the object has been modified; please apply your changes to the latest version and try again";
        Err(Status::conflict(&quota::row()?.gvr, target.namespace, why))
    }
}

/// Adds the updates of quotas to a transaction. If it fails, it returns their current state.
fn charged(txn: &Txn, charges: &[Charge]) -> Txn {
    let mut txn = txn.clone();
    for Charge { key, replaces, value, .. } in charges {
        txn.compares.push(match replaces {
            Expected::Revision(revision) => Compare::ModRevision { key: key.clone(), revision: *revision },
            Expected::Value(value) => Compare::Field {
                span: Span::single(key.clone()),
                relation: Relation::Equal,
                operand: Operand::Value(value.clone()),
            },
        });
        txn.success.push(Op::Put { key: key.clone(), value: value.clone() });
        txn.failure.push(Op::Get { key: key.clone() });
    }
    txn
}
