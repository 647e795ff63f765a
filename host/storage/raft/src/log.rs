//! The Raft log and vote.
//!
//! One worker thread does all disk I/O, in the order that openraft requested it. An append completes only after
//! `fdatasync`. The newest entries are cached, because openraft reads every entry back once to apply it.

pub(crate) mod disk;
mod mark;

use crate::published::Published;
use crate::types::{LogId, MemberId, StorageError, StorageIOError, TypeConfig};
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{AnyError, Entry, LogState, OptionalSend, RaftLogReader, Vote};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, ControlFlow, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{mpsc, oneshot};

/// Limits of the entry cache: number of entries and total bytes.
const CACHE_ENTRIES: usize = 64;
const CACHE_BYTES: usize = 1 << 20;

/// Maximum bytes of entries per replication request. A larger entry is sent alone.
const SENT_BYTES: usize = 1 << 20;

/// Storage for the log. Every call may block.
pub(crate) trait Engine {
    /// Appends entries and syncs them.
    fn append(&mut self, entries: &[Entry<TypeConfig>]) -> io::Result<()>;
    /// Saves the vote and syncs it.
    fn save_vote(&mut self, vote: &Vote<MemberId>) -> io::Result<()>;
    /// Removes the entries from `from` to `to` (exclusive): the oldest entries if `purged` names the last of them,
    /// otherwise the newest. Not synced: the next write is, and a crash before then only restores entries that are
    /// harmless.
    fn remove(&mut self, from: u64, to: u64, purged: Option<&LogId>) -> io::Result<()>;
    /// The entries from `from` to `to` (exclusive), up to about `max_bytes` bytes.
    fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<Entry<TypeConfig>>>;
    /// Called after a purge with the size of the remaining entries, in bytes.
    fn tidy(&mut self, _left: u64) {}
}

type Reply<T> = oneshot::Sender<Result<T, StorageIOError>>;

pub(crate) enum Job {
    Append {
        entries: Vec<Entry<TypeConfig>>,
        flushed: LogFlushed<TypeConfig>,
    },
    SaveVote {
        vote: Vote<MemberId>,
        reply: Reply<()>,
    },
    Truncate {
        from: u64,
        to: u64,
        reply: Reply<()>,
    },
    /// `left` is the size of the remaining entries, in bytes.
    Purge {
        upto: LogId,
        from: u64,
        left: u64,
        reply: Reply<()>,
    },
    Read {
        from: u64,
        to: u64,
        max_bytes: usize,
        reply: Reply<Vec<Entry<TypeConfig>>>,
    },
    Stop,
}

impl Job {
    /// Runs the job and returns whether the worker should continue.
    pub(crate) fn run(self, engine: &mut dyn Engine) -> ControlFlow<()> {
        let unwritten = |error: io::Error| StorageIOError::write_logs(&error);
        match self {
            Self::Append { entries, flushed } => flushed.log_io_completed(engine.append(&entries)),
            Self::SaveVote { vote, reply } => {
                let _ = reply.send(engine.save_vote(&vote).map_err(|e| StorageIOError::write_vote(&e)));
            }
            Self::Truncate { from, to, reply } => {
                _ = reply.send(engine.remove(from, to, None).map_err(unwritten))
            }
            Self::Purge { upto, from, left, reply } => {
                let result = engine.remove(from, upto.index + 1, Some(&upto));
                let purged = result.is_ok();
                let _ = reply.send(result.map_err(unwritten));
                if purged {
                    engine.tidy(left);
                }
            }
            Self::Read { from, to, max_bytes, reply } => {
                let _ =
                    reply.send(engine.read(from, to, max_bytes).map_err(|e| StorageIOError::read_logs(&e)));
            }
            Self::Stop => return ControlFlow::Break(()),
        }
        ControlFlow::Continue(())
    }
}

#[derive(Default)]
struct Cache {
    entries: VecDeque<Entry<TypeConfig>>,
    bytes: usize,
}

fn weight(entry: &Entry<TypeConfig>) -> usize {
    match &entry.payload {
        openraft::EntryPayload::Normal(command) => command.0.len() + 64,
        _ => 64,
    }
}

impl Cache {
    fn push(&mut self, entry: Entry<TypeConfig>) {
        self.bytes += weight(&entry);
        self.entries.push_back(entry);
        while self.entries.len() > 1 && (self.entries.len() > CACHE_ENTRIES || self.bytes > CACHE_BYTES) {
            self.pop();
        }
    }

