//! How much room the disk has for the store, and what may be written with little of it.
//!
//! The engine writes more than it is given: it merges tables, and the old ones go only when the new
//! ones are whole. A merge that finds the disk full is the end of all writes until a restart. So
//! ordinary writes end while there is room for what the engine may do next, and for deletions.

use crate::state::disk::{L0_TABLES, MEMTABLE_BYTES, TABLE_BYTES};
use fjall::{AbstractTree, Keyspace};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The most that the engine merges at once: all tables of the first level and those above it.
const LARGEST_MERGE: u64 = L0_TABLES as u64 * (MEMTABLE_BYTES + TABLE_BYTES);

/// What may be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Room {
    /// Everything.
    Enough,
    /// Deletions and urgent writes.
    Little,
    /// Nothing.
    None,
}

/// The room of one store.
pub(crate) struct Space {
    directory: PathBuf,
    /// What ordinary writes leave free beside the room for merges; 0 for no limit at all.
    reserve: u64,
    /// Bytes that the next merge may need.
    merge: AtomicU64,
    /// Bytes that were superseded or deleted since room was last made.
    pub(crate) garbage: AtomicU64,
    /// Those of them that compactions have removed.
    pub(crate) compacted: AtomicU64,
    /// Bytes that the tables may take; 0 for any number.
    quota: u64,
    /// Bytes that they take.
    size: AtomicU64,
    /// Whether another member has said that it lacks room. Only the leader asks.
    pub(crate) others_lack: AtomicBool,
}

impl Space {
    pub(crate) fn new(directory: &Path, reserve: u64, quota: u64) -> Self {
        let (merge, garbage, compacted, size, others_lack) = Default::default();
        Self { directory: directory.to_owned(), reserve, merge, garbage, compacted, quota, size, others_lack }
    }

    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Relaxed)
    }

    fn is_over_quota(&self) -> bool {
        (1..self.size()).contains(&self.quota)
    }

    /// Whether a table can be written anew beside itself.
    pub(crate) fn fits_twice(&self, keyspace: &Keyspace) -> bool {
        self.free().is_none_or(|free| keyspace.disk_space() + self.reserve / 4 <= free)
    }

    /// Space that the file system has left for us, in bytes; `None` where it does not say.
    fn free(&self) -> Option<u64> {
        let stat = nix::sys::statvfs::statvfs(&self.directory).ok()?;
        Some(stat.blocks_available() * stat.fragment_size())
    }

    /// Whether there is so little space that it must be the reason for a failed write.
    pub(crate) fn is_tight(&self) -> bool {
        self.free().is_some_and(|free| free < self.reserve.max(1 << 20))
    }

    /// What ordinary writes leave free.
    fn wanted(&self) -> u64 {
        self.reserve + self.merge.load(Ordering::Relaxed)
    }

    /// The room of this member.
    pub(crate) fn room(&self) -> Room {
        let on_disk = (self.reserve > 0).then(|| self.free()).flatten();
        match on_disk.map_or(Room::Enough, |free| room(free, self.wanted(), self.reserve)) {
            Room::Enough if self.is_over_quota() => Room::Little,
            room => room,
        }
    }

    /// What the leader may propose: every member must write it.
    pub(crate) fn room_of_all(&self) -> Room {
        match self.room() {
            Room::Enough if self.others_lack.load(Ordering::Relaxed) => Room::Little,
            room => room,
        }
    }

    /// Whether as much as a snapshot of `bytes` holds can be written beside it.
    pub(crate) fn fits(&self, bytes: u64) -> bool {
        self.reserve == 0 || self.free().is_none_or(|free| free >= bytes + self.reserve / 8)
    }

    /// Whether the next writes may find little room.
    pub(crate) fn is_short(&self) -> bool {
        self.is_over_quota()
            || self.reserve > 0 && self.free().is_some_and(|free| free < self.wanted() + self.reserve / 2)
    }

    /// Takes note of how large the tables are.
    pub(crate) fn measure(&self, keyspaces: &[Keyspace]) {
        let size = |keyspace: &Keyspace| keyspace.disk_space() + keyspace.tree.active_memtable().size();
        self.size.store(keyspaces.iter().map(size).sum(), Ordering::Relaxed);
        let largest = keyspaces.iter().map(Keyspace::disk_space).max().unwrap_or(0);
        self.merge.store(largest.min(LARGEST_MERGE), Ordering::Relaxed);
    }
}

fn room(free: u64, wanted: u64, reserve: u64) -> Room {
    if free >= wanted {
        Room::Enough
    } else if free >= reserve / 8 {
        Room::Little
    } else {
        Room::None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_by_what_is_free() {
        let mib = |n: u64| n << 20;
        for (free, expected) in [
            (300, Room::Enough),
            (256, Room::Enough),
            (255, Room::Little),
            (8, Room::Little),
            (7, Room::None),
        ] {
            assert_eq!(room(mib(free), mib(64 + 192), mib(64)), expected, "{free} MiB");
        }
        assert_eq!(LARGEST_MERGE, mib(192));
    }
}
