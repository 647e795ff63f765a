//! Takes a backup. The objects and keys are stored first, and the archive is replaced as the volumes follow.

use crate::volumes::{self, Progress};
use crate::{BackupError, Contents, Entry, Manifest, Source, Unpacked, Volume, Volumes};
use crate::{archive, scratch, source};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often the archive is replaced while volumes are being copied, so that a slow one does not withhold the others.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(60);

/// Takes a backup, uploads it and verifies the uploaded copy. The working directory needs free space of three times the
/// store's size. With `with_volumes`, a volume that cannot be copied is reported in [`Contents::volumes`].
///
/// # Errors
/// [`BackupError`]. A backup that fails verification is removed from the location.
pub async fn take(
    source: &dyn Source,
    target: &Volumes<'_>,
    with_volumes: bool,
) -> Result<(Entry, Contents), BackupError> {
    if with_volumes {
        prepare_volumes(source).await;
    }

    let backup = Backup::fetch(source, target, u64::MAX).await?;
    if with_volumes { backup.store_with_volumes(source, async {}).await } else { backup.store().await }
}

/// Makes the objects in the backup say which volumes have data, so that those never start empty after a restore.
pub(crate) async fn prepare_volumes(source: &dyn Source) {
    // Whatever fails here fails again when the volumes are copied, and is reported then.
    if let Ok(client) = source.client()
        && let Err(error) = volumes::record_data(&client).await
    {
        tracing::warn!(error = %orlop_apimachinery::ErrorChain(&error), "cannot record which volumes have data");
    }
}

/// The files that a master has exported.
pub(crate) struct Backup<'a> {
    target: &'a Volumes<'a>,
    directory: tempfile::TempDir,
    manifest: Manifest,
    entry: Entry,
}

impl<'a> Backup<'a> {
    pub(crate) async fn fetch(
        source: &dyn Source,
        target: &'a Volumes<'a>,
        max_bytes: u64,
    ) -> Result<Self, BackupError> {
        let directory = scratch(target.work)?;
        let manifest = source::fetch(source, &directory.path().join("files"), max_bytes).await?;
        let entry = Entry::of(&manifest, target.secret.is_some());
        Ok(Self { target, directory, manifest, entry })
    }

    /// Stores the objects and keys, then the volumes. `meanwhile` runs for at most as long as the volumes are copied.
    pub(crate) async fn store_with_volumes(
        &self,
        source: &dyn Source,
        meanwhile: impl Future<Output = ()>,
    ) -> Result<(Entry, Contents), BackupError> {
        let listed = async {
            let client = source.client()?;
            Ok((Progress::list(&client).await.map_err(BackupError::Inventory)?, client))
        };
        let (progress, client) = match listed.await {
            Ok(listed) => listed,
            Err(error) => return self.store().await.and(Err(error)),
        };

        self.write_index(&progress.index())?;
        self.store().await?;

        let done = CancellationToken::new();
        let copy = async {
            self.target.export_all(&client, &self.entry.name, &progress).await;
            done.cancel();
        };
        tokio::join!(copy, self.checkpoint_until(&done, &progress), done.run_until_cancelled(meanwhile));

        self.write_index(&progress.index())?;
        self.store().await
    }

    async fn checkpoint_until(&self, done: &CancellationToken, progress: &Progress) {
        let mut stored = progress.index();
        while done.run_until_cancelled(tokio::time::sleep(CHECKPOINT_INTERVAL)).await.is_some() {
            let index = progress.index();

            // The last upload reports a lasting failure.
            if index != stored && self.write_index(&index).is_ok() && self.upload().await.is_ok() {
                stored = index;
            }
        }
    }

    fn write_index(&self, index: &[Volume]) -> Result<(), BackupError> {
        let path = self.directory.path().join("files").join(volumes::INDEX);
        std::fs::write(&path, format!("{:#}", serde_json::json!(index))).map_err(BackupError::write(&path))
    }

    /// Records that the objects are encrypted with keys that the backup lacks.
    pub(crate) fn note_omitted_encryption(&self) -> Result<(), BackupError> {
        let files = self.directory.path().join("files");
        archive::create(&files, crate::ENCRYPTION_OMITTED).map(drop).map_err(BackupError::Pack)
    }

    /// Uploads the archive, and verifies the uploaded copy.
    pub(crate) async fn store(&self) -> Result<(Entry, Contents), BackupError> {
        let bytes = self.upload().await?;

        match async { self.download().await?.verify().await }.await {
            Ok(contents) => Ok((Entry { bytes, ..self.entry.clone() }, contents)),
            Err(error) => Err(self.reject(error).await),
        }
    }

    /// Uploads the archive, and verifies only the checksums of the uploaded copy, which takes little memory.
    pub(crate) async fn store_without_restoring(&self) -> Result<Entry, BackupError> {
        let bytes = self.upload().await?;

        match async { self.download().await?.verify_snapshot().await }.await {
            Ok(()) => Ok(Entry { bytes, ..self.entry.clone() }),
            Err(error) => Err(self.reject(error).await),
        }
    }

    async fn download(&self) -> Result<Unpacked, BackupError> {
        let Volumes { location, secret, work } = *self.target;
        Unpacked::fetch(location, &self.entry.name, secret, work).await
    }

    /// Removes a backup that has failed its verification.
    async fn reject(&self, error: BackupError) -> BackupError {
        let location = self.target.location;
        let name = &self.entry.name;

        let removed = location.remove(name).await.is_ok();
        if removed {
            // Whatever remains is removed when later backups are pruned.
            let _ = location.remove_volumes(|of| of.name == *name).await;
        }
        BackupError::Rejected { name: name.clone(), removed, source: Box::new(error) }
    }

    /// Returns the size of the archive.
    async fn upload(&self) -> Result<u64, BackupError> {
        let directory = self.directory.path();
        let packed = tempfile::NamedTempFile::new_in(directory).map_err(BackupError::write(directory))?;

        let (files, to) = (directory.join("files"), packed.path().to_owned());
        let (manifest, secret) = (self.manifest.clone(), self.target.secret.cloned());
        tokio::task::spawn_blocking(move || archive::pack(&manifest, &files, &to, secret.as_ref()))
            .await?
            .map_err(BackupError::Pack)?;

        self.target.location.put(&self.entry.name, packed.path()).await?;
        Ok(packed.as_file().metadata().map_err(BackupError::write(directory))?.len())
    }
}
