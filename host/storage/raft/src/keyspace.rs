//! How the log and the state machine configure the engine's keyspaces, and limit their memtables.

use fjall::config::{BlockSizePolicy, CompressionPolicy};
use fjall::{AbstractTree, CompressionType, Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use std::time::Duration;

/// The size of a block before compression. Objects with adjacent keys are similar, so a block that holds several
/// compresses far better than the engine's default of 4 KiB. A read of one record decompresses its whole block.
pub(crate) const BLOCK_BYTES: u32 = 16 << 10;
/// The same for records that are rarely read.
pub(crate) const LARGE_BLOCK_BYTES: u32 = 32 << 10;

/// With one more, the engine makes writers wait, and does not notice if its worker fails meanwhile.
const MAX_SEALED_MEMTABLES: usize = 3;
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Returns the options of a keyspace whose caller syncs the journal, and whose tables are compressed on all levels. The
/// engine stores them when it creates the keyspace, so an existing one keeps its own.
pub(crate) fn keyspace_options(memtable_bytes: u64, block_bytes: u32) -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .max_memtable_size(memtable_bytes)
        .manual_journal_persist(true)
        .data_block_size_policy(BlockSizePolicy::all(block_bytes))
        .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
}

/// Seals the memtable if it has more than `memtable_bytes`, and waits first while too many others are not flushed yet.
/// This must follow every commit.
///
/// The engine would leave that to its worker, with a request for each commit to a full memtable. During a long merge,
/// those requests fill the worker's bounded queue, and the worker then deadlocks when it queues the flush for itself.
pub(crate) fn seal_if_full(db: &Database, keyspace: &Keyspace, memtable_bytes: u64) -> fjall::Result<()> {
    while keyspace.tree.active_memtable().size() > memtable_bytes {
        if keyspace.sealed_memtable_count() < MAX_SEALED_MEMTABLES {
            return keyspace.rotate_memtable().map(drop);
        }
        // Fails if the worker has stopped after an error.
        db.persist(PersistMode::Buffer)?;
        std::thread::sleep(FLUSH_POLL_INTERVAL);
    }
    Ok(())
}
