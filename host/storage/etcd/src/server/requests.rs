//! Translates etcd key-value requests into store operations, and store results into etcd responses.

use crate::convert::{all_into, signed, unsigned};
use crate::errors::invalid;
use crate::wire::{self, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseOp, TxnRequest};
use bytes::Bytes;
use orlop_grpc::Status;
use orlop_store::{
    Compare, Detail, KeyValue, MAX_OPS, Op, OpResult, Operand, Range, RangeResult, Relation, Span, Txn,
    TxnResult,
};
use prost::Message;
use std::collections::BTreeSet;

const DESCEND: i32 = 2;
const BY_VALUE: i32 = 4;

fn span(key: &Bytes, end: &Bytes) -> Result<Span, Status> {
    if key.is_empty() {
        Err(invalid("key is not provided"))
    } else {
        Ok(Span { start: key.clone(), end: end.clone() })
    }
}

impl RangeRequest {
    /// Returns whether sorting or filtering may select keys other than the first ones in the range.
    fn needs_full_range(&self) -> bool {
        let bounds = [
            self.min_mod_revision,
            self.max_mod_revision,
            self.min_create_revision,
            self.max_create_revision,
        ];
        self.sort_target != 0 || self.sort_order == DESCEND || bounds != [0; 4]
    }

    fn most(&self) -> usize {
        usize::try_from(self.limit).unwrap_or(0)
    }

    pub(super) fn read(&self) -> Result<Range, Status> {
        if !(0..=DESCEND).contains(&self.sort_order) || !(0..=BY_VALUE).contains(&self.sort_target) {
            return Err(invalid("invalid sort option"));
        }
        let detail = match self {
            Self { count_only: true, .. } => Detail::Count,
            Self { keys_only: true, sort_target: ..BY_VALUE, .. } => Detail::Keys,
            _ => Detail::Values,
        };
        let (revision, limit) =
            (unsigned(self.revision), if self.needs_full_range() { 0 } else { self.most() });
        Ok(Range {
            revision,
            limit,
            serializable: self.serializable,
            detail,
            ..span(&self.key, &self.range_end)?.into()
        })
    }

    pub(super) fn answer(&self, found: RangeResult, header: Option<wire::Header>) -> wire::RangeResponse {
        let RangeResult { mut kvs, mut more, count, .. } = found;
        if self.needs_full_range() {
            let is_within =
                |revision, min, max| signed(revision) >= min && (max == 0 || signed(revision) <= max);
            kvs.retain(|kv| {
                is_within(kv.mod_revision, self.min_mod_revision, self.max_mod_revision)
                    && is_within(kv.create_revision, self.min_create_revision, self.max_create_revision)
            });
            let order = |a: &KeyValue, b: &KeyValue| match self.sort_target {
                0 => a.key.cmp(&b.key),
                1 => a.version.cmp(&b.version),
                2 => a.create_revision.cmp(&b.create_revision),
                3 => a.mod_revision.cmp(&b.mod_revision),
                _ => a.value.cmp(&b.value),
            };
            kvs.sort_by(|a, b| if self.sort_order == DESCEND { order(b, a) } else { order(a, b) });
            more = (1..kvs.len()).contains(&self.most());
            kvs.truncate(if more { self.most() } else { usize::MAX });
            kvs.iter_mut().filter(|_| self.keys_only).for_each(|kv| kv.value.clear());
        }
        wire::RangeResponse { header, kvs: all_into(kvs), more, count: signed(count) }
    }
}

impl PutRequest {
    pub(super) fn op(&self) -> Result<Op, Status> {
        let key = span(&self.key, &Bytes::new())?.start;
        let (value, lease) =
            ((!self.ignore_value).then(|| self.value.clone()), (!self.ignore_lease).then_some(self.lease));
        let put = match (value, lease) {
            (None, _) if !self.value.is_empty() => return Err(invalid("value is provided")),
            (_, None) if self.lease != 0 => return Err(invalid("lease is provided")),
            (Some(value), Some(0)) => Op::Put { key, value },
            (value, lease) => Op::Amend { key, value, lease },
        };
        Ok(if self.prev_kv { Op::Txn(Txn::of([Op::Get { key: self.key.clone() }, put])) } else { put })
    }
}

