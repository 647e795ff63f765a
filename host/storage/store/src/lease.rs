//! The state machine's view of leases: which leases exist and which keys are attached to them. Expiry needs a
//! clock, so [`crate::Lessor`] handles it.
//!
//! | key in `Meta` | record |
//! |---|---|
//! | `lease/`, id | time to live, nonce |
//! | `leased/`, id, key | empty |

use crate::codec::{DecodeError, Decoder, Encoder};
use crate::read::Span;
use crate::tables::{Table, TableError, Tables, Write, corrupt};
use bytes::Bytes;
use std::ops::ControlFlow;

const VERSION: u8 = 1;
const LEASE: &[u8] = b"lease/";
const LEASED: &[u8] = b"leased/";

/// The ID of a lease; 0 means no lease.
pub type LeaseId = i64;

/// A lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The lease's ID.
    pub id: LeaseId,
    /// Time to live after each renewal, in seconds.
    pub ttl: u64,
    /// Distinguishes the lease from an earlier one with the same ID, whose revocation may still be in flight.
    pub nonce: u64,
}

/// What happened to a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    /// The lease was granted.
    Granted(Lease),
    /// The lease expired or was revoked.
    Revoked(LeaseId),
}

fn place(prefix: &[u8], id: LeaseId, key: &[u8]) -> Vec<u8> {
    [prefix, &id.to_be_bytes(), key].concat()
}

impl Lease {
    fn decode(key: &[u8], record: &[u8]) -> Result<Self, TableError> {
        let read = || {
            let id = LeaseId::from_be_bytes(*key.last_chunk().ok_or(DecodeError::Truncated)?);
            let mut d = Decoder::version(record, VERSION)?;
            let lease = Self { id, ttl: d.varint()?, nonce: d.varint()? };
            d.finish().map(|()| lease)
        };
        read().map_err(corrupt(Table::Meta))
    }

    pub(crate) fn load(tables: &dyn Tables, id: LeaseId) -> Result<Option<Self>, TableError> {
        let key = place(LEASE, id, &[]);
        tables.get(Table::Meta, &key)?.map(|record| Self::decode(&key, &record)).transpose()
    }

    /// Loads all leases.
    ///
    /// # Errors
    /// [`TableError`]
    pub fn all(tables: &dyn Tables) -> Result<Vec<Self>, TableError> {
        let (span, mut all) = (Span::below(Bytes::from_static(LEASE)), Vec::new());
        tables.scan(Table::Meta, &span.start, Some(&span.end), &mut |key, record| {
            all.push(Self::decode(key, record)?);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(all)
    }

    pub(crate) fn write(&self) -> Write {
        let mut e = Encoder::with_capacity(24);
        e.u8(VERSION).varint(self.ttl).varint(self.nonce);
        (Table::Meta, place(LEASE, self.id, &[]), Some(e.finish()))
    }

    pub(crate) fn removal(&self) -> Write {
        (Table::Meta, place(LEASE, self.id, &[]), None)
    }
}

/// Returns the writes that move a key from one lease to another.
pub(crate) fn move_key(key: &[u8], from: LeaseId, to: LeaseId) -> impl Iterator<Item = Write> {
    let both =
        [(from, None), (to, Some(Vec::new()))].into_iter().filter(move |(id, _)| *id != 0 && from != to);
    both.map(|(id, record)| (Table::Meta, place(LEASED, id, key), record))
}

/// Returns the keys attached to a lease, in order.
///
/// # Errors
/// [`TableError`]
pub fn keys(tables: &dyn Tables, id: LeaseId) -> Result<Vec<Bytes>, TableError> {
    let (span, mut all) = (Span::below(place(LEASED, id, &[]).into()), Vec::new());
    tables.scan(Table::Meta, &span.start, Some(&span.end), &mut |key, _| {
        all.extend(key.get(span.start.len()..).map(Bytes::copy_from_slice));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(all)
}
