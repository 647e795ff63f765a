//! Restores a `local` or `hostPath` volume that Orlop has not provisioned. These functions block.
//!
//! Such a directory can be a mount point, and users of the host may be able to write to it or to its parent. The files
//! are therefore extracted in a directory that only root can enter, and all paths lead through open descriptors.

use super::archive::{ArchiveError, extract};
use crate::volumes::trusted_path::Directory;
use nix::fcntl::OFlag;
use orlop_container::{mount_table, tree};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// While this exists in a mount point, the files beside it are those of an unfinished restore.
const STAGING: &str = ".orlop-restoring";
const LOST_AND_FOUND: &str = "lost+found";

/// Resolves the links in a volume's path, if root controls them. The end of the path need not exist.
pub(super) fn resolve(path: &Path) -> io::Result<PathBuf> {
    let existing = path.ancestors().find(|above| above.symlink_metadata().is_ok());
    let existing = existing.ok_or(io::ErrorKind::NotFound)?;

    let mut resolved = Directory::open(existing)?.path;
    resolved.extend(path.strip_prefix(existing).into_iter().flatten());
    Ok(resolved)
}

/// Returns whether a directory exists and has data. A new file system and an unfinished restore have none.
pub(crate) fn has_files(path: &Path) -> io::Result<bool> {
    let mut entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        entries => entries?,
    };

    let has_entries = entries.any(|entry| !entry.is_ok_and(|entry| entry.file_name() == LOST_AND_FOUND));
    Ok(has_entries && !path.join(STAGING).join("moving").try_exists()?)
}

/// Like [`has_files`], but empty directories do not count. A `subPath` or an installation script creates those on any node.
pub(crate) fn has_written_files(path: &Path) -> io::Result<bool> {
    let mut directories = Vec::from_iter(has_files(path)?.then(|| path.to_owned()));
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if !entry.file_type()?.is_dir() {
                return Ok(true);
            }
            directories.push(entry.path());
        }
    }
    Ok(false)
}

/// Returns a path to an open directory that tar can use too.
fn through(descriptor: RawFd) -> PathBuf {
    format!("/proc/{}/fd/{descriptor}", std::process::id()).into()
}

/// Creates an empty directory that only root can enter, and opens it.
fn create_staging(parent: &Directory) -> io::Result<File> {
    tree::remove(&parent.path.join(STAGING))?;
    let path = through(parent.fd.as_raw_fd()).join(STAGING);
    DirBuilder::new().mode(0o700).create(&path)?;

    let staging = File::options()
        .read(true)
        .custom_flags((OFlag::O_NOFOLLOW | OFlag::O_DIRECTORY).bits())
        .open(path)?;
    let metadata = staging.metadata()?;
    if metadata.uid() != nix::unistd::geteuid().as_raw() || metadata.mode() & 0o077 != 0 {
        return Err(io::Error::other(format!("another user has replaced {STAGING}")));
    }
    Ok(staging)
}

/// Restores the directory at `path`, which is free of links. `check` returns whether it has files to move aside, or fails
/// if it must not be replaced. Returns where those files are.
pub(super) fn restore(
    path: &Path,
    input: impl Read,
    check: impl Fn() -> Result<bool, ArchiveError>,
) -> Result<Option<PathBuf>, ArchiveError> {
    let is_mount_point = mount_table::below(path)?.iter().any(|point| point == path);
    if check()? && is_mount_point {
        return Err(ArchiveError::MountPoint(path.to_owned()));
    }

    let home = if is_mount_point { path } else { path.parent().ok_or(ArchiveError::Foreign)? };
    orlop_durable::create_dir_all(home, 0o755)?;
    let home = Directory::open(home)?;
    if is_mount_point && !has_files(path)? {
        remove_contents(path)?;
    }

    let staging = create_staging(&home)?;
    let data = through(staging.as_raw_fd()).join("data");
    let work = || {
        fs::create_dir(&data)?;
        extract(&data, input)?;
        nix::unistd::syncfs(&staging).map_err(io::Error::from)?;

        let has_files = check()?;
        if is_mount_point {
            move_contents(&data, &through(home.fd.as_raw_fd()))?;
            return Ok(None);
        }

        let target = through(home.fd.as_raw_fd()).join(path.file_name().unwrap_or_default());
        let aside = super::archive::make_room(&target, has_files)?;
        orlop_durable::rename(&data, &target)?;
        Ok(aside.map(|aside| path.with_file_name(aside.file_name().unwrap_or_default())))
    };

    let restored = work();
    // After a failure halfway through the last step, the marker must stay.
    if restored.is_ok() || !data.with_file_name("moving").exists() {
        tree::remove(&home.path.join(STAGING))?;
        File::open(&home.path)?.sync_all()?;
    }
    restored
}

/// Removes what an unfinished restore has left in a mount point. Its marker goes last.
fn remove_contents(path: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_name() != STAGING && entry.file_name() != LOST_AND_FOUND {
            tree::remove(&entry.path())?;
        }
    }
    Ok(())
}

fn move_contents(from: &Path, to: &Path) -> io::Result<()> {
    orlop_durable::write(from.with_file_name("moving"), "", orlop_durable::PRIVATE)?;

    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_name() != LOST_AND_FOUND {
            fs::rename(entry.path(), to.join(entry.file_name()))?;
        }
    }

    let metadata = from.metadata()?;
    std::os::unix::fs::chown(to, Some(metadata.uid()), Some(metadata.gid()))?;
    fs::set_permissions(to, metadata.permissions())?;
    File::open(to)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::{memory, teardown};

    fn archive(file: &str) -> Vec<u8> {
        let source = tempfile::tempdir().unwrap();
        fs::write(source.path().join(file), "rows").unwrap();

        let mut archive = tar::Builder::new(Vec::new());
        archive.append_dir_all(".", source.path()).unwrap();
        zstd::encode_all(&*archive.into_inner().unwrap(), 1).unwrap()
    }

    fn restore_file(path: &Path, file: &str) -> Result<Option<PathBuf>, ArchiveError> {
        restore(path, &*archive(file), || Ok(has_files(path)?))
    }

    #[test]
    fn a_directory_is_created_or_replaced_whole() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().canonicalize().unwrap().join("storage/pvc-1");

        assert_eq!(restore_file(&path, "first").unwrap(), None);
        assert!(restore(&path, &archive("second")[..20], || Ok(true)).is_err());
        assert!(path.join("first").exists() && !path.with_file_name(STAGING).exists());

        let aside = restore_file(&path, "second").unwrap().unwrap();
        assert!(aside.join("first").exists() && path.join("second").exists() && !path.join("first").exists());
    }

    #[test]
    fn a_mount_point_is_filled_only_if_it_has_no_data() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().canonicalize().unwrap().join("disk");
        memory::mount_at(&path, 1 << 20).unwrap();
        for leftover in [LOST_AND_FOUND, "half", ".orlop-restoring/moving"] {
            fs::create_dir_all(path.join(leftover)).unwrap();
        }

        let first = restore_file(&path, "first");
        let second = restore_file(&path, "second");
        let mut names: Vec<_> =
            fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        teardown::remove_tree(&path).unwrap();

        assert!(matches!((first, second), (Ok(None), Err(ArchiveError::MountPoint(_)))));
        assert_eq!(names, ["first", LOST_AND_FOUND]);
    }
}
