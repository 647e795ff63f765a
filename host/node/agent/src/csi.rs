//! Storage drivers on this node: which there are, and what they have published for whom.
//!
//! A use is noted before its driver is called, and forgotten when the driver has undone it. A pod does not wait for a driver that
//! fails at that: the node goes on trying, and reports the volume as in use until then, so that it is not detached.

pub(crate) mod disks;
mod drivers;
pub(crate) mod wire;

pub(crate) use drivers::Driver;

use crate::api::NODES;
use crate::config::NodeConfig;
use crate::objects::FIRST_READ;
use crate::{api, notes};
use orlop_client::{ApiClient, ResourceRef};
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

/// One volume of one pod.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Use {
    pub(crate) pod: String,
    pub(crate) driver: String,
    pub(crate) handle: String,
    pub(crate) target: String,
    /// Empty where the driver does not stage it.
    pub(crate) staging: String,
    pub(crate) is_attached: bool,
    pub(crate) republishes: bool,
    /// The boot of the machine in which it was published; empty until then.
    pub(crate) published_in: String,
}

/// See the module.
pub(crate) struct Csi {
    config: Arc<NodeConfig>,
    client: Arc<dyn ApiClient>,
    pub(crate) boot: String,
    drivers: Mutex<BTreeMap<String, Arc<Driver>>>,
    /// By target.
    uses: Mutex<BTreeMap<String, Use>>,
    turns: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
    /// `status.volumesInUse` as last written.
    reported: tokio::sync::Mutex<Option<BTreeSet<String>>>,
}

/// How upstream makes names of what is none.
pub(crate) fn digest(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

impl Csi {
    pub(crate) fn load(config: Arc<NodeConfig>, client: Arc<dyn ApiClient>) -> Self {
        let files = fs::read_dir(config.root_dir.join("csi"));
        // A node that never had such a volume has nothing to take back.
        let reported = files.is_err().then(BTreeSet::new).into();
        let uses = files.into_iter().flatten().flatten().filter_map(|file| notes::read::<Use>(&file.path()));
        let uses = Mutex::new(uses.map(|used| (used.target.clone(), used)).collect());
        let boot = crate::host_facts::system_info("", "").boot_id;
        Self { config, client, boot, drivers: Mutex::default(), uses, turns: Mutex::default(), reported }
    }

    /// One call at a time is about a volume.
    pub(crate) async fn turn(&self, handle: &str) -> OwnedMutexGuard<()> {
        let turn = {
            let mut turns = self.turns.lock();
            turns.retain(|_, turn| turn.strong_count() > 0);
            let turn = turns.get(handle).and_then(Weak::upgrade).unwrap_or_default();
            turns.insert(handle.to_owned(), Arc::downgrade(&turn));
            turn
        };
        turn.lock_owned().await
    }

    /// What is mounted there now.
    pub(crate) fn published(&self, target: &str) -> Option<Use> {
        self.uses.lock().get(target).filter(|used| used.published_in == self.boot).cloned()
    }

    /// Whether any pod has the volume mounted now.
    pub(crate) fn is_published(&self, driver: &str, handle: &str) -> bool {
        self.uses
            .lock()
            .values()
            .any(|it| it.driver == driver && it.handle == handle && it.published_in == self.boot)
    }

    fn file(&self, used: &Use) -> PathBuf {
        self.config.root_dir.join("csi").join(digest(&used.target))
    }

    pub(crate) fn note(&self, used: &Use) -> Result<(), String> {
        notes::write(&self.file(used), used)
            .map_err(|e| format!("cannot note the volume on the node's disk: {e}"))?;
        self.uses.lock().insert(used.target.clone(), used.clone());
        Ok(())
    }

    /// Tells the API which attached volumes are in use.
    pub(crate) async fn report(&self) -> Result<(), String> {
        let mut reported = self.reported.lock().await;
        let name = |used: &Use| format!("kubernetes.io/csi/{}^{}", used.driver, used.handle);
        let now: BTreeSet<String> =
            self.uses.lock().values().filter(|used| used.is_attached).map(name).collect();
        if reported.take().as_ref() != Some(&now) {
            let at = ResourceRef::new(&NODES, "", &self.config.node_name).subresource("status");
            api::patch(self.client.as_ref(), at, &json!({"status": {"volumesInUse": now}})).await?;
        }
        *reported = Some(now);
        Ok(())
    }

    /// Undoes the uses of pods that have ended. Returns what is left, for people.
    pub(crate) async fn release(&self, has_ended: impl Fn(&str) -> bool, limit: Duration) -> Vec<String> {
        let ended: Vec<Use> =
            self.uses.lock().values().filter(|used| has_ended(&used.pod)).cloned().collect();
        let undone = ended.iter().map(async |used| {
            let done = tokio::time::timeout(limit, self.undo(used))
                .await
                .unwrap_or_else(|_| Err("the driver takes long".to_owned()));
            done.err().map(|why| {
                format!(
                    "volume {} of {} is still mounted, and the node keeps trying: {why}",
                    used.handle, used.driver
                )
            })
        });
        let left = futures::future::join_all(undone).await.into_iter().flatten().collect();
        if !ended.is_empty() {
            // The next round tries again.
            let _ = self.report().await;
        }
        left
    }

    async fn undo(&self, used: &Use) -> Result<(), String> {
        let _turn = self.turn(&used.handle).await;
        if !self.uses.lock().contains_key(&used.target) {
            return Ok(());
        }
        if disks::is_ours(&used.driver) {
            disks::unmount(&used.target).await?;
            self.tidy(&used.target);
        } else {
            self.unpublish(used).await?;
        }
        self.uses.lock().remove(&used.target);
        fs::remove_file(self.file(used)).map_err(|e| e.to_string())
    }

    async fn unpublish(&self, used: &Use) -> Result<(), String> {
        let driver = self.driver(&used.driver)?;
        let is_last = self.uses.lock().values().filter(|other| other.staging == used.staging).count() == 1;
        let unstage = (is_last && !used.staging.is_empty()).then_some(("NodeUnstageVolume", &used.staging));
        for (method, path) in [("NodeUnpublishVolume", &used.target)].into_iter().chain(unstage) {
            driver.undo(method, &wire::Undo { volume_id: used.handle.clone(), path: path.clone() }).await?;
            self.tidy(path);
        }
        Ok(())
    }

    /// Removes only what is empty, and nothing that a driver's pod has mounted.
    fn tidy(&self, path: &str) {
        let top = self.config.kubelet_dir.components().count() + 1;
        for directory in
            Path::new(path).ancestors().take_while(|directory| directory.components().count() > top)
        {
            let _ = fs::remove_dir(directory);
        }
    }

    /// Goes on with what pods have left behind, until it is dropped.
    pub(crate) async fn keep_releasing(&self) {
        let mut told = Vec::new();
        loop {
            tokio::time::sleep(FIRST_READ).await;
            let left = self.release(|pod| !self.config.pod_dir(pod).exists(), 2 * drivers::TIMEOUT).await;
            left.iter().filter(|why| !told.contains(*why)).for_each(|why| tracing::warn!("{why}"));
            told = left;
            let _ = self.report().await;
        }
    }
}
