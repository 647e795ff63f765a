//! Remembers the disks of directories, to notice when one is not mounted.
//!
//! `/etc/fstab` does not list the disks that systemd units, ZFS or scripts mount. A record has one mount point on each line,
//! including those of earlier directories, which may still have data. These functions block.

mod data_disk;

pub use data_disk::{DataDisk, DataDiskError};

use crate::fstab;
use orlop_container::mount_table::{self, MountInfo};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Checks that the disk of `directory` is mounted, and remembers it in the file `record`.
///
/// # Errors
/// If it is not mounted, or the record is damaged.
pub fn ensure_mounted(directory: &Path, record: &Path) -> io::Result<()> {
    // This makes an automounter mount it.
    let _ = fs::read_dir(directory);
    fstab::ensure_mounted(directory)?;

    let directory = fstab::resolve(&std::path::absolute(directory)?);
    ensure_mounted_in(&directory, &directory, record)
}

/// Fails if the disk for `path` is not mounted. Otherwise, remembers the disk of `directory` if `path` is in it. Both must be
/// free of symlinks.
pub(crate) fn ensure_mounted_in(directory: &Path, path: &Path, record: &Path) -> io::Result<()> {
    static LOCK: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    fstab::ensure_mounted(path)?;

    let _guard = LOCK.lock();
    let mounts = mount_table::of_process("thread-self")?;
    let mut known = ensure_known_are_mounted(path, record, &mounts)?;

    if path.starts_with(directory)
        && let Some(disk) = separate_disk(directory, record, &mounts)
        && known.insert(disk.point.clone())
        && let Err(error) = write(record, &known)
    {
        tracing::warn!(%error, path = %record.display(), "cannot record the mount point of a disk");
    }
    Ok(())
}

/// Fails if `path` is below a mount point in `record` that is not mounted. Otherwise, returns the record's mount points.
fn ensure_known_are_mounted(
    path: &Path,
    record: &Path,
    mounts: &[MountInfo],
) -> io::Result<BTreeSet<PathBuf>> {
    let known = read(record).map_err(|error| {
        io::Error::other(format!(
            "cannot read {}; mount all disks and delete that file: {error}",
            record.display()
        ))
    })?;

    let is_mounted = |point: &PathBuf| mounts.iter().any(|mount| mount.point == *point);
    if let Some(point) = known.iter().find(|point| path.starts_with(point) && !is_mounted(point)) {
        return Err(io::Error::other(format!(
            "the disk at {} is not mounted; mount it, or remove it from {} if it is no longer used",
            point.display(),
            record.display()
        )));
    }
    Ok(known)
}

/// Returns the mount that holds `directory`, unless `record` is on it too, and so would disappear with it.
fn separate_disk<'a>(directory: &Path, record: &Path, mounts: &'a [MountInfo]) -> Option<&'a MountInfo> {
    let mut above: Vec<_> = mounts.iter().filter(|mount| directory.starts_with(&mount.point)).collect();
    above.sort_by_key(|mount| mount.point.components().count());

    // A directory that is bind-mounted on itself has the same files without that mount.
    let location = |mount: &'a MountInfo| {
        Some((&mount.device, mount.root.join(directory.strip_prefix(&mount.point).ok()?)))
    };
    let visible = location(above.last()?);
    let disk = above.into_iter().find(|mount| location(mount) == visible)?;

    (!record.starts_with(&disk.point)).then_some(disk)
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
    orlop_durable::write(record, lines, orlop_durable::PUBLIC)
}
