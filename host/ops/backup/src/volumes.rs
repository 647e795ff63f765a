//! The data of `local-path` volumes in a backup.
//!
//! A node exports a volume as a compressed tar archive, which is stored in [`segments`] beside the backup's own archive.
//! That archive lists them in [`INDEX`]. Releases that do not know these files ignore them.

mod export;
mod retention;
mod segments;

pub(crate) use export::Progress;

use crate::archive;
use crate::{BackupError, CipherError, Location, LocationError, Secret};
use orlop_apimachinery::json::text;
use orlop_apimachinery::local_path::PROVISIONER;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::transfer::{Operation, Transfer};
use orlop_client::{ApiClient, ApiError, HttpsClient, ListOptions, ResourceRef};
use segments::Segment;
use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use std::path::Path;
use std::time::{Duration, Instant};

pub(crate) const INDEX: &str = "volumes.json";
const MAX_INDEX_BYTES: u64 = 64 << 20;
/// The PVCs whose volumes are backed up.
const SELECTOR: &str = "orlop.dev/backup!=false";
/// The size at which a segment ends. A segment is held in memory.
const SEGMENT_BYTES: usize = 64 << 20;
/// How long a restore waits for a controller to delete the pods of a workload that was just scaled down.
const DELETION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it waits for terminating pods.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(120);

static PODS: Gvr = Gvr::new("", "v1", "pods");
static CLAIMS: Gvr = Gvr::new("", "v1", "persistentvolumeclaims");
static VOLUMES: Gvr = Gvr::new("", "v1", "persistentvolumes");

