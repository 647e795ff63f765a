//! Removes a pod's directory: first the mounts below it, then the files.
//!
//! Nothing is deleted while a mount remains below the directory, because that would delete the mounted data.

use nix::mount::{MntFlags, umount2};
use orlop_container::mount_table;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Locked for writing while the mounts below a directory are replaced by copies, and for reading during each mount or
/// unmount there.
pub(super) static MOUNTS: parking_lot::RwLock<()> = parking_lot::RwLock::new(());

/// Returns whether something is mounted at `path`, without accessing the mount, because its server may be gone.
pub(crate) fn is_mount(path: &Path) -> io::Result<bool> {
    let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(true) };
    let path = match parent.canonicalize() {
        Ok(parent) => parent.join(name),
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(e) => return Err(e),
    };
    Ok(mount_table::below(&path)?.iter().any(|p| p.as_os_str().as_bytes() == path.as_os_str().as_bytes()))
}

/// Unmounts what is mounted below `dir` and removes it. If `dir` is a symlink, only that is removed. Idempotent.
pub(crate) fn remove_tree(dir: &Path) -> io::Result<()> {
    let (parent, name) = dir.parent().zip(dir.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let dir = match parent.canonicalize() {
        Ok(parent) => parent.join(name),
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(e),
    };
    let stable = MOUNTS.read();
    for point in mount_table::below(&dir)?.iter().rev() {
        // The mount is detached at once, but the call may then block on an unreachable server.
        let (point, (sender, receiver)) = (point.clone(), std::sync::mpsc::channel());
        std::thread::Builder::new()
            .spawn(move || sender.send(umount2(&point, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)))?;
        match receiver.recv_timeout(std::time::Duration::from_secs(5)).unwrap_or(Ok(())) {
            // It was unmounted together with a peer.
            Err(nix::Error::EINVAL | nix::Error::ENOENT) => {}
            result => result?,
        }
    }
    if !mount_table::below(&dir)?.is_empty() {
        return Err(io::Error::new(
            io::ErrorKind::ResourceBusy,
            "something is still mounted in the pod's directory",
        ));
    }
    drop(stable);
    orlop_container::tree::remove(&dir)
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
