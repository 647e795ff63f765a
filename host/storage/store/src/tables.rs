//! The state machine's tables, which map ordered byte strings to records.
//!
//! | table | key | record |
//! |---|---|---|
//! | `Current` | the key | its state |
//! | `Old` | the key (escaped), mod revision | a superseded state and the revision that superseded it |
//! | `Changes` | revision, number within the revision | the key that changed and its previous mod revision |
//! | `Meta` | a name | counters, leases and the keys attached to leases |
//!
//! Each change identifies the state that it superseded. To compact to revision *c*, remove that state from `Old` for
//! each change up to *c*, then remove the change. No other search is needed.

use crate::api::{Detail, EventKind, KeyValue};
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::lease::LeaseId;
use bytes::Bytes;
use std::ops::ControlFlow;

const VERSION: u8 = 1;
/// The version byte of a state that has a lease. The lease ID follows the key's version.
const VERSION_LEASED: u8 = 2;

/// A table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Table {
    /// The newest state of every existing key.
    Current,
    /// Superseded states that a read at an earlier revision may need.
    Old,
    /// The change log, from which watches catch up.
    Changes,
    /// Counters and leases.
    Meta,
}

impl Table {
    /// All tables, in snapshot order.
    pub const ALL: [Self; 4] = [Self::Current, Self::Old, Self::Changes, Self::Meta];

    /// Returns the table's name on disk.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Old => "old",
            Self::Changes => "changes",
            Self::Meta => "meta",
        }
    }
}

/// Why a table could not be read.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    /// A record cannot be decoded. The store stops; the operator must act.
    #[error("a record in the table {table} is corrupt")]
    Corrupt {
        /// Name of the table.
        table: &'static str,
        /// The decoding error.
        #[source]
        source: DecodeError,
    },
    /// The storage engine failed. The store stops; the operator must act.
    #[error("the storage engine failed")]
    Storage(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Called for each record of a scan. Return `Break` to stop.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, TableError> + 'a;

/// Read access to the tables. All reads through one `Tables` see the same state.
pub trait Tables {
    /// Returns a copy of one record.
    ///
    /// # Errors
    /// [`TableError`]
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, TableError>;

    /// Visits the records from `start` to `end` (exclusive; `None` for no bound), in key order.
    ///
    /// # Errors
    /// [`TableError`], or any error from `visit`.
    fn scan(
        &self,
        table: Table,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), TableError>;
}

/// One write of an [`crate::Applied`]. A value of `None` removes the record.
pub type Write = (Table, Vec<u8>, Option<Vec<u8>>);

pub(crate) fn corrupt(table: Table) -> impl FnOnce(DecodeError) -> TableError {
    move |source| TableError::Corrupt { table: table.name(), source }
}

fn begin_state(kv: &KeyValue) -> Encoder {
    let mut e = Encoder::with_capacity(kv.value.len() + 32);
    match kv.lease {
        0 => e.u8(VERSION),
        lease => e.u8(VERSION_LEASED).signed(lease),
    };
    e
}

fn open_state(record: &[u8]) -> Result<(LeaseId, Decoder<'_>), DecodeError> {
    let mut d = Decoder::new(record);
    match d.u8()? {
        VERSION => Ok((0, d)),
        VERSION_LEASED => Ok((d.signed()?, d)),
        found => Err(DecodeError::Version { found }),
    }
}

/// A key's state, borrowed from a table record.
#[derive(Clone, Copy, Default)]
pub(crate) struct State<'a> {
    pub(crate) create_revision: u64,
    pub(crate) mod_revision: u64,
    pub(crate) version: u64,
    pub(crate) lease: LeaseId,
    pub(crate) value: &'a [u8],
}

impl State<'_> {
    pub(crate) fn into_kv(self, key: Bytes, detail: Detail) -> KeyValue {
        let Self { create_revision, mod_revision, version, lease, value } = self;
        let value = if detail == Detail::Values { Bytes::copy_from_slice(value) } else { Bytes::new() };
        KeyValue { key, value, create_revision, mod_revision, version, lease }
    }
}

// === Current ===

/// Encodes a record of [`Table::Current`].
pub(crate) fn encode_current(kv: &KeyValue) -> Vec<u8> {
    let mut e = begin_state(kv);
    e.varint(kv.create_revision).varint(kv.mod_revision).varint(kv.version).rest(&kv.value);
    e.finish()
}

