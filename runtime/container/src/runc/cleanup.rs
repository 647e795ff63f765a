//! Removes everything that a driver created, for `down` and for tests.

use std::path::Path;

use super::records::{ContainerRecord, Directories, SandboxRecord, directories_in, load};
use super::{CGROUP_ROOT, mounts, sandbox};
use crate::cgroups::Cgroups;
use crate::error::RuntimeError;

/// Kills every shim and container of the driver that used these directories, and removes its mounts, its cgroups and
/// both directories. The pod network must remove its own resources. No driver may be open on the directories.
/// Idempotent. Blocks.
///
/// # Errors
/// The first failure, after trying everything else.
pub fn cleanup_all(root: &Path, run: &Path) -> Result<(), RuntimeError> {
    cleanup_pods(root, run).and(clear(root))
}

fn clear(directory: &Path) -> Result<(), RuntimeError> {
    crate::unmount::clear(directory)
        .map_err(|e| RuntimeError::io(format!("remove {}", directory.display()), e))
}

/// Like [`cleanup_all`], but keeps images.
///
/// # Errors
/// The first failure.
pub fn cleanup_pods(root: &Path, run: &Path) -> Result<(), RuntimeError> {
    let directories = Directories { root: root.to_owned(), run: run.to_owned() };
    let cgroups = Cgroups::detect()?;
    let mut first: Result<(), RuntimeError> = Ok(());
    let mut note = |result: Result<(), RuntimeError>| {
        if let Err(error) = result
            && first.is_ok()
        {
            first = Err(error);
        }
    };
    // Kill the shims first, or they would record exits in directories that are about to be removed.
    for id in directories_in(&run.join("sandboxes")).unwrap_or_default() {
        sandbox::kill_shim(&directories.sandbox_run(&id));
    }
    for id in directories_in(&root.join("containers")).unwrap_or_default() {
        if let Ok(Some(record)) = load::<ContainerRecord>(&directories.container_record(&id))
            && !record.cgroup.is_empty()
        {
            note(cgroups.remove(&record.cgroup));
        }
    }
    for id in directories_in(&root.join("sandboxes")).unwrap_or_default() {
        if let Ok(Some(record)) = load::<SandboxRecord>(&directories.sandbox_record(&id))
            && !record.cgroup.is_empty()
        {
            note(cgroups.remove(&record.cgroup));
        }
    }
    if let Ok(parent) = std::fs::read_to_string(root.join(CGROUP_ROOT)) {
        cgroups.prune(&parent);
    }
    for directory in [&directories.mapped(), &root.join("containers"), &root.join("sandboxes"), run] {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            note(mounts::unmount_all(&entry.path()));
        }
        note(clear(directory));
    }
    first
}
