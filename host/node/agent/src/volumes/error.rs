//! Errors of volume setup. Where the kubelet has a message for the same failure, the text is the same.

use super::in_use::InUseError;
use crate::budget::BudgetExceeded;
use crate::container::env::EnvError;
use crate::container::fields::FieldError;
use crate::csi::error::CsiError;
use crate::objects::ObjectError;
use crate::tokens::TokenError;
use orlop_apimachinery::local_path::EXPECTS_DATA;
use orlop_client::ApiError;
use std::io;
use std::path::PathBuf;
use tokio::task::JoinError;

/// Why a volume is not ready, or not current. The worker reports it as `FailedMount` and retries.
///
/// The trailing spaces are deliberate: the kubelet writes ` : ` before the cause.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error("MountVolume.SetUp failed for volume \"{volume}\" ")]
    Setup {
        volume: String,
        #[source]
        source: Box<SetupError>,
    },
    #[error(transparent)]
    Task(#[from] JoinError),
}

impl VolumeError {
    pub(super) fn set_up(volume: &str, error: impl Into<SetupError>) -> Self {
        Self::Setup { volume: volume.to_owned(), source: Box::new(error.into()) }
    }
}

/// Why one volume cannot be set up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetupError {
    #[error(transparent)]
    Sources(#[from] ObjectError),
    #[error("the volume's file system does not respond")]
    Unresponsive,
    #[error("volumes of type {kind} are not supported by this node")]
    UnsupportedKind { kind: String },
    #[error("error processing PVC {namespace}/{claim}")]
    Claim {
        namespace: String,
        claim: String,
        #[source]
        source: Box<ClaimError>,
    },
    #[error("the volume's path {path:?} can no longer be used")]
    PathLost {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the volume has volumeMode Block, but is specified in volumeMounts")]
    BlockInMounts,
    #[error("the volume has volumeMode Filesystem, but is specified in volumeDevices")]
    FilesystemInDevices,
    #[error("mountOptions are not supported for this type: set them where the disk is mounted on the node")]
    MountOptions,
    #[error(
        "the directory {path} of volume {volume} is missing on node {node}. Mount its disk, or run \
         `orlop volume undelete` or `orlop backup restore-volumes`; to start without the data, delete the PersistentVolumeClaim or run `mkdir -m 777 {path}` on the node"
    )]
    DirectoryLost { path: PathBuf, volume: String, node: String },
    #[error(
        "volume {volume} has had data, but {path} is missing or empty on this node. Mount its disk, or run \
         `orlop backup restore-volumes`; to start without the data, run `kubectl annotate pv {volume} {EXPECTS_DATA}-`"
    )]
    DataExpected { path: PathBuf, volume: String },
    #[error(
        "volume {volume} was moved to another node, so this node's files are outdated. Run `orlop volume move` with that \
         node; to use the outdated files, delete {marker}"
    )]
    Moved { marker: PathBuf, volume: String },
    #[error(
        "volume {volume} has since been used on another node, so this node's copy may be outdated. Choose a copy with \
         `orlop volume undelete`"
    )]
    Superseded { volume: String },
    #[error(
        "volume {volume} has its data on node {node}. Give the PersistentVolume a nodeAffinity for that node and delete \
         this pod, or run `orlop backup restore-volumes` if that node is lost; to start without the data, run \
         `kubectl annotate pv {volume} {EXPECTS_DATA}-`"
    )]
    DataElsewhere { volume: String, node: String },
    #[error("cannot create {path}")]
    CreateDir {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot mount {export}")]
    Nfs {
        export: String,
        #[source]
        source: io::Error,
    },
    #[error(
        "volume mode {mode:?} not supported by driver {driver}: see volumeLifecycleModes of its CSIDriver"
    )]
    LifecycleMode { mode: &'static str, driver: String },
    #[error("{driver} does not support inline volumes: use a PersistentVolumeClaim")]
    InlineDisk { driver: String },
    /// `detail` is the attacher's message, or advice if there is none.
    #[error("VolumeAttachment {name} is not attached yet: {detail}")]
    NotAttached { name: String, detail: String },
    /// Has no source, because a decoding error could quote the Secret.
    #[error("secret {name} cannot be read")]
    InvalidSecret { name: String },
    #[error("fsGroup")]
    FsGroup(#[source] io::Error),
    #[error("{target}")]
    Target {
        target: String,
        #[source]
        source: io::Error,
    },
    #[error("failed to fetch token")]
    Token(#[source] TokenError),
    #[error(transparent)]
    Payload(#[from] PayloadError),
    #[error(transparent)]
    Csi(#[from] CsiError),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Why a pod cannot use its PersistentVolumeClaim.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClaimError {
    #[error("PVC is being deleted")]
    Terminating,
    #[error("the PVC was not created for this pod (pod is not owner)")]
    NotOwner,
    #[error("PVC is not bound; run `kubectl describe pvc` to see why")]
    NotBound,
    #[error("volume {volume} belongs to another claim")]
    BoundElsewhere { volume: String },
    #[error("volume {volume} is being restored or moved; if that command was interrupted, run it again")]
    Restoring { volume: String },
    #[error("the node affinity of volume {volume} does not match this node")]
    NodeAffinity { volume: String },
    #[error(transparent)]
    Decode(#[from] orlop_types::DecodeError),
    #[error(transparent)]
    Api(#[from] ApiError),
}

/// Why the files of a ConfigMap, Secret, downward API or projected volume cannot be assembled.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PayloadError {
    #[error("{kind} \"{name}\" not found")]
    NotFound { kind: &'static str, name: String },
    #[error("references non-existent {kind} key: {key}")]
    KeyNotFound { kind: &'static str, key: String },
    #[error("invalid path: {path}")]
    InvalidPath { path: String },
    #[error("no source for {path}")]
    NoSource { path: String },
    #[error("projected sources clusterTrustBundle and podCertificate are not supported")]
    UnsupportedSource,
    #[error("failed to fetch token")]
    Token(#[source] TokenError),
    #[error(transparent)]
    Field(#[from] FieldError),
    #[error(transparent)]
    Budget(#[from] BudgetExceeded),
}

/// Why a volume cannot be mounted into a container. It is reported as `CreateContainerConfigError`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MountError {
    #[error("cannot read the mount options of volume {volume:?}")]
    Options {
        volume: String,
        #[source]
        source: io::Error,
    },
    #[error("cannot find volume {volume:?} to mount into container {container:?}")]
    UnknownVolume { volume: String, container: String },
    #[error("volume {volume:?} does not respond: check its server or disk")]
    Unresponsive { volume: String },
    #[error("volume {volume:?} is missing: {path} does not exist")]
    Missing { volume: String, path: PathBuf },
    #[error(transparent)]
    Disk(io::Error),
    #[error(transparent)]
    InUse(#[from] InUseError),
    #[error("cannot enable mount propagation for {path}")]
    Propagation {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The cause is only logged, because it could reveal files of the host.
    #[error("failed to prepare subPath for volumeMount \"{volume}\" of container \"{container}\"")]
    SubPath { volume: String, container: String },
    #[error("failed to create the mount point {path} in {parent}")]
    MountPoint {
        path: PathBuf,
        parent: String,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    SubPathExpr(#[from] EnvError),
    #[error(transparent)]
    Task(#[from] JoinError),
}
