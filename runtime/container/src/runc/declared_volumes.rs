//! The directories that an image declares with `VOLUME`.
//!
//! Each becomes a directory of the container on the node's own file system, with a copy of what the image has there. So
//! it is writable below a read-only root, and can hold another overlay. All calls block.

use std::collections::HashMap;
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Component, Path, PathBuf};

use nix::fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2};
use nix::sys::stat::{Mode, SFlag, UtimensatFlags, mknod, utimensat};
use nix::sys::time::TimeSpec;

use crate::cri::{Mount, USERS};
use crate::error::RuntimeError;

/// The subdirectory of the container's directory that holds the volumes.
pub(crate) const DIRECTORY: &str = "declared-volumes";

/// Returns the declared paths that need a volume, outermost first.
///
/// A path below one of the pod's mounts gets no volume. containerd would hide that part of the pod's volume, and its
/// data would be lost with the container.
fn wanted<'a>(declared: impl Iterator<Item = &'a String>, mounts: &[Mount]) -> Vec<PathBuf> {
    let clean = |path: &str| {
        Path::new(path).components().fold(PathBuf::from("/"), |mut clean, component| {
            match component {
                Component::Normal(name) => clean.push(name),
                Component::ParentDir => _ = clean.pop(),
                _ => {}
            }
            clean
        })
    };
    let own = mounts.iter().map(|mount| mount.container_path.as_str());
    let covered: Vec<PathBuf> = own.chain(["/dev", "/proc", "/sys"]).map(clean).collect();
    let mut paths: Vec<PathBuf> = declared.map(|path| clean(path)).collect();
    paths.retain(|path| path.parent().is_some() && !covered.iter().any(|mount| path.starts_with(mount)));
    paths.sort();
    paths.dedup();
    paths
}

/// Creates the volumes of a container that has not started. Returns each one's path on the node and in the container.
/// `users` is the first ID of the pod's user namespace.
///
/// # Errors
/// `Io`.
pub(crate) fn create<'a>(
    directory: &Path,
    rootfs: &Path,
    declared: impl Iterator<Item = &'a String>,
    mounts: &[Mount],
    users: Option<u32>,
) -> Result<Vec<(PathBuf, PathBuf)>, RuntimeError> {
    let mut volumes = Vec::new();
    for (number, path) in wanted(declared, mounts).into_iter().enumerate() {
        let volume = directory.join(DIRECTORY).join(number.to_string());
        let is_directory = fill(rootfs, &path, &volume, users.unwrap_or(0))
            .map_err(|e| RuntimeError::io(format!("copy the image's VOLUME {}", path.display()), e))?;
        volumes.extend(is_directory.then_some((volume, path)));
    }
    Ok(volumes)
}

/// Returns `false` if the image has something other than a directory at `path`.
fn fill(rootfs: &Path, path: &Path, volume: &Path, first_id: u32) -> io::Result<bool> {
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    let source = match openat2(&File::open(rootfs)?, path, how) {
        Ok(source) => Some(fs::read_link(format!("/proc/self/fd/{}", source.as_raw_fd()))?),
        Err(nix::Error::ENOENT) => None,
        Err(nix::Error::ENOTDIR | nix::Error::ELOOP) => return Ok(false),
        Err(error) => return Err(error.into()),
    };
    fs::create_dir_all(volume)?;
    fs::set_permissions(volume, Permissions::from_mode(0o755))?;
    source.map_or(Ok(()), |source| copy_tree(source, volume.to_owned(), first_id)).map(|()| true)
}

