//! The directories that a path in a volume has led to when containers started on it.
//!
//! A new directory is a planned move. One that the path has left lacks the later writes: it reappears when the disk
//! that covers it is not mounted.

use super::location::Location;
use super::record::Inode;
use serde::{Deserialize, Serialize};

/// A directory that is created again at each boot must not make the record grow forever.
const MAX_EARLIER: usize = 64;

/// One copy of a volume, or of a directory in it.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct VolumeCopy {
    pub(super) inode: Inode,
    pub(super) location: Location,
}

/// A path that leads to a copy which it has left.
pub(super) struct Returned {
    pub(super) copy: VolumeCopy,
    pub(super) latest: Location,
}

impl VolumeCopy {
    /// Without a birth time, the roots of two disks have equal inodes. A block-level clone equals its original, because
    /// only the device differs, whose name may change at a reboot. The [generation](super::generation) tells them apart.
    fn is(&self, other: &Self) -> bool {
        self.inode == other.inode && (self.inode.has_birth_time() || self.location == other.location)
    }
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct History {
    latest: Option<VolumeCopy>,
    earlier: Vec<VolumeCopy>,
}

impl History {
    pub(super) fn has_moved(&self) -> bool {
        !self.earlier.is_empty()
    }

    pub(super) fn is_latest(&self, copy: &VolumeCopy) -> bool {
        self.latest.as_ref().is_some_and(|latest| latest.is(copy))
    }

    pub(super) fn latest_location(&self) -> Option<&Location> {
        self.latest.as_ref().map(|latest| &latest.location)
    }

    /// Returns where the latest copy is, if the path has left `copy`.
    pub(super) fn later_than(&self, copy: &VolumeCopy) -> Option<&Location> {
        let has_left = self.earlier.iter().any(|earlier| earlier.is(copy));
        self.latest.as_ref().filter(|_| has_left).map(|latest| &latest.location)
    }

    pub(super) fn set_latest(&mut self, copy: VolumeCopy) {
        self.earlier.extend(self.latest.take());
        self.earlier.retain(|earlier| !earlier.is(&copy));
        self.earlier.drain(..self.earlier.len().saturating_sub(MAX_EARLIER));
        self.latest = Some(copy);
    }
}
