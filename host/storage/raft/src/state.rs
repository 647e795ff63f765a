//! The state machine.
//!
//! One worker thread applies entries. Each step is one atomic write, with the writes of [`orlop_store::apply`] and the
//! applied log position. It is not synced: the log is, and after a crash openraft reapplies the missing entries. After
//! each step the worker publishes a [`View`] of the new state, then the events, then the responses.

pub(crate) mod disk;

use crate::published::Published;
use crate::record::Progress;
use crate::snapshot::{SnapshotData, SnapshotError};
use crate::space::Space;
use crate::types::{
    LogId, MemberId, Response, SnapshotMeta, StorageError, StorageIOError, StoredMembership, TypeConfig,
};
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use openraft::{AnyError, Entry, EntryPayload, OptionalSend};
use orlop_store::{Counters, Lease, Request, TableError, Tables, Write, apply, decode_batch, garbage};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

/// Changes removed by one compaction step. A write may have to wait for one step, about a millisecond.
const GARBAGE_STEP: usize = 100;
/// Changes removed for each change applied, so that a compaction finishes even under continuous writes.
const GARBAGE_PACE: usize = 3;
/// Idle time before each compaction step. At full speed, compacting five minutes of history would occupy a CPU for
/// seconds.
const GARBAGE_PAUSE: Duration = Duration::from_millis(4);
/// Idle time before flushed memtables are released. Under continuous writes, the engine releases them by itself.
const RELEASE_PAUSE: Duration = Duration::from_millis(250);

/// Wakes the worker's thread.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Storage for the state machine. Every call may block.
pub(crate) trait Engine: Send {
    /// Returns a point-in-time view of the tables.
    fn tables(&self) -> Box<dyn Tables + Send + Sync>;
    /// Commits writes atomically, without syncing.
    fn commit(&mut self, writes: Vec<Write>, progress: &Progress) -> Result<(), TableError>;
    /// Syncs all committed writes.
    fn sync(&mut self) -> Result<(), TableError>;
    /// Replaces the tables with a verified snapshot, syncs them, and removes the spool file.
    fn install(&mut self, spool: &Path) -> Result<Progress, SnapshotError>;
    /// Whether further commits may soon stall. A compaction pauses meanwhile, and leaves the remaining capacity to writes.
    fn is_backlogged(&self) -> bool {
        false
    }
    /// Whether a large memtable has been flushed since the last release, and may still be in memory.
    fn has_flushed(&self) -> bool {
        false
    }
    /// Releases files and flushed memtables that no view refers to any more.
    fn release(&mut self) -> Result<(), TableError> {
        Ok(())
    }
}

/// An immutable point-in-time view of the state. Cheap to share.
pub(crate) struct View {
    pub(crate) tables: Box<dyn Tables + Send + Sync>,
    pub(crate) counters: Counters,
}

type Reply<T> = oneshot::Sender<Result<T, StorageIOError>>;

pub(crate) enum Job {
    Apply {
        entries: Vec<Entry<TypeConfig>>,
        reply: Reply<Vec<Response>>,
    },
    Build {
        /// Whether the log that the snapshot covers may be purged, which requires syncing the state first.
        durable: bool,
        reply: Reply<(SnapshotMeta, Arc<View>)>,
    },
    Install {
        meta: Box<SnapshotMeta>,
        spool: PathBuf,
        reply: Reply<()>,
    },
    /// Finishes any compaction in progress, and releases files that merges have replaced.
    Release(oneshot::Sender<()>),
    Stop,
}

/// The worker that applies log entries.
pub(crate) struct Worker {
    engine: Box<dyn Engine>,
    pub(crate) work: mpsc::UnboundedReceiver<Job>,
    progress: Progress,
    counters: Counters,
    pub(crate) published: Arc<Published>,
    /// Changes up to this revision were removed by a compaction.
    collected: u64,
    /// Changes that the compaction must remove to keep up with the applied ones.
    owed: usize,
    /// Bytes of superseded states, which remain until a compaction.
    superseded: u64,
}

/// The state machine; a handle to its worker.
pub(crate) struct StateMachine {
    pub(crate) jobs: mpsc::UnboundedSender<Job>,
    progress: Progress,
    spool: PathBuf,
    /// Notified of each new snapshot.
    pub(crate) built: Arc<Notify>,
    /// Whether openraft has been told the applied position.
    has_started: bool,
}

/// Creates the state machine for an engine at `progress`. Snapshots are received into the directory `spool`.
pub(crate) fn new(
    engine: Box<dyn Engine>,
    progress: Progress,
    member: MemberId,
    space: Arc<Space>,
    spool: PathBuf,
) -> Result<(StateMachine, Worker), TableError> {
    let tables = engine.tables();
    let (counters, leases) = (Counters::load(&*tables)?, Lease::all(&*tables)?);
    let published = Arc::new(Published::new(member, View { tables, counters }, &progress, space));
    published.lessor.lock().reset(leases, Instant::now());
    let (jobs, work) = mpsc::unbounded_channel();
    let machine =
        StateMachine { jobs, progress: progress.clone(), spool, built: Arc::default(), has_started: false };
    Ok((
        machine,
        Worker { engine, work, progress, counters, published, collected: 0, owed: 0, superseded: 0 },
    ))
}

