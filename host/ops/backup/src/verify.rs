//! A backup that was fetched, and whether a cluster can be made of it.

use crate::archive::{self, Manifest};
use crate::{CLUSTER, ENCRYPTION, PKI, SNAPSHOT, Secret, Shelf, scratch};
use anyhow::{Context, Result, ensure};
use orlop_encryption::{Encrypted, Keys};
use orlop_pki::Keyring;
use orlop_raft::{Options, RaftStore};
use orlop_store::{Pages, Span, Store};
use std::path::{Path, PathBuf};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// What a backup was found to hold.
#[derive(Clone, Copy, Debug)]
pub struct Contents {
    /// Of the store.
    pub revision: u64,
    /// All were read, and decrypted where they had to be.
    pub objects: usize,
}

/// The files of a backup, in a folder that ends with this value.
pub struct Unpacked {
    /// What it says of itself.
    pub manifest: Manifest,
    directory: tempfile::TempDir,
}

impl Unpacked {
    /// Fetches a backup into a new folder below `work`.
    ///
    /// # Errors
    /// Where it is not there, or not whole.
    pub async fn fetch(shelf: &Shelf, name: &str, secret: Option<&Secret>, work: &Path) -> Result<Self> {
        let directory = scratch(work)?;
        let copy = directory.path().join("archive");
        let (file, files, secret) =
            (shelf.get(name, &copy).await?, directory.path().join("files"), secret.cloned());
        let manifest =
            tokio::task::spawn_blocking(move || archive::unpack(&file, secret.as_ref(), &files)).await?;
        let _ = std::fs::remove_file(copy);
        Ok(Self { manifest: manifest.with_context(|| format!("cannot use {name}"))?, directory })
    }

    /// Where one of its files or folders is, if it has it.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join("files").join(name)
    }

    /// Restores the store aside, starts it, and reads every object with the backup's own keys.
    ///
    /// # Errors
    /// With what is wrong.
    pub async fn verify(&self) -> Result<Contents> {
        let keyring = Keyring::load(&self.path(PKI))?.context("it lacks the keys of the cluster")?;
        ensure!(keyring.lineage == self.manifest.cluster, "its keys are those of another cluster");
        ensure!(self.path(CLUSTER).is_file(), "it lacks {CLUSTER}");
        let keys = match std::fs::read(self.path(ENCRYPTION)) {
            Ok(text) => Keys::parse(&text).context(ENCRYPTION)?,
            Err(_) => Keys::default(),
        };
        let aside = scratch(self.directory.path())?;
        let (snapshot, directory) = (self.path(SNAPSHOT), aside.path().join("store"));
        let restored = directory.clone();
        tokio::task::spawn_blocking(move || orlop_raft::restore(Some(&snapshot), &restored, 0))
            .await?
            .context(SNAPSHOT)?;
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
            ensure!(objects > 0, "it has no objects");
            Ok(Contents { revision: store.revision(), objects })
        };
        let contents = read.await;
        drop(ends);
        tracker.close();
        tracker.wait().await;
        contents
    }
}
