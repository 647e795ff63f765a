//! The data of volumes in a backup.
//!
//! A node exports a volume as a compressed tar archive, which is stored in [`segments`] beside the backup's own archive.
//! That archive lists them in [`INDEX`]. Releases that do not know these files ignore them.

mod destination;
mod export;
mod inventory;
mod placement;
mod pods;
mod retention;
mod segments;
mod successors;

pub use destination::Destination;
pub(crate) use export::Progress;
pub(crate) use inventory::record_data;
pub use inventory::{Item, inventory};
pub use placement::{Options, Placed, Placer};
pub(crate) use successors::NodeState;

use crate::archive;
use crate::{BackupError, CipherError, Location, LocationError, Secret};
use orlop_apimachinery::Object;
use orlop_apimachinery::local_path::PersistentVolume;
use orlop_client::transfer::{Operation, Transfer};
use orlop_client::{ApiError, DynamicApi, HttpsClient};
use orlop_types::DecodeError;
use orlop_types::resources::PERSISTENT_VOLUMES;
use segments::Segment;
use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use std::path::Path;

pub(crate) const INDEX: &str = "volumes.json";
const MAX_INDEX_BYTES: u64 = 64 << 20;
/// The size at which a segment ends. A segment is held in memory.
const SEGMENT_BYTES: usize = 64 << 20;

/// Why the data of a volume cannot be stored, read or restored.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// The API server failed.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// A node failed, refused, or cannot be reached.
    #[error("node {node}")]
    Node {
        /// Its name.
        node: String,
        /// The cause.
        source: Box<ApiError>,
    },
    /// An object has a field of the wrong type.
    #[error(transparent)]
    Unreadable(#[from] DecodeError),
    /// The manifest of a volume has a field of the wrong type.
    #[error("invalid object from the API server")]
    Decode(#[from] serde_json::Error),
    /// There is nothing to move.
    #[error("there is no such PVC, or it has no volume")]
    NotBound,
    /// The volume is of this other kind.
    #[error(
        "it is {0}, which Orlop cannot copy; back it up in another way, and give it the label {label}=false",
        label = inventory::LABEL
    )]
    Unsupported(&'static str),
    /// The volume is usable on several nodes, and these have files at its path.
    #[error(
        "both {0} and {1} have files at its path; give the PersistentVolume a nodeAffinity for the one to copy from, or \
         the label {label}=false",
        label = inventory::LABEL
    )]
    SeveralNodes(String, String),
    /// The volume's node was deleted.
    #[error("its node no longer exists; run `orlop backup restore-volumes`")]
    NodeGone,
    /// No node has the volume's data.
    #[error("no node has files at its path")]
    NoFiles,
    /// A command has held the volume, and has not finished.
    #[error("it is being restored or moved")]
    Held,
    /// The user named a node that does not exist.
    #[error("there is no node {0:?}; `kubectl get nodes` lists them")]
    UnknownNode(String),
    /// The volume's pods may still be running there.
    #[error("node {0} is not ready; start it or, if it is lost, run `kubectl delete node {0}`")]
    NodeNotReady(String),
    /// The node does not run Orlop.
    #[error("node {0} has no directory for volumes")]
    NoDirectory(String),
    /// The volume's node is gone, and there is no obvious other one.
    #[error("no node is ready and free of taints; choose one with --node")]
    NoNode,
    /// The volume has files on this node, which it would leave behind.
    #[error("the volume contains files on node {0}; add --replace to use the other data instead")]
    NotEmpty(String),
    /// This pod must stop first.
    #[error("the pod {0} uses the volume; stop it first, for example by scaling its workload to 0")]
    InUse(String),
    /// The PVC or the volume is being deleted.
    #[error("it is still being deleted; try again when it is gone")]
    Terminating,
    /// The volume would share its files with another one.
    #[error(
        "the PersistentVolume {volume} has the same or an overlapping path on node {node}; choose another node, or give the PVC a volume \
         with another path and restore into that"
    )]
    PathTaken {
        /// The other volume.
        volume: String,
        /// The node.
        node: String,
    },
    /// A move would separate the volume from this other one.
    #[error("it shares its files with the PersistentVolume {0}, which would stay behind")]
    Shared(String),
    /// The PVC is bound to, or has a reservation of, this other PersistentVolume.
    #[error(
        "the PVC already has the PersistentVolume {0}; stop its pods, delete the PVC, and name the copy that you want"
    )]
    HasVolume(String),
    /// This PersistentVolume belongs to another PVC.
    #[error("the PersistentVolume {0} belongs to another PVC")]
    Taken(String),
    /// The cluster has no volume of this name, and the backup has no manifest of one.
    #[error("the backup has no PersistentVolume for it; create the PVC, and let it be bound")]
    NoTemplate,
    /// A kept directory cannot become a volume of another kind.
    #[error("its PVC is now bound to a volume of another provisioner; delete the PVC first")]
    NotLocalPath,
    /// The PVC was bound to a new, empty volume while its data arrived.
    #[error(
        "the data is in the PersistentVolume {own}, but the PVC has meanwhile got {other}; delete the PVC and its pod"
    )]
    BoundMeanwhile {
        /// The volume with the data.
        own: String,
        /// The empty volume.
        other: String,
    },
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

