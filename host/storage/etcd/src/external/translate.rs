//! Translates store operations into etcd requests, and etcd responses into store results.

use crate::convert::{signed, unsigned};
use crate::wire::{self, RequestOp, ResponseOp};
use bytes::Bytes;
use orlop_store::{
    Compare, Detail, KeyValue, Op, OpResult, Operand, Range, RangeResult, Relation, Span, Txn, TxnResult,
};

/// Maps the store's keys and revisions to etcd's.
#[derive(Clone)]
pub(super) struct Mapping {
    /// The prefix of every key in etcd.
    pub(super) prefix: Bytes,
    /// The store's revision minus etcd's.
    pub(super) offset: i64,
}

impl Mapping {
    /// Converts a store revision to etcd's, or -1 if it precedes etcd's first. 0 means none or current, and is kept.
    pub(super) fn down(&self, revision: i64) -> i64 {
        match revision.saturating_sub(self.offset) {
            _ if revision == 0 => 0,
            ..=0 => -1,
            theirs => theirs,
        }
    }

    /// Converts an etcd revision to the store's.
    pub(super) fn up(&self, revision: i64) -> u64 {
        if revision == 0 { 0 } else { unsigned(revision.saturating_add(self.offset)) }
    }

    pub(super) fn revision(&self, header: Option<&wire::Header>) -> u64 {
        self.up(header.map_or(0, |header| header.revision))
    }

    /// Returns etcd's `key` and `range_end` for a span.
    fn span(&self, span: Span) -> (Bytes, Bytes) {
        let add = |key: &Bytes| Bytes::from([&self.prefix[..], key].concat());
        let end = match &span {
            span if span.is_single() => Bytes::new(),
            span if span.is_open() => Span::below(self.prefix.clone()).end,
            span => add(&span.end),
        };
        // etcd does not allow the empty key.
        (Some(add(&span.start)).filter(|key| !key.is_empty()).unwrap_or_else(|| "\0".into()), end)
    }

    /// Removes the prefix. Returns `None` for a key outside it.
    pub(super) fn strip(&self, kv: wire::KeyValue) -> Option<KeyValue> {
        let key = kv.key.slice_ref(kv.key.strip_prefix(&self.prefix[..])?);
        let (create_revision, mod_revision) = (self.up(kv.create_revision), self.up(kv.mod_revision));
        Some(KeyValue { key, create_revision, mod_revision, ..kv.into() })
    }

    pub(super) fn range(&self, range: &Range) -> wire::RangeRequest {
        let (key, range_end) = self.span(Span { start: range.start.clone(), end: range.end.clone() });
        wire::RangeRequest {
            key,
            range_end,
            limit: range.limit.try_into().unwrap_or(0),
            revision: self.down(signed(range.revision)),
            serializable: range.serializable,
            keys_only: range.detail == Detail::Keys,
            count_only: range.detail == Detail::Count,
            ..Default::default()
        }
    }

    pub(super) fn found(&self, answer: wire::RangeResponse) -> RangeResult {
        let kvs = answer.kvs.into_iter().filter_map(|kv| self.strip(kv)).collect();
        let revision = self.revision(answer.header.as_ref());
        RangeResult { kvs, more: answer.more, count: unsigned(answer.count), revision }
    }

    fn compare(&self, compare: &Compare) -> wire::Compare {
        let (span, relation, operand) = match compare.clone() {
            Compare::ModRevision { key, revision } => {
                (Span::single(key), Relation::Equal, Operand::ModRevision(signed(revision)))
            }
            Compare::Field { span, relation, operand } => (span, relation, operand),
        };
        let (key, range_end) = self.span(span);
        let base = wire::Compare { result: relation as i32, key, range_end, ..Default::default() };
        match operand {
            Operand::Version(number) => wire::Compare { target: 0, version: Some(number), ..base },
            Operand::CreateRevision(number) => {
                wire::Compare { target: 1, create_revision: Some(self.down(number)), ..base }
            }
            Operand::ModRevision(number) => {
                wire::Compare { target: 2, mod_revision: Some(self.down(number)), ..base }
            }
            Operand::Value(value) => wire::Compare { target: 3, value: Some(value), ..base },
            Operand::Lease(id) => wire::Compare { target: 4, lease: Some(id), ..base },
        }
    }

