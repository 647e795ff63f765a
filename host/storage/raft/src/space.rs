//! Tracks free disk space, and decides which writes are allowed when it is low.
//!
//! The engine writes more than it is given: it merges tables, and removes the old ones only when the new ones are
//! complete. A merge that hits a full disk stops all writes until a restart. So ordinary writes stop while there is
//! still space for the engine's next merge and for deletions. The [`Reserve`] counts as free space.

use crate::reserve::{Reserve, free_bytes};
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
    min_free: u64,
    reserve: Reserve,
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
    /// Whether so many members are out of space that the others are no quorum. Only the leader polls for this.
    pub(crate) quorum_out_of_space: AtomicBool,
}

impl Space {
    pub(crate) fn new(directory: &Path, min_free: u64, quota: u64) -> Self {
        let (merge, written, garbage, compacted, size, quorum_out_of_space) = Default::default();
        Self {
            directory: directory.to_owned(),
            min_free,
            reserve: Reserve::new(directory),
            merge,
            written,
            garbage,
            compacted,
            quota,
            size,
            quorum_out_of_space,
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
        self.make_room(keyspace.disk_space() + self.min_free / 4)
    }

    /// Returns whether `bytes` are free, after taking what is missing from the reserve if that is sufficient.
    fn make_room(&self, bytes: u64) -> bool {
        let missing = || self.free().map_or(0, |free| bytes.saturating_sub(free));
        if missing() <= self.reserve.bytes() {
            self.reserve.release(missing());
        }
        missing() == 0
    }

    /// Grows the reserve to well above what ordinary writes need, but not if the disk would then be short of space.
    pub(crate) fn refill_reserve(&self) {
        let (held, target) = (self.reserve.bytes(), self.wanted() + 2 * self.min_free);
        let spare = self.free().map_or(0, |free| free.saturating_sub(target - self.min_free));

        if held < target
            && spare > 0
            && let Err(error) = self.reserve.grow_to(target.min(held + spare))
        {
            tracing::debug!(%error, "cannot reserve disk space for the store");
        }
    }

    fn free(&self) -> Option<u64> {
        free_bytes(&self.directory)
    }

    /// Returns the free bytes together with the reserve.
    fn usable(&self) -> Option<u64> {
        Some(self.free()? + self.reserve.bytes())
    }

    /// Returns whether space is so low that it must be the cause of a failed write.
    pub(crate) fn is_tight(&self) -> bool {
        self.free().is_some_and(|free| free < self.min_free.max(1 << 20))
    }

    /// Returns whether space would still be tight with the whole reserve.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.usable().is_some_and(|usable| usable < self.min_free.max(1 << 20))
    }

    /// Returns the bytes that ordinary writes must leave free.
    fn wanted(&self) -> u64 {
        self.min_free + self.merge.load(Ordering::Relaxed)
    }

    /// Returns which writes this member's free space allows.
    pub(crate) fn headroom(&self) -> Headroom {
        match self.headroom_on_disk() {
            Headroom::Enough if self.is_over_quota() => Headroom::Little,
            headroom => headroom,
        }
    }

    fn headroom_on_disk(&self) -> Headroom {
        let free = (self.min_free > 0).then(|| self.free()).flatten();
        let Some(free) = free.filter(|free| *free < self.wanted()) else { return Headroom::Enough };

        // The engine writes in the background, so its next steps need space that is really free.
        let working = self.merge.load(Ordering::Relaxed) + self.min_free / 4;
        if free < working {
            self.reserve.release(working + self.min_free / 8 - free);
        }

        headroom(self.free().unwrap_or(free), self.reserve.bytes(), self.wanted(), self.min_free)
    }

    /// Returns which writes the leader may propose, given that a quorum must store them.
    pub(crate) fn cluster_headroom(&self) -> Headroom {
        match self.headroom() {
            Headroom::Enough if self.quorum_out_of_space.load(Ordering::Relaxed) => Headroom::Little,
            headroom => headroom,
        }
    }

    /// Returns whether there is space to write `bytes`, such as a snapshot next to its spool file.
    pub(crate) fn fits(&self, bytes: u64) -> bool {
        self.min_free == 0 || self.make_room(bytes + self.min_free / 8)
    }

    /// Returns whether space may soon run low.
    pub(crate) fn is_short(&self) -> bool {
        self.is_over_quota()
            || self.min_free > 0 && self.free().is_some_and(|free| free < self.wanted() + self.min_free / 2)
    }

    /// Records the current size of the tables.
    pub(crate) fn measure(&self, keyspaces: &[Keyspace]) {
        let size = |keyspace: &Keyspace| keyspace.disk_space() + keyspace.tree.active_memtable().size();
        self.size.store(keyspaces.iter().map(size).sum(), Ordering::Relaxed);
        let largest = keyspaces.iter().map(Keyspace::disk_space).max().unwrap_or(0);
        self.merge.store(largest.min(LARGEST_MERGE), Ordering::Relaxed);
    }
}

fn headroom(free: u64, reserved: u64, wanted: u64, min_free: u64) -> Headroom {
    if free < min_free / 8 {
        Headroom::None
    } else if free + reserved < wanted {
        Headroom::Little
    } else {
        Headroom::Enough
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allowed_writes_depend_on_free_space() {
        let mib = |n: u64| n << 20;
        for (free, reserved, expected) in [
            (300, 0, Headroom::Enough),
            (256, 0, Headroom::Enough),
            (255, 0, Headroom::Little),
            (8, 248, Headroom::Enough),
            (8, 0, Headroom::Little),
            (7, 300, Headroom::None),
        ] {
            assert_eq!(headroom(mib(free), mib(reserved), mib(64 + 192), mib(64)), expected, "{free} MiB");
        }
        assert_eq!(LARGEST_MERGE, mib(192));
    }
}
