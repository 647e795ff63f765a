//! Names a directory independently of where its file system is mounted, so that a hidden one can be found.

use orlop_container::mount_table::{self, MountInfo};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::{fmt, io};

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Location {
    /// The file system's device or server.
    source: String,
    /// The path from the root of that file system.
    path: String,
}

impl Location {
    /// Returns the location of the directory that `mount` shows.
    pub(super) fn of_mount(mount: &MountInfo) -> Self {
        Self { source: mount.source.display().to_string(), path: mount.root.display().to_string() }
    }

    pub(super) fn of(directory: &File) -> io::Result<Self> {
        let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", directory.as_raw_fd()))?;
        let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok());
        let mount = mount_table::of_process("thread-self")?.into_iter().find(|mount| Some(mount.id) == id);
        let mut mount = mount.ok_or_else(|| io::Error::other("its file system has been unmounted"))?;

        let path = fs::read_link(path_of(directory))?;
        mount.root.extend(path.strip_prefix(&mount.point).into_iter().flatten());
        Ok(Self::of_mount(&mount))
    }

    /// Returns the location that a directory at `path` has, or would have if it were created.
    pub(super) fn of_path(path: &Path) -> Option<Self> {
        let existing = path.ancestors().find(|above| above.symlink_metadata().is_ok())?;
        let directory = crate::volumes::subpath::open_existing(existing, Path::new("")).ok()?;
        let Self { source, path: above } = Self::of(&directory).ok()?;

        let mut full = PathBuf::from(above);
        full.extend(path.strip_prefix(existing).ok()?);
        Some(Self { source, path: full.display().to_string() })
    }

    /// The kernel marks the root of a mount in this way. The link count is no substitute, as it is always 1 on Btrfs.
    pub(super) fn is_deleted(&self) -> bool {
        self.path.ends_with("//deleted")
    }

    pub(super) fn has_same_source(&self, other: &Self) -> bool {
        self.source == other.source
    }

    pub(super) fn contains(&self, other: &Self) -> bool {
        self.has_same_source(other) && Path::new(&other.path).starts_with(&self.path)
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.path, self.source)
    }
}

/// Returns a path that leads to an open file.
pub(super) fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}
