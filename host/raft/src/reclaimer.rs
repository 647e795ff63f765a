//! A thread that gives back the room of what was deleted: where room is short, where a compaction has freed much,
//! and when somebody asks. The engine merges tables only as others come, and deletions bring hardly any.

use crate::space::Space;
use crate::state::{Job, chain};
use fjall::{AbstractTree, Keyspace};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

/// How often to see whether room should be made.
const LOOK: Duration = Duration::from_secs(2);
/// Superseded bytes that are worth a merge of everything at once, and after [`PATIENCE`].
const WORTH: u64 = 4 << 20;
const WORTH_LATER: u64 = 64 << 10;
const PATIENCE: Duration = Duration::from_secs(60);
/// The same where there is room enough; they must be a third of all, too.
const WORTH_WITH_ROOM: u64 = 16 << 20;
/// Pause before a merge that found too little room is tried again: the others may have made some.
const RETRY: Duration = Duration::from_secs(10);
/// How long the engine may take to write out a memtable.
const FLUSH: Duration = Duration::from_secs(30);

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
        loop {
            let asked = match orders.recv_timeout(LOOK) {
                Ok(Order::Merge(reply)) => Some(reply),
                Err(RecvTimeoutError::Timeout) => None,
                Ok(Order::Stop) | Err(RecvTimeoutError::Disconnected) => return,
            };
            space.measure(&self.keyspaces);
            let (garbage, compacted) =
                (space.garbage.load(Ordering::Relaxed), space.compacted.load(Ordering::Relaxed));
            let is_worth = if space.is_short() {
                garbage >= if last.elapsed() < PATIENCE { WORTH } else { WORTH_LATER }
            } else {
                compacted >= WORTH_WITH_ROOM.max(space.size() / 3)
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