impl DeleteRangeRequest {
    pub(super) fn op(&self) -> Result<Op, Status> {
        let detail = if self.prev_kv { Detail::Values } else { Detail::Count };
        Ok(Op::DeleteRange { span: span(&self.key, &self.range_end)?, detail })
    }
}

impl wire::Compare {
    fn compare(&self) -> Result<Compare, Status> {
        let operand = match self.target {
            0 => Operand::Version(self.version.unwrap_or(0)),
            1 => Operand::CreateRevision(self.create_revision.unwrap_or(0)),
            2 => Operand::ModRevision(self.mod_revision.unwrap_or(0)),
            3 => Operand::Value(self.value.clone().unwrap_or_default()),
            4 => Operand::Lease(self.lease.unwrap_or(0)),
            _ => return Err(invalid("invalid compare target")),
        };
        let relation = usize::try_from(self.result).ok().and_then(|number| Relation::ALL.get(number));
        let relation = *relation.ok_or_else(|| invalid("invalid compare result"))?;
        Ok(Compare::Field { span: span(&self.key, &self.range_end)?, relation, operand })
    }
}

impl RequestOp {
    fn op(&self) -> Result<Op, Status> {
        match self {
            Self { range: Some(range), put: None, delete_range: None, txn: None } => {
                range.read().map(Op::Range)
            }
            Self { range: None, put: Some(put), delete_range: None, txn: None } => put.op(),
            Self { range: None, put: None, delete_range: Some(delete), txn: None } => delete.op(),
            Self { range: None, put: None, delete_range: None, txn: Some(txn) } => txn.steps().map(Op::Txn),
            _ => Err(invalid("key not found")),
        }
    }
}

impl TxnRequest {
    fn steps(&self) -> Result<Txn, Status> {
        if self.compare.len() + self.success.len() + self.failure.len() > MAX_OPS {
            return Err(invalid("too many operations in txn request"));
        }
        let ops = |ops: &[RequestOp]| ops.iter().map(RequestOp::op).collect::<Result<_, _>>();
        let compares = self.compare.iter().map(wire::Compare::compare).collect::<Result<_, _>>()?;
        Ok(Txn { compares, success: ops(&self.success)?, failure: ops(&self.failure)? })
    }

    pub(super) fn txn(&self) -> Result<Txn, Status> {
        let txn = self.steps()?;
        orlop_store::validate(&txn).map_err(crate::errors::to_status)?;
        Writes::of(&txn).map(drop).map(|()| txn)
    }

    /// As in etcd, the headers of nested responses contain only the revision.
    pub(super) fn answer(&self, result: TxnResult, header: Option<wire::Header>) -> wire::TxnResponse {
        let at = |revision| Some(wire::Header { revision: signed(revision), ..wire::Header::default() });
        let ops = if result.succeeded { &self.success } else { &self.failure };
        let responses = ops.iter().zip(result.results).map(|(op, result)| {
            let mut response = ResponseOp::default();
            match (&op.range, &op.txn, result) {
                (Some(range), _, OpResult::Range(found)) => {
                    let header = at(found.revision);
                    response.range = Some(range.answer(found, header).into());
                }
                (_, _, OpResult::Range(gone)) => {
                    response.delete_range = Some(deleted(at(gone.revision), gone).into())
                }
                (_, Some(txn), OpResult::Txn(inner)) => response.txn = Some(txn.answer(inner, at(0)).into()),
                (_, _, result) => response.put = Some(put(result, at).into()),
            }
            response
        });
        wire::TxnResponse { header, succeeded: result.succeeded, responses: responses.collect() }
    }
}

pub(super) fn deleted(header: Option<wire::Header>, gone: RangeResult) -> wire::DeleteRangeResponse {
    wire::DeleteRangeResponse { header, deleted: signed(gone.count), prev_kvs: all_into(gone.kvs) }
}

