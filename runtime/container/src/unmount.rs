//! Removes directories that contain mounts, without unmounting anything elsewhere. All calls block.
//!
//! Where mounts are shared, as they are under systemd, a bind mount is a peer of its source: unmounting a disk below
//! the copy also unmounts it below the source. Making the copy private first is not sufficient, because no path leads
//! to a mount that another one covers. So nested mounts are never unmounted in the node's mount namespace. Their mount
//! point is removed from within a private namespace, which makes the kernel detach them without propagation.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};

use crate::{mount_table, tree};

const DETACH: MntFlags = MntFlags::MNT_DETACH.union(MntFlags::UMOUNT_NOFOLLOW);
/// How many seconds to wait for a mount to disappear.
const TIMEOUT_SECONDS: u32 = 30;

/// Unmounts everything at or below `path`, and removes it. If `path` is a symlink, only that is removed. Idempotent.
///
/// # Errors
/// If a mount or a file cannot be removed.
pub fn remove(path: &Path) -> io::Result<()> {
    detach_all(path)?;
    tree::remove(path)
}

/// Removes a directory in which any remaining mounts are the administrator's, and unmounts nothing. A disk at
/// `directory` itself is emptied. Disks further down keep their files.
///
/// # Errors
/// The first entry that cannot be removed.
pub fn clear(directory: &Path) -> io::Result<()> {
    let Some(directory) = mount_table::resolve(directory)? else { return Ok(()) };
    let points = mount_table::below(&directory)?;
    if points.is_empty() {
        return tree::remove(&directory);
    }

    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if !points.contains(&path) && !path.ends_with("lost+found") {
            clear(&path)?;
        }
    }
    Ok(())
}

/// Unmounts everything at or below `path`, which is about to be removed. Mount points may be removed already, together
/// with the files that they cover.
///
/// # Errors
/// If a mount remains.
pub fn detach_all(path: &Path) -> io::Result<()> {
    let Some(path) = mount_table::resolve(path)? else { return Ok(()) };
    let mut points = mount_table::below(&path)?;
    if points.is_empty() {
        return Ok(());
    }

    // Sorted by components, a mount comes directly before those below it.
    points.sort();
    let mut points = points.iter().peekable();
    while let Some(outer) = points.next() {
        let nested = std::iter::from_fn(|| points.next_if(|point| point.starts_with(outer))).count();
        on_own_thread(outer, if nested == 0 { detach_single } else { detach_nested }).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot unmount {}: {error}", outer.display()))
        })?;
    }
    mount_table::ensure_none_below(&path)
}

/// Runs `detach`, which may block on an unreachable server after the mount has disappeared.
fn on_own_thread(point: &Path, detach: fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    let owned = point.to_owned();
    std::thread::Builder::new().spawn(move || sender.send(detach(&owned)))?;

    for _ in 0..TIMEOUT_SECONDS {
        if let Ok(result) = receiver.recv_timeout(Duration::from_secs(1)) {
            return result;
        }
        if mount_table::below(point)?.is_empty() {
            return Ok(());
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

fn detach_single(point: &Path) -> io::Result<()> {
    match umount2(point, DETACH) {
        // It was unmounted together with a peer.
        Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        result => Ok(result?),
    }
}

/// Removes the mount point `point`. The calling thread loses its mounts, and must exit afterwards.
fn detach_nested(point: &Path) -> io::Result<()> {
    let (parent, name) = point.parent().zip(point.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let root = Path::new("/");
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(None::<&str>, root, None::<&str>, MsFlags::MS_PRIVATE | MsFlags::MS_REC, None::<&str>)?;
    let parent = File::open(parent)?;

    // A directory cannot be removed while this namespace has a mount on it under any path, so drop all private copies.
    // Outer ones go first, which uncovers hidden ones. If a relevant mount remains, the removal fails.
    let mut copies = mount_table::below(root)?;
    copies.sort();
    for copy in copies.iter().filter(|copy| *copy != root) {
        let _ = umount2(copy, DETACH);
    }

    Ok(tree::remove_at(parent.as_fd(), name)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(at: &Path) {
        fs::create_dir_all(at).unwrap();
        mount(Some("disk"), at, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
        mount(None::<&str>, at, None::<&str>, MsFlags::MS_SHARED, None::<&str>).unwrap();
        fs::write(at.join("file"), "data").unwrap();
    }

    fn bind(source: &Path, target: &Path) {
        fs::create_dir_all(source).unwrap();
        fs::create_dir_all(target).unwrap();
        mount(Some(source), target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>).unwrap();
    }

    #[test]
    fn removing_shared_copies_leaves_the_originals_mounted() {
        // The data directory may be a bind mount, of another directory or of itself.
        for data_source in [None, Some("elsewhere"), Some("data")] {
            let host = tempfile::tempdir().unwrap();
            let at = |path: &str| host.path().join(path);
            disk(host.path());
            if let Some(source) = data_source {
                bind(&at(source), &at("data"));
            }

            disk(&at("a/before"));
            for name in ["a", "covered", "plain"] {
                bind(&at(name), &at("data/pod").join(name));
            }
            disk(&at("a/before/after"));
            disk(&at("covered"));
            fs::write(at("plain/file"), "data").unwrap();

            remove(&at("data/pod")).unwrap();
            assert!(!at("data/pod").exists());
            for kept in ["a/before", "a/before/after", "covered", "plain"] {
                assert!(at(kept).join("file").exists(), "{kept} with {data_source:?}");
            }
            remove(host.path()).unwrap();
        }
    }

    #[test]
    fn a_disk_is_not_entered_by_a_recursive_delete_and_stays_mounted_when_it_is_cleared() {
        let host = tempfile::tempdir().unwrap();
        let point = host.path().join("a/disk");
        disk(&point);

        assert!(tree::remove(host.path()).is_err() && tree::remove(&point).is_err());
        clear(host.path()).unwrap();
        assert!(point.join("file").exists());

        clear(&point).unwrap();
        assert!(mount_table::is_mount(&point).unwrap() && !point.join("file").exists());
        remove(host.path()).unwrap();
    }
}
