//! Errors of taking, storing and verifying backups.

use crate::archive::MAX_FILES;
use crate::cipher::CipherError;
use crate::location::LocationError;
use crate::volumes::VolumeError;
use std::io;
use std::path::{Path, PathBuf};

/// A backup could not be taken or used. A schedule retries; for a command, the operator must act.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The master failed the request, or did not respond.
    #[error("cannot export the cluster's data")]
    Api(#[from] orlop_client::ApiError),
    /// The master's response is not valid JSON of the expected shape.
    #[error("invalid response from the master")]
    Response(#[source] serde_json::Error),
    /// A part of the response is not valid base64.
    #[error("invalid response from the master")]
    Base64(#[source] base64::DecodeError),
    /// The cluster has too many files or bytes.
    #[error("the cluster exceeds the size limit of a backup")]
    TooLarge,
    /// A master's own backup would bring its disk close to the eviction threshold.
    #[error("its disk has too little free space")]
    NoSpace,
    /// The cluster's volumes cannot be listed.
    #[error("cannot list the volumes")]
    Inventory(#[source] VolumeError),
    /// A working file cannot be written.
    #[error("cannot write in {}", directory.display())]
    Write {
        /// The working directory.
        directory: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The archive cannot be created.
    #[error("cannot create the archive")]
    Pack(#[source] ArchiveError),
    /// The archive cannot be opened.
    #[error("cannot use {name}")]
    Unpack {
        /// The backup's file name.
        name: String,
        /// The cause.
        source: ArchiveError,
    },
    /// The backup location failed.
    #[error(transparent)]
    Location(#[from] LocationError),
    /// The backup does not contain a usable cluster.
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// A new backup failed verification.
    #[error("{name} cannot be restored, and {}", if *removed { "was removed" } else { "must be removed" })]
    Rejected {
        /// The backup's file name.
        name: String,
        /// Whether it could be removed from the location.
        removed: bool,
        /// The cause.
        source: Box<Self>,
    },
    /// The master's own kubeconfig is unusable.
    #[error("cannot create an API client")]
    Client(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The data of a volume cannot be stored, read or restored.
    #[error("volume {claim}")]
    Volume {
        /// The namespace and name of its PVC.
        claim: String,
        /// The cause.
        source: VolumeError,
    },
    /// The backup was stored, but lacks these volumes.
    #[error("the backup lacks a reliable copy of some volumes, whose last reliable copies are kept: {0}")]
    Incomplete(String),
    /// A blocking task panicked or was cancelled.
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl BackupError {
    /// Returns whether a file of a backup is damaged or missing, so that only another backup can help. A wrong key and
    /// a failure of the location or of the local disk are not damage.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Unpack { source: ArchiveError::Cipher(error), .. } => matches!(error, CipherError::Damaged),
            Self::Unpack { source: ArchiveError::Io(error), .. } => error.raw_os_error().is_none(),
            Self::Unpack { source, .. } => !matches!(
                source,
                ArchiveError::KeyRequired
                    | ArchiveError::NotEncrypted
                    | ArchiveError::LaterRelease(_)
                    | ArchiveError::Create { .. }
            ),
            Self::Volume { source: VolumeError::Location(LocationError::Read { source, .. }), .. } => source
                .downcast_ref::<io::Error>()
                .is_some_and(|error| error.kind() == io::ErrorKind::NotFound),
            Self::Volume { source: VolumeError::Damaged(_), .. } | Self::Verify(VerifyError::Volumes(_)) => {
                true
            }
            _ => false,
        }
    }

    pub(crate) fn write(directory: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Write { directory: directory.to_owned(), source }
    }
}

/// An archive cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The file is too short to be a backup.
    #[error("the file is truncated")]
    Truncated(#[source] io::Error),
    /// The backup is encrypted, and no key was given.
    #[error("the backup is encrypted; pass its key with --key")]
    KeyRequired,
    /// A key was given, but the backup is not encrypted, so anyone could have written it.
    #[error("the backup is not encrypted; omit --key if you trust it")]
    NotEncrypted,
    /// The file is something else.
    #[error("the file is not a backup; for a snapshot of the store, use `orlop store snapshot`")]
    NotABackup,
    /// The archive has an entry of an unexpected name, type or position.
    #[error("a backup cannot contain {0:?}")]
    UnexpectedEntry(String),
    /// The archive has too many entries.
    #[error("the backup has more than {MAX_FILES} files")]
    TooManyFiles,
    /// The archive has no entries.
    #[error("the backup is empty")]
    Empty,
    /// The manifest cannot be written or parsed.
    #[error("invalid backup.json")]
    Manifest(#[source] serde_json::Error),
    /// The manifest has an unknown format. The value is the release that wrote it.
    #[error("the backup was written by a later release, {0}; install that release")]
    LaterRelease(String),
    /// Encryption or decryption failed.
    #[error(transparent)]
    Cipher(#[from] CipherError),
    /// A file of the backup cannot be created.
    #[error("cannot write {}", path.display())]
    Create {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Reading, decompressing or writing failed.
    #[error("cannot read or write the archive")]
    Io(#[source] io::Error),
}

impl From<io::Error> for ArchiveError {
    /// Decryption errors pass through the tar and zstd readers as I/O errors.
    fn from(error: io::Error) -> Self {
        error.downcast().map_or_else(Self::Io, Self::Cipher)
    }
}

/// A cluster cannot be restored from a backup.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// A required part is absent.
    #[error("the backup does not contain {0}")]
    Missing(&'static str),
    /// The keys do not match the manifest.
    #[error("the backup contains the keys of another cluster")]
    OtherCluster,
    /// The keys are unreadable.
    #[error("cannot load the backup's keys")]
    Keys(#[from] orlop_pki::PkiError),
    /// The encryption configuration is invalid.
    #[error("invalid encryption.yaml")]
    Encryption(#[from] orlop_encryption::ConfigError),
    /// The list of volumes is invalid.
    #[error("invalid volumes.json")]
    Volumes(#[source] io::Error),
    /// The snapshot is damaged.
    #[error("cannot restore store.snap")]
    Snapshot(#[from] orlop_raft::SnapshotError),
    /// The restored store does not start.
    #[error("cannot open the restored store")]
    Open(#[from] orlop_raft::OpenError),
    /// A PersistentVolume cannot be read.
    #[error("cannot read the restored PersistentVolumes")]
    Objects(#[from] crate::ObjectsError),
    /// An object cannot be read or decrypted.
    #[error("cannot read the restored objects")]
    Store(#[from] orlop_store::StoreError),
}