impl Worker {
    /// Runs jobs until told to stop. Blocks.
    pub(crate) fn run(mut self) {
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        loop {
            match self.work.poll_recv(&mut Context::from_waker(&waker)) {
                Poll::Ready(job) => {
                    if job.is_none_or(|job| self.step(job).is_break()) {
                        break;
                    }
                }
                Poll::Pending if self.collected < self.counters.compacted => {
                    thread::park_timeout(GARBAGE_PAUSE);
                    if self.work.is_empty() && !self.engine.is_backlogged() {
                        self.tidy();
                    }
                }
                Poll::Pending if self.is_release_due() => self.release_if_idle(),
                Poll::Pending => thread::park(),
            }
        }
        // Drop the views, which keep the engine from closing.
        self.published.close();
        if let Err(error) = self.engine.sync() {
            tracing::warn!(%error, "the state could not be synced at shutdown");
        }
    }

    /// A release writes a small table, so it needs a sound disk with free space.
    fn is_release_due(&self) -> bool {
        self.engine.has_flushed()
            && self.published.poison().is_none()
            && !self.published.has_hit_full_disk()
            && !self.published.space.is_short()
    }

    /// Waits for [`RELEASE_PAUSE`], and releases unless a job arrives first.
    fn release_if_idle(&mut self) {
        let since = std::time::Instant::now();
        thread::park_timeout(RELEASE_PAUSE);

        let is_idle = since.elapsed() >= RELEASE_PAUSE && self.work.is_empty();
        if is_idle && let Err(error) = self.release() {
            self.published.write_failed(&chain(&error));
        }
    }

    /// Runs one small step of the current compaction, if any.
    pub(crate) fn tidy(&mut self) -> bool {
        let due = self.collected < self.counters.compacted;
        if due && let Err(error) = self.collect() {
            self.published.write_failed(&chain(&error));
            self.collected = u64::MAX;
        }
        due
    }

    /// Runs a job and returns whether the worker should continue.
    pub(crate) fn step(&mut self, job: Job) -> ControlFlow<()> {
        match job {
            Job::Apply { entries, reply } => {
                let _ = reply.send(self.apply(entries).map_err(|e| {
                    self.published.write_failed(&chain(&e));
                    StorageIOError::write_state_machine(&e)
                }));
                while self.owed >= GARBAGE_STEP && !self.engine.is_backlogged() {
                    self.owed = if self.tidy() { self.owed - GARBAGE_STEP } else { 0 };
                }
            }
            // A snapshot is a view, so building one costs at most a sync.
            Job::Build { durable, reply } => {
                let synced = if durable { self.engine.sync() } else { Ok(()) };
                let built = synced.map(|()| (meta_of(&self.progress), self.view()));
                let _ = reply.send(built.map_err(|e| StorageIOError::write_snapshot(None, &e)));
            }
            Job::Install { meta, spool, reply } => {
                let _ = reply.send(self.install(&meta, &spool).map_err(|e| {
                    self.published.set_poison(&chain(&e));
                    StorageIOError::write_snapshot(None, &e)
                }));
            }
            Job::Release(done) => {
                while self.tidy() {}
                if let Err(error) = self.release() {
                    self.published.write_failed(&chain(&error));
                }
                let _ = done.send(());
            }
            Job::Stop => return ControlFlow::Break(()),
        }
        ControlFlow::Continue(())
    }

    fn view(&self) -> Arc<View> {
        Arc::new(View { tables: self.engine.tables(), counters: self.counters })
    }

