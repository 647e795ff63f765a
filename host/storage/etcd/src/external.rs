//! A store backed by an external etcd. All keys get a prefix, so that the etcd can be shared.
//!
//! A cluster that was migrated to etcd keeps its revision numbers: the key `PREFIX.revision` stores the offset.

mod cluster;
mod translate;
mod watch;

pub use cluster::Cluster;

use crate::convert::signed;
use crate::wire::{self, method};
use async_trait::async_trait;
use bytes::Bytes;
use orlop_store::{
    Detail, Range, RangeResult, Span, Store, StoreError, Txn, TxnResult, WatchReceiver, validate,
};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use translate::Mapping;

/// Number of keys requested per page.
const PAGE: usize = 2000;

/// A [`Store`] backed by an external etcd.
pub struct EtcdStore {
    cluster: Arc<Cluster>,
    mapping: Mapping,
    tracker: TaskTracker,
    cancel: CancellationToken,
}

impl EtcdStore {
    /// Connects to etcd. Watches run on `tracker` until `cancel` fires.
    ///
    /// # Errors
    /// Fails if no member responds; [`Cluster::last_error`] gives the reason.
    pub async fn open(
        cluster: Arc<Cluster>,
        prefix: &str,
        tracker: TaskTracker,
        cancel: CancellationToken,
    ) -> Result<Self, StoreError> {
        let mut store = Self {
            cluster,
            mapping: Mapping { prefix: prefix.to_owned().into(), offset: 0 },
            tracker,
            cancel,
        };
        let request = wire::RangeRequest { key: store.offset_key(), ..Default::default() };
        if let Some(noted) =
            store.cluster.read::<wire::RangeResponse>(method::RANGE, &request, 0).await?.kvs.pop()
        {
            let offset = std::str::from_utf8(&noted.value).ok().and_then(|text| text.parse().ok());
            let wrong = || StoreError::Poisoned {
                message: format!("the value of {} in etcd is not a number", noted.key.escape_ascii()),
            };
            store.mapping.offset = offset.ok_or_else(wrong)?;
        }
        store.read_index().await.map(|_| store)
    }

    fn offset_key(&self) -> Bytes {
        [self.mapping.prefix.strip_suffix(b"/").unwrap_or(&self.mapping.prefix), b".revision"].concat().into()
    }

    /// Stores `offset`, which every user of this store then adds to etcd's revisions. The store must not be in use yet.
    ///
    /// # Errors
    /// See [`Store::txn`].
    pub async fn shift(&mut self, offset: i64) -> Result<(), StoreError> {
        let request = wire::PutRequest {
            key: self.offset_key(),
            value: offset.to_string().into(),
            ..Default::default()
        };
        self.cluster.write::<wire::PutResponse>(method::PUT, &request, 0).await?;
        self.mapping.offset = offset;
        Ok(())
    }

    async fn page(&self, range: &Range) -> Result<RangeResult, StoreError> {
        let request = self.mapping.range(range);
        if request.revision < 0 {
            return Err(StoreError::Compacted { requested: range.revision, compacted: self.mapping.up(1) });
        }
        let found = self.mapping.found(self.cluster.read(method::RANGE, &request, range.revision).await?);
        self.cluster.note(found.revision);
        Ok(found)
    }

    /// Makes an empty read at `revision` (0 for the current one). Returns the newest revision.
    async fn probe(&self, revision: u64) -> Result<u64, StoreError> {
        Ok(self
            .page(&Range { start: "\0".into(), revision, detail: Detail::Count, ..Range::default() })
            .await?
            .revision)
    }
}

#[async_trait]
impl Store for EtcdStore {
    async fn range(&self, range: Range) -> Result<RangeResult, StoreError> {
        if range.limit != 0 || range.end.is_empty() {
            return self.page(&range).await;
        }
        let mut next = Range { limit: PAGE, ..range };
        let mut all = self.page(&next).await?;
        if next.revision == 0 {
            next.revision = all.revision;
        }
        while let Some(last) = all.kvs.last().filter(|_| all.more) {
            next.start = [&last.key[..], &[0]].concat().into();
            let page = self.page(&next).await?;
            all.kvs.extend(page.kvs);
            all.more = page.more;
        }
        Ok(all)
    }

    async fn txn(&self, txn: Txn) -> Result<TxnResult, StoreError> {
        validate(&txn)?;
        let answer: wire::TxnResponse = self.cluster.write(method::TXN, &self.mapping.txn(&txn), 0).await?;
        let revision = self.mapping.revision(answer.header.as_ref());
        self.cluster.note(revision);
        self.mapping.result(txn, answer, revision).ok_or(StoreError::Unavailable)
    }

    async fn watch(&self, start: Bytes, end: Bytes, after: u64) -> Result<WatchReceiver, StoreError> {
        self.probe(after).await?;
        let (batches, receiver) = tokio::sync::mpsc::channel(16);
        let watch = watch::Watch {
            cluster: self.cluster.clone(),
            mapping: self.mapping.clone(),
            span: Span { start, end },
            batches,
        };
        self.tracker.spawn(self.cancel.clone().run_until_cancelled_owned(watch.run(after)));
        Ok(receiver)
    }

    fn revision(&self) -> u64 {
        self.cluster.revision()
    }

    async fn read_index(&self) -> Result<u64, StoreError> {
        self.probe(0).await
    }

    async fn compact(&self, revision: u64) -> Result<(), StoreError> {
        let request = wire::AtRevision { revision: self.mapping.down(signed(revision)) };
        self.cluster.write::<wire::Done>(method::COMPACT, &request, revision).await.map(drop)
    }
}