    fn pop(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.bytes -= weight(&entry);
        }
    }

    fn truncate(&mut self, from: u64) {
        while let Some(entry) = self.entries.pop_back_if(|e| e.log_id.index >= from) {
            self.bytes -= weight(&entry);
        }
    }

    fn read(&self, from: u64, to: u64) -> Option<Vec<Entry<TypeConfig>>> {
        let first = self.entries.front()?.log_id.index;
        let start = usize::try_from(from.checked_sub(first)?).ok()?;
        let end = usize::try_from(to.checked_sub(first)?).ok()?;
        (end <= self.entries.len() && start <= end).then(|| self.entries.range(start..end).cloned().collect())
    }
}

struct Shared {
    jobs: mpsc::UnboundedSender<Job>,
    cache: Mutex<Cache>,
    /// The bounds after the last append, truncate or purge.
    bounds: Mutex<Bounds>,
    /// Bytes of entries written since the last snapshot was requested.
    unsaved: AtomicU64,
    sizes: Mutex<Sizes>,
    published: Arc<Published>,
    /// The first and last entry of a purge that is waiting for the state machine.
    postponed: Mutex<Option<(u64, LogId)>>,
}

/// Cumulative bytes written by log index, since the log was opened.
#[derive(Default)]
struct Sizes {
    total: u64,
    /// The total up to the last purged entry.
    purged: u64,
    /// Pairs of log index and cumulative bytes, one per [`MARK`] bytes.
    marks: VecDeque<(u64, u64)>,
}

/// Bytes of entries between two marks.
const MARK: u64 = 256 << 10;

impl Sizes {
    fn push(&mut self, index: u64, size: u64) {
        self.total += size;
        if self.marks.back().is_none_or(|(_, total)| self.total - total >= MARK) {
            self.marks.push_back((index, self.total));
        }
    }

    /// Returns the last entry, up to `last`, that is followed by at least `kept` bytes.
    fn before(&self, kept: u64, last: u64) -> Option<u64> {
        let marks = self.marks.iter();
        let old = marks.take_while(|(index, total)| *index <= last && self.total - total >= kept);
        old.last().map(|(index, _)| *index)
    }

    /// Records a purge up to `upto`. Returns the remaining bytes.
    fn purge(&mut self, upto: u64) -> u64 {
        while let Some((_, total)) = self.marks.pop_front_if(|(index, _)| *index <= upto) {
            self.purged = total;
        }
        self.total - self.purged
    }

    fn truncate(&mut self, from: u64) {
        while self.marks.pop_back_if(|(index, _)| *index >= from).is_some() {}
    }
}

/// The extent of a log.
#[derive(Clone, Copy, Default)]
pub(crate) struct Bounds {
    pub(crate) purged: Option<LogId>,
    pub(crate) last: Option<LogId>,
    pub(crate) vote: Option<Vote<MemberId>>,
}

/// The log store; a handle to its worker.
#[derive(Clone)]
pub(crate) struct LogStore {
    shared: Arc<Shared>,
}

fn gone() -> StorageIOError {
    StorageIOError::write_logs(AnyError::error("the log has been closed"))
}

impl LogStore {
    /// Returns a log with `bounds`, and the job queue for its worker.
    pub(crate) fn new(bounds: Bounds, published: Arc<Published>) -> (Self, mpsc::UnboundedReceiver<Job>) {
        // A lagging state machine may still show a membership from when the cluster had one member.
        published.unsettle(bounds.last.map_or(0, |last| last.index + 1));
        let (jobs, work) = mpsc::unbounded_channel();
        let (cache, unsaved, sizes, postponed) = Default::default();
        let shared = Shared { jobs, cache, bounds: Mutex::new(bounds), unsaved, sizes, published, postponed };
        (Self { shared: Arc::new(shared) }, work)
    }

    /// Carries out a postponed purge once the state machine has applied its entries.
    async fn settle(&self) -> Result<(), StorageError> {
        let Some((from, upto)) = self.shared.postponed.lock().take() else { return Ok(()) };
        if !self.shared.published.wait_applied(upto.index).await {
            return Err(gone().into());
        }
        let left = self.shared.sizes.lock().purge(upto.index);
        self.ask(|reply| Job::Purge { upto, from, left, reply }).await
    }

    /// Stops the worker after it finishes the queued jobs.
    pub(crate) fn stop(&self) {
        let _ = self.shared.jobs.send(Job::Stop);
    }

    /// Returns whether more than `limit` bytes were appended since this last returned `true`.
    pub(crate) fn wants_snapshot(&self, limit: u64) -> bool {
        let due = self.shared.unsaved.load(Ordering::Relaxed) >= limit;
        if due {
            self.shared.unsaved.store(0, Ordering::Relaxed);
        }
        due
    }

