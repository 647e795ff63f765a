//! Keeps volumes from being created, used, copied or reported as removed while their disk is not mounted.

use crate::config::NodeConfig;
use crate::disks;
use std::io;
use std::path::Path;

/// Fails if the disk for `path` is not mounted. Otherwise, remembers the disk of `--local-path-dir`. Blocks.
pub(crate) fn ensure_mounted(config: &NodeConfig, path: &Path) -> io::Result<()> {
    disks::ensure_mounted_in(&config.local_path_dir, path, &config.disk_record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::{memory, teardown};
    use std::fs;

    #[test]
    fn an_earlier_disk_is_remembered_after_a_reset() {
        let root = tempfile::tempdir().unwrap();
        let mut config = NodeConfig::new("node", [192, 0, 2, 1].into(), root.path().join("node"));
        config.disk_record = root.path().join("record");
        fs::create_dir_all(&config.root_dir).unwrap();
        let [old, new] = ["old", "new"].map(|name| root.path().join(name));
        for disk in [&old, &new] {
            memory::mount_at(disk, 1 << 20).unwrap();
            config.local_path_dir = disk.clone();
            ensure_mounted(&config, disk).unwrap();
        }

        fs::remove_dir_all(&config.root_dir).unwrap();
        teardown::remove_tree(&old).unwrap();
        let results = [&old, &new].map(|disk| ensure_mounted(&config, &disk.join("pvc")).is_ok());
        teardown::remove_tree(&new).unwrap();
        assert_eq!(results, [false, true]);
    }
}