    fn apply(&mut self, entries: Vec<Entry<TypeConfig>>) -> Result<Vec<Response>, TableError> {
        let mut requests: Vec<Request> = Vec::new();
        let mut members_changed = false;
        let mut sizes = Vec::with_capacity(entries.len());
        for entry in entries {
            self.progress.applied = Some(entry.log_id);
            let mut size = 0;
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(command) => {
                    let batch = decode_batch(&command.0)
                        .map_err(|source| TableError::Corrupt { table: "log", source })?;
                    size = batch.len();
                    requests.extend(batch);
                }
                EntryPayload::Membership(membership) => {
                    self.progress.membership = StoredMembership::new(Some(entry.log_id), membership);
                    members_changed = true;
                }
            }
            sizes.push(size);
        }
        let before = self.published.view().unwrap_or_else(|| self.view());
        let applied = apply(&*before.tables, self.counters, requests)?;
        let garbage: usize = applied.events.iter().filter_map(|e| Some(e.prev.as_ref()?.value.len())).sum();
        let written: usize = applied.events.iter().map(|e| e.kv.value.len()).sum();
        self.published.space.written.fetch_add(written as u64, Ordering::Relaxed);
        // The data is stored twice: once as the current state and once as history.
        self.published.space.garbage.fetch_add(garbage as u64, Ordering::Relaxed);
        self.superseded += garbage as u64;
        self.owed += applied.events.len() * GARBAGE_PACE;
        self.engine.commit(applied.writes, &self.progress)?;
        self.counters = applied.counters;
        self.published.show(self.view());
        for change in applied.leases {
            self.published.lessor.lock().change(change, Instant::now());
        }
        self.published.hub.publish(applied.events, self.counters.revision);
        self.published.progress(&self.progress, members_changed);
        let mut outcomes = applied.outcomes.into_iter();
        Ok(sizes.into_iter().map(|n| Response(outcomes.by_ref().take(n).collect())).collect())
    }

    fn collect(&mut self) -> Result<(), TableError> {
        let view = self.view();
        let part = garbage(&*view.tables, self.collected, self.counters.compacted, GARBAGE_STEP)?;
        if !part.writes.is_empty() {
            self.engine.commit(part.writes, &self.progress)?;
        }
        self.collected = part.collected;
        if self.collected >= self.counters.compacted {
            let superseded = std::mem::take(&mut self.superseded);
            self.published.space.garbage.fetch_add(superseded, Ordering::Relaxed);
            self.published.space.compacted.fetch_add(superseded, Ordering::Relaxed);
            // Publish a new view, so that the removed records are neither visible nor kept by the engine.
            self.published.show(self.view());
        }
        Ok(())
    }

    fn release(&mut self) -> Result<(), TableError> {
        self.engine.commit(Vec::new(), &self.progress)?;
        self.published.show(self.view());
        self.engine.release()
    }

    fn install(&mut self, meta: &SnapshotMeta, spool: &Path) -> Result<(), SnapshotError> {
        // Hide the state from readers while it is being replaced.
        self.published.hide();
        let progress = self.engine.install(spool)?;
        if progress.applied != meta.last_log_id {
            return Err(SnapshotError::Mismatch);
        }
        self.progress = progress;
        let tables = self.engine.tables();
        self.counters = Counters::load(&*tables)?;
        self.published.lessor.lock().reset(Lease::all(&*tables)?, Instant::now());
        self.collected = 0;
        self.published.hub.reset(self.counters.revision);
        self.published.show(self.view());
        self.published.progress(&self.progress, true);
        Ok(())
    }
}

pub(crate) fn meta_of(progress: &Progress) -> SnapshotMeta {
    let snapshot_id = progress.applied.map_or_else(|| "empty".to_owned(), |id| id.to_string());
    SnapshotMeta { last_log_id: progress.applied, last_membership: progress.membership.clone(), snapshot_id }
}

/// Formats an error and its sources on one line.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        text.push_str(": ");
        text.push_str(&error.to_string());
        source = error.source();
    }
    text
}

fn gone() -> StorageIOError {
    StorageIOError::write_state_machine(AnyError::error("the state machine has been closed"))
}

async fn ask<T>(
    jobs: &mpsc::UnboundedSender<Job>,
    job: impl FnOnce(Reply<T>) -> Job,
) -> Result<T, StorageError> {
    let (reply, answer) = oneshot::channel();
    jobs.send(job(reply)).map_err(|_| gone())?;
    Ok(answer.await.map_err(|_| gone())??)
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((self.progress.applied, self.progress.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Response>, StorageError>
    where
        I: IntoIterator<Item = Entry<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        for entry in &entries {
            self.progress.applied = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = &entry.payload {
                self.progress.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            }
        }
        ask(&self.jobs, |reply| Job::Apply { entries, reply }).await
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { jobs: self.jobs.clone(), durable: true, built: self.built.clone() }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotData>, StorageError> {
        let data =
            SnapshotData::receive(&self.spool).map_err(|e| StorageIOError::write_snapshot(None, &e))?;
        Ok(Box::new(data))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<SnapshotData>,
    ) -> Result<(), StorageError> {
        let spool = snapshot.into_spool().map_err(|e| StorageIOError::write_snapshot(None, &e))?;
        let meta = meta.clone();
        let boxed = Box::new(meta.clone());
        ask(&self.jobs, |reply| Job::Install { meta: boxed, spool, reply }).await?;
        self.progress = Progress { applied: meta.last_log_id, membership: meta.last_membership };
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<TypeConfig>>, StorageError> {
        // Build the snapshot on demand. A stored view would pin its data even if nobody ever requested it.
        if self.progress.applied.is_none() {
            return Ok(None);
        }
        let mut builder = self.get_snapshot_builder().await;
        // The first snapshot tells openraft which entries the log no longer needs. Later ones are for other members,
        // and are requested repeatedly while those are offline.
        builder.durable = !std::mem::replace(&mut self.has_started, true);
        Ok(Some(builder.build_snapshot().await?))
    }
}

/// Builds snapshots.
pub(crate) struct Builder {
    jobs: mpsc::UnboundedSender<Job>,
    durable: bool,
    built: Arc<Notify>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, StorageError> {
        let durable = self.durable;
        let (meta, view) = ask(&self.jobs, |reply| Job::Build { durable, reply }).await?;
        let progress = Progress { applied: meta.last_log_id, membership: meta.last_membership.clone() };
        if durable {
            self.built.notify_one();
        }
        Ok(Snapshot { meta, snapshot: Box::new(SnapshotData::outgoing(view, progress)) })
    }
}
