//! Tracks the CSI drivers on this node and the volumes that they have published.
//!
//! A publication is recorded before the driver is called, and removed after the driver has unpublished it. A
//! terminating pod does not wait for a driver that fails to unpublish. The node keeps retrying, and reports the volume
//! as in use until then, so that it is not detached.

pub(crate) mod disks;
mod drivers;
pub(crate) mod error;
pub(crate) mod wire;

pub(crate) use drivers::Driver;
use orlop_record::{Member, Record};
use orlop_types::core::v1::Node;

use crate::config::NodeConfig;
use crate::objects::FIRST_READ_TIMEOUT;
use error::{CsiError, ReleaseError};
use orlop_apimachinery::ErrorChain;
use orlop_client::{Api, ApiClient, Patch};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;

/// One volume that is published for one pod.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Publication {
    pub(crate) pod: String,
    pub(crate) driver: String,
    pub(crate) handle: String,
    pub(crate) target: String,
    /// The staging path, or empty if the driver does not stage the volume.
    pub(crate) staging: String,
    pub(crate) is_attached: bool,
    pub(crate) republishes: bool,
    /// The ID of the boot in which the volume was published. Empty until it is published.
    pub(crate) published_in: String,
}

impl Record for Publication {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

/// The registered drivers and their publications.
pub(crate) struct Csi {
    config: Arc<NodeConfig>,
    client: Arc<dyn ApiClient>,
    pub(crate) boot: String,
    drivers: Mutex<BTreeMap<String, Arc<Driver>>>,
    /// Publications by target path.
    uses: Mutex<BTreeMap<String, Publication>>,
    locks: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
    /// `status.volumesInUse` as last written.
    reported: tokio::sync::Mutex<Option<BTreeSet<String>>>,
}

/// Hashes text into a valid name, as upstream does.
pub(crate) fn digest(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

/// Unmounts the volumes that the drivers of a stopped node have published. They are published again at its next start, as
/// after a reboot. Blocks.
pub(crate) fn unmount_all(root_dir: &Path) -> std::io::Result<()> {
    let mut mounts = BTreeSet::new();
    for file in fs::read_dir(root_dir.join("csi")).into_iter().flatten().flatten() {
        let Some(used) = Publication::read_file_or_warn(&file.path()) else { continue };
        mounts.extend([used.target.clone(), used.staging.clone()]);

        // Recorded first, so that a container never gets the empty mount point.
        Publication { published_in: String::new(), ..used }.write_file_and_directory(&file.path())?;
    }

    mounts.retain(|path| !path.is_empty());
    mounts.iter().try_for_each(|path| orlop_container::unmount::detach_all(Path::new(path)))
}

/// Removes a target or staging path, and the parents that exist only for it, if they are empty. Drivers' pods mount the
/// directories above those, and would be left with a deleted one.
fn remove_own_directories(path: &str) {
    let path = Path::new(path);

    // `pods/UID/volumes/kubernetes.io~csi/VOLUME/mount` belongs to its pod from `UID` on. The other paths end with
    // `HANDLE/globalmount`, or with `VOLUME/UID` for a block device.
    let is_in_pod = path.ancestors().nth(2).is_some_and(|kind| kind.ends_with("volumes/kubernetes.io~csi"));
    let levels = if is_in_pod { 5 } else { 2 };

    for directory in path.ancestors().take(levels) {
        let _ = fs::remove_dir(directory);
    }
}

impl Csi {
    pub(crate) fn load(config: Arc<NodeConfig>, client: Arc<dyn ApiClient>) -> Self {
        let files = fs::read_dir(config.root_dir.join("csi"));
        // A node that never had a CSI volume has no `volumesInUse` to clear.
        let reported = files.is_err().then(BTreeSet::new).into();
        let uses = files
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|file| Publication::read_file_or_warn(&file.path()));
        let uses = Mutex::new(uses.map(|used| (used.target.clone(), used)).collect());
        let boot = crate::host_facts::system_info("", "").boot_id;
        Self { config, client, boot, drivers: Mutex::default(), uses, locks: Mutex::default(), reported }
    }

    /// Serializes the operations on one volume.
    pub(crate) async fn lock(&self, handle: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(handle).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(handle.to_owned(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }

    /// Returns the publication that is currently mounted at `target`.
    pub(crate) fn published(&self, target: &str) -> Option<Publication> {
        self.uses.lock().get(target).filter(|used| used.published_in == self.boot).cloned()
    }

    /// Whether any pod has the volume mounted now.
    pub(crate) fn is_published(&self, driver: &str, handle: &str) -> bool {
        self.uses
            .lock()
            .values()
            .any(|it| it.driver == driver && it.handle == handle && it.published_in == self.boot)
    }

    /// Returns the UIDs of the other pods that have the same volume mounted. A pod that was removed does not count,
    /// even if the driver has failed to unpublish its volume.
    pub(crate) fn other_users(&self, own: &Publication) -> Vec<String> {
        let uses = self.uses.lock();
        uses.values()
            .filter(|it| it.driver == own.driver && it.handle == own.handle && it.published_in == self.boot)
            .filter(|it| it.pod != own.pod && self.config.pod_dir(&it.pod).exists())
            .map(|it| it.pod.clone())
            .collect()
    }

    fn file(&self, used: &Publication) -> PathBuf {
        self.config.root_dir.join("csi").join(digest(&used.target))
    }

    pub(crate) fn record(&self, used: &Publication) -> Result<(), CsiError> {
        used.write_file_and_directory(&self.file(used)).map_err(CsiError::Record)?;
        self.uses.lock().insert(used.target.clone(), used.clone());
        Ok(())
    }

    /// Updates `status.volumesInUse` with the attached volumes.
    pub(crate) async fn report(&self) -> Result<(), CsiError> {
        let mut reported = self.reported.lock().await;
        let name = |used: &Publication| format!("kubernetes.io/csi/{}^{}", used.driver, used.handle);
        let now: BTreeSet<String> =
            self.uses.lock().values().filter(|used| used.is_attached).map(name).collect();
        if reported.take().as_ref() != Some(&now) {
            let nodes = Api::<Node>::all(&*self.client).with_timeout(FIRST_READ_TIMEOUT);
            let patch = Patch::strategic(json!({"status": {"volumesInUse": now}}));
            nodes.patch_status(&self.config.node_name, patch).await?;
        }
        *reported = Some(now);
        Ok(())
    }

    /// Unpublishes the volumes of finished pods. Returns an error for each volume that is still mounted.
    pub(crate) async fn release(
        &self,
        has_ended: impl Fn(&str) -> bool,
        limit: Duration,
    ) -> Vec<ReleaseError> {
        let ended: Vec<Publication> =
            self.uses.lock().values().filter(|used| has_ended(&used.pod)).cloned().collect();
        let undone = ended.iter().map(async |used| {
            let done = tokio::time::timeout(limit, self.undo(used)).await.unwrap_or(Err(CsiError::Timeout));
            done.err().map(|source| ReleaseError {
                handle: used.handle.clone(),
                driver: used.driver.clone(),
                source,
            })
        });
        let left = futures::future::join_all(undone).await.into_iter().flatten().collect();
        if !ended.is_empty() {
            // The next round tries again.
            let _ = self.report().await;
        }
        left
    }

    async fn undo(&self, used: &Publication) -> Result<(), CsiError> {
        let _guard = self.lock(&used.handle).await;
        if !self.uses.lock().contains_key(&used.target) {
            return Ok(());
        }
        if disks::is_ours(&used.driver) {
            disks::unmount(&used.target).await?;
            remove_own_directories(&used.target);
        } else {
            self.unpublish(used).await?;
        }
        self.uses.lock().remove(&used.target);
        fs::remove_file(self.file(used)).map_err(CsiError::Record)
    }

    async fn unpublish(&self, used: &Publication) -> Result<(), CsiError> {
        let driver = self.driver(&used.driver)?;
        let is_last = self.uses.lock().values().filter(|other| other.staging == used.staging).count() == 1;
        let unstage = (is_last && !used.staging.is_empty()).then_some(("NodeUnstageVolume", &used.staging));
        for (method, path) in [("NodeUnpublishVolume", &used.target)].into_iter().chain(unstage) {
            driver.undo(method, &wire::Undo { volume_id: used.handle.clone(), path: path.clone() }).await?;
            remove_own_directories(path);
        }
        Ok(())
    }

    /// Keeps retrying to unpublish the volumes of removed pods. Runs until it is dropped.
    pub(crate) async fn retry_releases(&self) {
        let mut reported = Vec::new();
        loop {
            tokio::time::sleep(FIRST_READ_TIMEOUT).await;
            let left = self.release(|pod| !self.config.pod_dir(pod).exists(), 2 * drivers::TIMEOUT).await;
            let left: Vec<String> = left.iter().map(|error| ErrorChain(error).to_string()).collect();
            left.iter().filter(|why| !reported.contains(*why)).for_each(|why| tracing::warn!("{why}"));
            reported = left;
            let _ = self.report().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::{memory, teardown};

    #[test]
    fn only_the_directories_of_a_volume_are_removed() {
        for (shared, own) in [
            ("pods", "uid/volumes/kubernetes.io~csi/disk/mount"),
            ("plugins/kubernetes.io/csi/example.com", "digest/globalmount"),
            ("plugins/kubernetes.io/csi/volumeDevices/publish", "disk/uid"),
        ] {
            let kubelet = tempfile::tempdir().unwrap();
            let shared = kubelet.path().join(shared);
            fs::create_dir_all(shared.join(own)).unwrap();

            remove_own_directories(shared.join(own).to_str().unwrap());
            assert_eq!(fs::read_dir(&shared).unwrap().count(), 0, "{own}");
        }
    }

    #[test]
    fn the_volumes_of_a_stopped_node_are_unmounted_and_published_again() {
        let c = crate::tests::Cluster::new();
        let load = || Csi::load(Arc::new(c.config.clone()), c.client());
        let [target, staging] = ["mount", "globalmount"].map(|name| c.dir.path().join(name));
        let used = Publication {
            pod: "uid".into(),
            driver: "example.com".into(),
            handle: "disk".into(),
            target: target.display().to_string(),
            staging: staging.display().to_string(),
            is_attached: true,
            republishes: false,
            published_in: load().boot,
        };
        load().record(&used).unwrap();
        memory::mount_at(&target, 1 << 20).unwrap();
        memory::mount_at(&staging, 1 << 20).unwrap();
        assert!(load().published(&used.target).is_some());

        unmount_all(&c.config.root_dir).unwrap();
        assert!(!teardown::is_mount(&target).unwrap() && !teardown::is_mount(&staging).unwrap());
        assert!(load().published(&used.target).is_none());
        assert_eq!(load().uses.lock().len(), 1, "the driver is still to release it");
    }

    #[test]
    fn format_1_is_read_with_and_without_its_number() {
        let used = r#""pod":"u","driver":"d","handle":"h","target":"/t","staging":"","is_attached":true,
            "republishes":false,"published_in":"boot""#;
        for (version, is_read) in [("", true), (r#""version":1,"#, true), (r#""version":2,"#, false)] {
            let text = format!("{{{version}{used}}}");
            assert_eq!(Publication::decode(text.as_bytes(), "note".as_ref()).is_ok(), is_read, "{version}");
        }
    }
}
