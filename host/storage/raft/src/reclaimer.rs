//! A thread that gives back the room of what was deleted: where room is short, where a compaction has freed much,
//! and when somebody asks. The engine merges tables only as others come, and deletions bring hardly any.

use crate::space::Space;
use crate::state::disk::MEMTABLE_BYTES;
use crate::state::{Job, chain};
use fjall::{AbstractTree, Keyspace};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

/// How often to see whether room should be made.
const LOOK: Duration = Duration::from_secs(2);
/// Superseded bytes that are worth a merge of everything at once, and after [`TIMEOUT`].
const WORTH: u64 = 4 << 20;
const WORTH_LATER: u64 = 64 << 10;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The same where there is room enough; they must be a third of all, too.
const WORTH_WITH_ROOM: u64 = 16 << 20;
/// Pause before a merge that found too little room is tried again: the others may have made some.
const RETRY: Duration = Duration::from_secs(10);
/// How long the engine may take to write out a memtable.
const FLUSH: Duration = Duration::from_secs(30);

/// Bytes that a merge gets through in a second, on a machine that has other things to do.
const MERGED_PER_SECOND: u64 = 16 << 20;

/// How fast the tables are written to.
#[derive(Default)]
struct Pace {
    /// Superseded bytes and the size of all, at the last look.
    before: Option<(u64, u64)>,
    per_second: u64,
}

impl Pace {
    /// Takes the figures of one [`LOOK`]. A busy moment is forgotten slowly.
    fn see(&mut self, garbage: u64, size: u64) {
        let (old_garbage, old_size) = self.before.replace((garbage, size)).unwrap_or((garbage, size));
        let written = garbage.saturating_sub(old_garbage).max(size.saturating_sub(old_size));
        self.per_second = (written / LOOK.as_secs()).max(self.per_second / 4 * 3);
    }

    /// Whether writes would go on during a merge of so many bytes. The engine writes out no memtable meanwhile, and halts all
    /// writes when four are full. Where that many come, it merges tables by itself.
    const fn bears(&self, size: u64) -> bool {
        self.per_second.saturating_mul(size / MERGED_PER_SECOND) < 2 * MEMTABLE_BYTES
    }
}

/// What the thread is told.
pub(crate) enum Order {
    /// Merges now, and says whether there was room for that.
    Merge(oneshot::Sender<bool>),
    Stop,
}

/// See the module.
pub(crate) struct Reclaimer {
    pub(crate) space: Arc<Space>,
    pub(crate) keyspaces: [Keyspace; 4],
    pub(crate) state: mpsc::UnboundedSender<Job>,
}

impl Reclaimer {
    pub(crate) fn run(self, orders: &Receiver<Order>) {
        let space = &self.space;
        let (mut last, mut is_whole) = (Instant::now(), true);
        let mut pace = Pace::default();
        loop {
            let asked = match orders.recv_timeout(LOOK) {
                Ok(Order::Merge(reply)) => Some(reply),
                Err(RecvTimeoutError::Timeout) => None,
                Ok(Order::Stop) | Err(RecvTimeoutError::Disconnected) => return,
            };
            space.measure(&self.keyspaces);
            let (garbage, compacted) =
                (space.garbage.load(Ordering::Relaxed), space.compacted.load(Ordering::Relaxed));
            pace.see(garbage, space.size());
            let is_worth = if space.is_short() {
                garbage >= if last.elapsed() < TIMEOUT { WORTH } else { WORTH_LATER }
            } else {
                compacted >= WORTH_WITH_ROOM.max(space.size() / 3) && pace.bears(space.size())
            };
            if asked.is_none() && (!is_worth || !is_whole && last.elapsed() < RETRY) {
                continue;
            }
            tracing::info!(bytes = garbage, "what was deleted is removed from the disk");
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

    /// Returns when no view shows what was deleted or replaced; `false` where the state machine has ended.
    fn release(&self) -> bool {
        let (done, released) = oneshot::channel();
        self.state.send(Job::Release(done)).is_ok() && released.blocking_recv().is_ok()
    }

    fn merge_all(&self) -> bool {
        let mut is_whole = true;
        for keyspace in &self.keyspaces {
            is_whole &= self.release()
                && self.merge(keyspace).unwrap_or_else(|error| {
                    tracing::warn!(error = %chain(&error), "the store could not give back what was deleted");
                    false
                });
        }
        self.release();
        self.space.measure(&self.keyspaces);
        is_whole
    }

    /// Writes a table without what is superseded, where there is room for both; says whether there was.
    fn merge(&self, keyspace: &Keyspace) -> fjall::Result<bool> {
        // Deletions are still in memory.
        keyspace.rotate_memtable()?;
        let begun = Instant::now();
        while keyspace.tree.sealed_memtable_count() > 0 {
            if self.state.is_closed() || begun.elapsed() > FLUSH {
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
    fn a_large_store_is_merged_when_it_is_quiet() {
        let (mut pace, large) = (Pace::default(), 700 << 20);
        pace.see(0, large);
        pace.see(10 << 20, large);
        assert!(!pace.bears(large) && pace.bears(32 << 20));
        (0..15).for_each(|_| pace.see(10 << 20, large));
        assert!(pace.bears(large));
    }
}
