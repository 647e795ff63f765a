//! Removes everything that a driver created. Containers are killed, so callers stop them first.

use orlop_record::Record;
use std::path::Path;

use super::records::{ContainerRecord, Directories, SandboxRecord, directories_in};
use super::{CGROUP_ROOT, mounts, sandbox};
use crate::cgroups::Cgroups;
use crate::error::RuntimeError;
use crate::image::store::ImageStore;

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

/// Like [`cleanup_all`], but keeps the imported images, which no registry may have. Returns their number.
///
/// # Errors
/// The first failure.
pub fn cleanup_except_imported(root: &Path, run: &Path) -> Result<usize, RuntimeError> {
    let pods = cleanup_pods(root, run);
    pods.and(clear_except_imported(root))
}

fn clear_except_imported(root: &Path) -> Result<usize, RuntimeError> {
    let images = root.join("images");
    if !images.join("index.json").exists() {
        return clear(root).map(|()| 0);
    }

    let store = ImageStore::open(&images)?;
    let (imported, pulled): (Vec<_>, Vec<_>) =
        store.list().into_iter().partition(|image| store.to_cri(image).pinned);
    if imported.is_empty() {
        return clear(root).map(|()| 0);
    }

    let failed = |error| RuntimeError::io(format!("remove the contents of {}", root.display()), error);
    for entry in std::fs::read_dir(root).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if !path.is_dir() {
            std::fs::remove_file(&path).map_err(failed)?;
        } else if path != images {
            clear(&path)?;
        }
    }

    pulled.iter().try_for_each(|image| store.remove(&image.id))?;
    store.collect().map(|()| imported.len())
}

/// Like [`cleanup_all`], but keeps images.
///
/// # Errors
/// The first failure.
pub fn cleanup_pods(root: &Path, run: &Path) -> Result<(), RuntimeError> {
    release_pods(root, run).and(clear(&root.join("containers"))).and(clear(&root.join("sandboxes")))
}

/// Like [`cleanup_pods`], but leaves what a reboot leaves: the records and files of the containers.
///
/// # Errors
/// The first failure.
pub fn release_pods(root: &Path, run: &Path) -> Result<(), RuntimeError> {
    let mapped = Directories { root: root.to_owned(), run: run.to_owned() }.mapped();
    let mut results = vec![kill_pods(root, run)];

    for directory in [&mapped, &root.join("containers"), &root.join("sandboxes"), run] {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        results.extend(entries.map(|entry| mounts::unmount_all(&entry.path())));
    }
    results.extend([clear(&mapped), clear(run)]);
    results.into_iter().collect()
}

/// The first step of [`release_pods`]: kills every shim and container, and removes their cgroups.
///
/// # Errors
/// The first failure.
pub fn kill_pods(root: &Path, run: &Path) -> Result<(), RuntimeError> {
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
        if let Ok(Some(record)) = ContainerRecord::read_file_if_readable(&directories.container_record(&id))
            && !record.cgroup.is_empty()
        {
            note(cgroups.remove(&record.cgroup));
        }
    }
    for id in directories_in(&root.join("sandboxes")).unwrap_or_default() {
        if let Ok(Some(record)) = SandboxRecord::read_file_if_readable(&directories.sandbox_record(&id))
            && !record.cgroup.is_empty()
        {
            note(cgroups.remove(&record.cgroup));
        }
    }
    if let Ok(parent) = std::fs::read_to_string(root.join(CGROUP_ROOT)) {
        cgroups.prune(&parent);
    }
    first
}
