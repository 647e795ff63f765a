//! The commands that a log entry carries to the state machine.
//!
//! One entry carries a batch of requests, so that many writers share one append and one `fdatasync`. This is version 1
//! of the encoding; see `codec`.

use crate::api::{Compare, Detail, Op, Operand, Range, Relation, Txn};
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::lease::{Lease, LeaseId};
use crate::limits::{MAX_DEPTH, weigh};
use crate::read::Span;

const VERSION: u8 = 1;

const REQUEST_TXN: u8 = 1;
const REQUEST_COMPACT: u8 = 2;
const REQUEST_GRANT: u8 = 3;
const REQUEST_REVOKE: u8 = 4;
const COMPARE_MOD_REVISION: u8 = 1;
const COMPARE_FIELD: u8 = 2;
const OP_PUT: u8 = 1;
const OP_DELETE: u8 = 2;
const OP_GET: u8 = 3;
const OP_AMEND: u8 = 4;
const OP_DELETE_RANGE: u8 = 5;
const OP_RANGE: u8 = 6;
const OP_TXN: u8 = 7;
const DETAILS: [Detail; 3] = [Detail::Values, Detail::Keys, Detail::Count];

/// A compaction revision that discards all history, whatever the newest revision is.
pub const NEWEST: u64 = u64::MAX;

/// One request of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Runs a transaction.
    Txn(Txn),
    /// Discards superseded versions up to a revision.
    Compact {
        /// The revision, or [`NEWEST`].
        revision: u64,
    },
    /// Creates a lease.
    Grant(Lease),
    /// Revokes a lease and deletes its keys in one revision.
    Revoke {
        /// The lease.
        id: LeaseId,
        /// If set, the lease is revoked only if it has this [`Lease::nonce`].
        nonce: Option<u64>,
    },
}

impl Request {
    /// Returns whether the request may use more disk space than it frees.
    #[must_use]
    pub fn adds(&self) -> bool {
        match self {
            Self::Txn(txn) => txn.any(&mut |op| matches!(op, Op::Put { .. } | Op::Amend { .. })),
            Self::Grant(_) => true,
            Self::Compact { .. } | Self::Revoke { .. } => false,
        }
    }
}

/// Encodes a batch.
#[must_use]
pub fn encode_batch(requests: &[Request]) -> Vec<u8> {
    let mut e = Encoder::with_capacity(requests.iter().map(size_hint).sum::<usize>() + 8);
    e.u8(VERSION).varint(requests.len() as u64);
    for request in requests {
        match request {
            Request::Txn(txn) => put_txn(e.u8(REQUEST_TXN), txn),
            Request::Compact { revision } => e.u8(REQUEST_COMPACT).varint(*revision),
            Request::Grant(lease) => {
                e.u8(REQUEST_GRANT).signed(lease.id).varint(lease.ttl).varint(lease.nonce)
            }
            Request::Revoke { id, nonce: None } => e.u8(REQUEST_REVOKE).signed(*id).flag(false),
            Request::Revoke { id, nonce: Some(nonce) } => {
                e.u8(REQUEST_REVOKE).signed(*id).flag(true).varint(*nonce)
            }
        };
    }
    e.finish()
}

/// Estimates the encoded size of a request, in bytes.
#[must_use]
pub fn size_hint(request: &Request) -> usize {
    match request {
        Request::Txn(txn) => {
            let weight = weigh(txn);
            weight.bytes + 12 * weight.steps + 8
        }
        _ => 32,
    }
}

fn put_txn<'e>(e: &'e mut Encoder, txn: &Txn) -> &'e mut Encoder {
    e.varint(txn.compares.len() as u64);
    for compare in &txn.compares {
        match compare {
            Compare::ModRevision { key, revision } => e.u8(COMPARE_MOD_REVISION).bytes(key).varint(*revision),
            Compare::Field { span, relation, operand } => {
                e.u8(COMPARE_FIELD).bytes(&span.start).bytes(&span.end).u8(*relation as u8);
                match operand {
                    Operand::Version(number) => e.u8(0).signed(*number),
                    Operand::CreateRevision(number) => e.u8(1).signed(*number),
                    Operand::ModRevision(number) => e.u8(2).signed(*number),
                    Operand::Value(value) => e.u8(3).bytes(value),
                    Operand::Lease(id) => e.u8(4).signed(*id),
                }
            }
        };
    }
    for ops in [&txn.success, &txn.failure] {
        e.varint(ops.len() as u64);
        for op in ops {
            put_op(e, op);
        }
    }
    e
}

fn put_op<'e>(e: &'e mut Encoder, op: &Op) -> &'e mut Encoder {
    match op {
        Op::Put { key, value } => e.u8(OP_PUT).bytes(key).bytes(value),
        Op::Delete { key } => e.u8(OP_DELETE).bytes(key),
        Op::Get { key } => e.u8(OP_GET).bytes(key),
        Op::Amend { key, value, lease } => {
            e.u8(OP_AMEND).bytes(key).flag(value.is_some());
            if let Some(value) = value {
                e.bytes(value);
            }
            match lease {
                Some(lease) => e.flag(true).signed(*lease),
                None => e.flag(false),
            }
        }
        Op::DeleteRange { span, detail } => {
            e.u8(OP_DELETE_RANGE).bytes(&span.start).bytes(&span.end).u8(*detail as u8)
        }
        Op::Range(range) => {
            e.u8(OP_RANGE).bytes(&range.start).bytes(&range.end).varint(range.revision);
            e.varint(range.limit as u64).flag(range.serializable).u8(range.detail as u8)
        }
        Op::Txn(txn) => put_txn(e.u8(OP_TXN), txn),
    }
}

