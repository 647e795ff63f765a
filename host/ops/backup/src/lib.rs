//! Backups of a whole cluster: its objects, its keys and the configuration that masters need to use them.
//!
//! A master's [`Exporter`] serves these as files. [`take`] packs them into one archive and uploads it to a
//! [`Location`]. The backup succeeds only after it has been downloaded again and restored in a temporary directory.
#![forbid(unsafe_code)]

mod archive;
mod cipher;
mod error;
mod exporter;
mod location;
mod schedule;
mod source;
mod verify;
mod volumes;

pub use archive::Manifest;
pub use cipher::{CipherError, KeyError, Secret};
pub use error::{ArchiveError, BackupError, VerifyError};
pub use exporter::{Exporter, MasterFiles};
pub use location::{Entry, Location, LocationError, S3Error};
pub use schedule::{Plan, STATUS};
pub use source::{PATH, Source};
pub use verify::{Contents, Unpacked};
pub use volumes::{Volume, VolumeError, Volumes, current_claims};

use std::path::Path;

/// The name of the store's snapshot in a backup.
pub const SNAPSHOT: &str = "store.snap";
/// The directory of the keys that masters share.
pub const PKI: &str = "pki";
/// The cluster's CIDRs and network mode.
pub const CLUSTER: &str = "cluster.json";
/// The file of `--encryption-provider-config`.
pub const ENCRYPTION: &str = "encryption.yaml";
/// The directory of `--policies`.
pub const POLICIES: &str = "policies";
/// The plugin modules that were fetched from files and registries.
pub const MODULES: &str = "plugin-modules";

/// Creates a temporary directory that only its owner can access.
fn scratch(below: &Path) -> Result<tempfile::TempDir, BackupError> {
    use std::os::unix::fs::PermissionsExt;
    let private = std::fs::Permissions::from_mode(0o700);
    let made = tempfile::Builder::new().prefix(".orlop-backup-").permissions(private).tempdir_in(below);
    made.map_err(BackupError::write(below))
}

/// Takes a backup, uploads it and verifies the uploaded copy. The directory `work` needs free space of three times the
/// store's size. With `with_volumes`, a volume that cannot be copied is reported in [`Contents::volumes`].
///
/// # Errors
/// [`BackupError`]. A backup that fails verification is removed from the location.
pub async fn take(
    source: &dyn Source,
    location: &Location,
    secret: Option<&Secret>,
    work: &Path,
    with_volumes: bool,
) -> Result<(Entry, Contents), BackupError> {
    let directory = scratch(work)?;
    let (files, packed) = (directory.path().join("files"), directory.path().join("archive"));
    let manifest = source::fetch(source, &files).await?;
    let entry = Entry::of(&manifest, secret.is_some());
    let volumes = Volumes { location, secret, work };
    let stored = async {
        if with_volumes {
            volumes.export_all(&source.client()?, &entry.name, &files).await?;
        }
        let (to, key) = (packed.clone(), secret.cloned());
        tokio::task::spawn_blocking(move || archive::pack(&manifest, &files, &to, key.as_ref()))
            .await?
            .map_err(BackupError::Pack)?;
        // The archive is stored last, so every listed backup has its volumes.
        location.put(&entry.name, &packed).await?;
        Ok(packed.metadata().map_err(BackupError::write(work))?.len())
    };
    let verified = async {
        let contents = Unpacked::fetch(location, &entry.name, secret, work).await?.verify().await?;
        volumes.verify(&contents.volumes).await.map(|()| contents)
    };
    let stored = stored.await;
    drop(directory);
    let error = match stored {
        Ok(bytes) => match verified.await {
            Ok(contents) => return Ok((Entry { bytes, ..entry }, contents)),
            Err(error) => {
                let removed = location.remove(&entry.name).await.is_ok();
                BackupError::Rejected { name: entry.name.clone(), removed, source: Box::new(error) }
            }
        },
        Err(error) => error,
    };
    // An upload can succeed although its response is lost, and a listed backup must keep its volumes.
    if with_volumes && location.list().await.is_ok_and(|all| all.iter().all(|it| it.name != entry.name)) {
        // Whatever remains is removed when later backups are pruned.
        let _ = location.remove_volumes(|of| of.name == entry.name).await;
    }
    Err(error)
}
