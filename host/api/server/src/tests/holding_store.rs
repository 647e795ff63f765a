//! A store that lets a test decide when and whether a transaction runs.

use super::*;
use orlop_store::{Op, Range, RangeResult, StoreError, Txn, TxnResult, WatchReceiver};
use tokio::sync::{mpsc, oneshot};

pub(super) type Held = (Txn, oneshot::Sender<Result<TxnResult, StoreError>>);

/// Passes the transactions that write a key with this prefix to the test.
pub(super) struct Holding(pub Arc<MemoryStore>, pub mpsc::UnboundedSender<Held>, pub &'static str);

#[async_trait::async_trait]
impl Store for Holding {
    async fn txn(&self, txn: Txn) -> Result<TxnResult, StoreError> {
        if !txn.any(&mut |op| matches!(op, Op::Put { key, .. } if key.starts_with(self.2.as_bytes()))) {
            return self.0.txn(txn).await;
        }
        let (reply, result) = oneshot::channel();
        self.1.send((txn, reply)).unwrap();
        result.await.unwrap_or(Err(StoreError::Unavailable))
    }

    async fn range(&self, range: Range) -> Result<RangeResult, StoreError> {
        self.0.range(range).await
    }

    async fn watch(&self, start: Bytes, end: Bytes, after: u64) -> Result<WatchReceiver, StoreError> {
        self.0.watch(start, end, after).await
    }

    fn revision(&self) -> u64 {
        self.0.revision()
    }

    async fn read_index(&self) -> Result<u64, StoreError> {
        self.0.read_index().await
    }

    async fn compact(&self, revision: u64) -> Result<(), StoreError> {
        self.0.compact(revision).await
    }
}
