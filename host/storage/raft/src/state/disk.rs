//! The state machine's storage in fjall: one keyspace per table, and one for Raft's own records.

use super::Engine;
use crate::directory::{Directory, OpenError, corrupt, engine};
use crate::keyspace::{BLOCK_BYTES, LARGE_BLOCK_BYTES, keyspace_options, seal_if_full};
use crate::record::Progress;
use crate::snapshot::{self, SnapshotError};
use crate::space::Space;
use crate::{journal, versions};
use bytes::Bytes;
use fjall::compaction::Leveled;
use fjall::config::PartitioningPolicy;
use fjall::{AbstractTree, Database, Keyspace, OwnedWriteBatch, PersistMode, Readable};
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
/// Number of flushed memtables that are merged at once.
pub(crate) const L0_TABLES: u8 = 8;
/// Table size in the lower levels, in bytes. The first level holds [`L0_TABLES`] such tables. The engine merges only once
/// for each flush, and may move a single table, so it falls behind if tables are smaller than memtables.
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

    /// Identifies the large memtables that take writes.
    fn large_memtables(&self) -> [u64; 2] {
        [&self.current, &self.old].map(|large| large.tree.active_memtable().id())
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
    /// [`Keyspaces::large_memtables`] at the last release.
    released_at: [u64; 2],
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
        let tables = |memtable_bytes, block_bytes| {
            keyspace_options(memtable_bytes, block_bytes)
                .compaction_strategy(levels.clone())
                // The engine keeps the indexes of two levels and the filters of one in memory. The others go through the
                // cache, which a whole index of a compressed table does not fit in: each lookup would read it again.
                .index_block_partitioning_policy(PartitioningPolicy::new([false, false, true]))
                .filter_block_partitioning_policy(PartitioningPolicy::new([false, true]))
        };
        let open = |name, memtable_bytes, block_bytes| {
            db.keyspace(name, || tables(memtable_bytes, block_bytes)).map_err(failed)
        };
        let keyspaces = Keyspaces {
            current: open(Table::Current.name(), MEMTABLE_BYTES, BLOCK_BYTES)?,
            old: open(Table::Old.name(), MEMTABLE_BYTES, LARGE_BLOCK_BYTES)?,
            changes: open(Table::Changes.name(), SMALL_MEMTABLE_BYTES, BLOCK_BYTES)?,
            meta: open(Table::Meta.name(), SMALL_MEMTABLE_BYTES, BLOCK_BYTES)?,
            raft: open("raft", SMALL_MEMTABLE_BYTES, BLOCK_BYTES)?,
        };
        let (keyspaces, space) = (Arc::new(keyspaces), space.clone());
        let released_at = keyspaces.large_memtables();
        let mut disk = Self { db, keyspaces, space, unmeasured: 0, released_at, _lock: directory.hold()? };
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

    /// Commits a batch, and seals the memtables that it has filled.
    fn write(&self, batch: OwnedWriteBatch) -> fjall::Result<()> {
        batch.commit()?;
        let Keyspaces { current, old, changes, meta, raft } = &*self.keyspaces;
        [current, old].into_iter().try_for_each(|large| seal_if_full(&self.db, large, MEMTABLE_BYTES))?;
        [changes, meta, raft]
            .into_iter()
            .try_for_each(|small| seal_if_full(&self.db, small, SMALL_MEMTABLE_BYTES))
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
                self.write(std::mem::replace(&mut batch, new_batch()))?;
            }
            Ok(())
        })?;
        self.write(batch)?;
        Ok(progress)
    }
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
        self.write(batch).map_err(storage)?;
        if self.unmeasured >= STEP {
            self.unmeasured = 0;
            self.space.measure(&self.all());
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

    /// More than one sealed memtable means that the engine's worker is busy with a long merge.
    fn is_backlogged(&self) -> bool {
        [&self.keyspaces.old, &self.keyspaces.changes]
            .iter()
            .any(|history| history.sealed_memtable_count() > 1)
    }

    fn has_flushed(&self) -> bool {
        let Keyspaces { current, old, .. } = &*self.keyspaces;
        self.keyspaces.large_memtables() != self.released_at
            && [current, old].iter().all(|large| large.sealed_memtable_count() == 0)
    }

    /// The engine keeps a replaced table or a flushed memtable until no view refers to it, and only looks for those when
    /// it seals a memtable.
    fn release(&mut self) -> Result<(), TableError> {
        self.released_at = self.keyspaces.large_memtables();
        self.keyspaces.raft.rotate_memtable().map(drop).map_err(storage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(directory: &Directory) -> (Disk, Progress) {
        Disk::open(directory, 1 << 20, &Arc::new(Space::new(&directory.path, 0, 0))).unwrap()
    }

    #[test]
    fn similar_records_are_compressed_together() {
        let path = tempfile::tempdir().unwrap();
        let (mut disk, progress) = open(&Directory::claim(path.path()).unwrap());
        // No record can be compressed on its own.
        let record: Vec<u8> = (0..4096).map(|_| rand::random()).collect();
        for table in [Table::Current, Table::Old] {
            let writes = (0..200).map(|key| (table, vec![key], Some(record.clone()))).collect();
            disk.commit(writes, &progress).unwrap();
            let keyspace = disk.keyspaces.table(table);
            keyspace.rotate_memtable_and_wait().unwrap();
            let size = keyspace.disk_space();
            assert!((1..200 * 4096 / 3).contains(&size), "{table:?} has {size} bytes");
            assert_eq!(disk.tables().get(table, &[101]).unwrap().unwrap(), record);
        }
    }

    #[test]
    fn no_memtable_stays_full_while_the_worker_is_busy() {
        let path = tempfile::tempdir().unwrap();
        let (mut disk, progress) = open(&Directory::claim(path.path()).unwrap());
        let changes = disk.keyspaces.changes.clone();
        let mut was_backlogged = disk.is_backlogged();
        assert!(!was_backlogged);
        let busy = changes.tree.get_flush_lock();
        std::thread::scope(|threads| {
            let writer = threads.spawn(|| {
                for key in 0..6000_u16 {
                    let write = (Table::Changes, key.to_be_bytes().into(), Some(vec![0; 1024]));
                    disk.commit(vec![write], &progress).unwrap();
                    assert!(changes.tree.active_memtable().size() <= SMALL_MEMTABLE_BYTES, "{key}");
                    assert!(changes.sealed_memtable_count() <= 3, "{key}");
                    was_backlogged |= disk.is_backlogged();
                }
            });
            // The writer must wait now, until the worker continues.
            let is_full = || changes.tree.active_memtable().size() > SMALL_MEMTABLE_BYTES;
            while !(writer.is_finished() || changes.sealed_memtable_count() == 3 && is_full()) {
                std::thread::yield_now();
            }
            drop(busy);
        });
        assert!(was_backlogged);
        assert_eq!(changes.len().unwrap(), 6000);
    }

    #[test]
    fn a_release_frees_a_flushed_memtable() {
        let path = tempfile::tempdir().unwrap();
        let (mut disk, progress) = open(&Directory::claim(path.path()).unwrap());
        disk.commit(vec![(Table::Current, vec![1], Some(vec![2]))], &progress).unwrap();
        assert!(!disk.has_flushed());

        disk.keyspaces.current.rotate_memtable_and_wait().unwrap();
        assert!(disk.has_flushed() && disk.keyspaces.current.tree.version_free_list_len() > 0);

        disk.commit(Vec::new(), &progress).unwrap();
        let view = disk.tables();
        disk.release().unwrap();
        assert!(!disk.has_flushed() && disk.keyspaces.current.tree.version_free_list_len() == 0);
        assert_eq!(view.get(Table::Current, &[1]).unwrap().unwrap(), vec![2]);
    }

    #[test]
    fn a_full_memtable_is_flushed_and_keeps_its_records() {
        let path = tempfile::tempdir().unwrap();
        let directory = Directory::claim(path.path()).unwrap();
        let (mut disk, progress) = open(&directory);
        let record = |number: u8| vec![number; STEP];
        let sizes: Vec<u64> = (0..12)
            .map(|number| {
                disk.commit(vec![(Table::Current, vec![number], Some(record(number)))], &progress).unwrap();
                disk.keyspaces.current.tree.active_memtable().size()
            })
            .collect();
        assert!(sizes[6] > MEMTABLE_BYTES / 2 && sizes[7] == 0 && sizes[11] < MEMTABLE_BYTES, "{sizes:?}");

        disk.sync().unwrap();
        drop(disk);
        let (disk, _) = open(&directory);
        let tables = disk.tables();
        assert!(
            (0..12).all(|number| tables.get(Table::Current, &[number]).unwrap().unwrap() == record(number))
        );
    }
}
