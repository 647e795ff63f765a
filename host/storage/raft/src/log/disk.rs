//! The log, stored in fjall.
//!
//! The engine is slow to reclaim the space of purged entries, and slower still for its journals. So the few
//! remaining entries are periodically copied to new files, and the old files are removed. A process that is
//! killed meanwhile finds either the old or the new files intact:
//!
//! ```text
//! log/       authoritative if it exists
//! log.new/   becomes log/ if that does not exist; otherwise incomplete, and removed
//! log.old/   removed
//! log.next/  empty files that were created in advance; removed
//! ```

use super::mark::Mark;
use super::{Bounds, Engine, Job};
use crate::directory::{Directory, OpenError, corrupt, engine, io};
use crate::keyspace::{LARGE_BLOCK_BYTES, keyspace_options, seal_if_full};
use crate::record::{decode_entry, decode_log_id, decode_vote, encode_entry, encode_log_id, encode_vote};
use crate::space::Space;
use crate::types::{LogId, MemberId, TypeConfig};
use crate::{journal, versions};
use fjall::{AbstractTree, Database, Keyspace, OwnedWriteBatch, PersistMode};
use openraft::{Entry, Vote};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::sync::mpsc;

const VOTE: &str = "vote";
const PURGED: &str = "purged";

/// Bytes that must be written before a purge rewrites the files. The limit is lower when disk space is low.
const RENEW_BYTES: u64 = 32 << 20;
const RENEW_BYTES_WHEN_SHORT: u64 = 2 << 20;

const MEMTABLE_BYTES: u64 = 4 << 20;

/// Bytes of entries that are copied to new files at once.
const COPY_STEP: usize = 1 << 20;

/// A fjall database and its keyspaces.
struct Files {
    db: Database,
    log: Keyspace,
    meta: Keyspace,
}

impl Files {
    fn open(path: &Path) -> fjall::Result<Self> {
        let db = Database::builder(path)
            .cache_size(1 << 20)
            .worker_threads(1)
            .max_journaling_size(64 << 20)
            .manual_journal_persist(true)
            .open()?;
        let options = || keyspace_options(MEMTABLE_BYTES, LARGE_BLOCK_BYTES);
        Ok(Self { log: db.keyspace("log", options)?, meta: db.keyspace("meta", options)?, db })
    }

    /// Commits a batch, and seals the memtables that it has filled.
    fn write(&self, batch: OwnedWriteBatch) -> fjall::Result<()> {
        batch.commit()?;
        [&self.log, &self.meta]
            .into_iter()
            .try_for_each(|keyspace| seal_if_full(&self.db, keyspace, MEMTABLE_BYTES))
    }

    /// Frees flushed memtables, which the engine would keep for older snapshots until it seals the next one.
    ///
    /// No read may be in progress. That holds between jobs, because only the worker reads the log.
    fn release(&self) -> fjall::Result<()> {
        if self.log.tree.version_free_list_len() > 0 {
            self.log.tree.get_version_history_lock().maintenance(self.log.path(), self.db.visible_seqno())?;
        }
        Ok(())
    }
}

/// The log of a data directory.
pub(crate) struct Disk {
    /// `None` if the new files could not be opened after a rewrite.
    files: Option<Files>,
    mark: Mark,
    path: PathBuf,
    space: Arc<Space>,
    /// Bytes of entries written since the files were created.
    written: u64,
    /// Runs [`prepare`] after a rewrite.
    preparing: Option<JoinHandle<fjall::Result<()>>>,
    _lock: File,
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Nothing may change the directory once its lock is released.
        self.finish_preparing();
    }
}

/// Removes the files that a rewrite replaced, and creates those of the next one. That is most of the work of a rewrite,
/// and writes need not wait for it.
fn prepare(path: &Path) -> fjall::Result<()> {
    let next = path.with_extension("next");
    remove(&path.with_extension("old"))?;
    remove(&next)?;
    drop(Files::open(&next)?);
    Ok(sync(&next)?)
}

