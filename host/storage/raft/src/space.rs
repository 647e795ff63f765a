//! Tracks free disk space, and decides which writes are allowed when it is low.
//!
//! The engine writes more than it is given: it merges tables, and removes the old ones only when the new ones are
//! complete. A merge that hits a full disk stops all writes until a restart. So ordinary writes stop while there is
//! still space for the engine's next merge and for deletions.

use crate::state::disk::{L0_TABLES, MEMTABLE_BYTES, TABLE_BYTES};
use fjall::{AbstractTree, Keyspace};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The size of the engine's largest merge: all tables of the first level and above.
const LARGEST_MERGE: u64 = L0_TABLES as u64 * (MEMTABLE_BYTES + TABLE_BYTES);

/// Which writes the free space allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Headroom {
    /// All writes.
    Enough,
    /// Only deletions and urgent writes.
    Little,
    /// No writes.
    None,
}

/// The disk space accounting of one store.
pub(crate) struct Space {
    directory: PathBuf,
    /// Bytes that ordinary writes must leave free in addition to the space for merges. 0 disables the limit.
    reserve: u64,
    /// Bytes that the next merge may need.
    merge: AtomicU64,
    /// Bytes of values written since the store was opened, before compression.
    pub(crate) written: AtomicU64,
    /// Bytes superseded or deleted since space was last reclaimed.
    pub(crate) garbage: AtomicU64,
    /// The part of `garbage` that compactions have removed.
    pub(crate) compacted: AtomicU64,
    /// Maximum size of the tables in bytes, or 0 for no limit.
    quota: u64,
    /// Current size of the tables in bytes.
    size: AtomicU64,
    /// Whether another member has reported that it is out of space. Only the leader polls for this.
    pub(crate) peer_out_of_space: AtomicBool,
}

impl Space {
    pub(crate) fn new(directory: &Path, reserve: u64, quota: u64) -> Self {
        let (merge, written, garbage, compacted, size, peer_out_of_space) = Default::default();
        Self {
            directory: directory.to_owned(),
            reserve,
            merge,
            written,
            garbage,
            compacted,
            quota,
            size,
            peer_out_of_space,
        }
    }

    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Relaxed)
    }

    fn is_over_quota(&self) -> bool {
        (1..self.size()).contains(&self.quota)
    }

    /// Returns whether there is space for a second copy of a table.
    pub(crate) fn fits_twice(&self, keyspace: &Keyspace) -> bool {
        self.free().is_none_or(|free| keyspace.disk_space() + self.reserve / 4 <= free)
    }

    /// Returns the available bytes on the file system, or `None` if unknown.
    fn free(&self) -> Option<u64> {
        let stat = nix::sys::statvfs::statvfs(&self.directory).ok()?;
        Some(stat.blocks_available() * stat.fragment_size())
    }

    /// Returns whether space is so low that it must be the cause of a failed write.
    pub(crate) fn is_tight(&self) -> bool {
        self.free().is_some_and(|free| free < self.reserve.max(1 << 20))
    }

    /// Returns the bytes that ordinary writes must leave free.
    fn wanted(&self) -> u64 {
        self.reserve + self.merge.load(Ordering::Relaxed)
    }

    /// Returns which writes this member's free space allows.
    pub(crate) fn headroom(&self) -> Headroom {
        let on_disk = (self.reserve > 0).then(|| self.free()).flatten();
        match on_disk.map_or(Headroom::Enough, |free| headroom(free, self.wanted(), self.reserve)) {
            Headroom::Enough if self.is_over_quota() => Headroom::Little,
            headroom => headroom,
        }
    }

    /// Returns which writes the leader may propose, given that every member must store them.
    pub(crate) fn cluster_headroom(&self) -> Headroom {
        match self.headroom() {
            Headroom::Enough if self.peer_out_of_space.load(Ordering::Relaxed) => Headroom::Little,
            headroom => headroom,
        }
    }

    /// Returns whether there is space to install a snapshot of `bytes` next to its spool file.
    pub(crate) fn fits(&self, bytes: u64) -> bool {
        self.reserve == 0 || self.free().is_none_or(|free| free >= bytes + self.reserve / 8)
    }

    /// Returns whether space may soon run low.
    pub(crate) fn is_short(&self) -> bool {
        self.is_over_quota()
            || self.reserve > 0 && self.free().is_some_and(|free| free < self.wanted() + self.reserve / 2)
    }

    /// Records the current size of the tables.
    pub(crate) fn measure(&self, keyspaces: &[Keyspace]) {
        let size = |keyspace: &Keyspace| keyspace.disk_space() + keyspace.tree.active_memtable().size();
        self.size.store(keyspaces.iter().map(size).sum(), Ordering::Relaxed);
        let largest = keyspaces.iter().map(Keyspace::disk_space).max().unwrap_or(0);
        self.merge.store(largest.min(LARGEST_MERGE), Ordering::Relaxed);
    }
}

fn headroom(free: u64, wanted: u64, reserve: u64) -> Headroom {
    if free >= wanted {
        Headroom::Enough
    } else if free >= reserve / 8 {
        Headroom::Little
    } else {
        Headroom::None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allowed_writes_depend_on_free_space() {
        let mib = |n: u64| n << 20;
        for (free, expected) in [
            (300, Headroom::Enough),
            (256, Headroom::Enough),
            (255, Headroom::Little),
            (8, Headroom::Little),
            (7, Headroom::None),
        ] {
            assert_eq!(headroom(mib(free), mib(64 + 192), mib(64)), expected, "{free} MiB");
        }
        assert_eq!(LARGEST_MERGE, mib(192));
    }
}
