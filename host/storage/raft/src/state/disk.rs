//! The state on fjall: a keyspace for each table, and one for Raft's own records.

use super::Engine;
use crate::directory::{Directory, OpenError, corrupt, engine};
use crate::record::Progress;
use crate::snapshot::{self, SnapshotError};
use crate::space::Space;
use crate::{journal, versions};
use bytes::Bytes;
use fjall::compaction::Leveled;
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, PersistMode, Readable};
use orlop_store::{Table, TableError, Tables, Visit, Write};
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

const PROGRESS: &str = "progress";
/// There while a snapshot is installed, with the name of its file. A member that is killed meanwhile installs again.
const INSTALLING: &str = "installing";

/// Largest memtable of a keyspace, in bytes.
pub(crate) const MEMTABLE_BYTES: u64 = 8 << 20;
/// Flushed memtables that are merged at once.
pub(crate) const L0_TABLES: u8 = 8;
/// Size of a table of a lower level, in bytes; the first one holds [`L0_TABLES`] of them.
pub(crate) const TABLE_BYTES: u64 = 16 << 20;

/// Bytes of records that are installed in one batch, and after which the size of the tables is looked at.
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

/// The tables at one moment.
struct Moment {
    snapshot: fjall::Snapshot,
    keyspaces: Arc<Keyspaces>,
}

fn storage(error: fjall::Error) -> TableError {
    TableError::Storage(Box::new(error))
}

impl Tables for Moment {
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

/// The state of a folder.
pub(crate) struct Disk {
    db: Database,
    keyspaces: Arc<Keyspaces>,
    space: Arc<Space>,
    /// Bytes since the tables were measured.
    unmeasured: usize,
    _lock: std::fs::File,
}

impl Disk {
    /// Opens the state, and says how far it has come.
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
            // Of two, one spins for as long as the other compacts.
            .worker_threads(1)
            .max_journaling_size(64 << 20)
            .manual_journal_persist(true)
            .open()
            .map_err(failed)?;
        // A merge into the first level rewrites most of it, since keys come in no order: it is small, and what is
        // merged at once is not.
        let levels = Leveled::default().with_l0_threshold(L0_TABLES).with_table_target_size(TABLE_BYTES);
        let levels = Arc::new(levels);
        let tables = || {
            KeyspaceCreateOptions::default()
                .max_memtable_size(MEMTABLE_BYTES)
                .manual_journal_persist(true)
                .compaction_strategy(levels.clone())
        };
        let open = |name| db.keyspace(name, tables).map_err(failed);
        let keyspaces = Keyspaces {
            current: open(Table::Current.name())?,
            old: open(Table::Old.name())?,
            changes: open(Table::Changes.name())?,
            meta: open(Table::Meta.name())?,
            raft: open("raft")?,
        };
        let (keyspaces, space) = (Arc::new(keyspaces), space.clone());
        let mut disk = Self { db, keyspaces, space, unmeasured: 0, _lock: directory.hold()? };
        // The journal is synced before a table is written. Where it has less, each table is of another moment.
        // Only a later journal than the first may be empty.
        let newest =
            disk.all().iter().filter_map(|keyspace| keyspace.tree.get_highest_persisted_seqno()).max();
        if newest > journaled && (journaled.is_some() || path.join("0.jnl").exists()) {
            return Err(corrupt(
                &directory.path,
                "the journal of the state has lost writes that were on the disk",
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

    /// Writes what `keep` makes of the records of a snapshot. Returns the snapshot's progress.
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

impl Engine for Disk {
    fn tables(&self) -> Box<dyn Tables + Send + Sync> {
        Box::new(Moment { snapshot: self.db.snapshot(), keyspaces: self.keyspaces.clone() })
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

    /// The engine keeps a table that was replaced until no view can show it, and looks for such
    /// tables whenever it writes out what it has in memory.
    fn release(&mut self) -> Result<(), TableError> {
        self.keyspaces.raft.rotate_memtable().map(drop).map_err(storage)
    }
}
