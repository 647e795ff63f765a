//! Downloads a backup and verifies that a cluster can be restored from it.

use crate::archive::{self, Manifest};
use crate::error::{BackupError, VerifyError};
use crate::restored::ObjectsError;
use crate::{
    CLUSTER, ENCRYPTION, ENCRYPTION_OMITTED, Location, PKI, SNAPSHOT, Secret, Volume, restored, scratch,
    volumes,
};
use orlop_apimachinery::local_path::{PersistentVolume, Phase};
use orlop_encryption::{Encrypted, Keys};
use orlop_pki::Keyring;
use orlop_raft::{Options, RaftStore};
use orlop_store::{Pages, Span, Store, StoreError};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// How many volumes a message lists.
const MAX_LISTED: usize = 20;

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
    /// Checks that every volume was copied faithfully. Otherwise, an older backup may have its only copy.
    ///
    /// # Errors
    /// [`BackupError::Incomplete`]
    pub fn ensure_complete(&self) -> Result<(), BackupError> {
        let describe = |volume: &Volume| Some(format!("{}: {}", volume.claim, volume.problem()?));
        let mut all = self.volumes.iter().filter_map(describe);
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

    /// Returns whether the backup was taken with volumes, even if the cluster had none.
    #[must_use]
    pub fn includes_volumes(&self) -> bool {
        self.path(volumes::INDEX).exists()
    }

    /// Returns the manifests of the backup's PersistentVolumes, by the names in [`Volume::claim`].
    ///
    /// # Errors
    /// [`BackupError::Verify`] if the backup is unusable.
    pub async fn persistent_volumes(&self) -> Result<BTreeMap<String, Value>, BackupError> {
        let opened = self.open_store().await?;
        let manifests = read_manifests(&*opened.store).await;
        opened.close().await;

        Ok(manifests.map_err(VerifyError::Objects)?)
    }

    /// Checks the checksum of the store's snapshot.
    pub(crate) async fn verify_snapshot(&self) -> Result<(), BackupError> {
        let snapshot = self.path(SNAPSHOT);
        tokio::task::spawn_blocking(move || orlop_raft::inspect(&snapshot))
            .await?
            .map_err(VerifyError::Snapshot)?;
        Ok(())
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

        let opened = self.open_store().await?;
        let revision = opened.store.revision();
        let objects = count_objects(&*opened.store).await;
        opened.close().await;

        match objects.map_err(VerifyError::Store)? {
            0 => Err(VerifyError::Missing("any objects").into()),
            objects => Ok(Contents { revision, objects, volumes: self.volumes()? }),
        }
    }

    /// Restores the store in a temporary directory, and starts it.
    async fn open_store(&self) -> Result<OpenStore, BackupError> {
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

        let tracker = TaskTracker::new();
        let cancel = CancellationToken::new();
        let stop = cancel.clone().drop_guard();
        let raft = RaftStore::open(&directory, Options::default(), tracker.clone(), cancel).await;
        let raft = raft.map_err(VerifyError::Open)?;

        let store: Arc<dyn Store> = match self.path(ENCRYPTION_OMITTED).exists() {
            true => raft.clone(),
            false => Arc::new(Encrypted::new(raft.clone(), keys, tracker.clone())),
        };
        let opened = OpenStore { store, tracker, stop, _directory: aside };

        let ready = raft.ready().await;
        drop(raft);
        if let Err(error) = ready {
            opened.close().await;
            return Err(VerifyError::from(error).into());
        }
        Ok(opened)
    }
}

/// The store of a backup, running in a temporary directory.
struct OpenStore {
    store: Arc<dyn Store>,
    tracker: TaskTracker,
    stop: DropGuard,
    _directory: tempfile::TempDir,
}

impl OpenStore {
    /// Waits until the store has stopped writing, before its directory is removed.
    async fn close(self) {
        drop(self.store);
        drop(self.stop);
        self.tracker.close();
        self.tracker.wait().await;
    }
}

async fn count_objects(store: &dyn Store) -> Result<usize, StoreError> {
    let mut pages = Pages::of(store, Span::below("/registry/".into())).await?;

    let mut objects = 0;
    while let Some(page) = pages.next().await? {
        objects += page.len();
    }
    Ok(objects)
}

async fn read_manifests(store: &dyn Store) -> Result<BTreeMap<String, Value>, ObjectsError> {
    let mut manifests = BTreeMap::new();
    for (_, manifest) in restored::read(store, restored::VOLUMES).await? {
        let volume = PersistentVolume::from_value(&manifest)?;

        let is_released = matches!(volume.phase(), Phase::Released | Phase::Failed);
        if let Some(claim) = volume.claim().filter(|_| !is_released) {
            manifests.insert(claim.to_string(), manifest.clone());
        }
        manifests.insert(volume.name().to_owned(), manifest);
    }
    Ok(manifests)
}
