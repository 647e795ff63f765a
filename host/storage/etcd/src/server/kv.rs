//! The `KV` service.
//!
//! After a compaction to *c*, etcd still delivers the events of *c*, while the store delivers only later ones. So
//! etcd's *c* is the store's *c* − 1.

use super::{Session, requests};
use crate::convert::unsigned;
use crate::errors::{COMPACTED, to_status};
use crate::wire;
use orlop_grpc::Status;
use orlop_store::{Op, OpResult, Span, Store, StoreError, Txn, TxnResult, validate};

impl Session {
    /// Returns the oldest revision that can be read or watched, or 0 if nothing is compacted.
    pub(super) fn oldest(&self) -> Result<u64, Status> {
        let compacted = self.store.counters().map_err(to_status)?.compacted;
        Ok(compacted + u64::from(compacted > 0))
    }

    pub(super) async fn range(&self, request: wire::RangeRequest) -> Result<wire::RangeResponse, Status> {
        let read = request.read()?;
        self.permissions.read(&Span { start: read.start.clone(), end: read.end.clone() })?;
        if read.revision != 0 && read.revision < self.oldest()?.min(self.store.revision()) {
            return Err(Status::out_of_range(COMPACTED));
        }
        // Also handle keys that are too long for the storage engine to look up.
        if read.start.len().max(read.end.len()) > orlop_store::MAX_KEY {
            validate(&Txn::of([Op::Range(read.clone())])).map_err(to_status)?;
        }
        let found = self.store.range(read).await.map_err(to_status)?;
        let header = self.header(found.revision);
        Ok(request.answer(found, header))
    }

    pub(super) async fn run(&self, txn: Txn) -> Result<TxnResult, Status> {
        self.permissions.txn(&txn)?;
        self.store.txn(txn).await.map_err(to_status)
    }

    async fn step(&self, op: Op) -> Result<OpResult, Status> {
        self.run(Txn::of([op]))
            .await?
            .results
            .pop()
            .ok_or_else(|| Status::internal("an operation returned no result"))
    }

    pub(super) async fn put(&self, request: wire::PutRequest) -> Result<wire::PutResponse, Status> {
        Ok(requests::put(self.step(request.op()?).await?, |revision| self.header(revision)))
    }

    pub(super) async fn delete_range(
        &self,
        request: wire::DeleteRangeRequest,
    ) -> Result<wire::DeleteRangeResponse, Status> {
        match self.step(request.op()?).await? {
            OpResult::Range(gone) => Ok(requests::deleted(self.header(gone.revision), gone)),
            _ => Err(Status::internal("an operation returned a result of the wrong type")),
        }
    }

    pub(super) async fn txn(&self, request: wire::TxnRequest) -> Result<wire::TxnResponse, Status> {
        let result = self.run(request.txn()?).await?;
        let header = self.header(result.revision);
        Ok(request.answer(result, header))
    }

    pub(super) async fn compact(&self, request: wire::AtRevision) -> Result<wire::Done, Status> {
        self.permissions.writer()?;
        let (requested, current) =
            (unsigned(request.revision), self.store.read_index().await.map_err(to_status)?);
        if requested > current {
            return Err(to_status(StoreError::Future { requested, current }));
        }
        if requested > 1 || self.oldest()? > 0 {
            self.store.compact(requested.saturating_sub(1)).await.map_err(to_status)?;
        }
        Ok(wire::Done { header: self.header_now() })
    }
}
