//! Keeps volumes from being created, restored or reported as removed while their disk is not mounted.
//!
//! `/etc/fstab` does not list the disks that systemd units, ZFS or scripts mount, so the node also remembers the mount point
//! of `--local-path-dir`. These functions block.

use crate::config::NodeConfig;
use crate::fstab;
use orlop_container::mount_table;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The file in the node's directory that holds the mount point.
const RECORD: &str = "local-path-disk";

/// Fails if the disk for `path` is not mounted. Otherwise, remembers the disk of `--local-path-dir`.
pub(super) fn ensure_mounted(config: &NodeConfig, path: &Path) -> io::Result<()> {
    static LOCK: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    fstab::ensure_mounted(path)?;

    let _guard = LOCK.lock();
    let record = config.root_dir.join(RECORD);
    let known = read(&record).map_err(|error| {
        io::Error::other(format!(
            "cannot read {}; mount the volumes' disk and delete that file: {error}",
            record.display()
        ))
    })?;
    let mounted = mount_table::below(Path::new("/"))?;
    if let Some(point) = known.as_ref().filter(|point| path.starts_with(point) && !mounted.contains(point)) {
        return Err(io::Error::other(format!(
            "the disk at {} is not mounted; mount it, or delete {} if it is no longer used",
            point.display(),
            record.display()
        )));
    }

    if path.starts_with(&config.local_path_dir) {
        let point =
            config.local_path_dir.ancestors().find(|above| mounted.iter().any(|point| point == above));
        // A record on the disk itself would disappear with it.
        if let Some(point) = point.filter(|point| !config.root_dir.starts_with(point))
            && known.as_deref() != Some(point)
            && let Err(error) =
                orlop_durable::write(&record, point.as_os_str().as_bytes(), orlop_durable::PRIVATE)
        {
            tracing::warn!(%error, path = %record.display(), "cannot record the disk of local-path volumes");
        }
    }
    Ok(())
}

fn read(record: &Path) -> io::Result<Option<PathBuf>> {
    match fs::read(record) {
        Ok(bytes) if bytes.starts_with(b"/") => Ok(Some(OsString::from_vec(bytes).into())),
        Ok(_) => Err(io::ErrorKind::InvalidData.into()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
