//! The [`Store`] trait and its request and response types.

use crate::lease::LeaseId;
use crate::read::Span;
use async_trait::async_trait;
use bytes::Bytes;
use std::cmp::Ordering;
use std::sync::Arc;
use tokio::sync::mpsc;

/// One key's state at one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value; empty in the `Delete` event of a key.
    pub value: Bytes,
    /// Revision of the key's creation.
    pub create_revision: u64,
    /// Revision of this state.
    pub mod_revision: u64,
    /// Number of writes since creation; 1 for a new key, 0 in a `Delete` event.
    pub version: u64,
    /// The lease that the key is attached to, or 0 for none.
    pub lease: LeaseId,
}

/// How much of each key a read returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Detail {
    /// Keys, metadata and values.
    #[default]
    Values,
    /// Keys and metadata, without values.
    Keys,
    /// Only the number of keys.
    Count,
}

/// A read request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Range {
    /// First key.
    pub start: Bytes,
    /// Exclusive end of the range. If empty, only `start` is read; a single zero byte reads all keys from `start` on.
    pub end: Bytes,
    /// The revision to read at, or 0 for the current state.
    pub revision: u64,
    /// Maximum number of keys to return, or 0 for no limit.
    pub limit: usize,
    /// Skips the read index, so the result may be stale on a lagging member.
    pub serializable: bool,
    /// How much of each key to return.
    pub detail: Detail,
}

/// Result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeResult {
    /// In key order.
    pub kvs: Vec<KeyValue>,
    /// Whether `limit` truncated the result.
    pub more: bool,
    /// Number of keys in the range, regardless of `limit`.
    pub count: u64,
    /// The store's revision at the time of the read.
    pub revision: u64,
}

/// A condition of a transaction; all must hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compare {
    /// The key's mod revision equals `revision`; 0 means that the key does not exist.
    ModRevision {
        /// The key.
        key: Bytes,
        /// Its expected mod revision.
        revision: u64,
    },
    /// Compares a field of every key in a span with an operand. If the span is empty, a comparison of values fails and
    /// every other field counts as 0.
    Field {
        /// The keys.
        span: Span,
        /// The comparison operator.
        relation: Relation,
        /// The field and the value to compare it with.
        operand: Operand,
    },
}

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// `=`
    Equal,
    /// `>`
    Greater,
    /// `<`
    Less,
    /// `!=`
    NotEqual,
}

impl Relation {
    /// All operators, indexed by their numbers in stored records and in etcd's messages.
    pub const ALL: [Self; 4] = [Self::Equal, Self::Greater, Self::Less, Self::NotEqual];

    pub(crate) const fn holds(self, order: Ordering) -> bool {
        match self {
            Self::Equal => order.is_eq(),
            Self::Greater => order.is_gt(),
            Self::Less => order.is_lt(),
            Self::NotEqual => order.is_ne(),
        }
    }
}

/// A field of [`KeyValue`] and the value to compare it with. Clients may compare with negative numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operand {
    /// [`KeyValue::version`]
    Version(i64),
    /// [`KeyValue::create_revision`]
    CreateRevision(i64),
    /// [`KeyValue::mod_revision`]
    ModRevision(i64),
    /// [`KeyValue::value`]
    Value(Bytes),
    /// [`KeyValue::lease`]
    Lease(LeaseId),
}

/// A step of a transaction; all steps of one transaction share one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Writes a key.
    Put {
        /// The key.
        key: Bytes,
        /// The new value.
        value: Bytes,
    },
    /// Deletes a key. Deleting a missing key succeeds and produces no event.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Reads a key as it is at this point of the transaction.
    Get {
        /// The key.
        key: Bytes,
    },
    /// Writes a key with a lease, or keeps its current value or lease. The key must exist if either is kept.
    Amend {
        /// The key.
        key: Bytes,
        /// The new value; `None` keeps it.
        value: Option<Bytes>,
        /// The new lease, 0 for none; `None` keeps it.
        lease: Option<LeaseId>,
    },
    /// Deletes all keys of a span.
    DeleteRange {
        /// The keys.
        span: Span,
        /// How much of each deleted key to return.
        detail: Detail,
    },
    /// Reads a range as it is at this point of the transaction, or at an earlier revision.
    Range(Range),
    /// A nested transaction. Its compares see the state from before the outermost transaction.
    Txn(Txn),
}

/// A transaction: conditions, and the operations to run when they do or do not hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// All must hold for `success` to run.
    pub compares: Vec<Compare>,
    /// Runs if all compares hold.
    pub success: Vec<Op>,
    /// Runs otherwise.
    pub failure: Vec<Op>,
}

impl Txn {
    /// Creates an unconditional transaction.
    #[must_use]
    pub fn of(steps: impl Into<Vec<Op>>) -> Self {
        Self { success: steps.into(), ..Self::default() }
    }

    /// Returns whether the predicate `is` holds for any operation of either branch, at any depth.
    pub fn any(&self, is: &mut impl FnMut(&Op) -> bool) -> bool {
        self.success.iter().chain(&self.failure).any(|op| match op {
            Op::Txn(inner) => inner.any(is),
            step => is(step),
        })
    }

    /// Returns whether both branches are read-only.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        !self.any(&mut |op| !matches!(op, Op::Get { .. } | Op::Range(_)))
    }
}