fn remove(directory: &Path) -> std::io::Result<()> {
    match std::fs::remove_dir_all(directory) {
        Err(e) if e.kind() != ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

/// Syncs a directory and everything in it.
fn sync(directory: &Path) -> std::io::Result<()> {
    for file in std::fs::read_dir(directory)? {
        let file = file?;
        if file.file_type()?.is_dir() {
            sync(&file.path())?;
        } else {
            File::open(file.path())?.sync_all()?;
        }
    }
    File::open(directory)?.sync_all()
}

/// Completes an interrupted rewrite of the files.
fn settle(path: &Path) -> std::io::Result<()> {
    let new = path.with_extension("new");
    if !path.exists() && new.exists() {
        orlop_durable::rename(&new, path)?;
    }
    remove(&new)?;
    remove(&path.with_extension("next"))?;
    remove(&path.with_extension("old"))
}

impl Disk {
    /// Opens the log and returns its bounds.
    pub(crate) fn open(directory: &Directory, space: &Arc<Space>) -> Result<(Self, Bounds), OpenError> {
        let path = directory.path.join("log");
        let (failed, damaged) = (|e| engine(&directory.path, e), |e| corrupt(&directory.path, e));
        settle(&path).map_err(|e| failed(e.into()))?;
        versions::check(&directory.path, "log")?;
        journal::check(&directory.path, "log")?;
        let files = Files::open(&path).map_err(failed)?;
        let record = |key| files.meta.get(key).map_err(failed);
        let vote = record(VOTE)?.map(|record| decode_vote(&record)).transpose().map_err(damaged)?;
        let purged = record(PURGED)?.map(|record| decode_log_id(&record)).transpose().map_err(damaged)?;
        let mut last = purged;
        if let Some(guard) = files.log.last_key_value() {
            let (_, record) = guard.into_inner().map_err(failed)?;
            last = last.max(Some(decode_entry(&record).map_err(damaged)?.log_id));
        }
        let mark = Mark::open(&path.with_extension("mark")).map_err(io(&directory.path))?;
        let disk = Self {
            files: Some(files),
            mark,
            path,
            space: space.clone(),
            written: 0,
            preparing: None,
            _lock: directory.hold()?,
        };
        Ok((disk, Bounds { purged, last, vote }))
    }

    /// Describes synced data that the log has lost, if any.
    pub(crate) fn loss(&self, bounds: &Bounds) -> Option<String> {
        let (entries, term) =
            (bounds.last.map_or(0, |id| id.index + 1), bounds.vote.map_or(0, |vote| vote.leader_id.term));
        match self.mark.entries.saturating_sub(entries) {
            0 => (self.mark.term > term).then(|| "the log has lost its last vote".to_owned()),
            lost => Some(format!("the log has lost its last {lost} entries, which had been synced to disk")),
        }
    }

    /// Runs jobs until told to stop.
    pub(crate) fn run(mut self, mut work: mpsc::UnboundedReceiver<Job>) {
        while work.blocking_recv().is_some_and(|job| job.run(&mut self).is_continue()) {
            if let Some(Err(error)) = self.files.as_ref().map(Files::release) {
                tracing::debug!(%error, "could not remove a replaced file of the log");
            }
        }
        if let Err(error) = self.files().and_then(|files| files.db.persist(PersistMode::SyncAll)) {
            tracing::warn!(%error, "the log could not be synced at shutdown");
        }
    }

    fn files(&self) -> fjall::Result<&Files> {
        self.files.as_ref().ok_or(fjall::Error::Poisoned)
    }

    fn write(&self, mode: PersistMode, fill: impl FnOnce(&Files, &mut OwnedWriteBatch)) -> io::Result<()> {
        let files = self.files().map_err(io::Error::other)?;
        let mut batch = files.db.batch().durability(Some(mode));
        fill(files, &mut batch);
        let _timed = (mode != PersistMode::Buffer).then(|| orlop_telemetry::metrics::WAL_FSYNC.start_timer());
        files.write(batch).map_err(io::Error::other)
    }

    /// Waits for [`prepare`], and returns whether it has created the next files.
    fn finish_preparing(&mut self) -> bool {
        let Some(Ok(prepared)) = self.preparing.take().map(JoinHandle::join) else { return false };
        prepared
            .inspect_err(|error| tracing::warn!(%error, "could not prepare the next files of the log"))
            .is_ok()
    }

    fn renew(&mut self) -> fjall::Result<()> {
        let (new, old) = (self.path.with_extension("new"), self.path.with_extension("old"));
        remove(&new)?;
        if self.finish_preparing() {
            orlop_durable::rename(self.path.with_extension("next"), &new)?;
        }
        let copied = self.files().and_then(|files| copy(files, &new));
        if let Err(error) = copied.and_then(|()| Ok(sync(&new)?)) {
            remove(&new)?;
            return Err(error);
        }
        // The engine must close its files before they are renamed.
        self.files = None;
        let moved = remove(&old)
            .and_then(|()| orlop_durable::rename(&self.path, &old))
            .and_then(|()| orlop_durable::rename(&new, &self.path));
        if moved.is_err() && !self.path.exists() {
            orlop_durable::rename(&old, &self.path)?;
        }
        self.files = Some(Files::open(&self.path)?);
        moved?;
        if self.space.is_short() {
            return Ok(remove(&old)?);
        }
        let path = self.path.clone();
        self.preparing =
            Some(std::thread::Builder::new().name("raft-log-files".into()).spawn(move || prepare(&path))?);
        Ok(())
    }
}

impl Engine for Disk {
    fn append(&mut self, entries: &[Entry<TypeConfig>]) -> io::Result<()> {
        let mut size = 0;
        self.write(PersistMode::SyncData, |files, batch| {
            for entry in entries {
                let record = encode_entry(entry);
                size += record.len() as u64;
                batch.insert(&files.log, entry.log_id.index.to_be_bytes(), record);
            }
        })?;
        self.written += size;
        entries.last().map_or(Ok(()), |last| self.mark.set(last.log_id.index + 1, self.mark.term))
    }

    fn save_vote(&mut self, vote: &Vote<MemberId>) -> io::Result<()> {
        self.write(PersistMode::SyncData, |files, batch| batch.insert(&files.meta, VOTE, encode_vote(vote)))?;
        self.mark.set(self.mark.entries, vote.leader_id.term)
    }

    fn remove(&mut self, from: u64, to: u64, purged: Option<&LogId>) -> io::Result<()> {
        if purged.is_none() {
            self.mark.set(self.mark.entries.min(from), self.mark.term)?;
        }
        self.write(PersistMode::Buffer, |files, batch| {
            // Installing a snapshot purges entries that this member never had.
            let there = files.log.last_key_value().and_then(|last| last.key().ok()?.as_ref().try_into().ok());
            for index in from..to.min(there.map_or(0, |last| u64::from_be_bytes(last) + 1)) {
                batch.remove(&files.log, index.to_be_bytes());
            }
            if let Some(purged) = purged {
                batch.insert(&files.meta, PURGED, encode_log_id(purged));
            }
        })
    }

    fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<Entry<TypeConfig>>> {
        let (mut entries, mut size) = (Vec::new(), 0);
        for guard in self.files().map_err(io::Error::other)?.log.range(from.to_be_bytes()..to.to_be_bytes()) {
            let (_, record) = guard.into_inner().map_err(io::Error::other)?;
            if size >= max_bytes {
                break;
            }
            size += record.len();
            entries.push(decode_entry(&record).map_err(io::Error::other)?);
        }
        Ok(entries)
    }

    /// Copies the remaining entries to new files, if enough was written to make that worthwhile.
    fn tidy(&mut self, left: u64) {
        // Entries kept for other members are copied while all writers wait, so this must be rare.
        let enough = RENEW_BYTES + 16 * left;
        if self.written < enough && (self.written < RENEW_BYTES_WHEN_SHORT || !self.space.is_short()) {
            return;
        }
        if let Err(error) = self.renew() {
            tracing::warn!(%error, "the log could not be moved to new files");
        }
        // After a failure, retry once the same amount has been written again.
        self.written = 0;
    }
}

/// Copies everything in `from` to a new directory.
fn copy(from: &Files, to: &Path) -> fjall::Result<()> {
    let to = Files::open(to)?;
    for (from, into) in [(&from.meta, &to.meta), (&from.log, &to.log)] {
        let mut batch = to.db.batch();
        let mut size = 0;
        for guard in from.iter() {
            let (key, record) = guard.into_inner()?;
            size += record.len();
            batch.insert(into, key, record);
            if size >= COPY_STEP {
                size = 0;
                to.write(std::mem::replace(&mut batch, to.db.batch()))?;
            }
        }
        to.write(batch)?;
    }
    to.db.persist(PersistMode::SyncAll)
}
