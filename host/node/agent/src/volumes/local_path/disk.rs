//! Keeps volumes from being created, used, copied or reported as removed while their disk is not mounted.
//!
//! `/etc/fstab` does not list the disks that systemd units, ZFS or scripts mount, so the node also remembers the mount points
//! of `--local-path-dir`, including earlier ones that may still have volumes. These functions block.

use crate::config::NodeConfig;
use crate::fstab;
use orlop_container::mount_table;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Fails if the disk for `path` is not mounted. Otherwise, remembers the disk of `--local-path-dir`.
pub(crate) fn ensure_mounted(config: &NodeConfig, path: &Path) -> io::Result<()> {
    static LOCK: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    fstab::ensure_mounted(path)?;

    let _guard = LOCK.lock();
    let record = &config.disk_record;
    let mut known = read(record).map_err(|error| {
        io::Error::other(format!(
            "cannot read {}; mount the volumes' disk and delete that file: {error}",
            record.display()
        ))
    })?;
    let mounted = mount_table::below(Path::new("/"))?;
    if let Some(point) = known.iter().find(|point| path.starts_with(point) && !mounted.contains(point)) {
        return Err(io::Error::other(format!(
            "the disk at {} is not mounted; mount it, or remove it from {} if it is no longer used",
            point.display(),
            record.display()
        )));
    }

    if path.starts_with(&config.local_path_dir) {
        let point =
            config.local_path_dir.ancestors().find(|above| mounted.iter().any(|point| point == above));
        // A record on the disk itself would disappear with it.
        if let Some(point) = point.filter(|point| !record.starts_with(point))
            && known.insert(point.to_owned())
            && let Err(error) = write(record, &known)
        {
            tracing::warn!(%error, path = %record.display(), "cannot record the disk of local-path volumes");
        }
    }
    Ok(())
}

fn read(record: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let bytes = match fs::read(record) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        bytes => bytes?,
    };

    let lines = bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let points = lines.map(|line| PathBuf::from(OsStr::from_bytes(line)));
    points
        .map(|point| if point.is_absolute() { Ok(point) } else { Err(io::ErrorKind::InvalidData.into()) })
        .collect()
}

fn write(record: &Path, points: &BTreeSet<PathBuf>) -> io::Result<()> {
    let lines: Vec<u8> =
        points.iter().flat_map(|point| [point.as_os_str().as_bytes(), b"\n"].concat()).collect();
    orlop_durable::write(record, lines, orlop_durable::PRIVATE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::{memory, teardown};

    #[test]
    fn an_earlier_disk_is_remembered_after_a_reset() {
        let root = tempfile::tempdir().unwrap();
        let mut config = NodeConfig::new("node", [192, 0, 2, 1].into(), root.path().join("node"));
        config.disk_record = root.path().join("record");
        fs::create_dir_all(&config.root_dir).unwrap();
        let [old, new] = ["old", "new"].map(|name| root.path().join(name));
        for disk in [&old, &new] {
            memory::mount_at(disk, 1 << 20).unwrap();
            config.local_path_dir = disk.clone();
            ensure_mounted(&config, disk).unwrap();
        }

        fs::remove_dir_all(&config.root_dir).unwrap();
        teardown::remove_tree(&old).unwrap();
        let results = [&old, &new].map(|disk| ensure_mounted(&config, &disk.join("pvc")).is_ok());
        teardown::remove_tree(&new).unwrap();
        assert_eq!(results, [false, true]);
    }
}