/// Decodes a batch. Keys and values are copied out of `buf`.
///
/// # Errors
/// [`DecodeError`] if `buf` was not written by [`encode_batch`].
pub fn decode_batch(buf: &[u8]) -> Result<Vec<Request>, DecodeError> {
    let mut d = Decoder::version(buf, VERSION)?;
    let requests = d.list(|d| {
        Ok(match d.u8()? {
            REQUEST_TXN => Request::Txn(get_txn(d, 1)?),
            REQUEST_COMPACT => Request::Compact { revision: d.varint()? },
            REQUEST_GRANT => Request::Grant(Lease { id: d.signed()?, ttl: d.varint()?, nonce: d.varint()? }),
            REQUEST_REVOKE => {
                Request::Revoke { id: d.signed()?, nonce: d.flag()?.then(|| d.varint()).transpose()? }
            }
            found => return Err(DecodeError::Tag { record: "request", found }),
        })
    })?;
    d.finish()?;
    Ok(requests)
}

fn get_txn(d: &mut Decoder<'_>, depth: usize) -> Result<Txn, DecodeError> {
    if depth > MAX_DEPTH {
        return Err(DecodeError::Depth);
    }
    let compares = d.list(get_compare)?;
    Ok(Txn { compares, success: d.list(|d| get_op(d, depth))?, failure: d.list(|d| get_op(d, depth))? })
}

fn get_span(d: &mut Decoder<'_>) -> Result<Span, DecodeError> {
    Ok(Span { start: d.owned()?, end: d.owned()? })
}

fn get_compare(d: &mut Decoder<'_>) -> Result<Compare, DecodeError> {
    Ok(match d.u8()? {
        COMPARE_MOD_REVISION => Compare::ModRevision { key: d.owned()?, revision: d.varint()? },
        COMPARE_FIELD => Compare::Field {
            span: get_span(d)?,
            relation: d.one_of("relation", &Relation::ALL)?,
            operand: match d.u8()? {
                0 => Operand::Version(d.signed()?),
                1 => Operand::CreateRevision(d.signed()?),
                2 => Operand::ModRevision(d.signed()?),
                3 => Operand::Value(d.owned()?),
                4 => Operand::Lease(d.signed()?),
                found => return Err(DecodeError::Tag { record: "operand", found }),
            },
        },
        found => return Err(DecodeError::Tag { record: "compare", found }),
    })
}

fn get_op(d: &mut Decoder<'_>, depth: usize) -> Result<Op, DecodeError> {
    Ok(match d.u8()? {
        OP_PUT => Op::Put { key: d.owned()?, value: d.owned()? },
        OP_DELETE => Op::Delete { key: d.owned()? },
        OP_GET => Op::Get { key: d.owned()? },
        OP_AMEND => Op::Amend {
            key: d.owned()?,
            value: d.flag()?.then(|| d.owned()).transpose()?,
            lease: d.flag()?.then(|| d.signed()).transpose()?,
        },
        OP_DELETE_RANGE => Op::DeleteRange { span: get_span(d)?, detail: d.one_of("detail", &DETAILS)? },
        OP_RANGE => Op::Range(Range {
            start: d.owned()?,
            end: d.owned()?,
            revision: d.varint()?,
            limit: usize::try_from(d.varint()?).unwrap_or(usize::MAX),
            serializable: d.flag()?,
            detail: d.one_of("detail", &DETAILS)?,
        }),
        OP_TXN => Op::Txn(get_txn(d, depth + 1)?),
        found => return Err(DecodeError::Tag { record: "op", found }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arbitrary::request;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn batches_round_trip_and_truncated_batches_are_rejected(requests in vec(request(), 0..5)) {
            let record = encode_batch(&requests);
            prop_assert_eq!(decode_batch(&record).unwrap(), requests);
            for end in 0..record.len() {
                prop_assert!(decode_batch(&record[..end]).is_err());
            }
        }

        #[test]
        fn decoded_batches_have_a_unique_encoding(requests in vec(request(), 1..3), at: prop::sample::Index, byte: u8) {
            let mut record = encode_batch(&requests);
            *at.get_mut(&mut record) = byte;
            if let Ok(requests) = decode_batch(&record) {
                prop_assert_eq!(encode_batch(&requests), record);
            }
        }
    }

    #[test]
    fn nesting_depth_is_limited() {
        let record = [&b"\x01\x01\x01"[..], &b"\0\x01\x07".repeat(100_000)].concat();
        assert_eq!(decode_batch(&record), Err(DecodeError::Depth));
    }

    #[test]
    fn the_first_version_on_disk_stays_readable() {
        let requests = vec![
            Request::Txn(Txn {
                compares: vec![Compare::ModRevision { key: "a".into(), revision: 300 }],
                success: vec![Op::Put { key: "a".into(), value: "xy".into() }, Op::Get { key: "b".into() }],
                failure: vec![Op::Delete { key: "c".into() }],
            }),
            Request::Compact { revision: 7 },
        ];
        let fixture = b"\x01\x02\x01\x01\x01\x01a\xac\x02\x02\x01\x01a\x02xy\x03\x01b\x01\x02\x01c\x02\x07";
        assert_eq!(encode_batch(&requests), fixture);
        assert_eq!(decode_batch(fixture).unwrap(), requests);
    }
}
