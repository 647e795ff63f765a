//! Creates and removes the directory of a `local-path` volume, with its size limit. These functions block.

use orlop_apimachinery::Object;
use orlop_apimachinery::local_path::LIMIT_ON;
use orlop_apimachinery::quantity::Quantity;
use orlop_container::{mount_table, tree};
use std::fs::{self, Permissions};
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Returns the size that a volume is limited to, in bytes.
pub(super) fn limit(volume: &Object) -> Option<NonZeroU64> {
    volume.label(LIMIT_ON)?;
    let size = Quantity::parse(&super::spec_of_volume(volume)?.capacity?.get("storage")?.0).ok()?;
    NonZeroU64::new(size.value().try_into().ok()?)
}

/// Creates a directory that is open to any user of a pod, inside one that users of the host cannot enter. It replaces
/// what an interrupted attempt has left.
pub(super) fn create_staging(path: &Path, limit: Option<NonZeroU64>) -> io::Result<()> {
    orlop_durable::create_dir_all(path.parent().unwrap_or(path), 0o700)?;
    remove(path)?;
    orlop_quota::create_dir(path, limit)?;
    fs::set_permissions(path, Permissions::from_mode(0o777))?;
    fs::File::open(path)?.sync_all()
}

/// Creates a volume's directory unless it exists. It gets its name only once it has its mode and its limit.
pub(super) fn ensure(path: &Path, limit: Option<NonZeroU64>) -> io::Result<()> {
    // A pod and the work queue may both get here.
    static LOCK: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _guard = LOCK.lock();
    if path.try_exists()? {
        return Ok(());
    }
    let staging = path.with_file_name(".creating");
    create_staging(&staging, limit)?;
    orlop_durable::rename(staging, path)
}

/// Removes a directory, if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    // The node mounts nothing here, so any mount is somebody else's.
    mount_table::ensure_none_below(path)?;

    // Btrfs needs room within the limit even to delete files. Any real problem fails the removal too.
    let _ = orlop_quota::set_limit(path, None);
    tree::remove(path)
}
