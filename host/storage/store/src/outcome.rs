//! Encodes results and errors for requests that one member forwards to another. This is version 1; see `codec`.
//!
//! The receiver still has the request, so its keys and written values are not repeated.

use crate::api::{KeyValue, Op, OpResult, RangeResult, StoreError, Txn, TxnResult};
use crate::apply::Outcome;
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::command::Request;
use bytes::Bytes;

const VERSION: u8 = 1;

const TXN: u8 = 1;
const DONE: u8 = 2;
const REFUSED: u8 = 3;

const COMPACTED: u8 = 1;
const FUTURE: u8 = 2;
const UNAVAILABLE: u8 = 3;
const SLOW_WATCHER: u8 = 4;
const NO_SPACE: u8 = 5;
const INVALID: u8 = 6;
const POISONED: u8 = 7;
const KEY_NOT_FOUND: u8 = 8;
const LEASE_NOT_FOUND: u8 = 9;
const LEASE_EXISTS: u8 = 10;
const UNDECRYPTABLE: u8 = 11;

/// Encodes the outcome of `request`.
#[must_use]
pub fn encode_outcome(outcome: &Outcome, request: &Request) -> Vec<u8> {
    let mut e = Encoder::with_capacity(64);
    e.u8(VERSION);
    match (outcome, request) {
        (Ok(result), Request::Txn(txn)) => put_result(e.u8(TXN), result, txn),
        (Ok(result), _) => {
            e.u8(DONE).varint(result.revision);
        }
        (Err(error), _) => put_error(e.u8(REFUSED), error),
    }
    e.finish()
}

/// Decodes the outcome of `request`.
///
/// # Errors
/// [`DecodeError`] if `record` was not written by [`encode_outcome`] for this request.
pub fn decode_outcome(record: &[u8], request: &Request) -> Result<Outcome, DecodeError> {
    let mut d = Decoder::version(record, VERSION)?;
    let outcome = match (d.u8()?, request) {
        (REFUSED, _) => Err(get_error(&mut d)?),
        (TXN, Request::Txn(txn)) => Ok(get_result(&mut d, txn)?),
        (DONE, Request::Compact { .. } | Request::Grant(_) | Request::Revoke { .. }) => Ok(done(d.varint()?)),
        (found, _) => return Err(DecodeError::Tag { record: "outcome", found }),
    };
    d.finish()?;
    Ok(outcome)
}

/// Returns the result of a request that is not a transaction.
pub(crate) const fn done(revision: u64) -> TxnResult {
    TxnResult { succeeded: true, revision, results: Vec::new() }
}

fn put_numbers<'e>(e: &'e mut Encoder, kv: &KeyValue) -> &'e mut Encoder {
    e.varint(kv.create_revision).varint(kv.mod_revision).varint(kv.version).signed(kv.lease)
}

/// `value` is `None` if the value is encoded after the numbers.
fn get_state(d: &mut Decoder<'_>, key: Bytes, value: Option<&Bytes>) -> Result<KeyValue, DecodeError> {
    let (create_revision, mod_revision, version, lease) =
        (d.varint()?, d.varint()?, d.varint()?, d.signed()?);
    let value = value.cloned().map_or_else(|| d.owned(), Ok)?;
    Ok(KeyValue { key, value, create_revision, mod_revision, version, lease })
}

fn put_result(e: &mut Encoder, result: &TxnResult, txn: &Txn) {
    e.flag(result.succeeded).varint(result.revision);
    let ops = if result.succeeded { &txn.success } else { &txn.failure };
    for (result, op) in result.results.iter().zip(ops) {
        match (result, op) {
            (OpResult::Put(kv), Op::Amend { value: None, .. }) => _ = put_numbers(e, kv).bytes(&kv.value),
            (OpResult::Put(kv), _) => _ = put_numbers(e, kv),
            (OpResult::Delete(None) | OpResult::Get(None), _) => _ = e.flag(false),
            (OpResult::Delete(Some(kv)) | OpResult::Get(Some(kv)), _) => {
                put_numbers(e.flag(true), kv).bytes(&kv.value);
            }
            (OpResult::Range(range), _) => {
                e.flag(range.more).varint(range.count).varint(range.revision).varint(range.kvs.len() as u64);
                for kv in &range.kvs {
                    put_numbers(e.bytes(&kv.key), kv).bytes(&kv.value);
                }
            }
            (OpResult::Txn(result), Op::Txn(txn)) => put_result(e, result, txn),
            // The state machine never produces this combination, and the decoder rejects the incomplete record.
            (OpResult::Txn(_), _) => {}
        }
    }
}

