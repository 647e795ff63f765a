//! The trait and its vocabulary.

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
    /// The lease with which the key ends; 0 for none.
    pub lease: LeaseId,
}

/// How much of each key a read returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Detail {
    /// Everything.
    #[default]
    Values,
    /// Everything but the value.
    Keys,
    /// Nothing; keys are counted.
    Count,
}

/// A read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Range {
    /// First key.
    pub start: Bytes,
    /// End, exclusive; empty reads just `start`; one zero byte reads everything from `start` on.
    pub end: Bytes,
    /// 0 reads the current state; else the state at that revision.
    pub revision: u64,
    /// At most so many keys; 0 for all.
    pub limit: usize,
    /// Skips the read index: may be stale on a member that lags.
    pub serializable: bool,
    /// What is returned of each key.
    pub detail: Detail,
}

/// Result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeResult {
    /// In key order.
    pub kvs: Vec<KeyValue>,
    /// Whether `limit` cut the result.
    pub more: bool,
    /// Number of keys in the range, regardless of `limit`.
    pub count: u64,
    /// The store's revision at the time of the read.
    pub revision: u64,
}

/// A condition of a transaction; all must hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compare {
    /// The key's mod revision is so; 0 means that the key does not exist.
    ModRevision {
        /// The key.
        key: Bytes,
        /// Its expected mod revision.
        revision: u64,
    },
    /// A field of each key of a span stands in a relation to an operand. Where the span has no key, a value
    /// compares to nothing and every other field is 0.
    Field {
        /// The keys.
        span: Span,
        /// How the field must be, beside the operand.
        relation: Relation,
        /// The field, and what it is compared with.
        operand: Operand,
    },
}

/// How a field must be, beside an operand.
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
    /// All of them, by their numbers in records and in etcd's messages.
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

/// A field of [`KeyValue`], and what it is compared with. Clients may compare with negative numbers.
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
    /// Deletes a key; deleting a missing key is no error and makes no event.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Reads a key as it is at this point of the transaction.
    Get {
        /// The key.
        key: Bytes,
    },
    /// Writes a key with a lease, or keeps its value or its lease; a key that is to keep something must exist.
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
        /// What is returned of them.
        detail: Detail,
    },
    /// Reads a range as it is at this point of the transaction, or at an earlier revision.
    Range(Range),
    /// A transaction within this one. Its compares see the state before the outermost one.
    Txn(Txn),
}

/// Compares and what to do in either case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// All must hold for `success` to run.
    pub compares: Vec<Compare>,
    /// Runs where all compares hold.
    pub success: Vec<Op>,
    /// Runs otherwise.
    pub failure: Vec<Op>,
}

impl Txn {
    /// Steps without a condition.
    #[must_use]
    pub fn of(steps: impl Into<Vec<Op>>) -> Self {
        Self { success: steps.into(), ..Self::default() }
    }

    /// Whether `is` holds for a step of either branch, at any depth.
    pub fn any(&self, is: &mut impl FnMut(&Op) -> bool) -> bool {
        self.success.iter().chain(&self.failure).any(|op| match op {
            Op::Txn(inner) => inner.any(is),
            step => is(step),
        })
    }

    /// Whether it changes nothing, however its compares end.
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
    /// Of [`Op::Txn`].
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
    /// The state after; for a delete the key, the delete's revision and an empty value.
    pub kv: KeyValue,
    /// The state before, where there was one.
    pub prev: Option<KeyValue>,
}

/// All the events of one or more whole revisions, in order, and how far the watch has come.
#[derive(Clone, Debug)]
pub struct WatchBatch {
    /// In revision order; may be empty in a progress notification.
    pub events: Arc<[Event]>,
    /// Every event up to this revision has been delivered.
    pub revision: u64,
}

/// A watch. `Err` is its last item. Ends without one where the store shuts down.
pub type WatchReceiver = mpsc::Receiver<Result<WatchBatch, StoreError>>;

/// Why the store refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The revision was compacted. Not retryable: read the current state.
    #[error("required revision {requested} has been compacted; the oldest is {compacted}")]
    Compacted {
        /// What was asked for.
        requested: u64,
        /// Reads and watches must ask for more than this.
        compacted: u64,
    },
    /// The revision lies in the future. Not retryable.
    #[error("required revision {requested} is a future revision; the current one is {current}")]
    Future {
        /// What was asked for.
        requested: u64,
        /// The newest revision.
        current: u64,
    },
    /// No quorum or no leader. Retryable; a write may have happened.
    #[error("the store has no leader")]
    Unavailable,
    /// The reader of a watch is too slow. Watch again from the last revision seen.
    #[error("the watch fell behind and was closed")]
    SlowWatcher,
    /// The disk is nearly full. Writes fail until there is room; reads go on, and so does
    /// [`Store::urgent_txn`] while there is any left. The operator must act.
    #[error(
        "database space exceeded: the disk of the store is nearly full, or its quota is reached; \
         delete objects or free some space, other writes are refused until then"
    )]
    NoSpace,
    /// The request can never succeed: an empty or oversized key, an oversized transaction.
    /// Not retryable.
    #[error("{message}")]
    Invalid {
        /// What is wrong.
        message: String,
    },
    /// A key that was to keep its value or its lease does not exist. Nothing was changed.
    #[error("key not found")]
    KeyNotFound,
    /// There is no such lease, or it has ended. Nothing was changed.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// A lease has that id already.
    #[error("lease already exists")]
    LeaseExists,
    /// A stored value cannot be decrypted. The operator must act.
    #[error("{message}")]
    Undecryptable {
        /// Which value, and what to do.
        message: String,
    },
    /// The store has stopped after corruption or an I/O error. The operator must act.
    #[error("the store has stopped: {message}")]
    Poisoned {
        /// What happened.
        message: String,
    },
}

/// MVCC key-value store.
///
/// Obligations: a write is acknowledged only when a quorum has it on disk; revisions grow by one
/// for every transaction that writes; all events of one revision reach a watch together.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// Reads a range; linearizable unless it says `serializable`.
    async fn range(&self, range: Range) -> Result<RangeResult, StoreError>;

    /// [`Store::range`], but a value that cannot be decrypted is returned as it is stored and does not fail the read.
    async fn range_with_unreadable(&self, range: Range) -> Result<RangeResult, StoreError> {
        self.range(range).await
    }

    /// Runs a transaction. Not cancel-safe: a cancelled one may have happened.
    async fn txn(&self, txn: Txn) -> Result<TxnResult, StoreError>;

    /// [`Store::txn`] for the few writes that must pass while the disk has little room: those that
    /// lead to deletions, and those that a cluster lives by. They may end the history of all keys.
    async fn urgent_txn(&self, txn: Txn) -> Result<TxnResult, StoreError> {
        self.txn(txn).await
    }

    /// Watches keys from `start` to `end` (exclusive; empty for one key): every event with a
    /// revision greater than `after`. Progress notifications keep the revision moving where
    /// other keys change.
    async fn watch(&self, start: Bytes, end: Bytes, after: u64) -> Result<WatchReceiver, StoreError>;

    /// The newest revision applied here.
    fn revision(&self) -> u64;

    /// The newest revision known to be committed: a linearizable read must wait for this one.
    async fn read_index(&self) -> Result<u64, StoreError>;

    /// Forgets superseded states up to `revision`.
    async fn compact(&self, revision: u64) -> Result<(), StoreError>;

    /// Asks for a progress notification on every watch that has not yet learnt of the newest
    /// revision, now instead of within a fraction of a second. A reader that waits until its cache
    /// has come to [`Store::read_index`] calls this. Never blocks.
    fn request_progress(&self) {}
}
