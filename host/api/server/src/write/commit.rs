//! From an object as it is to be into the store.

use crate::alloc::Claims;
use crate::cache::{Draft, Entry};
use crate::core::{Core, Target};
use crate::metrics::WAYS;
use crate::status;
use crate::storage;
use orlop_apimachinery::{Object, Status};
use orlop_store::{Compare, Op, OpResult, Txn};
use serde_json::Value;
use std::sync::Arc;

/// The outcome of a store transaction on one key.
pub(crate) enum Commit {
    Done(Arc<Entry>),
    Lost(Option<Arc<Entry>>),
    /// The object could be written, but somebody has taken what it claims.
    Taken,
}

impl Core {
    /// Writes the object where its key is still at `revision` (0: does not exist).
    pub(crate) async fn commit(
        &self,
        target: &Target<'_>,
        object: &Value,
        revision: u64,
        claims: Claims,
    ) -> Result<Commit, Status> {
        let row = target.row;
        // The fields of a type that is defined at run time may be others in a moment.
        let cacher = self.cacher(row)?;
        let declared = row.custom.is_none().then(|| cacher.fields());
        let draft = if row.converts {
            let mut value = object.clone();
            row.strategy.to_storage(&mut value);
            let value = self.convert_custom(row, cacher.row(), value).await?;
            Draft::new(&value, declared)
        } else {
            Draft::new(object, declared)
        };
        self.commit_draft(target, draft.map_err(|e| status::from_storage(&e))?, revision, claims).await
    }

    /// [`Self::commit`] of an object in its stored form.
    pub(crate) async fn commit_draft(
        &self,
        target: &Target<'_>,
        draft: Draft,
        revision: u64,
        claims: Claims,
    ) -> Result<Commit, Status> {
        let row = target.row;
        let prefix = row.storage().ok_or_else(status::method_not_allowed)?;
        let key = storage::key(prefix, if row.namespaced { target.namespace } else { "" }, target.name);
        let is_new_pod = revision == 0 && prefix == "pods";
        let creation = is_new_pod.then(|| WAYS.begin(draft.meta())).flatten();
        let announced = self.cache.announce(key.clone(), draft);
        let claiming = !claims.compares.is_empty();
        let mut txn = Txn {
            compares: vec![Compare::ModRevision { key: key.clone(), revision }],
            success: vec![Op::Put { key: key.clone(), value: announced.draft().value().clone() }],
            failure: vec![Op::Get { key }],
        };
        txn.compares.extend(claims.compares);
        txn.success.extend(claims.ops);
        let is_urgent = row.strategy.is_vital() || announced.draft().is_being_deleted();
        let result = self.transact(target, claims.consumption.as_ref(), txn, is_urgent).await?;
        if result.succeeded {
            creation.into_iter().for_each(|creation| creation.done());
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

    /// [`Self::commit`] for callers outside the pipeline.
    pub(crate) async fn put_raw(
        &self,
        target: &Target<'_>,
        object: &Value,
        revision: u64,
    ) -> Result<Option<Arc<Object>>, Status> {
        match self.commit(target, object, revision, Claims::default()).await? {
            Commit::Done(entry) => self.view(target.row, &entry).await.map(Some),
            Commit::Lost(_) | Commit::Taken => Ok(None),
        }
    }
}
