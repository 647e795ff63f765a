//! A simulated disk that can be slow or fail, and loses unsynced writes on power loss.

use super::random::{below, one_in, within};
use crate::record::Progress;
use crate::snapshot::{self, SnapshotError};
use crate::types::{LogId, MemberId, TypeConfig};
use crate::{log, state};
use openraft::{Entry, Vote};
use orlop_store::{MemoryTables, TableError, Tables, Write};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Default)]
struct Log {
    entries: BTreeMap<u64, Entry<TypeConfig>>,
    vote: Option<Vote<MemberId>>,
    purged: Option<LogId>,
}

/// The last synced state, and the state after each later write.
#[derive(Default)]
struct Versions<T> {
    earlier: Vec<T>,
    now: T,
}

impl<T: Clone> Versions<T> {
    fn write(&mut self, is_synced: bool) -> &mut T {
        if is_synced {
            self.earlier.clear();
        } else {
            self.earlier.push(self.now.clone());
        }
        &mut self.now
    }

    fn lose(&mut self) {
        let kept = below(self.earlier.len() + 1);
        if let Some(version) = self.earlier.drain(..).nth(kept) {
            self.now = version;
        }
    }
}

#[derive(Default)]
struct Contents {
    log: Versions<Log>,
    state: Versions<(MemoryTables, Progress)>,
    /// The number of upcoming jobs that are slow.
    slow: u64,
    /// Whether the next write fails.
    fails: bool,
}

#[derive(Clone, Default)]
pub(super) struct Disk(Arc<Mutex<Contents>>);

impl Disk {
    pub(super) fn lose_power(&self) {
        let mut contents = self.0.lock();
        contents.log.lose();
        contents.state.lose();
    }

    pub(super) fn set(&self, slow: u64, fails: bool) {
        let mut contents = self.0.lock();
        (contents.slow, contents.fails) = (slow, fails);
    }

    /// Returns the state that a starting member finds.
    pub(super) fn open(&self) -> (log::Bounds, Progress) {
        let contents = self.0.lock();
        let Log { entries, vote, purged } = &contents.log.now;
        let last = entries.last_key_value().map(|(_, entry)| entry.log_id).max(*purged);
        (log::Bounds { purged: *purged, last, vote: *vote }, contents.state.now.1.clone())
    }

    /// Waits for the simulated duration of one job.
    pub(super) async fn wait(&self) {
        let is_slow = {
            let mut contents = self.0.lock();
            let left = contents.slow.checked_sub(1);
            contents.slow = left.unwrap_or(0);
            left.is_some()
        };
        if is_slow || one_in(8) {
            tokio::time::sleep(Duration::from_millis(within(1..if is_slow { 700 } else { 20 }))).await;
        }
    }

    fn write(&self, write: impl FnOnce(&mut Contents)) -> io::Result<()> {
        let mut contents = self.0.lock();
        let fails = std::mem::take(&mut contents.fails);
        // A failed write may still have reached the disk.
        if !fails || one_in(2) {
            write(&mut contents);
        }
        if fails { Err(io::Error::other("the disk failed")) } else { Ok(()) }
    }
}

impl log::Engine for Disk {
    fn append(&mut self, entries: &[Entry<TypeConfig>]) -> io::Result<()> {
        self.write(|disk| {
            disk.log
                .write(true)
                .entries
                .extend(entries.iter().map(|entry| (entry.log_id.index, entry.clone())))
        })
    }

    fn save_vote(&mut self, vote: &Vote<MemberId>) -> io::Result<()> {
        self.write(|disk| disk.log.write(true).vote = Some(*vote))
    }

    fn remove(&mut self, from: u64, to: u64, purged: Option<&LogId>) -> io::Result<()> {
        self.write(|disk| {
            let log = disk.log.write(false);
            log.entries.retain(|index, _| !(from..to).contains(index));
            log.purged = purged.copied().or(log.purged);
        })
    }

    fn read(&self, from: u64, to: u64, _: usize) -> io::Result<Vec<Entry<TypeConfig>>> {
        Ok(self.0.lock().log.now.entries.range(from..to).map(|(_, entry)| entry.clone()).collect())
    }
}

impl state::Engine for Disk {
    fn tables(&self) -> Box<dyn Tables + Send + Sync> {
        Box::new(self.0.lock().state.now.0.clone())
    }

    fn commit(&mut self, writes: Vec<Write>, progress: &Progress) -> Result<(), TableError> {
        let written = self.write(|disk| {
            let state = disk.state.write(false);
            state.0.write(writes);
            state.1 = progress.clone();
        });
        written.map_err(|error| TableError::Storage(error.into()))
    }

    fn sync(&mut self) -> Result<(), TableError> {
        self.write(|disk| _ = disk.state.write(true)).map_err(|error| TableError::Storage(error.into()))
    }

    fn install(&mut self, spool: &Path) -> Result<Progress, SnapshotError> {
        let mut tables = MemoryTables::default();
        let progress = snapshot::read(spool, |table, key, value| {
            tables.write(vec![(table, key, Some(value))]);
            Ok(())
        })?;
        self.write(|disk| *disk.state.write(true) = (tables, progress.clone()))?;
        Ok(progress)
    }
}