/// Reads a record of [`Table::Current`].
pub(crate) fn current(record: &[u8]) -> Result<State<'_>, TableError> {
    let read = || {
        let (lease, mut d) = open_state(record)?;
        let (create_revision, mod_revision, version) = (d.varint()?, d.varint()?, d.varint()?);
        Ok(State { create_revision, mod_revision, version, lease, value: d.rest() })
    };
    read().map_err(corrupt(Table::Current))
}

/// Decodes a record of [`Table::Current`] for `key`; the value shares its bytes.
pub(crate) fn decode_current(key: Bytes, record: &Bytes) -> Result<KeyValue, TableError> {
    let state = current(record)?;
    Ok(KeyValue { value: record.slice_ref(state.value), ..state.into_kv(key, Detail::Keys) })
}

/// Returns a record of [`Table::Current`] with its revisions increased by `by`.
///
/// # Errors
/// [`TableError::Corrupt`]
pub fn raised(record: Vec<u8>, by: u64) -> Result<Vec<u8>, TableError> {
    let kv = decode_current(Bytes::new(), &record.into())?;
    let [create_revision, mod_revision] =
        [kv.create_revision, kv.mod_revision].map(|revision| revision.saturating_add(by));
    Ok(encode_current(&KeyValue { create_revision, mod_revision, ..kv }))
}

// === Old ===

/// Escapes a key so that escaped keys sort like the original keys, whatever suffix follows them.
pub(crate) fn escape(key: &[u8], extra_capacity: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(key.len() + extra_capacity);
    for &b in key {
        out.push(b);
        if b == 0 {
            out.push(0xff);
        }
    }
    out
}

fn unescape(encoded: &[u8]) -> Result<(Vec<u8>, &[u8]), DecodeError> {
    let mut key = Vec::with_capacity(encoded.len());
    let mut rest = encoded;
    loop {
        match rest {
            [0, 0, tail @ ..] => return Ok((key, tail)),
            [0, 0xff, tail @ ..] => {
                key.push(0);
                rest = tail;
            }
            [0, found, ..] => return Err(DecodeError::Tag { record: "escaped key", found: *found }),
            [b, tail @ ..] => {
                key.push(*b);
                rest = tail;
            }
            [] => return Err(DecodeError::Truncated),
        }
    }
}

/// Returns a key of [`Table::Old`].
pub(crate) fn old_key(key: &[u8], mod_revision: u64) -> Vec<u8> {
    let mut out = escape(key, 10);
    out.extend_from_slice(&[0, 0]);
    out.extend_from_slice(&mod_revision.to_be_bytes());
    out
}

/// Encodes a record of [`Table::Old`].
pub(crate) fn encode_old(kv: &KeyValue, superseded_by: u64) -> Vec<u8> {
    let mut e = begin_state(kv);
    e.varint(superseded_by).varint(kv.create_revision).varint(kv.version).rest(&kv.value);
    e.finish()
}

/// A superseded state.
pub(crate) struct Old<'a> {
    pub(crate) key: Vec<u8>,
    pub(crate) superseded_by: u64,
    pub(crate) state: State<'a>,
}

impl<'a> Old<'a> {
    pub(crate) fn decode(key: &[u8], record: &'a [u8]) -> Result<Self, TableError> {
        let read = || {
            let (key, tail) = unescape(key)?;
            let mod_revision = u64::from_be_bytes(tail.try_into().map_err(|_| DecodeError::Truncated)?);
            let (lease, mut d) = open_state(record)?;
            let (superseded_by, create_revision, version) = (d.varint()?, d.varint()?, d.varint()?);
            let state = State { create_revision, mod_revision, version, lease, value: d.rest() };
            Ok(Old { key, superseded_by, state })
        };
        read().map_err(corrupt(Table::Old))
    }

    pub(crate) fn into_kv(self) -> KeyValue {
        self.state.into_kv(self.key.into(), Detail::Values)
    }
}

// === Changes ===

/// Returns a key of [`Table::Changes`].
pub(crate) fn change_key(revision: u64, number: u32) -> Vec<u8> {
    let mut out = Vec::with_capacity(12);
    out.extend_from_slice(&revision.to_be_bytes());
    out.extend_from_slice(&number.to_be_bytes());
    out
}

/// Record of [`Table::Changes`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Change<'a> {
    pub(crate) revision: u64,
    pub(crate) kind: EventKind,
    /// The mod revision of the previous state, or 0 if the key did not exist.
    pub(crate) previous: u64,
    pub(crate) key: &'a [u8],
}