fn get_result(d: &mut Decoder<'_>, txn: &Txn) -> Result<TxnResult, DecodeError> {
    let (succeeded, revision) = (d.flag()?, d.varint()?);
    let ops = if succeeded { &txn.success } else { &txn.failure };
    let found =
        |d: &mut Decoder<'_>, key: &Bytes| d.flag()?.then(|| get_state(d, key.clone(), None)).transpose();
    let mut results = Vec::with_capacity(ops.len());
    for op in ops {
        results.push(match op {
            Op::Put { key, value } => OpResult::Put(get_state(d, key.clone(), Some(value))?),
            Op::Amend { key, value, .. } => OpResult::Put(get_state(d, key.clone(), value.as_ref())?),
            Op::Delete { key } => OpResult::Delete(found(d, key)?),
            Op::Get { key } => OpResult::Get(found(d, key)?),
            Op::DeleteRange { .. } | Op::Range(_) => OpResult::Range(RangeResult {
                more: d.flag()?,
                count: d.varint()?,
                revision: d.varint()?,
                kvs: d.list(|d| {
                    let key = d.owned()?;
                    get_state(d, key, None)
                })?,
            }),
            Op::Txn(txn) => OpResult::Txn(get_result(d, txn)?),
        });
    }
    Ok(TxnResult { succeeded, revision, results })
}

/// Appends an error.
pub fn put_error(e: &mut Encoder, error: &StoreError) {
    match error {
        StoreError::Compacted { requested, compacted } => {
            e.u8(COMPACTED).varint(*requested).varint(*compacted)
        }
        StoreError::Future { requested, current } => e.u8(FUTURE).varint(*requested).varint(*current),
        StoreError::Unavailable => e.u8(UNAVAILABLE),
        StoreError::SlowWatcher => e.u8(SLOW_WATCHER),
        StoreError::NoSpace => e.u8(NO_SPACE),
        StoreError::Invalid { message } => e.u8(INVALID).bytes(message.as_bytes()),
        StoreError::Poisoned { message } => e.u8(POISONED).bytes(message.as_bytes()),
        StoreError::KeyNotFound => e.u8(KEY_NOT_FOUND),
        StoreError::LeaseNotFound => e.u8(LEASE_NOT_FOUND),
        StoreError::LeaseExists => e.u8(LEASE_EXISTS),
        StoreError::Undecryptable { message } => e.u8(UNDECRYPTABLE).bytes(message.as_bytes()),
    };
}

/// Reads an error.
///
/// # Errors
/// [`DecodeError`] if the input was not written by [`put_error`].
pub fn get_error(d: &mut Decoder<'_>) -> Result<StoreError, DecodeError> {
    Ok(match d.u8()? {
        COMPACTED => StoreError::Compacted { requested: d.varint()?, compacted: d.varint()? },
        FUTURE => StoreError::Future { requested: d.varint()?, current: d.varint()? },
        UNAVAILABLE => StoreError::Unavailable,
        SLOW_WATCHER => StoreError::SlowWatcher,
        NO_SPACE => StoreError::NoSpace,
        INVALID => StoreError::Invalid { message: d.text()?.to_owned() },
        POISONED => StoreError::Poisoned { message: d.text()?.to_owned() },
        KEY_NOT_FOUND => StoreError::KeyNotFound,
        LEASE_NOT_FOUND => StoreError::LeaseNotFound,
        LEASE_EXISTS => StoreError::LeaseExists,
        UNDECRYPTABLE => StoreError::Undecryptable { message: d.text()?.to_owned() },
        found => return Err(DecodeError::Tag { record: "error", found }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::apply;
    use crate::arbitrary::request;
    use crate::memory::MemoryTables;
    use crate::tables::Counters;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn outcomes_round_trip(
            requests in proptest::collection::vec(request(), 1..12)
        ) {
            let applied =
                apply(&MemoryTables::default(), Counters::default(), requests.clone()).unwrap();
            for (request, outcome) in requests.iter().zip(&applied.outcomes) {
                let record = encode_outcome(outcome, request);
                let again = decode_outcome(&record, request).unwrap();
                prop_assert_eq!(&again, outcome);
                for end in 0..record.len() {
                    prop_assert!(decode_outcome(&record[..end], request).is_err());
                }
            }
        }

        #[test]
        fn decoders_never_panic(
            mut record in proptest::collection::vec(any::<u8>(), 0..40), request in request()
        ) {
            if let Some(first) = record.first_mut() { *first = VERSION; }
            let _ = decode_outcome(&record, &request);
        }
    }

    #[test]
    fn errors_round_trip() {
        for error in [
            StoreError::Compacted { requested: 1, compacted: 300 },
            StoreError::Future { requested: 9, current: 3 },
            StoreError::Unavailable,
            StoreError::SlowWatcher,
            StoreError::NoSpace,
            StoreError::KeyNotFound,
            StoreError::LeaseNotFound,
            StoreError::LeaseExists,
            StoreError::Undecryptable { message: "no such key".to_owned() },
            StoreError::Invalid { message: "no key".to_owned() },
            StoreError::Poisoned { message: "a disk".to_owned() },
        ] {
            let mut e = Encoder::default();
            put_error(&mut e, &error);
            let record = e.finish();
            let again = get_error(&mut Decoder::new(&record)).unwrap();
            assert_eq!(format!("{again:?}"), format!("{error:?}"));
        }
    }
}
