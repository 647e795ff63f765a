//! The state machine's storage in fjall: one keyspace per table, and one for Raft's own records.

use super::Engine;
use crate::directory::{Directory, OpenError, corrupt, engine};
use crate::record::Progress;
use crate::snapshot::{self, SnapshotError};
use crate::space::Space;
use crate::{journal, versions};
use bytes::Bytes;
use fjall::compaction::Leveled;
use fjall::config::PartitioningPolicy;
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, PersistMode, Readable};
use orlop_store::{Table, TableError, Tables, Visit, Write};
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

const PROGRESS: &str = "progress";
/// Exists while a snapshot is being installed, and names its file. A member that is killed meanwhile repeats the
/// installation.
const INSTALLING: &str = "installing";

/// Maximum memtable size of a keyspace, in bytes.
pub(crate) const MEMTABLE_BYTES: u64 = 8 << 20;
/// The same for the keyspaces with small records, which are cheap to flush.
const SMALL_MEMTABLE_BYTES: u64 = 1 << 20;
/// The size below which a memtable is not flushed early.
const MIN_MEMTABLE_BYTES: u64 = 2 << 20;
/// The ratio of the first level's size to [`MEMTABLE_BYTES`]. A keyspace that keeps it needs no more merging for each
/// written byte than a large one.
const DISK_TO_MEMTABLE_RATIO: u64 = L0_TABLES as u64 * TABLE_BYTES / MEMTABLE_BYTES;
/// Number of flushed memtables that are merged at once.
pub(crate) const L0_TABLES: u8 = 8;
/// Table size in the lower levels, in bytes. The first level holds [`L0_TABLES`] such tables.
pub(crate) const TABLE_BYTES: u64 = 16 << 20;

/// Bytes of records per batch when installing a snapshot, and between measurements of the tables' size.
const STEP: usize = 1 << 20;

/// The tables' keyspaces.
struct Keyspaces {
    current: Keyspace,
    old: Keyspace,
    changes: Keyspace,
    meta: Keyspace,
    /// Raft's own records.
    raft: Keyspace,
}

impl Keyspaces {
    fn table(&self, table: Table) -> &Keyspace {
        match table {
            Table::Current => &self.current,
            Table::Old => &self.old,
            Table::Changes => &self.changes,
            Table::Meta => &self.meta,
        }
    }
}

/// A point-in-time view of the tables.
struct TablesView {
    snapshot: fjall::Snapshot,
    keyspaces: Arc<Keyspaces>,
}

fn storage(error: fjall::Error) -> TableError {
    TableError::Storage(Box::new(error))
}