impl<'a> Change<'a> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut e = Encoder::with_capacity(self.key.len() + 12);
        let kind = match self.kind {
            EventKind::Put => 1,
            EventKind::Delete => 2,
        };
        e.u8(VERSION).u8(kind).varint(self.previous).rest(self.key);
        e.finish()
    }

    pub(crate) fn decode(key: &[u8], record: &'a [u8]) -> Result<Self, TableError> {
        let read = || {
            let revision: [u8; 8] =
                key.first_chunk::<8>().filter(|_| key.len() == 12).copied().ok_or(DecodeError::Truncated)?;
            let mut d = Decoder::version(record, VERSION)?;
            let kind = match d.u8()? {
                1 => EventKind::Put,
                2 => EventKind::Delete,
                found => return Err(DecodeError::Tag { record: "change", found }),
            };
            Ok(Change { revision: u64::from_be_bytes(revision), kind, previous: d.varint()?, key: d.rest() })
        };
        read().map_err(corrupt(Table::Changes))
    }
}

// === Meta ===

const COUNTERS: &[u8] = b"counters";

/// The state machine's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Revision of the last transaction that wrote.
    pub revision: u64,
    /// Reads below this revision, and watches that start below it, are rejected.
    pub compacted: u64,
}

impl Counters {
    /// Loads the counters. Both are 0 in an empty store.
    ///
    /// # Errors
    /// [`TableError`]
    pub fn load(tables: &dyn Tables) -> Result<Self, TableError> {
        let Some(record) = tables.get(Table::Meta, COUNTERS)? else { return Ok(Self::default()) };
        let read = || {
            let mut d = Decoder::version(&record, VERSION)?;
            let counters = Self { revision: d.varint()?, compacted: d.varint()? };
            d.finish()?;
            Ok(counters)
        };
        read().map_err(corrupt(Table::Meta))
    }

    /// Returns the write that stores the counters.
    #[must_use]
    pub fn write(self) -> Write {
        let mut e = Encoder::with_capacity(16);
        e.u8(VERSION).varint(self.revision).varint(self.compacted);
        (Table::Meta, COUNTERS.to_vec(), Some(e.finish()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        proptest::collection::vec(prop_oneof![Just(0u8), Just(1), Just(0xfe), Just(0xff)], 1..6)
    }

    proptest! {
        #[test]
        fn escaped_keys_keep_their_order(a in key(), b in key(), ra in any::<u64>(), rb in any::<u64>()) {
            let (ea, eb) = (old_key(&a, ra), old_key(&b, rb));
            prop_assert_eq!(ea.cmp(&eb), a.cmp(&b).then(ra.cmp(&rb)));
            // Scan bounds are escaped keys without a suffix.
            prop_assert_eq!(ea < escape(&b, 0), a < b);
            prop_assert_eq!(unescape(&ea).unwrap(), (a, &ra.to_be_bytes()[..]));
        }

        #[test]
        fn decoders_never_panic(k in proptest::collection::vec(any::<u8>(), 0..20), v in proptest::collection::vec(any::<u8>(), 0..20)) {
            let _ = Old::decode(&k, &v).map(Old::into_kv);
            let _ = Change::decode(&k, &v);
            let _ = decode_current(Bytes::new(), &v.into());
        }
    }

    #[test]
    fn the_first_version_on_disk_stays_readable() {
        let kv = KeyValue {
            key: Bytes::from_static(b"k\0"),
            value: Bytes::from_static(b"v"),
            create_revision: 2,
            mod_revision: 300,
            version: 3,
            lease: 0,
        };
        assert_eq!(encode_current(&kv), b"\x01\x02\xac\x02\x03v");
        assert_eq!(decode_current(kv.key.clone(), &encode_current(&kv).into()).unwrap(), kv);
        let leased = KeyValue { lease: 7, ..kv.clone() };
        assert_eq!(encode_current(&leased), b"\x02\x07\x02\xac\x02\x03v");
        assert_eq!(encode_old(&leased, 301), b"\x02\x07\xad\x02\x02\x03v");
        let key = b"k\0\xff\0\0\0\0\0\0\0\0\x01\x2c";
        assert_eq!(old_key(&kv.key, 300), key);
        assert_eq!(encode_old(&kv, 301), b"\x01\xad\x02\x02\x03v");
        let old = Old::decode(key, b"\x01\xad\x02\x02\x03v").unwrap();
        assert_eq!((old.superseded_by, old.into_kv()), (301, kv));
        let change = Change { revision: 5, kind: EventKind::Delete, previous: 4, key: b"k" };
        assert_eq!(change.encode(), b"\x01\x02\x04k");
        assert_eq!(Change::decode(&change_key(5, 1), b"\x01\x02\x04k").unwrap(), change);
        assert_eq!(Counters { revision: 9, compacted: 1 }.write().2.unwrap(), b"\x01\x09\x01");
    }
}
