//! Tells which files share their free space.
//!
//! `st_dev` cannot, because every Btrfs subvolume and every ZFS dataset has its own.

use nix::fcntl::OFlag;
use orlop_container::mount_table::{self, MountInfo};
use std::collections::HashSet;
use std::ffi::OsString;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// What the mounts that share their free space have in common.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Pool {
    Superblock(String),
    Zfs(OsString),
}

impl Pool {
    fn of(mount: &MountInfo) -> Self {
        match mount.source.iter().next() {
            Some(pool) if mount.fs_type == "zfs" => Self::Zfs(pool.to_owned()),
            _ => Self::Superblock(mount.device.clone()),
        }
    }
}

/// A file system, with the mounts that it had when it was looked up.
#[derive(Clone)]
pub(super) struct Filesystem {
    pub(super) pool: Pool,
    mounts: HashSet<u64>,
}

impl Filesystem {
    pub(super) fn of(path: &Path) -> Option<Self> {
        let id = mount_of(path)?;
        let table = mount_table::of_process("thread-self").ok()?;
        let pool = Pool::of(table.iter().find(|mount| mount.id == id)?);

        let mounts = table.iter().filter(|mount| Pool::of(mount) == pool).map(|mount| mount.id).collect();
        Some(Self { pool, mounts })
    }

    pub(super) fn holds(&self, path: &Path) -> bool {
        mount_of(path).is_some_and(|id| self.mounts.contains(&id))
    }

    /// Returns the IDs of this file system's mounts in the namespace of a process.
    pub(super) fn mounts_in(&self, pid: &str) -> HashSet<u64> {
        let table = mount_table::of_process(pid).unwrap_or_default();
        table.iter().filter(|mount| Pool::of(mount) == self.pool).map(|mount| mount.id).collect()
    }

    /// Opens the mounts of this file system that a process has and the node does not.
    pub(super) fn open_own_mounts_of(&self, pid: &str) -> Vec<File> {
        let table = mount_table::of_process(pid).unwrap_or_default();
        let own =
            table.iter().filter(|mount| Pool::of(mount) == self.pool && !self.mounts.contains(&mount.id));

        own.filter_map(|mount| {
            let point = Path::new(&mount.point).strip_prefix("/").ok()?;
            let (file, id) = open(&Path::new("/proc").join(pid).join("root").join(point))?;
            (id == mount.id).then_some(file)
        })
        .collect()
    }
}

/// Returns a handle of a path, and the ID of its mount.
fn open(path: &Path) -> Option<(File, u64)> {
    let file = File::options().read(true).custom_flags(OFlag::O_PATH.bits()).open(path).ok()?;
    let id = mount_table::id_of_descriptor("self", file.as_raw_fd())?;
    Some((file, id))
}

fn mount_of(path: &Path) -> Option<u64> {
    open(path).map(|(_, id)| id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(device: &str, fs_type: &str, source: &str) -> Pool {
        Pool::of(&MountInfo {
            id: 1,
            device: device.into(),
            root: "/".into(),
            point: "/".into(),
            is_shared: false,
            fs_type: fs_type.into(),
            source: source.into(),
        })
    }

    #[test]
    fn the_datasets_of_a_zfs_pool_are_one_file_system() {
        assert_eq!(pool("0:40", "zfs", "tank"), pool("0:41", "zfs", "tank/volumes/a"));
        assert_ne!(pool("0:40", "zfs", "tank/a"), pool("0:41", "zfs", "other/a"));
        assert_ne!(pool("0:40", "tmpfs", "tmpfs"), pool("0:41", "tmpfs", "tmpfs"));
    }
}
