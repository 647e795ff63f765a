//! Pulls images from OCI registries, verifying each blob against its digest as it arrives.
//!
//! Registries on loopback and those listed as insecure use plain HTTP. Network failures are retried, but rejections by
//! the registry are not.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use futures::TryStreamExt;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::client::{BlobStream, Client, MAX_DOCUMENT_BYTES};
use super::download::{Downloader, Source};
use super::manifest::{Descriptor, ImageConfig, MAX_INDEX_DEPTH, Manifest, architecture, choose};
use super::reference::{ImageName, is_digest};
use super::registries::{Endpoint, Registries};
use super::store::{ImageStore, NewImage, digest_of};
use crate::cri::{AuthConfig, PullProgress};
use crate::error::RuntimeError;
use crate::runc::blocking;
use orlop_apimachinery::ErrorChain;

/// Layers downloaded at once, as with containerd.
const PARALLEL: usize = 3;

/// Pulls images into a store. Pulls run concurrently, and each presents its own credentials. A manifest or layer that
/// several of them need is downloaded once: if that fails or is cancelled, the next pull takes over.
pub struct Puller {
    store: Arc<ImageStore>,
    registries: Registries,
    downloader: Downloader,
    /// By source, image name and the digest that the name resolved to.
    manifests: Mutex<HashMap<String, Weak<OnceCell<PlatformManifest>>>>,
    /// By diff id.
    layers: Mutex<HashMap<String, Weak<Download>>>,
    /// The pending layers of each image, by image name.
    images: Mutex<HashMap<String, Weak<Vec<Arc<Download>>>>>,
}

/// An image's manifest for this host.
struct PlatformManifest {
    /// The digest of what the image's name refers to, which may be an index.
    top_digest: String,
    bytes: Vec<u8>,
    parsed: Manifest,
}

/// A layer download that at least one pull is waiting for.
#[derive(Default)]
struct Download {
    turn: tokio::sync::Mutex<()>,
    arrived: AtomicU64,
    size: u64,
}

/// Returns the existing entry if it is still in use, or inserts a new one.
fn shared<T>(all: &Mutex<HashMap<String, Weak<T>>>, key: &str, new: impl FnOnce() -> T) -> Arc<T> {
    let mut all = all.lock();
    all.retain(|_, entry| entry.strong_count() > 0);
    let entry = all.get(key).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(new()));
    all.insert(key.to_owned(), Arc::downgrade(&entry));
    entry
}

impl Puller {
    /// Creates a puller without performing any I/O.
    pub fn new(store: Arc<ImageStore>, registries: Registries) -> Self {
        let downloader = Downloader::new(store.clone());
        Self {
            store,
            registries,
            downloader,
            manifests: Mutex::default(),
            layers: Mutex::default(),
            images: Mutex::default(),
        }
    }

    /// Returns the progress of a pull, or `None` until its size is known.
    pub fn progress(&self, image: &str) -> Option<PullProgress> {
        let layers = self.images.lock().get(&ImageName::parse(image).ok()?.to_string())?.upgrade()?;
        let sum = |of: fn(&Arc<Download>) -> u64| layers.iter().map(of).fold(0, u64::saturating_add);
        Some(PullProgress { current: sum(|l| l.arrived.load(Relaxed)), total: sum(|l| l.size) })
    }

    /// Pulls an image and returns its ID.
    ///
    /// # Errors
    /// `InvalidImageName`, `ImagePull`, `RegistryUnavailable`, `InvalidImage`, `NoSpace`, `Io`. A partial image is never
    /// visible. After a failure of the registry, the next attempt reuses the layers that were downloaded.
    pub async fn pull(&self, image: &str, auth: Option<AuthConfig>) -> Result<String, RuntimeError> {
        let name = ImageName::parse(image)?;
        let mut refusals = String::new();
        for mirror in self.registries.mirrors_of(&name)? {
            match self.pull_from(&mirror, &name).await {
                Err(error) if !matches!(error, RuntimeError::Io { .. } | RuntimeError::NoSpace { .. }) => {
                    tracing::warn!(image, mirror = mirror.name.domain, %error, "a mirror failed; trying the next source");
                    refusals.push_str(&format!(
                        "; at the mirror {}: {}",
                        mirror.name.domain,
                        ErrorChain(&error)
                    ));
                }
                done => return done,
            }
        }
        let mut origin = self.registries.origin(&name)?;
        origin.auth = auth.or(origin.auth);
        self.pull_from(&origin, &name).await.map_err(|mut error| {
            if let RuntimeError::ImagePull { message, .. }
            | RuntimeError::RegistryUnavailable { message, .. } = &mut error
            {
                message.push_str(&refusals);
            }
            error
        })
    }

