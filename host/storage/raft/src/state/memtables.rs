//! Decides when the memtables of the two large keyspaces are flushed.
//!
//! Keys arrive in random order, so a merge of the flushed memtables rewrites most of the first level. The larger the
//! memtables, the less merging each written byte causes. Two things limit them: the memory that a store of this size
//! may use, and the size of the flushed table, because the engine merges only once for each flush and may move a single
//! table.

use crate::keyspace::seal_if_full;
use fjall::compaction::Leveled;
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions};
use std::sync::Arc;

/// The maximum size of a memtable while its keyspace is small, in bytes.
pub(crate) const MEMTABLE_BYTES: u64 = 8 << 20;
/// The maximum size of any memtable.
pub(super) const MAX_MEMTABLE_BYTES: u64 = 32 << 20;
/// The size below which a memtable is not flushed early.
pub(super) const MIN_MEMTABLE_BYTES: u64 = 2 << 20;
/// The ratio of a keyspace's compressed size to that of a memtable that is flushed early.
const EARLY_DISK_RATIO: u64 = 2;
/// The same for a full memtable.
const FULL_DISK_RATIO: u64 = 4;
/// Number of flushed memtables that are merged at once.
const L0_TABLES: u8 = 8;
/// Table size in the lower levels, in bytes. The first level holds [`L0_TABLES`] such tables.
const TABLE_BYTES: u64 = 8 << 20;
/// The intended maximum size of a flushed memtable. With larger ones, the merges would fall behind.
const FLUSHED_BYTES: u64 = TABLE_BYTES / 2;

/// Returns the merge strategy of a new keyspace.
pub(super) fn strategy() -> Leveled {
    Leveled::default().with_l0_threshold(L0_TABLES).with_table_target_size(TABLE_BYTES)
}

/// The memtable limits of one keyspace.
pub(super) struct Memtables {
    keyspace: Keyspace,
    /// The size of a block before compression. `None` if the keyspace was created with other options. The engine keeps
    /// those, and they allow only [`MEMTABLE_BYTES`].
    block_bytes: Option<u32>,
    /// The size of a memtable that compresses to [`FLUSHED_BYTES`], judging by the recent flushes.
    compressible_bytes: u64,
    /// The size at which the memtable is sealed even if flushes lag.
    full_bytes: u64,
}

impl Memtables {
    pub(super) fn new(keyspace: &Keyspace, block_bytes: u32) -> Self {
        let expected = KeyspaceCreateOptions::default().compaction_strategy(Arc::new(strategy()));
        let is_current =
            keyspace.config.compaction_strategy.get_config() == expected.compaction_strategy.get_config();
        let bytes = if is_current { FLUSHED_BYTES } else { MEMTABLE_BYTES };
        Self {
            keyspace: keyspace.clone(),
            block_bytes: is_current.then_some(block_bytes),
            compressible_bytes: bytes,
            full_bytes: bytes,
        }
    }

    /// See [`seal_if_full`].
    pub(super) fn seal_if_full(&self, db: &Database) -> fjall::Result<()> {
        seal_if_full(db, &self.keyspace, self.full_bytes)
    }

    /// Updates the limits, and keeps the memtable of a small keyspace small. While flushes lag, it grows to its full size
    /// instead, because writes stall by the number of waiting memtables.
    pub(super) fn adjust(&mut self) -> fjall::Result<()> {
        self.compressible_bytes = self.measure_compression().unwrap_or(self.compressible_bytes);
        let disk_bytes = self.keyspace.disk_space();
        self.full_bytes = full_bytes(disk_bytes, self.compressible_bytes);
        let early_bytes = MIN_MEMTABLE_BYTES.max(disk_bytes / EARLY_DISK_RATIO);
        if self.keyspace.tree.active_memtable().size() >= early_bytes
            && self.keyspace.sealed_memtable_count() == 0
        {
            self.keyspace.rotate_memtable()?;
        }
        Ok(())
    }

    /// Returns `None` if the limit is fixed, or if no flushed memtable is waiting for its merge.
    fn measure_compression(&self) -> Option<u64> {
        let (block_bytes, version) = (u64::from(self.block_bytes?), self.keyspace.tree.current_version());
        let (mut before, mut after) = (0, 0);
        for table in version.level(0)?.iter().flat_map(|run| run.iter()) {
            // The last block may be nearly empty, and the others may be larger, so this is a lower bound.
            before += table.metadata.data_block_count.saturating_sub(1) * block_bytes;
            after += table.metadata.file_size;
        }
        FLUSHED_BYTES.saturating_mul(before).checked_div(after)
    }
}

fn full_bytes(disk_bytes: u64, compressible_bytes: u64) -> u64 {
    let affordable = (disk_bytes / FULL_DISK_RATIO).clamp(MEMTABLE_BYTES, MAX_MEMTABLE_BYTES);
    compressible_bytes.clamp(FLUSHED_BYTES, affordable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::{BLOCK_BYTES, keyspace_options};

    const RECORD_BYTES: usize = 4096;

    fn open(db: &Database, strategy: Leveled) -> Memtables {
        let options =
            || keyspace_options(MAX_MEMTABLE_BYTES, BLOCK_BYTES).compaction_strategy(Arc::new(strategy));
        Memtables::new(&db.keyspace("table", options).unwrap(), BLOCK_BYTES)
    }

    /// Flushes two memtables with the same keys. The engine would move a single one to the last level at once.
    fn flush(memtables: &mut Memtables, record: impl Fn() -> Vec<u8>) {
        for _ in 0..2 {
            (0..=u8::MAX).for_each(|key| memtables.keyspace.insert([key], record()).unwrap());
            memtables.keyspace.rotate_memtable_and_wait().unwrap();
        }
        memtables.adjust().unwrap();
    }

    #[test]
    fn a_memtable_grows_with_the_store_and_with_compression() {
        for (disk, compressible, expected) in
            [(0, 64, 8), (32, 64, 8), (64, 64, 16), (4096, 64, 32), (4096, 20, 20), (4096, 3, 4), (0, 0, 4)]
        {
            assert_eq!(full_bytes(disk << 20, compressible << 20), expected << 20, "{disk}, {compressible}");
        }
    }

    #[test]
    fn the_limit_follows_the_compression_of_recent_flushes() {
        let path = tempfile::tempdir().unwrap();
        let db = Database::builder(path.path()).open().unwrap();
        let mut memtables = open(&db, strategy());
        flush(&mut memtables, || vec![0; RECORD_BYTES]);
        assert!(memtables.compressible_bytes > MAX_MEMTABLE_BYTES);
        assert_eq!(memtables.full_bytes, MEMTABLE_BYTES);
        flush(&mut memtables, || (0..RECORD_BYTES).map(|_| rand::random()).collect());
        assert!(memtables.compressible_bytes <= 2 * FLUSHED_BYTES, "{}", memtables.compressible_bytes);
    }

    #[test]
    fn a_keyspace_keeps_the_limit_of_the_options_that_it_was_created_with() {
        for (created_with, is_fixed) in
            [(strategy(), false), (strategy().with_table_target_size(16 << 20), true)]
        {
            let path = tempfile::tempdir().unwrap();
            drop(open(&Database::builder(path.path()).open().unwrap(), created_with));
            let db = Database::builder(path.path()).open().unwrap();
            let mut memtables = open(&db, strategy());
            flush(&mut memtables, || vec![0; RECORD_BYTES]);
            let largest = if is_fixed { MEMTABLE_BYTES } else { MAX_MEMTABLE_BYTES };
            assert_eq!(full_bytes(u64::MAX, memtables.compressible_bytes), largest);
        }
    }
}
