//! Backups of a whole cluster: its objects, its keys and the configuration that masters need to use them.
//!
//! A master's [`Exporter`] serves these as files. [`take`] packs them into one archive and uploads it to a
//! [`Location`]. The backup succeeds only after it has been downloaded again and restored in a temporary directory.
//!
//! A [`Plan`] takes backups on a schedule, and reports in a ConfigMap. Without one, each master keeps [`LocalBackups`].
//! [`Volumes`] copies the data of the volumes in the [`inventory`] from their nodes, and a [`Placer`] puts it back.
#![forbid(unsafe_code)]

mod archive;
mod cipher;
mod error;
mod exporter;
mod external;
mod local;
mod location;
mod restored;
mod revocation;
mod schedule;
mod source;
mod take;
mod verify;
mod volumes;

pub use archive::Manifest;
pub use cipher::{CipherError, KeyError, Secret};
pub use error::{ArchiveError, BackupError, VerifyError};
pub use exporter::{ExportedStore, Exporter, MasterFiles};
pub use external::ExternalStore;
pub use local::LocalBackups;
pub use location::{Entry, Location, LocationError, S3Error};
pub use restored::{ObjectsError, mark_restored};
pub use schedule::{Plan, STATUS};
pub use source::{PATH, Source};
pub use take::take;
pub use verify::{Contents, Unpacked};
pub use volumes::{Destination, Item, Options, Placed, Placer, Volume, VolumeError, Volumes, inventory};

use std::path::Path;

/// The name of the store's snapshot in a backup.
pub const SNAPSHOT: &str = "store.snap";
/// The directory of the keys that masters share.
pub const PKI: &str = "pki";
/// The cluster's CIDRs and network mode.
pub const CLUSTER: &str = "cluster.json";
/// The file of `--encryption-provider-config`.
pub const ENCRYPTION: &str = "encryption.yaml";
/// An empty file in place of [`ENCRYPTION`], if the objects are encrypted with keys that the backup lacks.
pub const ENCRYPTION_OMITTED: &str = "encryption-omitted";
/// The directory of `--policies`.
pub const POLICIES: &str = "policies";
/// The plugin modules that were fetched from files and registries.
pub const MODULES: &str = "plugin-modules";

/// Removes anything that a killed process has left in a working directory.
fn clear_directory(work: &Path) -> Result<(), BackupError> {
    let _ = std::fs::remove_dir_all(work);
    std::fs::create_dir_all(work).map_err(BackupError::write(work))
}

/// Creates a temporary directory that only its owner can access.
fn scratch(below: &Path) -> Result<tempfile::TempDir, BackupError> {
    use std::os::unix::fs::PermissionsExt;
    let private = std::fs::Permissions::from_mode(0o700);
    let made = tempfile::Builder::new().prefix(".orlop-backup-").permissions(private).tempdir_in(below);
    made.map_err(BackupError::write(below))
}