/// Why the data of a volume cannot be stored, read or restored.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// The API server or the volume's node failed.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The PVC has no directory to restore into.
    #[error("the PVC is not bound to a local-path volume; run a pod that uses it once, and stop that pod")]
    NotBound,
    /// The PVC is bound to a volume of this other type.
    #[error("its volume has the type {0}, and only local-path volumes are supported")]
    Unsupported(&'static str),
    /// The PVC has the phase `Lost`.
    #[error("the PVC has lost its PersistentVolume; create the PVC again")]
    Lost,
    /// The owner of the PVC must fix its annotation.
    #[error("the PVC's annotation {} must be whole seconds from 0s to 5m", export::FREEZE)]
    InvalidFreeze,
    /// The node's report is unreadable, so the copy cannot be trusted.
    #[error("invalid report from the node")]
    Report(#[source] serde_json::Error),
    /// The volume's disk may hang.
    #[error("its node has sent no data for {} minutes", export::STALL_TIMEOUT.as_secs() / 60)]
    Stalled,
    /// The volume could not be copied when the backup was taken, for this reason.
    #[error("the backup does not contain it: {0}")]
    NotIncluded(String),
    /// This file differs from the one that was written.
    #[error("{0} is damaged, or belongs to another backup")]
    Damaged(String),
    /// The backup location failed.
    #[error(transparent)]
    Location(#[from] LocationError),
    /// Encryption or decryption failed.
    #[error(transparent)]
    Cipher(#[from] CipherError),
    /// A working file cannot be used.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A volume in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Volume {
    /// Its PVC, as `NAMESPACE/NAME`.
    pub claim: String,
    /// Why the backup lacks its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether the error is that no backup can contain a volume of its type.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unsupported: bool,
    /// Why its data may not be the state of the whole volume at one instant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    segments: Vec<Segment>,
}

impl Volume {
    /// Returns its compressed size.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| u64::from(segment.bytes)).sum()
    }

    /// Returns why this is not a faithful copy.
    #[must_use]
    pub fn problem(&self) -> Option<&str> {
        self.error.as_deref().or(self.warning.as_deref())
    }

    fn failed(&self) -> impl FnOnce(VolumeError) -> BackupError {
        |source| BackupError::Volume { claim: self.claim.clone(), source }
    }
}

pub(crate) fn read_index(file: &Path) -> io::Result<Vec<Volume>> {
    let mut json = Vec::new();
    match std::fs::File::open(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        file => file?.take(MAX_INDEX_BYTES).read_to_end(&mut json)?,
    };
    let volumes: Vec<Volume> = serde_json::from_slice(&json)?;
    let is_valid = |volume: &Volume| {
        volume
            .error
            .iter()
            .chain(&volume.warning)
            .chain([&volume.claim])
            .all(|text| !text.contains(char::is_control))
            && volume.segments.iter().all(|it| archive::is_safe_name(&it.file) && !it.file.contains('/'))
    };
    if volumes.iter().all(is_valid) { Ok(volumes) } else { Err(io::ErrorKind::InvalidData.into()) }
}

fn selected() -> ListOptions {
    ListOptions { label_selector: SELECTOR.to_owned(), ..ListOptions::default() }
}

fn claim_name(claim: &Object) -> String {
    format!("{}/{}", claim.namespace(), claim.name())
}

/// Lists the PVCs that a new backup would contain, as `NAMESPACE/NAME`.
///
/// # Errors
/// If the API server fails.
pub async fn current_claims(client: &HttpsClient) -> Result<Vec<String>, ApiError> {
    let mut names = Vec::new();
    for claim in client.list(&CLAIMS, &selected()).await?.items {
        match locate(client, &claim).await {
            Ok(_) => names.push(claim_name(&claim)),
            Err(VolumeError::Api(error)) if !error.is_not_found() => return Err(error),
            Err(_) => {}
        }
    }
    Ok(names)
}

/// Gives the pods of a PVC time to stop. The node refuses a restore if one remains.
async fn wait_for_pods(client: &HttpsClient, namespace: &str, claim: &str) -> Result<(), ApiError> {
    let options = ListOptions { namespace: namespace.to_owned(), ..ListOptions::default() };
    let timeout_for = |pod: &Object| {
        let value = pod.to_value();
        value["spec"]["volumes"]
            .as_array()?
            .iter()
            .find(|it| it["persistentVolumeClaim"]["claimName"] == claim)?;
        match value["status"]["phase"].as_str()? {
            "Pending" | "Running" if pod.is_being_deleted() => Some(TERMINATION_TIMEOUT),
            "Running" => Some(DELETION_TIMEOUT),
            _ => None,
        }
    };

    let began = Instant::now();
    loop {
        let pods = client.list(&PODS, &options).await?.items;
        if pods.iter().filter_map(|pod| timeout_for(pod)).all(|timeout| began.elapsed() > timeout) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Returns the names of the `local-path` volume that a PVC is bound to, and of its node.
async fn locate(client: &HttpsClient, claim: &Object) -> Result<(String, String), VolumeError> {
    let value = claim.to_value();
    if value["status"]["phase"] == "Lost" {
        return Err(VolumeError::Lost);
    }

    let name = value["spec"]["volumeName"].as_str().filter(|_| value["status"]["phase"] == "Bound");
    let name = name.ok_or(VolumeError::NotBound)?;
    let volume = client.get(ResourceRef::new(&VOLUMES, "", name)).await?.to_value();
    let annotations = &volume["metadata"]["annotations"];
    // Anyone can name a volume in a PVC.
    if volume["spec"]["claimRef"]["uid"] != claim.uid() {
        return Err(VolumeError::NotBound);
    }
    if annotations["pv.kubernetes.io/provisioned-by"] != PROVISIONER {
        let kind =
            ["hostPath", "local", "nfs", "csi"].into_iter().find(|kind| volume["spec"][kind].is_object());
        return Err(VolumeError::Unsupported(kind.unwrap_or("of another driver")));
    }

    Ok((name.to_owned(), text(&annotations["volume.kubernetes.io/selected-node"]).to_owned()))
}

/// Moves the data of volumes between nodes and a backup location.
#[derive(Clone, Copy)]
pub struct Volumes<'a> {
    /// Where the backup is.
    pub location: &'a Location,
    /// The backup's key.
    pub secret: Option<&'a Secret>,
    /// A directory with room for a few segments.
    pub work: &'a Path,
}

impl Volumes<'_> {
    /// Reads all data of these volumes, and compares it with their checksums.
    ///
    /// # Errors
    /// If a file is missing or damaged.
    pub async fn verify(&self, volumes: &[Volume]) -> Result<(), BackupError> {
        for volume in volumes {
            for segment in &volume.segments {
                self.load(segment).await.map_err(volume.failed())?;
            }
        }
        Ok(())
    }

    /// Restores a volume into the one that its PVC is bound to now. With `replace`, that volume may contain files.
    /// Returns where they were moved, as `NODE:PATH`.
    ///
    /// # Errors
    /// [`BackupError::Volume`]
    pub async fn restore(
        &self,
        client: &HttpsClient,
        volume: &Volume,
        replace: bool,
    ) -> Result<Option<String>, BackupError> {
        let work = async {
            if let Some(error) = &volume.error {
                return Err(VolumeError::NotIncluded(error.clone()));
            }
            let (namespace, claim) = volume.claim.split_once('/').unwrap_or_default();
            let (name, node) =
                locate(client, &*client.get(ResourceRef::new(&CLAIMS, namespace, claim)).await?).await?;
            // A user who may not list pods can still restore.
            let _ = wait_for_pods(client, namespace, claim).await;

            let mut transfer =
                Transfer::start(client, &node, &Operation::RestoreVolume { name, replace }).await?;
            for segment in &volume.segments {
                match transfer.keep_alive_during(self.load(segment)).await {
                    Ok(data) => transfer.send(&data).await?,
                    Err(error) => {
                        // The node rejects the truncated archive, and removes what it has extracted.
                        let _ = transfer.finish().await;
                        return Err(error);
                    }
                }
            }
            let aside = transfer.finish().await?;
            Ok((!aside.is_empty()).then(|| format!("{node}:{aside}")))
        };
        work.await.map_err(volume.failed())
    }
}
