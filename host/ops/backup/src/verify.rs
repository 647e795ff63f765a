//! Downloads a backup and verifies that a cluster can be restored from it.

use crate::archive::{self, Manifest};
use crate::error::{BackupError, VerifyError};
use crate::{CLUSTER, ENCRYPTION, Location, PKI, SNAPSHOT, Secret, Volume, scratch, volumes};
use orlop_encryption::{Encrypted, Keys};
use orlop_pki::Keyring;
use orlop_raft::{Options, RaftStore};
use orlop_store::{Pages, Span, Store};
use std::path::{Path, PathBuf};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How many volumes a message lists.
pub(crate) const MAX_LISTED: usize = 20;

/// The result of verifying a backup.
#[derive(Clone, Debug)]
pub struct Contents {
    /// The store's revision.
    pub revision: u64,
    /// The number of objects. All were read and, if necessary, decrypted.
    pub objects: usize,
    /// The volumes. Their data is in separate files, which [`crate::Volumes::verify`] checks.
    pub volumes: Vec<Volume>,
}

impl Contents {
    /// Checks that every supported volume was copied faithfully. Otherwise, an older backup may have its only copy.
    ///
    /// # Errors
    /// [`BackupError::Incomplete`]
    pub fn ensure_complete(&self) -> Result<(), BackupError> {
        let describe = |volume: &Volume| Some(format!("{}: {}", volume.claim, volume.problem()?));
        let mut all = self.volumes.iter().filter(|volume| !volume.unsupported).filter_map(describe);
        let mut missing: Vec<String> = all.by_ref().take(MAX_LISTED).collect();
        missing.extend(all.next().map(|_| "and others".to_owned()));
        if missing.is_empty() { Ok(()) } else { Err(BackupError::Incomplete(missing.join("; "))) }
    }
}

/// The files of a backup, in a temporary directory that is removed on drop.
pub struct Unpacked {
    /// The backup's metadata.
    pub manifest: Manifest,
    directory: tempfile::TempDir,
}

impl Unpacked {
    /// Downloads and extracts a backup into a new directory below `work`.
    ///
    /// # Errors
    /// Fails if the backup is missing or damaged, or if the key is wrong.
    pub async fn fetch(
        location: &Location,
        name: &str,
        secret: Option<&Secret>,
        work: &Path,
    ) -> Result<Self, BackupError> {
        let directory = scratch(work)?;
        let copy = directory.path().join("archive");
        let (file, files, secret) =
            (location.get(name, &copy).await?, directory.path().join("files"), secret.cloned());
        let manifest =
            tokio::task::spawn_blocking(move || archive::unpack(&file, secret.as_ref(), &files)).await?;
        let _ = std::fs::remove_file(copy);
        Ok(Self {
            manifest: manifest.map_err(|source| BackupError::Unpack { name: name.to_owned(), source })?,
            directory,
        })
    }

    /// Returns the path of one of the backup's files or directories, which may not exist.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join("files").join(name)
    }

    /// Lists the backup's volumes.
    ///
    /// # Errors
    /// If the list is invalid.
    pub fn volumes(&self) -> Result<Vec<Volume>, VerifyError> {
        volumes::read_index(&self.path(volumes::INDEX)).map_err(VerifyError::Volumes)
    }

    /// Restores the store in a temporary directory, starts it, and reads every object with the backup's own keys.
    ///
    /// # Errors
    /// [`BackupError::Verify`] if the backup is unusable.
    pub async fn verify(&self) -> Result<Contents, BackupError> {
        let keyring = Keyring::load(&self.path(PKI))
            .map_err(VerifyError::Keys)?
            .ok_or(VerifyError::Missing("the keys of the cluster"))?;
        if keyring.lineage != self.manifest.cluster {
            return Err(VerifyError::OtherCluster.into());
        }
        if !self.path(CLUSTER).is_file() {
            return Err(VerifyError::Missing(CLUSTER).into());
        }
        let keys = match std::fs::read(self.path(ENCRYPTION)) {
            Ok(text) => Keys::parse(&text).map_err(VerifyError::Encryption)?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Keys::default(),
            Err(_) => return Err(VerifyError::Missing("a readable encryption.yaml").into()),
        };
        let aside = scratch(self.directory.path())?;
        let (snapshot, directory) = (self.path(SNAPSHOT), aside.path().join("store"));
        let restored = directory.clone();
        tokio::task::spawn_blocking(move || orlop_raft::restore(Some(&snapshot), &restored, 0))
            .await?
            .map_err(VerifyError::Snapshot)?;
        let (tracker, cancel) = (TaskTracker::new(), CancellationToken::new());
        let ends = cancel.clone().drop_guard();
        let read = async {
            let store = RaftStore::open(&directory, Options::default(), tracker.clone(), cancel).await?;
            store.ready().await?;
            let store = Encrypted::new(store, keys, tracker.clone());
            let (mut pages, mut objects) = (Pages::of(&store, Span::below("/registry/".into())).await?, 0);
            while let Some(page) = pages.next().await? {
                objects += page.len();
            }
            if objects == 0 {
                return Err(VerifyError::Missing("any objects"));
            }
            Ok(Contents { revision: store.revision(), objects, volumes: self.volumes()? })
        };
        let contents = read.await;
        drop(ends);
        tracker.close();
        tracker.wait().await;
        Ok(contents?)
    }
}
