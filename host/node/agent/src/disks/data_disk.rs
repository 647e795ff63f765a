//! What the host remembers of a data directory that has its own disk: where it is mounted, and how often the node has
//! started from it.
//!
//! The data directory has the same counter. A block-level clone has the UUID and the birth times of its original, so only a
//! counter that is behind the host's shows that the node has continued on another copy.
//!
//! Invariant: the directory's counter is written first, so that a crash or a full disk never leaves it behind.

use super::{ensure_known_are_mounted, separate_disk};
use crate::fstab;
use orlop_container::mount_table;
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The host's records, with a directory for each data directory.
const RECORDS: &str = "/var/lib/orlop-disks";
const MOUNT_POINTS: &str = "mount-points";
const STARTS: &str = "starts";

/// Why a data directory must not be used. The operator has to act.
#[derive(Debug, thiserror::Error)]
pub enum DataDiskError {
    /// The node has since run on another copy of the directory.
    #[error(
        "{data} is an outdated copy: it has seen {own} of this node's {latest} starts. Mount the disk on which the node \
         last ran, and detach any clone with the same UUID. To continue with this copy, and lose what was written since, \
         run `echo {latest} >{data}/{STARTS}`"
    )]
    Outdated {
        /// The data directory.
        data: PathBuf,
        /// Its counter.
        own: u64,
        /// The host's counter.
        latest: u64,
    },
    /// A counter is unreadable.
    #[error("cannot read {path}; mount the disk on which the node last ran, and repair or delete that file")]
    Counter {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// The disk of a data directory.
pub struct DataDisk {
    data: PathBuf,
    /// The host's directory for it.
    record: PathBuf,
}

impl DataDisk {
    /// The directory need not exist.
    ///
    /// # Errors
    /// If its path cannot be made absolute.
    pub fn of(data: &Path) -> io::Result<Self> {
        Self::with_records(data, Path::new(RECORDS))
    }

    fn with_records(data: &Path, records: &Path) -> io::Result<Self> {
        let data = fstab::resolve(&std::path::absolute(data)?);
        let digest = Sha256::digest(data.as_os_str().as_encoded_bytes());
        let record = fstab::resolve(records).join(hex::encode(digest.get(..6).unwrap_or_default()));
        Ok(Self { data, record })
    }

    /// Checks that the disk on which the node has run is mounted. Changes nothing.
    ///
    /// # Errors
    /// If it is not mounted, or the record is damaged.
    pub fn ensure_mounted(&self) -> io::Result<()> {
        let mounts = mount_table::of_process("thread-self")?;
        ensure_known_are_mounted(&self.data, &self.record.join(MOUNT_POINTS), &mounts).map(drop)
    }

    /// Checks that a directory in which a node has run has seen its last start. Changes nothing.
    ///
    /// # Errors
    /// [`DataDiskError`]
    pub fn ensure_latest(&self) -> Result<(), DataDiskError> {
        // The host's first, because a node may be starting.
        let latest = read_counter(&self.record)?;
        if latest == 0 {
            return Ok(());
        }

        let own = read_counter(&self.data)?;
        if own < latest {
            return Err(DataDiskError::Outdated { data: self.data.clone(), own, latest });
        }
        Ok(())
    }

    /// Counts a start, and remembers the disk. Does nothing for a directory that has never had its own disk.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn record_start(&self) -> io::Result<()> {
        let mounts = mount_table::of_process("thread-self")?;
        // Data in memory does not come back when its mount does.
        let disk = separate_disk(&self.data, &self.record, &mounts).filter(|disk| disk.fs_type != "tmpfs");
        if disk.is_none() && !self.record.exists() {
            return Ok(());
        }

        let counters = [&self.data, &self.record];
        let last = counters.iter().filter_map(|directory| read_counter(directory).ok()).max();
        let starts = format!("{}\n", last.unwrap_or_default().saturating_add(1));

        orlop_durable::create_dir_all(&self.record, 0o755)?;
        for directory in counters {
            orlop_durable::write(directory.join(STARTS), &starts, orlop_durable::PUBLIC)?;
        }

        // The latest data is here, so the mount points of earlier disks no longer matter.
        let points = disk.map(|disk| disk.point.clone()).into_iter().collect();
        super::write(&self.record.join(MOUNT_POINTS), &points)
    }
}

/// Returns 0 if the directory has no counter.
fn read_counter(directory: &Path) -> Result<u64, DataDiskError> {
    let path = directory.join(STARTS);
    let counter = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        text => text.and_then(|text| text.trim().parse().map_err(io::Error::other)),
    };
    counter.map_err(|source| DataDiskError::Counter { path, source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::mount::{MsFlags, mount, umount};

    struct Host {
        dir: tempfile::TempDir,
        disk: DataDisk,
    }

    impl Host {
        fn new() -> Self {
            // `/tmp` may be in memory.
            let dir = tempfile::tempdir_in("/var/tmp").unwrap();
            let disk = DataDisk::with_records(&dir.path().join("data"), &dir.path().join("records")).unwrap();
            fs::create_dir(&disk.data).unwrap();
            Self { dir, disk }
        }

        /// Mounts the directory `name` as the data disk.
        fn mount(&self, name: &str) {
            let _ = umount(&self.disk.data);
            let source = self.dir.path().join(name);
            fs::create_dir_all(&source).unwrap();
            mount(Some(&source), &self.disk.data, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
        }

        fn start(&self) -> Result<(), DataDiskError> {
            self.disk.ensure_latest().map(|()| self.disk.record_start().unwrap())
        }
    }

    impl Drop for Host {
        fn drop(&mut self) {
            let _ = umount(&self.disk.data);
        }
    }

    #[test]
    fn a_directory_without_its_own_disk_leaves_no_record() {
        let host = Host::new();
        host.start().unwrap();
        host.mount("data");
        host.start().unwrap();

        assert!(!host.disk.record.exists());
    }

    #[test]
    fn a_disk_is_required_until_the_node_has_moved_off_it() {
        let host = Host::new();
        host.mount("disk");
        host.start().unwrap();
        host.disk.ensure_mounted().unwrap();

        umount(&host.disk.data).unwrap();
        assert!(host.disk.ensure_mounted().is_err());
        assert!(matches!(host.start(), Err(DataDiskError::Outdated { own: 0, latest: 1, .. })));

        fs::copy(host.dir.path().join("disk/starts"), host.disk.data.join(STARTS)).unwrap();
        host.start().unwrap();
        host.disk.ensure_mounted().unwrap();

        host.mount("disk");
        assert!(matches!(host.start(), Err(DataDiskError::Outdated { own: 1, latest: 2, .. })));
    }

    #[test]
    fn choosing_the_original_outdates_its_clone() {
        let host = Host::new();
        host.mount("original");
        host.start().unwrap();

        host.mount("clone");
        fs::copy(host.dir.path().join("original/starts"), host.disk.data.join(STARTS)).unwrap();
        host.start().unwrap();

        host.mount("original");
        assert!(matches!(host.start(), Err(DataDiskError::Outdated { own: 1, latest: 2, .. })));
        fs::write(host.disk.data.join(STARTS), "2\n").unwrap();
        host.start().unwrap();

        host.mount("clone");
        assert!(matches!(host.start(), Err(DataDiskError::Outdated { own: 2, latest: 3, .. })));
    }
}