/// Converts the result of the operation returned by [`PutRequest::op`].
pub(super) fn put(result: OpResult, header: impl Fn(u64) -> Option<wire::Header>) -> wire::PutResponse {
    let (revision, before) = match result {
        OpResult::Txn(both) => (both.revision, both.results.into_iter().next()),
        OpResult::Put(kv) => (kv.mod_revision, None),
        _ => (0, None),
    };
    let prev_kv = if let Some(OpResult::Get(kv)) = before { kv.map(Into::into) } else { None };
    wire::PutResponse { header: header(revision), prev_kv }
}

/// The keys that a transaction may write. etcd rejects one that could put a key twice, or both put and delete it.
#[derive(Default)]
struct Writes {
    puts: BTreeSet<Bytes>,
    deletes: Vec<Span>,
}

impl Writes {
    fn of(txn: &Txn) -> Result<Self, Status> {
        let mut either = Self::default();
        for ops in [&txn.success, &txn.failure] {
            let mut branch = Self::default();
            for op in ops {
                let step = match op {
                    Op::Put { key, .. } | Op::Amend { key, .. } => {
                        Self { puts: [key.clone()].into(), deletes: Vec::new() }
                    }
                    Op::DeleteRange { span, .. } => {
                        Self { puts: BTreeSet::new(), deletes: vec![span.clone()] }
                    }
                    Op::Txn(inner) => Self::of(inner)?,
                    _ => continue,
                };
                if !step.puts.is_disjoint(&branch.puts)
                    || step.deletes_from(&branch)
                    || branch.deletes_from(&step)
                {
                    return Err(invalid("duplicate key given in txn request"));
                }
                branch.add(step);
            }
            either.add(branch);
        }
        Ok(either)
    }

    fn deletes_from(&self, other: &Self) -> bool {
        self.deletes
            .iter()
            .any(|span| other.puts.range(span.start.clone()..).next().is_some_and(|key| span.contains(key)))
    }

    fn add(&mut self, other: Self) {
        self.puts.extend(other.puts);
        self.deletes.extend(other.deletes);
    }
}

/// A transaction was accepted, but a member could not apply it.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// Its log entry cannot be decoded.
    #[error(transparent)]
    Decode(#[from] orlop_store::codec::DecodeError),
    /// The state machine failed.
    #[error(transparent)]
    Apply(#[from] orlop_store::TableError),
}

/// Decodes `input` as a client's transaction and runs it on an empty store. For fuzz tests.
///
/// # Errors
/// Fails if an accepted transaction cannot be applied by every member, which is a bug.
pub fn probe(input: &[u8]) -> Result<(), ProbeError> {
    let Ok(request) = TxnRequest::decode(input) else { return Ok(()) };
    let Ok(txn) = request.txn() else { return Ok(()) };
    let batch = orlop_store::encode_batch(&[orlop_store::Request::Txn(txn)]);
    let batch = orlop_store::decode_batch(&batch)?;
    let applied = orlop_store::apply(&orlop_store::MemoryTables::default(), Default::default(), batch);
    for result in applied?.outcomes.into_iter().flatten() {
        request.answer(result, None);
    }
    Ok(())
}

/// Inputs for [`probe`].
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let (key, range_end) = (Bytes::from("a"), Bytes::from("c"));
    let put = PutRequest { key: "d".into(), value: "v".into(), prev_kv: true, ..Default::default() };
    let range = RangeRequest {
        key: key.clone(),
        range_end: "\0".into(),
        limit: 1,
        sort_target: 3,
        ..Default::default()
    };
    let delete = DeleteRangeRequest { key: key.clone(), range_end, prev_kv: true };
    let success = vec![
        RequestOp { put: Some(put.into()), ..Default::default() },
        RequestOp { range: Some(range.into()), ..Default::default() },
        RequestOp { delete_range: Some(delete.into()), ..Default::default() },
    ];
    let inner = TxnRequest {
        compare: vec![wire::Compare { key, version: Some(0), ..Default::default() }],
        success,
        failure: Vec::new(),
    };
    let outer = TxnRequest {
        success: vec![RequestOp { txn: Some(inner.clone().into()), ..Default::default() }],
        ..Default::default()
    };
    vec![inner.encode_to_vec(), outer.encode_to_vec()]
}
