//! An MVCC key-value store with the semantics of the etcd v3 API.
//!
//! The store has one revision counter. Each key has a create revision, a mod revision and a version. It supports
//! transactions with compares, watches from any revision that is not compacted, compaction and leases.
//!
//! The API server uses the [`Store`] trait. The rest of the crate provides the building blocks of a backend: commands
//! and their encoding, the pure [`apply`] function, reads over [`Tables`], and the [`Hub`] that feeds watches. The
//! backend decides where the tables are stored and how commands are ordered.
#![forbid(unsafe_code)]

mod api;
mod apply;
#[cfg(test)]
mod arbitrary;
mod catch_up;
pub mod codec;
mod command;
mod hub;
mod lease;
mod lessor;
mod limits;
mod memory;
mod outcome;
mod overlay;
mod pages;
mod plan;
mod read;
mod tables;

pub use api::{
    Compare, Detail, Event, EventKind, KeyValue, Op, OpResult, Operand, Range, RangeResult, Relation, Store,
    StoreError, Txn, TxnResult, WatchBatch, WatchReceiver,
};
pub use apply::{Applied, Outcome, apply};
pub use catch_up::{ReadHistory, start_watch};
pub use command::{NEWEST, Request, decode_batch, encode_batch, size_hint};
pub use hub::{Hub, Joined, WATCH_BUFFER};
pub use lease::{Lease, LeaseChange, LeaseId, keys as leased_keys};
pub use lessor::{Lessor, Remaining};
pub use limits::{MAX_DEPTH, MAX_KEY, MAX_OPS, MAX_TXN, validate};
pub use memory::{MemoryStore, MemoryTables};
pub use outcome::{decode_outcome, encode_outcome, get_error, put_error};
pub use overlay::Overlay;
pub use pages::{Pages, copy};
pub use read::{Garbage, History, ReadError, Span, check_revision, garbage, hash, history, range};
pub use tables::{Counters, Table, TableError, Tables, Visit, Write, raised};
