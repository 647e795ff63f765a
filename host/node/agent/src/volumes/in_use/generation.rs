//! A counter in an extended attribute of a volume's directory, which rises whenever pods start or stop using it.
//!
//! The node's record has the latest value. A block-level clone or a snapshot of a disk has the same inodes as its
//! original, so only this counter shows that it lacks later writes.

use super::location::path_of;
use super::record::has_persistent_inodes;
use std::fs::File;
use std::io;

/// Unprivileged containers can neither see nor change the namespace `trusted`.
pub(crate) const ATTRIBUTE: &str = "trusted.orlop.generation";

/// Returns `Ok(None)` if the directory has no counter.
///
/// # Errors
/// If its file system cannot have one. Several nodes may use a network file system, and would overwrite each other's.
pub(super) fn read(directory: &File) -> io::Result<Option<u64>> {
    if !has_persistent_inodes(directory)? {
        return Err(io::ErrorKind::Unsupported.into());
    }

    let value = xattr::get_deref(path_of(directory), ATTRIBUTE)?;
    Ok(value.and_then(|value| String::from_utf8(value).ok()?.parse().ok()))
}

/// Raises the counter above its own value and `latest`, and returns it once it is on disk.
pub(super) fn advance(directory: &File, latest: u64) -> io::Result<u64> {
    let next = read(directory)?.unwrap_or(0).max(latest).saturating_add(1);

    xattr::set_deref(path_of(directory), ATTRIBUTE, next.to_string().as_bytes())?;
    File::open(path_of(directory))?.sync_all()?;
    Ok(next)
}
