//! Leases as the state machine has them: that they exist, and which keys they hold. When one ends is the
//! [`crate::Lessor`]'s affair, since that takes a clock.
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

/// Id of a lease; 0 stands for none.
pub type LeaseId = i64;

/// A lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Its id.
    pub id: LeaseId,
    /// Seconds for which it lasts after each renewal.
    pub ttl: u64,
    /// Tells it from an earlier lease with the same id, whose expiry may still be on its way.
    pub nonce: u64,
}

/// What happened to a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    /// It begins.
    Granted(Lease),
    /// It has ended.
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

    /// All that there are.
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

/// What is written where a key goes from one lease to another.
pub(crate) fn move_key(key: &[u8], from: LeaseId, to: LeaseId) -> impl Iterator<Item = Write> {
    let both =
        [(from, None), (to, Some(Vec::new()))].into_iter().filter(move |(id, _)| *id != 0 && from != to);
    both.map(|(id, record)| (Table::Meta, place(LEASED, id, key), record))
}

/// The keys of a lease, in order.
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