impl Tables for TablesView {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        if key.is_empty() {
            return Ok(None);
        }
        let record = self.snapshot.get(self.keyspaces.table(table), key).map_err(storage)?;
        Ok(record.map(|r| Bytes::copy_from_slice(&r)))
    }

    fn scan(
        &self,
        table: Table,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), TableError> {
        if end.is_some_and(|end| end <= start) {
            return Ok(());
        }
        let range = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
        for guard in self.snapshot.range::<&[u8], _>(self.keyspaces.table(table), range) {
            let (key, record) = guard.into_inner().map_err(storage)?;
            if visit(&key, &record)?.is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// The state machine's storage in a data directory.
pub(crate) struct Disk {
    db: Database,
    keyspaces: Arc<Keyspaces>,
    space: Arc<Space>,
    /// Bytes written since the tables were last measured.
    unmeasured: usize,
    _lock: std::fs::File,
}

impl Disk {
    /// Opens the storage and returns its progress.
    pub(crate) fn open(
        directory: &Directory,
        cache_bytes: u64,
        space: &Arc<Space>,
    ) -> Result<(Self, Progress), OpenError> {
        let path = directory.path.join("state");
        let failed = |e| engine(&directory.path, e);
        versions::check(&directory.path, "state")?;
        let journaled = journal::check(&directory.path, "state")?;
        let db = Database::builder(&path)
            .cache_size(cache_bytes)
            // With two workers, one spins for as long as the other compacts.
            .worker_threads(1)
            .max_journaling_size(64 << 20)
            .manual_journal_persist(true)
            .open()
            .map_err(failed)?;
        // Keys arrive in random order, so a merge into the first level rewrites most of it. Keep that level small and
        // the merged batches large.
        let levels = Leveled::default().with_l0_threshold(L0_TABLES).with_table_target_size(TABLE_BYTES);
        let levels = Arc::new(levels);
        let tables = |memtable_bytes| {
            KeyspaceCreateOptions::default()
                .max_memtable_size(memtable_bytes)
                .manual_journal_persist(true)
                .compaction_strategy(levels.clone())
                // The engine keeps the indexes of two levels and the filters of one in memory. The others go through the
                // cache, which a whole index of a compressed table does not fit in: each lookup would read it again.
                .index_block_partitioning_policy(PartitioningPolicy::new([false, false, true]))
                .filter_block_partitioning_policy(PartitioningPolicy::new([false, true]))
        };
        let open = |name, memtable_bytes| db.keyspace(name, || tables(memtable_bytes)).map_err(failed);
        let keyspaces = Keyspaces {
            current: open(Table::Current.name(), MEMTABLE_BYTES)?,
            old: open(Table::Old.name(), MEMTABLE_BYTES)?,
            changes: open(Table::Changes.name(), SMALL_MEMTABLE_BYTES)?,
            meta: open(Table::Meta.name(), SMALL_MEMTABLE_BYTES)?,
            raft: open("raft", SMALL_MEMTABLE_BYTES)?,
        };
        let (keyspaces, space) = (Arc::new(keyspaces), space.clone());
        let mut disk = Self { db, keyspaces, space, unmeasured: 0, _lock: directory.hold()? };
        // The journal is synced before a table is written. If it is behind the tables, each table reflects a different
        // point in time. The first journal must not be empty, though later ones may be.
        let newest =
            disk.all().iter().filter_map(|keyspace| keyspace.tree.get_highest_persisted_seqno()).max();
        if newest > journaled && (journaled.is_some() || path.join("0.jnl").exists()) {
            return Err(corrupt(
                &directory.path,
                "the state machine's journal has lost writes that had been synced to disk",
            ));
        }
        if let Some(name) = disk.keyspaces.raft.get(INSTALLING).map_err(failed)? {
            let spool = directory.spool().join(&*String::from_utf8_lossy(&name));
            disk.install(&spool).map_err(|e| corrupt(&directory.path, e))?;
        }
        snapshot::clear_spool(&directory.spool());
        disk.space.measure(&disk.all());
        let record = disk.keyspaces.raft.get(PROGRESS).map_err(failed)?;
        let progress = record
            .map(|record| Progress::decode(&record))
            .transpose()
            .map_err(|e| corrupt(&directory.path, e))?;
        Ok((disk, progress.unwrap_or_default()))
    }

    /// The keyspaces of the tables.
    pub(crate) fn all(&self) -> [Keyspace; 4] {
        Table::ALL.map(|table| self.keyspaces.table(table).clone())
    }

    /// Writes the records of a snapshot, as filtered and transformed by `keep`. Returns the snapshot's progress.
    pub(crate) fn fill(
        &mut self,
        file: &Path,
        keep: impl Fn(Table, Vec<u8>) -> Result<Option<Vec<u8>>, TableError>,
    ) -> Result<Progress, SnapshotError> {
        let new_batch = || self.db.batch().durability(Some(PersistMode::Buffer));
        let (mut batch, mut size) = (new_batch(), 0);
        let progress = snapshot::read(file, |table, key, value| {
            if let Some(value) = keep(table, value)? {
                size += key.len() + value.len();
                batch.insert(self.keyspaces.table(table), key, value);
            }
            if size >= STEP {
                size = 0;
                std::mem::replace(&mut batch, new_batch()).commit()?;
            }
            Ok(())
        })?;
        batch.commit()?;
        Ok(progress)
    }
}

/// Keeps the memtable of a small keyspace small. While flushes lag, it grows to its full size instead, because the engine
/// stalls writes by the number of waiting memtables.
fn flush_early(keyspace: &Keyspace) -> fjall::Result<()> {
    let limit = MIN_MEMTABLE_BYTES.max(keyspace.disk_space() / DISK_TO_MEMTABLE_RATIO);
    if keyspace.tree.active_memtable().size() >= limit && keyspace.sealed_memtable_count() == 0 {
        keyspace.rotate_memtable()?;
    }
    Ok(())
}

impl Engine for Disk {
    fn tables(&self) -> Box<dyn Tables + Send + Sync> {
        Box::new(TablesView { snapshot: self.db.snapshot(), keyspaces: self.keyspaces.clone() })
    }

    fn commit(&mut self, writes: Vec<Write>, progress: &Progress) -> Result<(), TableError> {
        let mut batch = self.db.batch().durability(Some(PersistMode::Buffer));
        for (table, key, value) in writes {
            let keyspace = self.keyspaces.table(table);
            self.unmeasured += key.len() + value.as_ref().map_or(0, Vec::len);
            match value {
                Some(value) => batch.insert(keyspace, key, value),
                None => batch.remove(keyspace, key),
            }
        }
        batch.insert(&self.keyspaces.raft, PROGRESS, progress.encode());
        batch.commit().map_err(storage)?;
        if self.unmeasured >= STEP {
            self.unmeasured = 0;
            self.space.measure(&self.all());
            [&self.keyspaces.current, &self.keyspaces.old]
                .into_iter()
                .try_for_each(flush_early)
                .map_err(storage)?;
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), TableError> {
        self.db.persist(PersistMode::SyncAll).map_err(storage)
    }

    fn install(&mut self, spool: &Path) -> Result<Progress, SnapshotError> {
        let name = spool.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let mut begin = self.db.batch().durability(Some(PersistMode::SyncAll));
        begin.insert(&self.keyspaces.raft, INSTALLING, name.as_bytes());
        begin.commit()?;
        self.all().iter().try_for_each(Keyspace::clear)?;
        let progress = self.fill(spool, |_, record| Ok(Some(record)))?;
        let mut end = self.db.batch().durability(Some(PersistMode::SyncAll));
        end.insert(&self.keyspaces.raft, PROGRESS, progress.encode());
        end.remove(&self.keyspaces.raft, INSTALLING);
        end.commit()?;
        let _ = std::fs::remove_file(spool);
        Ok(progress)
    }

    /// The engine keeps a replaced table until no view refers to it, and only looks for such tables when it flushes a
    /// memtable.
    fn release(&mut self) -> Result<(), TableError> {
        self.keyspaces.raft.rotate_memtable().map(drop).map_err(storage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_store_flushes_its_memtable_early_and_keeps_the_records() {
        let path = tempfile::tempdir().unwrap();
        let directory = Directory::claim(path.path()).unwrap();
        let space = Arc::new(Space::new(path.path(), 0, 0));
        let (mut disk, progress) = Disk::open(&directory, 1 << 20, &space).unwrap();
        let record = |number: u8| vec![number; STEP / 4];
        let sizes: Vec<u64> = (0..12)
            .map(|number| {
                disk.commit(vec![(Table::Current, vec![number], Some(record(number)))], &progress).unwrap();
                disk.keyspaces.current.tree.active_memtable().size()
            })
            .collect();
        assert!(
            sizes[6] > MIN_MEMTABLE_BYTES / 2 && sizes[7] == 0 && sizes[11] < MIN_MEMTABLE_BYTES,
            "{sizes:?}"
        );

        disk.sync().unwrap();
        drop(disk);
        let (disk, _) = Disk::open(&directory, 1 << 20, &space).unwrap();
        let tables = disk.tables();
        assert!(
            (0..12).all(|number| tables.get(Table::Current, &[number]).unwrap().unwrap() == record(number))
        );
    }
}
