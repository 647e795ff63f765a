//! The file that names the directories of one volume that containers write to.

use super::history::History;
use super::location::Location;
use nix::sys::statfs::{self, FsType};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::SystemTime;

/// The file systems on which a directory keeps its inode number when they are mounted again.
const PERSISTENT_INODES: [FsType; 5] = [
    statfs::EXT4_SUPER_MAGIC,
    statfs::BTRFS_SUPER_MAGIC,
    statfs::F2FS_SUPER_MAGIC,
    // XFS and ZFS.
    FsType(0x5846_5342),
    FsType(0x2fc1_2fc1),
];

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct VolumeRecord {
    pub(super) path: PathBuf,
    /// The boot in which the pods were running.
    pub(super) boot_id: String,
    /// By `subPath`, which is empty for the whole volume.
    pub(super) directories: BTreeMap<PathBuf, Directory>,
    /// By `subPath`, for each directory that has been mounted and those above it, any of which can be a mount point.
    #[serde(default)]
    pub(super) histories: BTreeMap<PathBuf, History>,
    /// The UIDs of the PersistentVolumes that have used the path, by name.
    #[serde(default)]
    pub(super) persistent_volumes: BTreeMap<String, String>,
    /// The latest value of the directory's [counter](super::generation), or 0 if it has never had one.
    #[serde(default)]
    pub(super) generation: u64,
}

impl orlop_record::Record for VolumeRecord {
    const FORMAT: u32 = 1;
}

/// A directory that containers have mounted.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Directory {
    pub(super) inode: Inode,
    /// Whether `inode` is still valid after a reboot.
    pub(super) is_persistent: bool,
    /// It was replaced, and `inode` alone cannot tell it from the other copy, such as a clone of its disk.
    pub(super) is_ambiguous: bool,
    pub(super) location: Location,
    /// The pods that may be running, as `NAMESPACE/NAME` by UID.
    pub(super) pods: BTreeMap<String, String>,
}

/// Identifies a directory without its device number, which may change at a reboot.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Inode {
    number: u64,
    /// Tells apart directories of different file systems, and those that reuse a number.
    created: Option<SystemTime>,
}

impl Inode {
    pub(super) fn of(metadata: &Metadata) -> Self {
        // JSON has no form for a time before 1970.
        let created = metadata.created().ok().filter(|time| *time >= SystemTime::UNIX_EPOCH);
        Self { number: metadata.ino(), created }
    }

    pub(super) fn has_birth_time(&self) -> bool {
        self.created.is_some()
    }
}

impl Directory {
    pub(super) fn new(directory: &File, location: Location) -> std::io::Result<Self> {
        Ok(Self {
            inode: Inode::of(&directory.metadata()?),
            is_persistent: has_persistent_inodes(directory)?,
            is_ambiguous: false,
            location,
            pods: BTreeMap::new(),
        })
    }

    /// Returns whether the path still leads to this directory. `pinned` is this directory, unless its bind mount is
    /// gone, and `current` is what the path leads to.
    pub(super) fn matches(&self, pinned: Option<&Metadata>, current: Option<&Metadata>) -> bool {
        match pinned {
            Some(pinned) => current.is_some_and(|current| is_same_file(pinned, current)),
            None => !self.is_ambiguous && self.resembles(current),
        }
    }

    /// Returns whether the record alone shows no difference from `current`.
    pub(super) fn resembles(&self, current: Option<&Metadata>) -> bool {
        !self.is_persistent || current.map(Inode::of) == Some(self.inode)
    }
}

pub(super) fn has_persistent_inodes(directory: &File) -> std::io::Result<bool> {
    Ok(PERSISTENT_INODES.contains(&statfs::fstatfs(directory)?.filesystem_type()))
}

pub(super) fn is_same_file(one: &Metadata, other: &Metadata) -> bool {
    one.dev() == other.dev() && one.ino() == other.ino()
}