    async fn pull_from(&self, endpoint: &Endpoint, name: &ImageName) -> Result<String, RuntimeError> {
        let client = Client::new(endpoint).map_err(|e| e.for_image(name))?;
        let source = Source { client: &client, repository: &endpoint.name.path, image: name };

        // Also for an image that is present and named by digest: the request checks the pod's credentials.
        let resolved =
            client.resolve(source.repository, name.reference()).await.map_err(|e| e.for_image(name))?;
        let (digest, top) = match resolved {
            Some(digest) => (digest, None),
            None => {
                let top = fetch_manifest(source, name.reference()).await?;
                (digest_of(&top), Some(top))
            }
        };

        // Before the look into the store, so that a pull which ends in between is not missed.
        let manifest = shared(&self.manifests, &format!("{} {name} {digest}", endpoint.name), OnceCell::new);
        let store = self.store.clone();
        let wanted = name.clone();
        if let Some(id) = blocking(move || reuse(&store, &wanted, &digest)).await? {
            return Ok(id);
        }

        let manifest = manifest.get_or_try_init(|| self.fetch_for_platform(source, top)).await?;
        let pulled = self.pull_content(source, manifest).await;

        // No image refers to what this pull has stored, so garbage collection would not free it.
        if matches!(pulled, Err(RuntimeError::NoSpace { .. })) {
            self.downloader.discard_partials();
        }
        if matches!(pulled, Err(RuntimeError::NoSpace { .. } | RuntimeError::InvalidImage(_))) {
            let store = self.store.clone();
            blocking(move || store.collect()).await?;
        }
        pulled
    }

    /// Follows the indexes from the image's name to a manifest. `top` is the first document, if it has been fetched.
    async fn fetch_for_platform(
        &self,
        source: Source<'_>,
        top: Option<Vec<u8>>,
    ) -> Result<PlatformManifest, RuntimeError> {
        let name = source.image;
        let mut bytes = match top {
            Some(top) => top,
            None => fetch_manifest(source, name.reference()).await?,
        };
        let top_digest = digest_of(&bytes);

        for _ in 0..MAX_INDEX_DEPTH {
            let parsed = ImageStore::parse_manifest(&bytes)?;
            if parsed.config.is_some() {
                return Ok(PlatformManifest { top_digest, bytes, parsed });
            }

            let digest = &choose(&parsed.manifests).ok_or_else(|| no_matching_platform(name))?.digest;
            if !is_digest(digest) {
                return Err(RuntimeError::InvalidImage(format!("\"{digest}\" is not a sha256 digest")));
            }
            bytes = match self.store.blob(digest) {
                Some(stored) => stored,
                None => fetch_manifest(source, digest).await?,
            };
        }
        Err(RuntimeError::InvalidImage(format!("the index of {name} is nested too deeply")))
    }

