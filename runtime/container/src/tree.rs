//! Removes directory trees that an image or a container has created.
//!
//! `std::fs::remove_dir_all` recurses once per level, so a deep enough tree overflows the stack and aborts the process.
//! It also deletes the files of any file system that is mounted in the tree.

use std::ffi::{CStr, CString, OsStr};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, openat, renameat};
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, unlinkat};

/// Deeper directories are moved to the top of the tree and removed from there.
const MAX_DEPTH: usize = 32;
const DIRECTORY: OFlag =
    OFlag::O_RDONLY.union(OFlag::O_DIRECTORY).union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);

/// Removes a file, or a directory with its contents, in bounded memory. Follows no link below `path`. Idempotent.
///
/// # Errors
/// The first entry that cannot be removed. A mount point is such an entry, and is not entered.
pub fn remove(path: &Path) -> io::Result<()> {
    Ok(remove_at(AT_FDCWD, path.as_os_str())?)
}

/// As [`remove`], relative to a directory.
pub(crate) fn remove_at(parent: BorrowedFd<'_>, name: &OsStr) -> nix::Result<()> {
    let name = CString::new(name.as_bytes()).map_err(|_| Errno::EINVAL)?;
    match remove_entry(parent, &name) {
        Err(Errno::ENOTEMPTY | Errno::EEXIST) => {}
        other => return ignore_not_found(other),
    }
    let emptied = openat(parent, name.as_c_str(), DIRECTORY, Mode::empty()).and_then(|top| {
        let mut removal = Removal { top: top.as_fd(), moved: 0 };
        loop {
            let before = removal.moved;
            removal.empty(top.as_fd(), 0)?;
            if removal.moved == before {
                return Ok(());
            }
        }
    });
    ignore_not_found(emptied.and_then(|()| unlinkat(parent, name.as_c_str(), UnlinkatFlags::RemoveDir)))
}

/// Removes a file or an empty directory. A mount point fails with `EBUSY`, whether or not it is empty.
fn remove_entry(parent: BorrowedFd<'_>, name: &CStr) -> nix::Result<()> {
    match unlinkat(parent, name, UnlinkatFlags::NoRemoveDir) {
        Err(Errno::EISDIR) => unlinkat(parent, name, UnlinkatFlags::RemoveDir),
        other => other,
    }
}

fn ignore_not_found(result: nix::Result<()>) -> nix::Result<()> {
    if result == Err(Errno::ENOENT) { Ok(()) } else { result }
}

struct Removal<'a> {
    top: BorrowedFd<'a>,
    /// The number of attempts to move a directory to the top, which also provides its new name.
    moved: u64,
}

impl Removal<'_> {
    fn empty(&mut self, directory: BorrowedFd<'_>, depth: usize) -> nix::Result<()> {
        for entry in Dir::openat(directory, ".", DIRECTORY, Mode::empty())?.iter() {
            let entry = entry?;
            if entry.file_name() != c"." && entry.file_name() != c".." {
                ignore_not_found(self.remove(directory, entry.file_name(), depth))?;
            }
        }
        Ok(())
    }

    fn remove(&mut self, parent: BorrowedFd<'_>, name: &CStr, depth: usize) -> nix::Result<()> {
        match remove_entry(parent, name) {
            Err(Errno::ENOTEMPTY | Errno::EEXIST) => {}
            other => return other,
        }
        if depth < MAX_DEPTH {
            self.empty(openat(parent, name, DIRECTORY, Mode::empty())?.as_fd(), depth + 1)?;
            return unlinkat(parent, name, UnlinkatFlags::RemoveDir);
        }
        loop {
            self.moved += 1;
            match renameat(parent, name, self.top, format!(".removing-{}", self.moved).as_str()) {
                Err(Errno::EEXIST | Errno::ENOTEMPTY | Errno::ENOTDIR) => {}
                other => return other,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_deep_tree_is_removed_on_a_small_stack_and_no_link_is_followed() {
        let dir = tempfile::tempdir().unwrap();
        let (top, outside) = (dir.path().join("top"), dir.path().join("outside"));
        fs::create_dir_all(top.join(".removing-1/taken")).unwrap();
        fs::create_dir_all(outside.join("kept")).unwrap();
        std::os::unix::fs::symlink(&outside, top.join("link")).unwrap();
        let mut level = openat(AT_FDCWD, &top, DIRECTORY, Mode::empty()).unwrap();
        for _ in 0..3000 {
            nix::sys::stat::mkdirat(&level, "d", Mode::S_IRWXU).unwrap();
            level = openat(&level, "d", DIRECTORY, Mode::empty()).unwrap();
        }
        drop(level);
        let doomed = top.clone();
        let thread = std::thread::Builder::new().stack_size(256 << 10).spawn(move || remove(&doomed));
        thread.unwrap().join().unwrap().unwrap();
        assert!(!top.exists() && outside.join("kept").exists());
        remove(&top).unwrap();
    }
}
