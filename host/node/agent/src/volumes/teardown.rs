//! Removes a pod's directory: first the mounts below it, then the files.

pub(crate) use orlop_container::mount_table::is_mount;
use orlop_container::{tree, unmount};
use std::io;
use std::path::Path;

/// Locked for writing while the mounts below a directory are replaced by copies, and for reading during each mount or
/// unmount there.
pub(super) static MOUNTS: parking_lot::RwLock<()> = parking_lot::RwLock::new(());

/// Unmounts what is mounted below `dir` and removes it. If `dir` is a symlink, only that is removed. Idempotent.
pub(crate) fn remove_tree(dir: &Path) -> io::Result<()> {
    let stable = MOUNTS.read();
    unmount::detach_all(dir)?;
    drop(stable);

    tree::remove(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_directory_is_not_an_error() {
        remove_tree(Path::new("/nonexistent/orlop")).unwrap();
        assert!(!is_mount(Path::new("/nonexistent/orlop")).unwrap());
    }
}
