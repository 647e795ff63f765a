//! Checks the PersistentVolume of a directory in a BatchQueue's `fileSystems` against this node.

use crate::config::NodeConfig;
use orlop_container::mount_table;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Starts the names of the volumes that the `queue-file-systems-controller` creates.
const VOLUME_PREFIX: &str = "orlop-fs-";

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
}

/// Fails if the volume is a queue's file system that this node lacks or must not expose. Blocks.
pub(super) fn check(config: &NodeConfig, volume: &str, path: &Path) -> io::Result<()> {
    if !volume.starts_with(VOLUME_PREFIX) {
        return Ok(());
    }
    let resolved = path.canonicalize()?;

    // The API server knows only the default locations.
    let data_dir = config.root_dir.parent().unwrap_or(&config.root_dir);
    for directory in [data_dir, &config.kubelet_dir].into_iter().filter_map(|it| it.canonicalize().ok()) {
        if directory.starts_with(&resolved) || resolved.starts_with(&directory) {
            return Err(io::Error::other(FileSystemError::Secrets { path: path.to_owned(), directory }));
        }
    }

    if mount_table::below(&resolved)?.is_empty() && is_empty(&resolved)? {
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

        let refusal = |name: &str| {
            let error = check(&config, "orlop-fs-2f", &at(name)).err()?;
            Some(error.downcast::<FileSystemError>().unwrap())
        };
        assert!(refusal("data").is_none());
        assert!(matches!(refusal("empty"), Some(FileSystemError::NotMounted { .. })));
        for name in ["disk", "disk/orlop/pki", "link"] {
            assert!(matches!(refusal(name), Some(FileSystemError::Secrets { .. })), "{name}");
        }
        check(&config, "orlop-home-1", &at("empty")).unwrap();
    }
}