    /// Returns the index up to which the log can be purged, given a snapshot up to `last` and `kept` bytes to retain.
    /// Returns `None` if there is nothing to purge.
    pub(crate) fn before(&self, kept: u64, last: u64) -> Option<u64> {
        let found = self.shared.sizes.lock().before(kept, last);
        if kept == 0 { Some(last) } else { found }
    }

    async fn ask<T>(&self, job: impl FnOnce(Reply<T>) -> Job) -> Result<T, StorageError> {
        let (reply, answer) = oneshot::channel();
        self.shared.jobs.send(job(reply)).map_err(|_| gone())?;
        Ok(answer.await.map_err(|_| gone())??)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry<TypeConfig>>, StorageError> {
        let from = match range.start_bound() {
            Bound::Included(i) => *i,
            Bound::Excluded(i) => i.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(i) => i.saturating_add(1),
            Bound::Excluded(i) => *i,
            Bound::Unbounded => u64::MAX,
        };
        if from >= to {
            return Ok(Vec::new());
        }
        if let Some(entries) = self.shared.cache.lock().read(from, to) {
            return Ok(entries);
        }
        self.ask(|reply| Job::Read { from, to, max_bytes: usize::MAX, reply }).await
    }

    /// Returns entries to replicate, few enough to be sent within one heartbeat interval.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry<TypeConfig>>, StorageError> {
        let cached = self.shared.cache.lock().read(start, end);
        let mut entries = match cached {
            Some(entries) => entries,
            None => {
                self.ask(|reply| Job::Read { from: start, to: end, max_bytes: SENT_BYTES, reply }).await?
            }
        };
        let mut size = 0;
        let sent = entries.iter().take_while(|entry| {
            let before = size;
            size += weight(entry);
            before == 0 || size <= SENT_BYTES
        });
        entries.truncate(sent.count());
        Ok(entries)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        let bounds = *self.shared.bounds.lock();
        Ok(LogState { last_purged_log_id: bounds.purged, last_log_id: bounds.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<MemberId>) -> Result<(), StorageError> {
        let vote = *vote;
        self.ask(|reply| Job::SaveVote { vote, reply }).await?;
        self.shared.bounds.lock().vote = Some(vote);
        Ok(())
    }

    /// A restarted leader must be elected again. openraft would let it resume its term and serve reads from a lagging
    /// state machine, because the commit index is not stored on disk.
    async fn read_vote(&mut self) -> Result<Option<Vote<MemberId>>, StorageError> {
        let me = self.shared.published.member;
        Ok(self
            .shared
            .bounds
            .lock()
            .vote
            .map(|vote| Vote { committed: vote.committed && vote.leader_id.node_id != me, ..vote }))
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<TypeConfig>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        self.settle().await?;
        if let Some(last) = entries.last() {
            self.shared.bounds.lock().last = Some(last.log_id);
        }
        {
            let (mut cache, mut sizes) = (self.shared.cache.lock(), self.shared.sizes.lock());
            for entry in &entries {
                let size = weight(entry) as u64;
                self.shared.unsaved.fetch_add(size, Ordering::Relaxed);
                sizes.push(entry.log_id.index, size);
                cache.push(entry.clone());
                if let openraft::EntryPayload::Membership(_) = entry.payload {
                    self.shared.published.unsettle(entry.log_id.index);
                }
            }
        }
        self.shared.jobs.send(Job::Append { entries, flushed: callback }).map_err(|_| gone())?;
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        self.shared.cache.lock().truncate(log_id.index);
        self.shared.sizes.lock().truncate(log_id.index);
        let to = self.shared.bounds.lock().last.map_or(0, |last| last.index + 1);
        self.ask(|reply| Job::Truncate { from: log_id.index, to, reply }).await?;
        let before = log_id.index.saturating_sub(1);
        let left = self.try_get_log_entries(before..log_id.index).await?;
        let mut bounds = self.shared.bounds.lock();
        bounds.last = left.last().map(|e| e.log_id).or(bounds.purged);
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let from = {
            let mut bounds = self.shared.bounds.lock();
            let from = bounds.purged.map_or(0, |p| p.index + 1);
            bounds.purged = Some(log_id);
            bounds.last = bounds.last.max(Some(log_id));
            from
        };
        {
            let mut cache = self.shared.cache.lock();
            while cache.entries.front().is_some_and(|e| e.log_id.index <= log_id.index) {
                cache.pop();
            }
        }
        {
            let mut postponed = self.shared.postponed.lock();
            *postponed = Some((postponed.map_or(from, |(first, _)| first), log_id));
        }
        // openraft purges while a snapshot is still being installed. A member killed at that point would have neither
        // the entries nor their effects.
        if self.shared.published.applied() < log_id.index { Ok(()) } else { self.settle().await }
    }
}
