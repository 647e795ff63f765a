//! Image volumes, which are read-only overlays of an image's layers.
//!
//! They are mounted in the container's `volumes` directory, under the index of the mount. All calls block.

use std::fs;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::mount::MsFlags;

use super::mounts;
use crate::cri::ContainerConfig;
use crate::error::RuntimeError;
use crate::image::store::{ImageRecord, ImageStore, Lease};

/// Mounts a container's image volumes and records their paths in `config`.
///
/// # Errors
/// `NotFound` if an image is not present, `InvalidArgument` if a path is not in the image, and the errors of
/// [`mounts::overlay`]. Earlier mounts are not undone.
pub(crate) fn mount(
    store: &ImageStore,
    directory: &Path,
    config: &mut ContainerConfig,
    label: Option<&str>,
) -> Result<Vec<(Arc<ImageRecord>, Lease)>, RuntimeError> {
    let mut images = Vec::new();
    for (number, mount) in config.mounts.iter_mut().enumerate() {
        let Some(wanted) = &mount.image else { continue };
        let (image, lease) = store.acquire(&wanted.image)?;
        let root = made(directory.join("volumes").join(number.to_string()), true)?;
        let mut lowers = ImageStore::lower_dirs(&image.layers);
        // The kernel requires at least two layers.
        if lowers.len() == 1 {
            lowers.push("empty".to_owned());
        }
        if !image.layers.is_empty() {
            mounts::overlay(&store.layers_dir(), &lowers, None, &root, label)?;
        }
        mount.host_path = match mount.image_sub_path.as_str() {
            "" => root,
            path => part(&root, path)?,
        };
        mount.readonly = true;
        images.push((image, lease));
    }
    Ok(images)
}

/// Undoes [`mount`]. Idempotent.
///
/// # Errors
/// `Io`.
pub(crate) fn unmount(directory: &Path) -> Result<(), RuntimeError> {
    let directory = directory.join("volumes");
    if !directory.exists() {
        return Ok(());
    }
    mounts::unmount_all(&directory)
}

fn made(path: PathBuf, is_directory: bool) -> Result<PathBuf, RuntimeError> {
    let parent = if is_directory { Some(path.as_path()) } else { path.parent() };
    let made = parent.map_or(Ok(()), fs::create_dir_all);
    let made = made.and_then(|()| if is_directory { Ok(()) } else { fs::write(&path, b"") });
    made.map_err(|e| RuntimeError::io(format!("create {}", path.display()), e))?;
    Ok(path)
}

/// Mounts a directory or file of an image next to the image. Links are resolved with the image as the root.
fn part(root: &Path, path: &str) -> Result<PathBuf, RuntimeError> {
    let fail = |e: nix::Error| match e {
        nix::Error::ENOENT | nix::Error::ENOTDIR => {
            RuntimeError::InvalidArgument(format!("the path \"{path}\" is not in the image of the volume"))
        }
        other => RuntimeError::io(format!("open \"{path}\" in the image of the volume"), other),
    };
    let top = fs::File::open(root).map_err(|e| RuntimeError::io(format!("open {}", root.display()), e))?;
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    let found = fs::File::from(openat2(&top, path, how).map_err(fail)?);
    let is_directory = found.metadata().is_ok_and(|found| found.is_dir());
    let target = made(root.with_extension("part"), is_directory)?;
    let source = format!("/proc/self/fd/{}", found.as_raw_fd());
    nix::mount::mount(Some(source.as_str()), &target, None::<&str>, MsFlags::MS_BIND, None::<&str>)
        .map_err(|e| RuntimeError::io(format!("mount {}", target.display()), e))?;
    Ok(target)
}
