//! Measures what a pod's `local-path` volumes contribute to disk pressure. Not every file system enforces their sizes.
//!
//! An eviction frees nothing in a volume. It only stops the volume's growth, so that is what counts.

use crate::pod::handle::PodSnapshot;
use crate::pod::model::spec_of;
use orlop_container::usage::measure;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Returns the size of the deleted files that a pod holds open on the disks of its volumes.
pub(super) async fn deleted_bytes(pod: &PodSnapshot) -> u64 {
    let paths: Vec<PathBuf> = pod.mounted.local_paths().map(Path::to_owned).collect();
    let Some(uid) = pod.pod.metadata.uid.clone().filter(|_| !paths.is_empty()) else { return 0 };

    let scan = move || {
        let disks: HashSet<u64> = paths.iter().filter_map(|path| Some(path.metadata().ok()?.dev())).collect();
        let entries =
            |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());

        // systemd spells a UID with underscores.
        let is_in_pod = |process: &PathBuf| {
            fs::read_to_string(process.join("cgroup"))
                .is_ok_and(|paths| paths.replace('_', "-").contains(&uid))
        };
        let open = entries("/proc".into()).filter(is_in_pod).flat_map(|process| entries(process.join("fd")));

        let deleted = open
            .filter_map(|fd| fd.metadata().ok())
            .filter(|it| it.nlink() == 0 && disks.contains(&it.dev()));
        let sizes: HashMap<_, _> =
            deleted.map(|file| ((file.dev(), file.ino()), file.blocks() * 512)).collect();
        sizes.values().sum()
    };
    tokio::task::spawn_blocking(scan).await.unwrap_or_default()
}

/// The smallest size that each volume has had under the current pressure.
#[derive(Default)]
pub(crate) struct VolumeSizes(Mutex<HashMap<PathBuf, u64>>);

impl VolumeSizes {
    /// Returns the bytes by which a pod's volumes have grown, and all their inodes. Returns `None` if it has none.
    pub(super) async fn growth(&self, pod: &PodSnapshot) -> Option<(u64, u64)> {
        let paths: Vec<PathBuf> = pod.mounted.local_paths().map(Path::to_owned).collect();

        // After a restart, the node has yet to find the volumes of running pods.
        let has_claim =
            spec_of(&pod.pod).volumes.iter().flatten().any(|it| it.persistent_volume_claim.is_some());
        let mut total = (has_claim && !pod.mounted.is_complete(&pod.pod)).then_some((0, 0));

        for path in paths {
            let (used, path) = tokio::task::spawn_blocking(move || (measure(&path), path)).await.ok()?;

            let mut sizes = self.0.lock();
            let smallest = sizes.entry(path).or_insert(u64::MAX);
            *smallest = used.used_bytes.min(*smallest);

            let (bytes, inodes) = total.get_or_insert((0, 0));
            *bytes += used.used_bytes - *smallest;
            *inodes += used.inodes_used;
        }
        total
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}
