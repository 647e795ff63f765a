//! tmpfs and hugetlbfs mounts, which keep secrets off the disk and back an `emptyDir` in memory.

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Returns the size of a tmpfs in bytes: the smallest positive bound, or 0 for the kernel's default.
pub(super) fn size(bounds: impl IntoIterator<Item = Option<i64>>) -> i64 {
    bounds.into_iter().flatten().filter(|bytes| *bytes > 0).min().unwrap_or(0)
}

/// Returns whether a separate file system is mounted at a directory.
pub(super) fn is_mounted(directory: &Path) -> io::Result<bool> {
    let Some(parent) = directory.parent() else { return Ok(true) };
    match fs::metadata(directory) {
        Ok(own) => Ok(own.dev() != fs::metadata(parent)?.dev()),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(e) => Err(e),
    }
}

/// Mounts a tmpfs of at most `size` bytes (0 means half of the host's memory). It is never swapped out if the kernel
/// supports `noswap`. Idempotent.
pub(crate) fn mount_at(directory: &Path, size: i64) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    if is_mounted(directory)? {
        return Ok(());
    }
    let _stable = super::teardown::MOUNTS.read();
    let options = if size > 0 { format!("mode=1777,size={size}") } else { "mode=1777".to_owned() };
    let once =
        |options: &str| mount(Some("tmpfs"), directory, Some("tmpfs"), MsFlags::empty(), Some(options));
    match once(&format!("{options},noswap")) {
        // Kernels before 6.4.
        Err(Errno::EINVAL) => once(&options)?,
        other => other?,
    }
    Ok(())
}

/// Mounts a hugetlbfs. Idempotent.
pub(super) fn mount_huge_pages(directory: &Path, page_size: i64) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    if !is_mounted(directory)? {
        let _stable = super::teardown::MOUNTS.read();
        let options = format!("mode=0777,pagesize={page_size}");
        mount(Some("nodev"), directory, Some("hugetlbfs"), MsFlags::empty(), Some(&*options))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_bound_applies() {
        assert_eq!(size([Some(100), None, Some(50)]), 50);
        assert_eq!(size([Some(100), Some(0), Some(-1)]), 100);
        assert_eq!(size([None, Some(0)]), 0);
    }
}
