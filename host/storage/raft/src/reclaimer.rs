//! A thread that reclaims the disk space of deleted data: when space is low, when a compaction has freed a lot, and on
//! request. The engine only merges tables as new ones are written, and deletions write very few.

use crate::space::Space;
use crate::state::disk::MEMTABLE_BYTES;
use crate::state::{Job, chain};
use fjall::{AbstractTree, Keyspace};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

/// How often to check whether space should be reclaimed.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Superseded bytes that justify a full merge: immediately, and after [`TIMEOUT`].
const MERGE_THRESHOLD: u64 = 4 << 20;
const DELAYED_MERGE_THRESHOLD: u64 = 64 << 10;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The threshold when there is enough free space. Superseded data must also be a third of the tables' compressed size.
const RELAXED_MERGE_THRESHOLD: u64 = 16 << 20;
/// Delay before retrying a merge that lacked space. Other merges may have freed some.
const RETRY: Duration = Duration::from_secs(10);
/// How long the engine may take to flush a memtable.
const FLUSH: Duration = Duration::from_secs(30);

/// Assumed merge throughput on a busy host, in compressed bytes per second.
const MERGED_PER_SECOND: u64 = 16 << 20;

/// Estimates the write rate of the tables.
#[derive(Default)]
struct WriteRate {
    /// Superseded and written bytes at the last check.
    before: Option<(u64, u64)>,
    per_second: u64,
}

impl WriteRate {
    /// Records the measurements of one [`POLL_INTERVAL`]. The estimate decays slowly after a burst.
    fn observe(&mut self, garbage: u64, written: u64) {
        let (old_garbage, old_written) =
            self.before.replace((garbage, written)).unwrap_or((garbage, written));
        let added = garbage.saturating_sub(old_garbage).max(written.saturating_sub(old_written));
        self.per_second = (added / POLL_INTERVAL.as_secs()).max(self.per_second / 4 * 3);
    }

    /// Returns whether writes could continue during a merge of `size` bytes. The engine flushes no memtable during a
    /// merge, and stalls all writes when four are full. At such a write rate it merges tables by itself.
    const fn allows_merge(&self, size: u64) -> bool {
        self.per_second.saturating_mul(size / MERGED_PER_SECOND) < 2 * MEMTABLE_BYTES
    }
}

/// A command for the thread.
pub(crate) enum ReclaimCommand {
    /// Merges now, and reports whether there was enough space.
    Merge(oneshot::Sender<bool>),
    Stop,
}

/// The state of the thread that reclaims space.
pub(crate) struct Reclaimer {
    pub(crate) space: Arc<Space>,
    pub(crate) keyspaces: [Keyspace; 4],
    pub(crate) state: mpsc::UnboundedSender<Job>,
    pub(crate) reserves_space: bool,
}

impl Reclaimer {
    pub(crate) fn run(self, orders: &Receiver<ReclaimCommand>) {
        let space = &self.space;
        let (mut last, mut is_whole) = (Instant::now(), true);
        let mut pace = WriteRate::default();
        loop {
            if self.reserves_space {
                space.refill_reserve();
            }

            let asked = match orders.recv_timeout(POLL_INTERVAL) {
                Ok(ReclaimCommand::Merge(reply)) => Some(reply),
                Err(RecvTimeoutError::Timeout) => None,
                Ok(ReclaimCommand::Stop) | Err(RecvTimeoutError::Disconnected) => return,
            };
            space.measure(&self.keyspaces);
            let (garbage, compacted) =
                (space.garbage.load(Ordering::Relaxed), space.compacted.load(Ordering::Relaxed));
            pace.observe(garbage, space.written.load(Ordering::Relaxed));
            let is_worth = if space.is_short() {
                garbage >= if last.elapsed() < TIMEOUT { MERGE_THRESHOLD } else { DELAYED_MERGE_THRESHOLD }
            } else {
                compacted >= RELAXED_MERGE_THRESHOLD.max(space.size() / 3) && pace.allows_merge(space.size())
            };
            if asked.is_none() && (!is_worth || !is_whole && last.elapsed() < RETRY) {
                continue;
            }
            tracing::info!(bytes = garbage, "reclaimed the disk space of deleted data");
            is_whole = self.merge_all();
            if is_whole {
                space.garbage.fetch_sub(garbage, Ordering::Relaxed);
                space.compacted.fetch_sub(compacted, Ordering::Relaxed);
            }
            last = Instant::now();
            if let Some(reply) = asked {
                let _ = reply.send(is_whole);
            }
        }
    }

    /// Waits until no view refers to deleted or replaced data. Returns `false` if the state machine has stopped,
    /// or if there is no space for the flush that this takes.
    fn release(&self) -> bool {
        let (done, released) = oneshot::channel();
        self.space.fits(0) && self.state.send(Job::Release(done)).is_ok() && released.blocking_recv().is_ok()
    }

    fn merge_all(&self) -> bool {
        let mut is_whole = true;
        for keyspace in &self.keyspaces {
            is_whole &= self.release() && self.merge(keyspace).unwrap_or_else(|error| {
                tracing::warn!(error = %chain(&error), "could not reclaim the disk space of deleted data");
                false
            });
        }
        self.release();
        self.space.measure(&self.keyspaces);
        is_whole
    }

    /// Rewrites a table without superseded data, if there is space for both copies. Returns whether there was.
    fn merge(&self, keyspace: &Keyspace) -> fjall::Result<bool> {
        // A flush that hits a full disk stops the engine.
        if !self.space.fits(keyspace.tree.active_memtable().size()) {
            return Ok(false);
        }

        // Flush the deletions that are still in memory.
        keyspace.rotate_memtable()?;
        let started_at = Instant::now();
        while keyspace.tree.sealed_memtable_count() > 0 {
            if self.state.is_closed() || started_at.elapsed() > FLUSH {
                return Ok(false);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        let fits = self.space.fits_twice(keyspace);
        if fits {
            keyspace.major_compact()?;
        }
        Ok(fits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_store_is_merged_when_idle() {
        let large = 700 << 20;
        for (garbage, written) in [(10 << 20, 0), (0, 10 << 20)] {
            let mut pace = WriteRate::default();
            pace.observe(0, 0);
            pace.observe(garbage, written);
            assert!(!pace.allows_merge(large) && pace.allows_merge(32 << 20));
            (0..15).for_each(|_| pace.observe(garbage, written));
            assert!(pace.allows_merge(large));
        }
    }
}
