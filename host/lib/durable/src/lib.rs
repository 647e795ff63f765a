//! Replaces files so that a power cut leaves either the old or the new contents.
//!
//! A rename alone is not enough: the kernel may write the directory entry before the file's data, which leaves an
//! empty file. Each function here syncs the data, renames, and syncs the directory, in that order. The crate has no
//! dependencies, because the shim uses it too.
#![forbid(unsafe_code)]

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// Mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;
/// Mode of a file that everybody may read.
pub const PUBLIC: u32 = 0o644;

/// Replaces or creates the file `path`. The contents are on disk when this returns. A file that already has them needs no
/// free space.
///
/// # Errors
/// If the file cannot be written; `path` then has its old contents.
pub fn write(path: impl AsRef<Path>, contents: impl AsRef<[u8]>, mode: u32) -> io::Result<()> {
    let (path, contents) = (path.as_ref(), contents.as_ref());
    let replace = || {
        let mut file = StagedFile::create(path, mode)?;
        file.write_all(contents)?;
        file.commit()
    };

    match replace() {
        Err(error)
            if error.kind() == io::ErrorKind::StorageFull
                && fs::read(path).is_ok_and(|old| old == contents) =>
        {
            File::open(path)?.sync_all().and_then(|()| sync_parent(path))
        }
        replaced => replaced,
    }
}

/// Replaces the file `path` atomically for running readers, without waiting for the disk.
///
/// Use it only for files that are not read after a reboot, or whose reader detects damage and rebuilds them.
///
/// # Errors
/// As [`write`].
pub fn write_unsynced(path: impl AsRef<Path>, contents: impl AsRef<[u8]>, mode: u32) -> io::Result<()> {
    let mut file = StagedFile::create(path, mode)?;
    file.write_all(contents.as_ref())?;
    file.publish()
}

/// Renames a file or directory. The new name is on disk when this returns.
///
/// A file's data is synced first. For a directory only its entries are: the caller syncs the files inside it.
///
/// # Errors
/// If the rename or a sync fails.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    let (from, to) = (from.as_ref(), to.as_ref());
    let kind = fs::symlink_metadata(from)?.file_type();
    if kind.is_file() || kind.is_dir() {
        File::open(from)?.sync_all()?;
    }
    fs::rename(from, to)?;
    sync_parent(to)?;
    if parent(from) == parent(to) { Ok(()) } else { sync_parent(from) }
}

/// Creates a directory and its missing parents. Their entries are on disk when this returns.
///
/// # Errors
/// If a directory cannot be created or synced.
pub fn create_dir_all(path: impl AsRef<Path>, mode: u32) -> io::Result<()> {
    let path = path.as_ref();
    let missing: Vec<&Path> =
        path.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).collect();
    DirBuilder::new().recursive(true).mode(mode).create(path)?;
    missing.into_iter().try_for_each(sync_parent)
}

/// Writes the directory entry of `path` to disk, after it was created or removed.
///
/// # Errors
/// If the directory cannot be opened or synced.
pub fn sync_parent(path: impl AsRef<Path>) -> io::Result<()> {
    File::open(parent(path.as_ref()))?.sync_all()
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// A file that is written beside its destination and replaces it on [`commit`](Self::commit).
///
/// Its name is `.NAME.PID-N.new`, so concurrent writers do not share it. Dropping it removes it.
pub struct StagedFile {
    file: File,
    staged: PathBuf,
    destination: PathBuf,
    is_published: bool,
}

impl StagedFile {
    /// Creates the staged file for `destination`, with `mode` less the umask.
    ///
    /// # Errors
    /// If `destination` has no file name, or its directory is missing or not writable.
    pub fn create(destination: impl AsRef<Path>, mode: u32) -> io::Result<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let destination = destination.as_ref().to_owned();
        let name = destination.file_name().ok_or(io::ErrorKind::InvalidFilename)?.to_string_lossy();
        // Leaves space for the suffix within NAME_MAX.
        let name = &name[..name.floor_char_boundary(200)];
        loop {
            let number = NEXT.fetch_add(1, Ordering::Relaxed);
            let staged = destination.with_file_name(format!(".{name}.{}-{number}.new", std::process::id()));
            match OpenOptions::new().read(true).write(true).create_new(true).mode(mode).open(&staged) {
                Ok(file) => return Ok(Self { file, staged, destination, is_published: false }),
                // Left by a process that had the same ID before a reboot.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Where the contents are until the commit, for example to verify them.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.staged
    }

    /// The open file.
    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Syncs the contents, replaces the destination and syncs its directory.
    ///
    /// # Errors
    /// If one of the steps fails.
    pub fn commit(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        self.publish()?;
        sync_parent(&self.destination)
    }

    fn publish(&mut self) -> io::Result<()> {
        fs::rename(&self.staged, &self.destination)?;
        self.is_published = true;
        Ok(())
    }
}

impl Write for StagedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        if !self.is_published {
            let _ = fs::remove_file(&self.staged);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn write_replaces_contents_and_mode_and_leaves_no_other_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x".repeat(255));
        write(&path, "old", PUBLIC).unwrap();
        write(&path, "new", PRIVATE).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, PRIVATE);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn an_abandoned_or_failed_write_keeps_the_old_contents() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        write(&path, "old", PUBLIC).unwrap();
        StagedFile::create(&path, PUBLIC).unwrap().write_all(b"half").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");

        create_dir_all(dir.path().join("a/b"), 0o700).unwrap();
        assert!(write(dir.path().join("a"), "a file over a directory", PUBLIC).is_err());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }

    #[test]
    fn concurrent_writers_do_not_mix_their_contents() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        let mut first = StagedFile::create(&path, PUBLIC).unwrap();
        let mut second = StagedFile::create(&path, PUBLIC).unwrap();
        first.write_all(b"the first, longer one").unwrap();
        second.write_all(b"second").unwrap();
        first.commit().unwrap();
        second.commit().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "second");
    }

    #[test]
    fn rename_moves_directories_and_dangling_links() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        create_dir_all(at("from/inner"), 0o700).unwrap();
        std::os::unix::fs::symlink("nowhere", at("from/inner/link")).unwrap();
        rename(at("from/inner"), at("to")).unwrap();
        rename(at("to/link"), at("link")).unwrap();
        assert_eq!(fs::read_link(at("link")).unwrap(), Path::new("nowhere"));
    }
}
