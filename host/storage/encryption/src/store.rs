//! Encrypts values on write and decrypts them on read.

use crate::keys::{Keys, envelope};
use async_trait::async_trait;
use bytes::Bytes;
use orlop_store::{
    Compare, KeyValue, Op, OpResult, Operand, Range, RangeResult, Store, StoreError, Txn, TxnResult,
    WATCH_BUFFER, WatchBatch, WatchReceiver,
};
use parking_lot::RwLock;
use std::sync::Arc;
use tokio_util::task::TaskTracker;

/// A store that keeps its values encrypted in another store. Value compares see the encrypted bytes.
///
/// A read fails if a value cannot be decrypted. A watch delivers such a value as it is stored, so that one object does
/// not end the watch of all others.
pub struct Encrypted {
    pub(crate) below: Arc<dyn Store>,
    pub(crate) keys: Arc<RwLock<Arc<Keys>>>,
    tracker: TaskTracker,
}

impl Keys {
    fn encrypt_steps(&self, txn: &mut Txn) -> Result<(), StoreError> {
        // A compared value is written to the Raft log too. It never equals an encrypted value, whose nonce is random.
        for compare in &mut txn.compares {
            if let Compare::Field { span, operand: Operand::Value(value), .. } = compare {
                self.encrypt(&span.start, value)?;
            }
        }
        txn.success.iter_mut().chain(&mut txn.failure).try_for_each(|op| match op {
            Op::Put { key, value } | Op::Amend { key, value: Some(value), .. } => self.encrypt(key, value),
            Op::Txn(inner) => self.encrypt_steps(inner),
            _ => Ok(()),
        })
    }

    pub(crate) fn decrypt_all<'a>(
        &self,
        all: impl IntoIterator<Item = &'a mut KeyValue>,
    ) -> Result<(), StoreError> {
        all.into_iter().try_for_each(|kv| self.decrypt(&kv.key, &mut kv.value))
    }

    fn decrypt_results(&self, result: &mut TxnResult) -> Result<(), StoreError> {
        result.results.iter_mut().try_for_each(|result| match result {
            OpResult::Put(kv) => self.decrypt_all([kv]),
            OpResult::Delete(kv) | OpResult::Get(kv) => self.decrypt_all(kv),
            OpResult::Range(found) => self.decrypt_all(&mut found.kvs),
            OpResult::Txn(inner) => self.decrypt_results(inner),
        })
    }

    fn decrypt_if_possible(&self, kv: &mut KeyValue) {
        // The value is unchanged after an error.
        let _ = self.decrypt(&kv.key, &mut kv.value);
    }

    fn decrypt_events(&self, batch: WatchBatch) -> WatchBatch {
        let is_plain = |kv: &KeyValue| envelope(&kv.value).is_none();
        if batch.events.iter().all(|event| event.prev.iter().chain([&event.kv]).all(is_plain)) {
            return batch;
        }
        let mut events = batch.events.to_vec();
        for event in &mut events {
            self.decrypt_if_possible(&mut event.kv);
            // The previous value's key may have been removed as soon as the value was superseded.
            event.prev.take_if(|before| self.decrypt_all([before]).is_err());
        }
        WatchBatch { events: events.into(), ..batch }
    }
}

impl Encrypted {
    /// Watches run on `tracker` and end when the underlying watches do.
    #[must_use]
    pub fn new(below: Arc<dyn Store>, keys: Keys, tracker: TaskTracker) -> Self {
        Self { below, keys: Arc::new(RwLock::new(Arc::new(keys))), tracker }
    }

    pub(crate) fn keys(&self) -> Arc<Keys> {
        self.keys.read().clone()
    }

    async fn run(&self, mut txn: Txn, is_urgent: bool) -> Result<TxnResult, StoreError> {
        let keys = self.keys();
        keys.encrypt_steps(&mut txn)?;
        let mut result = if is_urgent { self.below.urgent_txn(txn) } else { self.below.txn(txn) }.await?;
        keys.decrypt_results(&mut result).map(|()| result)
    }
}

#[async_trait]
impl Store for Encrypted {
    async fn range(&self, range: Range) -> Result<RangeResult, StoreError> {
        let mut found = self.below.range(range).await?;
        self.keys().decrypt_all(&mut found.kvs).map(|()| found)
    }

    async fn range_with_unreadable(&self, range: Range) -> Result<RangeResult, StoreError> {
        let (mut found, keys) = (self.below.range(range).await?, self.keys());
        found.kvs.iter_mut().for_each(|kv| keys.decrypt_if_possible(kv));
        Ok(found)
    }

    async fn txn(&self, txn: Txn) -> Result<TxnResult, StoreError> {
        self.run(txn, false).await
    }

    async fn urgent_txn(&self, txn: Txn) -> Result<TxnResult, StoreError> {
        self.run(txn, true).await
    }

    async fn watch(&self, start: Bytes, end: Bytes, after: u64) -> Result<WatchReceiver, StoreError> {
        let (mut below, keys) = (self.below.watch(start, end, after).await?, self.keys.clone());
        let (batches, receiver) = tokio::sync::mpsc::channel(WATCH_BUFFER / 64);
        self.tracker.spawn(async move {
            while let Some(batch) =
                tokio::select! { batch = below.recv() => batch, () = batches.closed() => None }
            {
                let batch = batch.map(|batch| keys.read().decrypt_events(batch));
                let is_last = batch.is_err();
                if batches.send(batch).await.is_err() || is_last {
                    break;
                }
            }
        });
        Ok(receiver)
    }

    fn revision(&self) -> u64 {
        self.below.revision()
    }

    async fn read_index(&self) -> Result<u64, StoreError> {
        self.below.read_index().await
    }

    async fn compact(&self, revision: u64) -> Result<(), StoreError> {
        self.below.compact(revision).await
    }

    fn request_progress(&self) {
        self.below.request_progress();
    }
}