    fn op(&self, op: &Op) -> RequestOp {
        let put = |key, value: Option<Bytes>, lease: Option<i64>| {
            let (key, ignore_value, ignore_lease) =
                (self.span(Span::single(key)).0, value.is_none(), lease.is_none());
            let (value, lease) = (value.unwrap_or_default(), lease.unwrap_or(0));
            let put = wire::PutRequest { key, value, lease, prev_kv: true, ignore_value, ignore_lease };
            RequestOp { put: Some(put.into()), ..Default::default() }
        };
        let delete = |span, prev_kv| {
            let (key, range_end) = self.span(span);
            RequestOp {
                delete_range: Some(wire::DeleteRangeRequest { key, range_end, prev_kv }.into()),
                ..Default::default()
            }
        };
        let read = |range: Range| RequestOp { range: Some(self.range(&range).into()), ..Default::default() };
        match op {
            Op::Put { key, value } => put(key.clone(), Some(value.clone()), Some(0)),
            Op::Amend { key, value, lease } => put(key.clone(), value.clone(), *lease),
            Op::Delete { key } => delete(Span::single(key.clone()), true),
            Op::DeleteRange { span, detail } => delete(span.clone(), *detail != Detail::Count),
            Op::Get { key } => read(Span::single(key.clone()).into()),
            Op::Range(range) => read(range.clone()),
            Op::Txn(txn) => RequestOp { txn: Some(self.txn(txn).into()), ..Default::default() },
        }
    }

    pub(super) fn txn(&self, txn: &Txn) -> wire::TxnRequest {
        let ops = |ops: &[Op]| ops.iter().map(|op| self.op(op)).collect();
        let compare = txn.compares.iter().map(|compare| self.compare(compare)).collect();
        wire::TxnRequest { compare, success: ops(&txn.success), failure: ops(&txn.failure) }
    }

    /// Returns `None` if the response does not match the transaction.
    pub(super) fn result(&self, txn: Txn, answer: wire::TxnResponse, revision: u64) -> Option<TxnResult> {
        let ops = Some(if answer.succeeded { txn.success } else { txn.failure })
            .filter(|ops| ops.len() == answer.responses.len())?;
        let results =
            ops.into_iter().zip(answer.responses).map(|(op, answer)| self.op_result(op, answer, revision));
        Some(TxnResult { succeeded: answer.succeeded, revision, results: results.collect::<Option<_>>()? })
    }

    fn op_result(&self, op: Op, answer: ResponseOp, revision: u64) -> Option<OpResult> {
        let put = |key, value: Option<Bytes>, lease: Option<i64>, answer: Box<wire::PutResponse>| {
            let before = answer
                .prev_kv
                .and_then(|kv| self.strip(kv))
                .unwrap_or(KeyValue { create_revision: revision, ..KeyValue::default() });
            let (value, lease) = (value.unwrap_or(before.value), lease.unwrap_or(before.lease));
            let (create_revision, version) = (before.create_revision, before.version + 1);
            OpResult::Put(KeyValue { key, value, create_revision, mod_revision: revision, version, lease })
        };
        let deleted = |answer: Box<wire::DeleteRangeResponse>| {
            self.found(wire::RangeResponse {
                header: answer.header,
                kvs: answer.prev_kvs,
                more: false,
                count: answer.deleted,
            })
        };
        Some(match op {
            Op::Put { key, value } => put(key, Some(value), Some(0), answer.put?),
            Op::Amend { key, value, lease } => put(key, value, lease, answer.put?),
            Op::Delete { .. } => OpResult::Delete(deleted(answer.delete_range?).kvs.pop()),
            Op::DeleteRange { detail, .. } => {
                let mut gone = deleted(answer.delete_range?);
                gone.kvs.iter_mut().filter(|_| detail == Detail::Keys).for_each(|kv| kv.value.clear());
                OpResult::Range(gone)
            }
            Op::Get { .. } => OpResult::Get(self.found(*answer.range?).kvs.pop()),
            Op::Range(_) => OpResult::Range(self.found(*answer.range?)),
            Op::Txn(txn) => OpResult::Txn(self.result(txn, *answer.txn?, revision)?),
        })
    }
}
