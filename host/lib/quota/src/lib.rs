//! Size limits of directories: project quotas on ext4 and XFS, and quota groups on Btrfs.
//!
//! The administrator enables quotas on a file system. Without them, a directory is an ordinary one. All state is in the
//! file system, and all functions block.

mod btrfs;
mod project;
mod reflink;

pub use reflink::reflink;

use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::path::Path;

/// Creates a directory that holds at most `limit` bytes, if its file system can enforce that.
///
/// # Errors
/// If the directory exists or cannot be created, or if quotas are enabled and the limit cannot be set.
pub fn create_dir(path: &Path, limit: Option<NonZeroU64>) -> io::Result<()> {
    let (Some(parent), Some(name), Some(_)) = (path.parent(), path.file_name(), limit) else {
        return fs::create_dir(path);
    };
    let parent = File::open(parent)?;
    if !btrfs::contains(&parent)? {
        fs::create_dir(path)?;
        return project::assign(&File::open(path)?, limit);
    }
    btrfs::create_subvolume(&parent, name)?;
    if set_limit(path, limit)? {
        return Ok(());
    }
    // Snapshots of the parent would omit a subvolume, for no benefit.
    fs::remove_dir(path).and_then(|()| fs::create_dir(path))
}

/// Changes or removes the limit of a directory. Returns `false` if it was created without one, or limits are not enforced.
///
/// # Errors
/// If the directory cannot be opened, or the file system rejects the limit.
pub fn set_limit(path: &Path, limit: Option<NonZeroU64>) -> io::Result<bool> {
    let directory = File::open(path)?;
    if btrfs::contains(&directory)? {
        btrfs::set_limit(&directory, limit)
    } else {
        project::set_limit(&directory, limit)
    }
}
