//! Tells a directory whose files were removed from another one at the same path.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::time::UNIX_EPOCH;

/// The inode of a directory and its birth time, or its device if the file system has no birth times. It differs between
/// a mount point and what is mounted there, and for a directory that is created again.
pub type DirectoryId = (u64, u64);

/// Returns the identity of the directory with this metadata.
#[must_use]
pub fn identify(directory: &Metadata) -> DirectoryId {
    let birth = directory.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let nanoseconds = birth.and_then(|birth| u64::try_from(birth.as_nanos()).ok());
    (directory.ino(), nanoseconds.unwrap_or(directory.dev()))
}
