//! Downloads blobs to temporary files. An interrupted download is kept for a while, so that the next pull resumes it.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;

use super::archive::verify;
use super::client::{BlobStream, Client};
use super::manifest::Descriptor;
use super::reference::{ImageName, is_digest};
use super::space::{CHECK_INTERVAL_BYTES, SpaceLimit};
use super::store::ImageStore;
use crate::error::RuntimeError;
use crate::runc::blocking;

/// Several times the longest back-off between two pulls.
const PARTIAL_LIFETIME: Duration = Duration::from_secs(20 * 60);
const MAX_PARTIALS: usize = 16;

/// A file that is removed when this is dropped.
pub(super) struct Temporary(pub(super) PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// A repository in a registry or mirror, and the image that is pulled from it.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) client: &'a Client,
    pub(super) repository: &'a str,
    pub(super) image: &'a ImageName,
}

/// Interrupted downloads, by digest.
type Partials = Arc<Mutex<HashMap<String, Arc<Temporary>>>>;

pub(super) struct Downloader {
    store: Arc<ImageStore>,
    partials: Partials,
}

/// Keeps the file for a later pull when it is dropped, which includes the cancellation of this one.
struct InProgress<'a> {
    partials: &'a Partials,
    digest: &'a str,
    file: Option<Arc<Temporary>>,
}

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        let (Some(file), Ok(runtime)) = (self.file.take(), tokio::runtime::Handle::try_current()) else {
            return;
        };
        let has_data = std::fs::metadata(&file.0).is_ok_and(|metadata| metadata.len() > 0);
        let mut partials = self.partials.lock();
        if !has_data || partials.len() >= MAX_PARTIALS {
            return;
        }
        let (all, expiring) = (Arc::downgrade(self.partials), Arc::downgrade(&file));
        partials.insert(self.digest.to_owned(), file);
        runtime.spawn(async move {
            tokio::time::sleep(PARTIAL_LIFETIME).await;
            if let Some(all) = all.upgrade() {
                all.lock().retain(|_, file| Arc::as_ptr(file) != expiring.as_ptr());
            }
        });
    }
}

impl Downloader {
    pub(super) fn new(store: Arc<ImageStore>) -> Self {
        Self { store, partials: Partials::default() }
    }

    /// Removes the interrupted downloads.
    pub(super) fn discard_partials(&self) {
        self.partials.lock().clear();
    }

    /// Downloads a blob and verifies its digest. `arrived` counts its bytes.
    pub(super) async fn download(
        &self,
        source: Source<'_>,
        blob: &Descriptor,
        arrived: &AtomicU64,
        limit: &SpaceLimit,
    ) -> Result<Arc<Temporary>, RuntimeError> {
        if !is_digest(&blob.digest) {
            return Err(RuntimeError::InvalidImage(format!("\"{}\" is not a sha256 digest", blob.digest)));
        }
        let partial = self.partials.lock().remove(&blob.digest);
        if let Some(partial) = partial {
            // Unwrapping it ends its expiry timer. Its bytes may be wrong: they can be from another registry.
            if let Some(partial) = Arc::into_inner(partial) {
                match self.complete(partial, source, blob, arrived, limit).await {
                    Err(RuntimeError::InvalidImage(_)) => {}
                    result => return result,
                }
            }
        }
        self.complete(Temporary(self.store.temporary()), source, blob, arrived, limit).await
    }

    async fn complete(
        &self,
        file: Temporary,
        source: Source<'_>,
        blob: &Descriptor,
        arrived: &AtomicU64,
        limit: &SpaceLimit,
    ) -> Result<Arc<Temporary>, RuntimeError> {
        let file = Arc::new(file);
        let mut progress =
            InProgress { partials: &self.partials, digest: &blob.digest, file: Some(file.clone()) };
        let result = append(&file.0, source, blob, arrived, limit).await;
        if !matches!(result, Err(RuntimeError::RegistryUnavailable { .. } | RuntimeError::ImagePull { .. })) {
            progress.file = None;
        }
        result?;
        let digest = blob.digest.clone();
        blocking(move || verify(&file.0, &digest).map(|()| file)).await
    }
}

/// Appends the missing part of the blob to the file.
async fn append(
    path: &Path,
    Source { client, repository, image }: Source<'_>,
    blob: &Descriptor,
    arrived: &AtomicU64,
    limit: &SpaceLimit,
) -> Result<(), RuntimeError> {
    let disk = |e: std::io::Error| RuntimeError::io(format!("store a layer of {image}"), e);
    let mut file = tokio::fs::OpenOptions::new().create(true).append(true).open(path).await.map_err(disk)?;
    let mut length = file.metadata().await.map_err(disk)?.len();
    let mut stream = BlobStream::new(client, repository, blob, length);
    let mut next_check = length;
    let result = loop {
        arrived.store(length, Relaxed);
        let chunk = match stream.next().await {
            Ok(Some(chunk)) => chunk,
            Ok(None) => break Ok(()),
            Err(error) => break Err(error.for_image(image)),
        };
        length += chunk.len() as u64;
        if blob.size != 0 && length > blob.size {
            let message = format!("blob {} of {image} is longer than {} bytes", blob.digest, blob.size);
            return Err(RuntimeError::InvalidImage(message));
        }
        if length >= next_check {
            limit.check()?;
            next_check = length + CHECK_INTERVAL_BYTES;
        }
        file.write_all(&chunk).await.map_err(disk)?;
    };
    file.flush().await.map_err(disk)?;
    result
}
