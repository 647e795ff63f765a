//! The data of `local-path` volumes in a backup.
//!
//! A node exports a volume as a compressed tar archive, which is stored in [`segments`] beside the backup's own archive.
//! That archive lists them in [`INDEX`]. Releases that do not know these files ignore them.

mod segments;

use crate::archive;
use crate::location::VOLUME_INFIX;
use crate::{BackupError, CipherError, Location, LocationError, Secret};
use orlop_apimachinery::json::text;
use orlop_apimachinery::local_path::PROVISIONER;
use orlop_apimachinery::{ErrorChain, Gvr, Object};
use orlop_client::transfer::{Operation, Transfer};
use orlop_client::{ApiClient, ApiError, HttpsClient, ListOptions, ResourceRef};
use segments::Segment;
use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use std::path::Path;

pub(crate) const INDEX: &str = "volumes.json";
const MAX_INDEX_BYTES: u64 = 64 << 20;
/// The PVCs whose volumes are backed up.
const SELECTOR: &str = "orlop.dev/backup!=false";
/// The size at which a segment ends. A segment is held in memory.
const SEGMENT_BYTES: usize = 64 << 20;
const MAX_ERROR_CHARS: usize = 300;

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
    /// The volume could not be copied when the backup was taken, for this reason.
    #[error("the backup does not contain it, so use an older one: {0}")]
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
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Volume {
    /// Its PVC, as `NAMESPACE/NAME`.
    pub claim: String,
    /// Why the backup lacks its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    segments: Vec<Segment>,
}

impl Volume {
    /// Returns its compressed size.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| u64::from(segment.bytes)).sum()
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
        volume.error.iter().chain([&volume.claim]).all(|text| !text.contains(char::is_control))
            && volume.segments.iter().all(|it| archive::is_safe_name(&it.file) && !it.file.contains('/'))
    };
    if volumes.iter().all(is_valid) { Ok(volumes) } else { Err(io::ErrorKind::InvalidData.into()) }
}

/// Returns the names of the `local-path` volume that a PVC is bound to, and of its node.
async fn locate(client: &HttpsClient, claim: &Object) -> Result<(String, String), VolumeError> {
    let value = claim.to_value();
    let name = value["spec"]["volumeName"].as_str().filter(|_| value["status"]["phase"] == "Bound");
    let name = name.ok_or(VolumeError::NotBound)?;
    let volume = client.get(ResourceRef::new(&VOLUMES, "", name)).await?.to_value();
    let annotations = &volume["metadata"]["annotations"];
    // Anyone can name a volume in a PVC.
    if annotations["pv.kubernetes.io/provisioned-by"] != PROVISIONER
        || volume["spec"]["claimRef"]["uid"] != claim.uid()
    {
        return Err(VolumeError::NotBound);
    }
    Ok((name.to_owned(), text(&annotations["volume.kubernetes.io/selected-node"]).to_owned()))
}

/// Moves the data of volumes between nodes and a backup location.
pub struct Volumes<'a> {
    /// Where the backup is.
    pub location: &'a Location,
    /// The backup's key.
    pub secret: Option<&'a Secret>,
    /// A directory with room for one segment.
    pub work: &'a Path,
}

impl Volumes<'_> {
    /// Stores all volumes, and writes their index into `files`. A node's failure affects only its own volumes.
    pub(crate) async fn export_all(
        &self,
        client: &HttpsClient,
        backup: &str,
        files: &Path,
    ) -> Result<(), BackupError> {
        let options = ListOptions { label_selector: SELECTOR.to_owned(), ..ListOptions::default() };
        let mut index = Vec::new();
        for claim in client.list(&CLAIMS, &options).await?.items {
            let prefix = format!("{backup}{VOLUME_INFIX}{}", index.len());
            let mut volume = Volume {
                claim: format!("{}/{}", claim.namespace(), claim.name()),
                error: None,
                segments: Vec::new(),
            };
            match self.export(client, &claim, &prefix).await {
                Err(VolumeError::NotBound) => continue,
                Err(VolumeError::Api(error)) => {
                    let message = ErrorChain(&error).to_string().replace(char::is_control, " ");
                    volume.error = Some(message.chars().take(MAX_ERROR_CHARS).collect());
                }
                other => volume.segments = other.map_err(volume.failed())?,
            }
            index.push(volume);
        }
        std::fs::write(files.join(INDEX), format!("{:#}", serde_json::json!(index)))
            .map_err(BackupError::write(files))
    }

    async fn export(
        &self,
        client: &HttpsClient,
        claim: &Object,
        prefix: &str,
    ) -> Result<Vec<Segment>, VolumeError> {
        let (name, node) = locate(client, claim).await?;
        let mut transfer = Transfer::start(client, &node, &Operation::ExportVolume { name }).await?;
        let (mut segments, mut data) = (Vec::new(), Vec::new());
        loop {
            let part = transfer.receive().await?;
            if part.as_ref().is_none_or(|part| data.len() + part.len() > SEGMENT_BYTES) {
                let stored = self.store(format!("{prefix}-{:05}", segments.len()), std::mem::take(&mut data));
                segments.push(transfer.keep_alive_during(stored).await?);
            }
            let Some(part) = part else { return Ok(segments) };
            data.extend_from_slice(&part);
        }
    }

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
