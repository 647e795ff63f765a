//! The claims that drivers may have prepared, with one file for each.
//!
//! A caller that changes a claim holds that claim's lock.

use super::error::DraError;
use orlop_record::{Member, Record};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

/// The record of one ResourceClaim.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Claim {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(super) uid: String,
    pub(super) allocation: Vec<AllocatedDevice>,
    /// The names of the pods that use it, by UID.
    pub(crate) pods: BTreeMap<String, String>,
    /// The ID of the boot in which all drivers prepared it. A reboot discards their work.
    pub(super) prepared_in: Option<String>,
    pub(super) devices: Vec<PreparedDevice>,
}

impl Record for Claim {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

/// An item of `status.allocation.devices.results`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AllocatedDevice {
    request: String,
    driver: String,
    pool: String,
    device: String,
    admin_access: Option<bool>,
    #[serde(rename = "shareID")]
    share_id: Option<String>,
}

/// A device as its driver reported it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PreparedDevice {
    pub(crate) driver: String,
    pub(crate) pool: String,
    pub(crate) device: String,
    /// Empty unless the device allows multiple allocations.
    #[serde(rename = "shareID")]
    pub(crate) share_id: String,
    /// Empty if it belongs to all requests.
    pub(super) requests: Vec<String>,
    pub(crate) cdi_devices: Vec<String>,
}

/// Whether `name` is `request` or one of its subrequests.
fn belongs_to(name: &str, request: &str) -> bool {
    name.split('/').next() == Some(request)
}

impl Claim {
    pub(super) fn drivers(&self) -> BTreeSet<&str> {
        self.allocation.iter().map(|device| device.driver.as_str()).collect()
    }

    pub(super) fn has_request(&self, request: &str) -> bool {
        self.allocation.iter().any(|device| belongs_to(&device.request, request))
    }

    /// Iterates over the devices of one request, or of all.
    pub(crate) fn devices_of(&self, request: Option<&str>) -> impl Iterator<Item = &PreparedDevice> {
        self.devices.iter().filter(move |device| {
            device.requests.is_empty()
                || request.is_none_or(|request| device.requests.iter().any(|name| belongs_to(name, request)))
        })
    }

    fn exclusive_devices(&self) -> impl Iterator<Item = [&str; 3]> {
        let exclusive =
            self.allocation.iter().filter(|d| d.admin_access != Some(true) && d.share_id.is_none());
        exclusive.map(|d| [&*d.driver, &d.pool, &d.device])
    }

    fn key(&self) -> String {
        key(&self.namespace, &self.name)
    }
}

fn key(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

pub(crate) struct Checkpoint {
    directory: PathBuf,
    claims: Mutex<BTreeMap<String, Arc<Claim>>>,
}

impl Checkpoint {
    pub(super) fn load(root: &Path) -> Self {
        let directory = root.join("claims");
        let files = fs::read_dir(&directory).into_iter().flatten().flatten();
        let claims = files.filter_map(|file| Claim::read_file_or_warn(&file.path()));
        Self { claims: Mutex::new(claims.map(|claim| (claim.key(), Arc::new(claim))).collect()), directory }
    }

    pub(super) fn get(&self, namespace: &str, name: &str) -> Option<Arc<Claim>> {
        self.claims.lock().get(&key(namespace, name)).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Claim>> {
        self.claims.lock().values().cloned().collect()
    }

    pub(crate) fn of_pod(&self, uid: &str) -> Vec<Arc<Claim>> {
        self.claims.lock().values().filter(|claim| claim.pods.contains_key(uid)).cloned().collect()
    }

    /// Adds a claim, or adds its pods to the existing record. Returns the result.
    pub(super) async fn add(&self, claim: Claim) -> Result<Claim, DraError> {
        let claim = self.merge(claim)?;
        self.save(&claim).await.map(|()| claim)
    }

    /// The control plane frees the devices of a force-deleted pod while it may still run, so this checks for conflicts.
    fn merge(&self, new: Claim) -> Result<Claim, DraError> {
        let mut claims = self.claims.lock();
        if let Some(old) = claims.get(&new.key()) {
            if old.uid != new.uid {
                return Err(DraError::Replaced { claim: new.name, uid: old.uid.clone() });
            }
            if old.allocation != new.allocation {
                return Err(DraError::Reallocated { claim: new.name });
            }
            let mut merged = Claim::clone(old);
            merged.pods.extend(new.pods);
            return Ok(merged);
        }
        let wanted: BTreeSet<_> = new.exclusive_devices().collect();
        for other in claims.values() {
            if let Some(device) = other.exclusive_devices().find(|device| wanted.contains(device)) {
                return Err(DraError::DeviceInUse { device: device.join("/"), uid: other.uid.clone() });
            }
        }
        claims.insert(new.key(), Arc::new(new.clone()));
        Ok(new)
    }

    pub(super) async fn save(&self, claim: &Claim) -> Result<(), DraError> {
        let saved = Arc::new(claim.clone());
        let content = saved.clone();
        self.change_file(claim, move |path| content.write_file_and_directory(path)).await?;
        self.claims.lock().insert(claim.key(), saved);
        Ok(())
    }

    /// If a power failure brings the file back, the claim is only unprepared once more.
    pub(super) async fn remove(&self, claim: &Claim) -> Result<(), DraError> {
        self.change_file(claim, |path| if path.exists() { fs::remove_file(path) } else { Ok(()) }).await?;
        self.claims.lock().remove(&claim.key());
        Ok(())
    }

    async fn change_file(
        &self,
        claim: &Claim,
        change: impl FnOnce(&Path) -> io::Result<()> + Send + 'static,
    ) -> Result<(), DraError> {
        // A namespace and a name together can be too long for a file name.
        let path = self.directory.join(hex::encode(Sha256::digest(claim.key()))).with_extension("json");
        let file = path.clone();
        let changed = tokio::task::spawn_blocking(move || change(&file)).await;
        changed
            .unwrap_or_else(|error| Err(error.into()))
            .map_err(|source| DraError::Checkpoint { path, source })
    }
}
