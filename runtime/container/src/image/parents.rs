//! Keeps the owner, mode and attributes of directories that a layer writes into without listing them.
//!
//! overlayfs shows a directory's metadata from the highest layer that has it. An unpacked layer is shared by images
//! with different layers below it, so it cannot hold the inherited metadata. Instead, the unpacker marks the
//! directories that it invents, and an image that needs it gets one more layer on top, made only of directories.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use super::space::SpaceLimit;
use super::unpack::{OPAQUE, UNLISTED};
use crate::error::RuntimeError;

/// Longer paths are not examined: with the store's own path they could exceed `PATH_MAX`.
const MAX_PATH_BYTES: usize = 2048;

/// The layers that have a directory at one path, the highest first.
#[derive(Default)]
struct Stack<'a> {
    layers: Vec<&'a Path>,
    /// How many of them overlayfs merges. An opaque directory hides the others.
    visible: usize,
    /// A lower layer has something other than a directory here, which hides the layers below it.
    is_closed: bool,
}

/// Creates the extra layer at `target`, if `layers` (the highest first) need one, and returns whether they do.
pub(super) fn create_layer(
    layers: &[PathBuf],
    target: &Path,
    limit: &SpaceLimit,
) -> Result<bool, RuntimeError> {
    let failed = |e: io::Error| RuntimeError::io("copy the metadata of an image's directories", e);
    let layers: Vec<&Path> = layers.iter().map(PathBuf::as_path).collect();
    let Some(top) = layers.first().copied() else { return Ok(false) };
    // For each directory that several layers have, the layer that provides its metadata.
    let mut sources = BTreeMap::from([(PathBuf::new(), top)]);
    let mut wrong = BTreeSet::new();
    let mut pending = vec![(PathBuf::new(), Stack { visible: layers.len(), layers, is_closed: false })];
    while let Some((parent, stack)) = pending.pop() {
        for (name, mut child) in subdirectories(&parent, &stack).map_err(failed)? {
            let path = parent.join(name);
            if child.visible == 0 || child.layers.len() < 2 || path.as_os_str().len() > MAX_PATH_BYTES {
                continue;
            }
            let has = |layer: &Path, mark: &str| matches!(xattr::get(layer.join(&path), mark), Ok(Some(_)));
            if let Some(opaque) = child.layers[..child.visible].iter().position(|layer| has(layer, OPAQUE)) {
                child.visible = opaque + 1;
            }
            let listed = child.layers.iter().position(|layer| !has(layer, UNLISTED)).unwrap_or(0);
            if listed > 0 {
                wrong.extend(path.ancestors().map(Path::to_owned));
            }
            sources.insert(path.clone(), child.layers[listed]);
            pending.push((path, child));
        }
    }
    for path in &wrong {
        limit.check()?;
        fs::create_dir(target.join(path)).map_err(failed)?;
    }
    // Only now, so that no new directory inherits a default ACL or changes its parent's time.
    for (path, layer) in sources.iter().filter(|(path, _)| wrong.contains(*path)) {
        copy_metadata(&layer.join(path), &target.join(path)).map_err(failed)?;
    }
    Ok(!wrong.is_empty())
}

fn subdirectories<'a>(path: &Path, parent: &Stack<'a>) -> io::Result<BTreeMap<OsString, Stack<'a>>> {
    let mut children: BTreeMap<OsString, Stack<'a>> = BTreeMap::new();
    for (depth, layer) in parent.layers.iter().enumerate() {
        for entry in fs::read_dir(layer.join(path))? {
            let entry = entry?;
            let child = children.entry(entry.file_name()).or_default();
            child.is_closed |= !entry.file_type()?.is_dir();
            if !child.is_closed {
                child.layers.push(layer);
                child.visible += usize::from(depth < parent.visible);
            }
        }
    }
    Ok(children)
}

fn copy_metadata(from: &Path, to: &Path) -> io::Result<()> {
    let metadata = fs::symlink_metadata(from)?;
    chown(to, Some(metadata.uid()), Some(metadata.gid()))?;
    for name in xattr::list(from)?.filter(|name| !name.as_bytes().starts_with(b"trusted.")) {
        if let Some(value) = xattr::get(from, &name)? {
            xattr::set(to, &name, &value)?;
        }
    }
    fs::set_permissions(to, metadata.permissions())?;
    File::open(to)?.set_modified(metadata.modified()?)
}

#[cfg(test)]
mod tests;
