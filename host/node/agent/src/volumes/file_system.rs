//! Checks the PersistentVolume of a user's home, a project or one of a BatchQueue's `fileSystems` against this node.

use super::trusted_path::Directory;
use crate::config::NodeConfig;
use orlop_batch::file_systems::{CLAIM_PREFIX, overlap, reserved};
use orlop_container::mount_table;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// These start the names of the volumes that `orlop queue add-user` creates.
const USER_PREFIXES: [&str; 2] = ["orlop-home-", "orlop-project-"];

/// Why pods cannot have a file system on this node. The administrator must act.
#[derive(Debug, thiserror::Error)]
enum FileSystemError {
    #[error(
        "the queue's file system {path} is not mounted on this node: it is empty and not a mount point; mount it, or \
         create a file in it"
    )]
    NotMounted { path: PathBuf },
    #[error(
        "the queue's file system {path} overlaps {directory}, which has this node's secrets; name another"
    )]
    Secrets { path: PathBuf, directory: PathBuf },
    #[error(
        "the queue's file system {path} leads to {resolved}, which overlaps the system directory {directory}; name \
         another"
    )]
    Reserved { path: PathBuf, resolved: PathBuf, directory: &'static str },
}

/// Whether the PersistentVolume of this name is a home, a project or a queue's file system.
pub(super) fn is_for_user(volume: &str) -> bool {
    volume.starts_with(CLAIM_PREFIX) || USER_PREFIXES.iter().any(|prefix| volume.starts_with(prefix))
}

/// Opens the directory of such a volume. Pods must get that directory, not its path. Blocks.
///
/// # Errors
/// A refusal has the kind `Other`.
pub(super) fn open(config: &NodeConfig, volume: &str, path: &Path) -> io::Result<Option<Directory>> {
    if !is_for_user(volume) {
        return Ok(None);
    }

    let directory = Directory::open(path)?;
    if volume.starts_with(CLAIM_PREFIX) {
        check(config, path, &directory.path)?;
    }
    Ok(Some(directory))
}

/// Fails if this node lacks a queue's file system, or must not expose it.
fn check(config: &NodeConfig, path: &Path, resolved: &Path) -> io::Result<()> {
    if let Some(directory) = reserved(resolved) {
        let (path, resolved) = (path.to_owned(), resolved.to_owned());
        return Err(io::Error::other(FileSystemError::Reserved { path, resolved, directory }));
    }

    // The API server knows only the default locations.
    let data_dir = config.root_dir.parent().unwrap_or(&config.root_dir);
    for directory in [data_dir, &config.kubelet_dir].into_iter().filter_map(|it| it.canonicalize().ok()) {
        if overlap(&directory, resolved) {
            return Err(io::Error::other(FileSystemError::Secrets { path: path.to_owned(), directory }));
        }
    }

    if mount_table::below(resolved)?.is_empty() && is_empty(resolved)? {
        return Err(io::Error::other(FileSystemError::NotMounted { path: path.to_owned() }));
    }
    Ok(())
}

fn is_empty(directory: &Path) -> io::Result<bool> {
    match fs::read_dir(directory) {
        // Only a file server refuses root, so the directory is on one.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(false),
        entries => Ok(entries?.next().is_none()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_has_files_and_no_secrets() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        let config = NodeConfig::new("node", [192, 0, 2, 1].into(), at("disk/orlop/node"));
        for directory in ["disk/orlop/pki", "data/reads", "empty"] {
            fs::create_dir_all(at(directory)).unwrap();
        }
        std::os::unix::fs::symlink(at("disk"), at("link")).unwrap();
        std::os::unix::fs::symlink("/etc", at("system")).unwrap();

        let refusal = |name: &str| {
            let error = open(&config, "orlop-fs-2f", &at(name)).err()?;
            Some(error.downcast::<FileSystemError>().unwrap())
        };
        assert!(refusal("data").is_none());
        assert!(matches!(refusal("empty"), Some(FileSystemError::NotMounted { .. })));
        for name in ["disk", "disk/orlop/pki", "link"] {
            assert!(matches!(refusal(name), Some(FileSystemError::Secrets { .. })), "{name}");
        }
        assert!(matches!(refusal("system"), Some(FileSystemError::Reserved { directory: "/etc", .. })));
        assert!(open(&config, "orlop-home-1", &at("empty")).unwrap().is_some());

        std::os::unix::fs::symlink(at("data"), at("hers")).unwrap();
        std::os::unix::fs::lchown(at("hers"), Some(2001), None).unwrap();
        for volume in ["orlop-fs-2f", "orlop-home-1", "orlop-project-1"] {
            assert!(open(&config, volume, &at("hers")).is_err(), "{volume}");
        }
        assert!(open(&config, "other", &at("hers")).unwrap().is_none());
    }
}