/// Result of one [`Op`], in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResult {
    /// The state after [`Op::Put`] or [`Op::Amend`].
    Put(KeyValue),
    /// The state before the delete.
    Delete(Option<KeyValue>),
    /// The state read.
    Get(Option<KeyValue>),
    /// What [`Op::Range`] read, or what [`Op::DeleteRange`] deleted.
    Range(RangeResult),
    /// The result of [`Op::Txn`].
    Txn(TxnResult),
}

/// Result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnResult {
    /// Whether the compares held.
    pub succeeded: bool,
    /// The store's revision after the transaction.
    pub revision: u64,
    /// One per step that ran.
    pub results: Vec<OpResult>,
}

/// What happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// Created or changed.
    Put,
    /// Deleted.
    Delete,
}

/// One change of one key.
#[derive(Clone, Debug)]
pub struct Event {
    /// Put or delete.
    pub kind: EventKind,
    /// The state after the change. For a delete: the key, the revision of the delete and an empty value.
    pub kv: KeyValue,
    /// The previous state, if the key existed.
    pub prev: Option<KeyValue>,
}

/// All events of one or more complete revisions, in order, and the revision that the watch has reached.
#[derive(Clone, Debug)]
pub struct WatchBatch {
    /// In revision order; may be empty in a progress notification.
    pub events: Arc<[Event]>,
    /// Every event up to this revision has been delivered.
    pub revision: u64,
}

/// A watch stream. An `Err` is always the last item. The stream ends without an error when the store shuts down.
pub type WatchReceiver = mpsc::Receiver<Result<WatchBatch, StoreError>>;

/// Errors returned by the store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The revision was compacted. Not retryable: read the current state.
    #[error("required revision {requested} has been compacted; the oldest is {compacted}")]
    Compacted {
        /// The requested revision.
        requested: u64,
        /// Reads and watches must request a revision greater than this.
        compacted: u64,
    },
    /// The revision is in the future. Not retryable.
    #[error("required revision {requested} is a future revision; the current one is {current}")]
    Future {
        /// The requested revision.
        requested: u64,
        /// The newest revision.
        current: u64,
    },
    /// There is no quorum or no leader. Retryable; a write may still have been applied.
    #[error("the store has no leader")]
    Unavailable,
    /// The watch's consumer is too slow. Watch again from the last revision seen.
    #[error("the watch fell behind and was closed")]
    SlowWatcher,
    /// The disk is nearly full. Writes fail until space is freed. Reads continue, and so does [`Store::urgent_txn`]
    /// while any space is left. The operator must act.
    #[error(
        "database space exceeded: the disk of the store is nearly full, or its quota is reached; delete \
         objects or free some space; other writes are refused until then"
    )]
    NoSpace,
    /// The request can never succeed: an empty or oversized key, an oversized transaction.
    /// Not retryable.
    #[error("{message}")]
    Invalid {
        /// Why the request is invalid.
        message: String,
    },
    /// An operation that keeps a key's value or lease found no such key. Nothing was changed.
    #[error("key not found")]
    KeyNotFound,
    /// The lease does not exist or has expired. Nothing was changed.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// A lease with that ID already exists.
    #[error("lease already exists")]
    LeaseExists,
    /// A stored value cannot be decrypted. The operator must act.
    #[error("{message}")]
    Undecryptable {
        /// Names the value and the remedy.
        message: String,
    },
    /// The store has stopped after corruption or an I/O error. The operator must act.
    #[error("the store has stopped: {message}")]
    Poisoned {
        /// The cause.
        message: String,
    },
}

/// An MVCC key-value store.
///
/// Implementations must guarantee that a write is acknowledged only when a quorum has it on disk, that the revision
/// grows by one for every transaction that writes, and that all events of one revision reach a watch together.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// Reads a range. The read is linearizable unless `serializable` is set.
    async fn range(&self, range: Range) -> Result<RangeResult, StoreError>;

    /// [`Store::range`], but a value that cannot be decrypted is returned as it is stored and does not fail the read.
    async fn range_with_unreadable(&self, range: Range) -> Result<RangeResult, StoreError> {
        self.range(range).await
    }

    /// Runs a transaction. Not cancel-safe: a cancelled transaction may still be applied.
    async fn txn(&self, txn: Txn) -> Result<TxnResult, StoreError>;

    /// Like [`Store::txn`], for the few writes that must succeed while disk space is low: those that lead to deletions,
    /// and those that keep the cluster running. They may compact the history of all keys.
    async fn urgent_txn(&self, txn: Txn) -> Result<TxnResult, StoreError> {
        self.txn(txn).await
    }

    /// Watches the keys from `start` to `end` (exclusive; empty for a single key), delivering every event with a
    /// revision greater than `after`. Progress notifications advance the revision when only other keys change.
    async fn watch(&self, start: Bytes, end: Bytes, after: u64) -> Result<WatchReceiver, StoreError>;

    /// Returns the newest revision applied on this member.
    fn revision(&self) -> u64;

    /// Returns the newest revision known to be committed. A linearizable read must wait for this revision.
    async fn read_index(&self) -> Result<u64, StoreError>;

    /// Discards superseded versions up to `revision`.
    async fn compact(&self, revision: u64) -> Result<(), StoreError>;

    /// Requests an immediate progress notification on every watch that is behind the newest revision; otherwise it is
    /// sent within a fraction of a second. Called by readers that wait for their cache to reach [`Store::read_index`].
    /// Never blocks.
    fn request_progress(&self) {}
}
