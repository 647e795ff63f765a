//! Remembers the disks of directories, to notice when one is not mounted.
//!
//! `/etc/fstab` does not list the disks that systemd units, ZFS or scripts mount. A record has one mount point on each line,
//! including those of earlier directories, which may still have data. These functions block.

use crate::fstab;
use orlop_container::mount_table;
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
    let mut known = read(record).map_err(|error| {
        io::Error::other(format!(
            "cannot read {}; mount all disks and delete that file: {error}",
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

    if path.starts_with(directory) {
        let point = directory.ancestors().find(|above| mounted.iter().any(|point| point == above));
        // A record on the disk itself would disappear with it.
        if let Some(point) = point.filter(|point| !record.starts_with(point))
            && known.insert(point.to_owned())
            && let Err(error) = write(record, &known)
        {
            tracing::warn!(%error, path = %record.display(), "cannot record the mount point of a disk");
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