impl VolumeError {
    fn on(node: &str) -> impl FnOnce(ApiError) -> Self {
        move |source| Self::Node { node: node.to_owned(), source: Box::new(source) }
    }
}

fn volume_api(client: &HttpsClient) -> DynamicApi<'_> {
    DynamicApi::dynamic(client, &PERSISTENT_VOLUMES, "")
}

fn decode_volume(object: &Object) -> Result<PersistentVolume, DecodeError> {
    PersistentVolume::of(object).map_err(|error| DecodeError::new(&PERSISTENT_VOLUMES, object, error))
}

/// A volume in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Volume {
    /// Its PVC as `NAMESPACE/NAME`, or the name of a PersistentVolume that had no PVC.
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

    /// Restores the data of a volume.
    ///
    /// # Errors
    /// [`BackupError::Volume`]
    pub async fn restore(
        &self,
        placer: &mut Placer<'_>,
        volume: &Volume,
        destination: Destination,
        options: Options<'_>,
    ) -> Result<Placed, BackupError> {
        let work = async {
            if let Some(error) = &volume.error {
                return Err(VolumeError::NotIncluded(error.clone()));
            }
            // A damaged first segment, or a location that fails, is found before anything is changed.
            let first = match volume.segments.first() {
                Some(segment) => self.load(segment).await?,
                None => Vec::new(),
            };

            let hold = placer.hold(destination, options, None).await?;
            let operation =
                Operation::RestoreVolume { name: hold.volume.name().to_owned(), replace: options.replace };
            let node = hold.node.name();
            let filled = match Transfer::start(placer.client, node, &operation).await {
                Ok(transfer) => {
                    self.send(transfer, node, first, volume.segments.get(1..).unwrap_or_default()).await
                }
                Err(error) => Err(VolumeError::on(node)(error)),
            };
            placer.finish(hold, filled).await
        };
        work.await.map_err(volume.failed())
    }

    /// Returns where the node has put the volume's previous files.
    async fn send(
        &self,
        mut transfer: Transfer<'_>,
        node: &str,
        first: Vec<u8>,
        rest: &[Segment],
    ) -> Result<String, VolumeError> {
        transfer.send(&first).await.map_err(VolumeError::on(node))?;
        drop(first);

        for segment in rest {
            match transfer.keep_alive_during(self.load(segment)).await {
                Ok(data) => transfer.send(&data).await.map_err(VolumeError::on(node))?,
                Err(error) => {
                    // The node rejects the truncated archive, and removes what it has extracted.
                    let _ = transfer.finish().await;
                    return Err(error);
                }
            }
        }
        transfer.finish().await.map_err(VolumeError::on(node))
    }
}