/// Copies the contents and attributes of a directory into another. Follows no symlink, and does not recurse.
fn copy_tree(source: PathBuf, target: PathBuf, first_id: u32) -> io::Result<()> {
    let mut hard_links: HashMap<(u64, u64), PathBuf> = HashMap::new();
    let mut directories = vec![(source, target)];
    while let Some((source, target)) = directories.pop() {
        for entry in fs::read_dir(&source)? {
            let entry = entry?;
            let (from, to, meta) = (entry.path(), target.join(entry.file_name()), entry.metadata()?);
            if meta.is_dir() {
                fs::create_dir(&to)?;
                directories.push((from, to));
                continue;
            }
            if meta.nlink() > 1 {
                let first = hard_links.entry((meta.dev(), meta.ino())).or_insert_with(|| to.clone());
                if *first != to {
                    fs::hard_link(first, to)?;
                    continue;
                }
            }
            if meta.is_symlink() {
                symlink(fs::read_link(&from)?, &to)?;
            } else if meta.is_file() {
                fs::copy(&from, &to)?;
            } else {
                mknod(
                    &to,
                    SFlag::from_bits_truncate(meta.mode()) & SFlag::S_IFMT,
                    Mode::empty(),
                    meta.rdev(),
                )?;
            }
            copy_attributes(&from, &meta, &to, first_id)?;
        }
        copy_attributes(&source, &fs::symlink_metadata(&source)?, &target, first_id)?;
    }
    Ok(())
}

fn copy_attributes(from: &Path, meta: &Metadata, to: &Path, first_id: u32) -> io::Result<()> {
    // The root file system shows the IDs of the node, and a volume stores those of the pod.
    let of_pod = |id: u32| id.checked_sub(first_id).filter(|id| *id < USERS).unwrap_or(id);
    lchown(to, Some(of_pod(meta.uid())), Some(of_pod(meta.gid())))?;
    if !meta.is_symlink() {
        fs::set_permissions(to, meta.permissions())?;
    }
    // Not every file system supports extended attributes, and the container gets its own SELinux label.
    for name in xattr::list(from).into_iter().flatten().filter(|name| name != "security.selinux") {
        match xattr::get(from, &name)?.map(|value| xattr::set(to, &name, &value)) {
            Some(Err(error)) if error.kind() != io::ErrorKind::Unsupported => return Err(error),
            _ => {}
        }
    }
    let time = TimeSpec::new(meta.mtime(), meta.mtime_nsec());
    Ok(utimensat(AT_FDCWD, to, &time, &time, UtimensatFlags::NoFollowSymlink)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_mounts_take_precedence() {
        let declared = ["/", "data/", "/data", "/pod", "/pod/below", "/a/../../b", "/proc/x", "/podium"]
            .map(String::from);
        let mounts = [Mount { container_path: "/pod/".into(), ..Mount::default() }];
        assert_eq!(wanted(declared.iter(), &mounts), ["/b", "/data", "/podium"].map(PathBuf::from));
    }

    #[test]
    fn a_volume_starts_with_the_image_contents() {
        let dir = tempfile::tempdir().unwrap();
        let rootfs = dir.path().join("rootfs");
        let data = rootfs.join("srv/data");
        fs::create_dir_all(data.join("sub")).unwrap();
        fs::write(data.join("sub/f"), "x").unwrap();
        fs::hard_link(data.join("sub/f"), data.join("same")).unwrap();
        symlink("/etc/passwd", data.join("link")).unwrap();
        symlink("/srv/data", rootfs.join("data")).unwrap();
        fs::write(rootfs.join("file"), "").unwrap();
        lchown(&data, Some(100_999), Some(100_998)).unwrap();
        fs::set_permissions(&data, Permissions::from_mode(0o2700)).unwrap();
        let declared = ["/data", "/file", "/missing"].map(String::from);
        let volumes = create(dir.path(), &rootfs, declared.iter(), &[], Some(100_000)).unwrap();
        let [(copy, _), (empty, path)] = &volumes[..] else { panic!("{volumes:?}") };
        let meta = copy.metadata().unwrap();
        assert_eq!((meta.uid(), meta.gid(), meta.mode() & 0o7777), (999, 998, 0o2700));
        assert_eq!(copy.join("sub/f").metadata().unwrap().nlink(), 2);
        assert_eq!(fs::read_link(copy.join("link")).unwrap(), Path::new("/etc/passwd"));
        assert!(empty.is_dir() && path == Path::new("/missing"));
    }
}