    async fn pull_content(
        &self,
        source: Source<'_>,
        PlatformManifest { top_digest, bytes, parsed: manifest }: &PlatformManifest,
    ) -> Result<String, RuntimeError> {
        let name = source.image;
        let config_of = manifest
            .config
            .as_ref()
            .ok_or_else(|| RuntimeError::InvalidImage("the manifest names no configuration".to_owned()))?;
        if !(1..=MAX_DOCUMENT_BYTES as u64).contains(&config_of.size) {
            return Err(RuntimeError::InvalidImage(format!(
                "its configuration has {} bytes",
                config_of.size
            )));
        }
        let limit = &self.store.space_limit();
        let path = self.downloader.download(source, config_of, &AtomicU64::new(0), limit).await?;
        let config =
            tokio::fs::read(&path.0).await.map_err(|e| RuntimeError::io("read the configuration", e))?;
        let parsed: ImageConfig = serde_json::from_slice(&config)
            .map_err(|e| RuntimeError::InvalidImage(format!("cannot read the image's configuration: {e}")))?;
        let diff_ids = parsed.rootfs.diff_ids;
        if diff_ids.len() != manifest.layers.len() {
            return Err(RuntimeError::InvalidImage(format!(
                "the configuration lists {} layers, but the manifest lists {}",
                diff_ids.len(),
                manifest.layers.len()
            )));
        }
        let _lease = self.store.lease(&diff_ids);
        let missing: Vec<(&String, &Descriptor)> =
            diff_ids.iter().zip(&manifest.layers).filter(|(id, _)| !self.store.has_layer(id)).collect();
        let wanted = |id: &str, size| shared(&self.layers, id, || Download { size, ..Download::default() });
        let _progress = shared(&self.images, &name.to_string(), || {
            missing.iter().map(|(id, layer)| wanted(id, layer.size)).collect()
        });
        futures::stream::iter(missing.into_iter().map(Ok))
            .try_for_each_concurrent(PARALLEL, |(diff_id, layer)| async move {
                let download = wanted(diff_id, layer.size);
                let _turn = download.turn.lock().await;
                if self.store.has_layer(diff_id) {
                    return Ok(());
                }
                let path = self.downloader.download(source, layer, &download.arrived, limit).await?;
                let (store, diff_id) = (self.store.clone(), diff_id.clone());
                let limit = limit.clone();
                blocking(move || {
                    let opened =
                        std::fs::File::open(&path.0).map_err(|e| RuntimeError::io("open a layer", e))?;
                    store.add_layer(&diff_id, opened, &limit)
                })
                .await
            })
            .await?;
        let size = manifest.layers.iter().map(|l| l.size).fold(config.len() as u64, u64::saturating_add);
        let tags = tags_of(name);
        let digests = vec![name.with_digest(top_digest)];
        let store = self.store.clone();
        let bytes = bytes.clone();
        let record = blocking(move || {
            let imported = false;
            store.commit(NewImage { config: &config, manifest: Some(&bytes), tags, digests, size, imported })
        })
        .await?;
        Ok(record.id.clone())
    }
}

/// Fetches a manifest, and verifies it if `reference` is a digest.
pub(super) async fn fetch_manifest(source: Source<'_>, reference: &str) -> Result<Vec<u8>, RuntimeError> {
    let Source { client, repository, image } = source;
    client.manifest(repository, reference).await.map_err(|e| e.for_image(image))
}

/// Checks that the repository of `name` serves the configuration of the image `id`, which only a holder of the image has.
pub(crate) async fn verify_config(
    registries: &Registries,
    name: &ImageName,
    id: &str,
    auth: Option<AuthConfig>,
) -> Result<(), RuntimeError> {
    let mut origin = registries.origin(name)?;
    origin.auth = auth.or(origin.auth);
    let client = Client::new(&origin).map_err(|e| e.for_image(name))?;

    // CRI-O omits the algorithm.
    let digest = format!("sha256:{}", id.trim_start_matches("sha256:"));
    let blob = Descriptor {
        media_type: String::new(),
        digest,
        size: 0,
        platform: None,
        annotations: BTreeMap::new(),
    };
    let mut stream = BlobStream::new(&client, &name.path, &blob, 0);
    let mut config = Vec::new();
    while config.len() <= MAX_DOCUMENT_BYTES
        && let Some(chunk) = stream.next().await.map_err(|e| e.for_image(name))?
    {
        config.extend_from_slice(&chunk);
    }

    if digest_of(&config) != blob.digest {
        return Err(RuntimeError::InvalidImage(format!(
            "the configuration of {name} does not match its digest"
        )));
    }
    Ok(())
}

/// Gives `name` to the stored image with this manifest digest, if there is one, and returns its ID. Blocks.
fn reuse(store: &ImageStore, name: &ImageName, digest: &str) -> Result<Option<String>, RuntimeError> {
    let (image, _lease) = match store.acquire(&name.with_digest(digest)) {
        Err(error) if error.is_not_found() => return Ok(None),
        acquired => acquired?,
    };
    let Some(config) = store.blob(&image.id) else { return Ok(None) };
    let tags = tags_of(name);
    if image.imported.is_none() || tags.iter().any(|tag| !image.repo_tags.contains(tag)) {
        let (digests, size) = (vec![name.with_digest(digest)], image.size);
        store.commit(NewImage { config: &config, manifest: None, tags, digests, size, imported: false })?;
    }
    Ok(Some(image.id.clone()))
}

/// A tag that accompanies a digest is only a comment.
fn tags_of(name: &ImageName) -> Vec<String> {
    name.tagged().filter(|_| name.digest.is_none()).into_iter().collect()
}

fn no_matching_platform(name: &ImageName) -> RuntimeError {
    let message = format!("no match for platform linux/{} in manifest", architecture());
    RuntimeError::ImagePull { image: name.to_string(), message }
}
