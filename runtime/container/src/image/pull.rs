//! Pulls images from registries (OCI distribution), each blob checked against its digest on the way.
//!
//! Registries on loopback and those listed as insecure are spoken to over plain HTTP. Failures of the
//! network are tried again; what the registry refuses is not.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::TryStreamExt;
use oci_client::client::{Certificate, CertificateEncoding, ClientConfig, ClientProtocol};
use oci_client::errors::OciDistributionError;
use oci_client::secrets::RegistryAuth;
use oci_client::{Client, Reference};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::io::AsyncWriteExt;

use super::manifest::{Descriptor, ImageConfig, Manifest, architecture, choose};
use super::manifest_download::Manifests;
use super::reference::ImageName;
use super::registries::{Endpoint, Registries};
use super::store::{ImageStore, NewImage, digest_of};
use crate::cri::{AuthConfig, PullProgress};
use crate::error::RuntimeError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const USER_AGENT: &str = concat!("orlop/", env!("CARGO_PKG_VERSION"));
/// How often a blob or manifest is asked for before giving up.
const ATTEMPTS: u32 = 4;
/// Layers downloaded at once, as with containerd.
const PARALLEL: usize = 3;
const ACCEPTED: [&str; 4] = [
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.docker.distribution.manifest.v2+json",
];

/// Pulls into a store. Different images come side by side, and a layer that several pulls want comes once.
pub struct Puller {
    store: Arc<ImageStore>,
    registries: Registries,
    /// By diff id.
    layers: Mutex<HashMap<String, Weak<Download>>>,
    /// What is missing of an image, by its name.
    images: Mutex<HashMap<String, Weak<Vec<Arc<Download>>>>>,
}

/// A layer that somebody waits for.
#[derive(Default)]
struct Download {
    turn: tokio::sync::Mutex<()>,
    arrived: AtomicU64,
    size: u64,
}

/// The entry that somebody else still holds, or a new one.
fn shared<T>(all: &Mutex<HashMap<String, Weak<T>>>, key: &str, new: impl FnOnce() -> T) -> Arc<T> {
    let mut all = all.lock();
    all.retain(|_, entry| entry.strong_count() > 0);
    let entry = all.get(key).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(new()));
    all.insert(key.to_owned(), Arc::downgrade(&entry));
    entry
}

impl Puller {
    /// Touches nothing yet.
    pub fn new(store: Arc<ImageStore>, registries: Registries) -> Self {
        Self { store, registries, layers: Mutex::default(), images: Mutex::default() }
    }

    /// How far the pull of an image has come; `None` until its size is known.
    pub fn progress(&self, image: &str) -> Option<PullProgress> {
        let layers = self.images.lock().get(&ImageName::parse(image).ok()?.to_string())?.upgrade()?;
        let sum = |of: fn(&Arc<Download>) -> u64| layers.iter().map(of).fold(0, u64::saturating_add);
        Some(PullProgress { current: sum(|l| l.arrived.load(Relaxed)), total: sum(|l| l.size) })
    }

    /// Pulls an image and returns its id.
    ///
    /// # Errors
    /// `InvalidImageName`, `ImagePull`, `RegistryUnavailable`, `InvalidImage`, `Io`. Nothing half-done is
    /// visible; layers that did arrive are used by the next try.
    pub async fn pull(&self, image: &str, auth: Option<AuthConfig>) -> Result<String, RuntimeError> {
        let name = ImageName::parse(image)?;
        let mut refusals = String::new();
        for mirror in self.registries.mirrors_of(&name)? {
            match self.pull_from(&mirror, &name).await {
                Err(error) if !matches!(error, RuntimeError::Io { .. }) => {
                    tracing::warn!(image, mirror = mirror.name.domain, %error, "a mirror failed, asking on");
                    refusals.push_str(&format!("; at the mirror {}: {error}", mirror.name.domain));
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
        let auth = registry_auth(endpoint.auth.clone());
        let failed = |e: OciDistributionError| classify(name, &e);
        let (client, manifests) = clients(endpoint).map_err(failed)?;
        let reference = reference(endpoint.name.clone());
        let top = manifest(&manifests, &client, &reference, &auth).await.map_err(failed)?;
        let top_digest = digest_of(&top);
        if name.digest.as_ref().is_some_and(|d| *d != top_digest) {
            return Err(RuntimeError::InvalidImage(format!("{name} has the content of {top_digest}")));
        }
        let parsed = ImageStore::parse_manifest(&top)?;
        let (bytes, parsed) = if parsed.config.is_some() {
            (top, parsed)
        } else {
            let fitting = choose(&parsed.manifests).ok_or_else(|| for_another_machine(name))?;
            let reference = reference.clone_with_digest(fitting.digest.clone());
            let bytes = manifest(&manifests, &client, &reference, &auth).await.map_err(failed)?;
            if digest_of(&bytes) != fitting.digest {
                return Err(RuntimeError::InvalidImage(format!("manifest {} is damaged", fitting.digest)));
            }
            let parsed = ImageStore::parse_manifest(&bytes)?;
            (bytes, parsed)
        };
        self.pull_content(&client, &reference, name, &top_digest, &bytes, &parsed).await
    }

    async fn pull_content(
        &self,
        client: &Client,
        reference: &Reference,
        name: &ImageName,
        top_digest: &str,
        bytes: &[u8],
        manifest: &Manifest,
    ) -> Result<String, RuntimeError> {
        let config_of = manifest
            .config
            .as_ref()
            .ok_or_else(|| RuntimeError::InvalidImage("the manifest names no configuration".to_owned()))?;
        if !(1..=super::manifest_download::MOST as u64).contains(&config_of.size) {
            return Err(RuntimeError::InvalidImage(format!(
                "its configuration has {} bytes",
                config_of.size
            )));
        }
        let path = self.download(client, reference, name, config_of, &AtomicU64::new(0)).await?;
        let config =
            tokio::fs::read(&path.0).await.map_err(|e| RuntimeError::io("read the configuration", e))?;
        let parsed: ImageConfig = serde_json::from_slice(&config)
            .map_err(|e| RuntimeError::InvalidImage(format!("cannot read the image's configuration: {e}")))?;
        let diff_ids = parsed.rootfs.diff_ids;
        if diff_ids.len() != manifest.layers.len() {
            return Err(RuntimeError::InvalidImage(format!(
                "the configuration names {} layers, the manifest {}",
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
                let path = self.download(client, reference, name, layer, &download.arrived).await?;
                let (store, diff_id) = (self.store.clone(), diff_id.clone());
                blocking(move || {
                    let opened =
                        std::fs::File::open(&path.0).map_err(|e| RuntimeError::io("open a layer", e))?;
                    store.add_layer(&diff_id, opened)
                })
                .await
            })
            .await?;
        let size = manifest.layers.iter().map(|l| l.size).fold(config.len() as u64, u64::saturating_add);
        let tags = if name.digest.is_some() { Vec::new() } else { name.tagged().into_iter().collect() };
        let digests = vec![name.with_digest(top_digest)];
        let (store, bytes) = (self.store.clone(), bytes.to_vec());
        let record = blocking(move || {
            let imported = false;
            store.commit(NewImage { config: &config, manifest: Some(&bytes), tags, digests, size, imported })
        })
        .await?;
        Ok(record.id.clone())
    }

    /// Downloads a blob to a temporary file and checks it.
    async fn download(
        &self,
        client: &Client,
        reference: &Reference,
        name: &ImageName,
        blob: &Descriptor,
        arrived: &AtomicU64,
    ) -> Result<Temporary, RuntimeError> {
        if !super::reference::is_digest(&blob.digest) {
            return Err(RuntimeError::InvalidImage(format!("\"{}\" is not a sha256 digest", blob.digest)));
        }
        let path = Temporary(self.store.temporary());
        let mut attempt = 1;
        loop {
            match self.download_once(client, reference, blob, &path.0, arrived).await {
                Ok(()) => return Ok(path),
                Err(Failed::Registry(e)) if attempt < ATTEMPTS && is_transient(&e) => {
                    tracing::warn!(image = %name, attempt, error = %e, "layer download failed, trying again");
                    backoff(attempt).await;
                    attempt += 1;
                }
                Err(failed) => {
                    return Err(match failed {
                        Failed::Registry(e) => classify(name, &e),
                        Failed::Disk(e) => RuntimeError::io(format!("store a layer of {name}"), e),
                        Failed::Content(got) => RuntimeError::InvalidImage(format!(
                            "blob {} of {name} has the content of {got}",
                            blob.digest
                        )),
                    });
                }
            }
        }
    }

    async fn download_once(
        &self,
        client: &Client,
        reference: &Reference,
        blob: &Descriptor,
        path: &std::path::Path,
        arrived: &AtomicU64,
    ) -> Result<(), Failed> {
        let mut file = tokio::fs::File::create(path).await.map_err(Failed::Disk)?;
        let descriptor = oci_client::manifest::OciDescriptor {
            media_type: blob.media_type.clone(),
            digest: blob.digest.clone(),
            size: i64::try_from(blob.size).unwrap_or(0),
            ..Default::default()
        };
        let mut stream = client.pull_blob_stream(reference, &descriptor).await.map_err(Failed::Registry)?;
        let mut hash = Sha256::new();
        let mut current = 0u64;
        while let Some(chunk) =
            stream.try_next().await.map_err(|e| Failed::Registry(OciDistributionError::IoError(e)))?
        {
            hash.update(&chunk);
            file.write_all(&chunk).await.map_err(Failed::Disk)?;
            current += chunk.len() as u64;
            if blob.size != 0 && current > blob.size {
                return Err(Failed::Content("something longer".to_owned()));
            }
            arrived.store(current, Relaxed);
        }
        file.flush().await.map_err(Failed::Disk)?;
        let got = format!("sha256:{}", hex::encode(hash.finalize()));
        if got == blob.digest { Ok(()) } else { Err(Failed::Content(got)) }
    }
}

/// By digest where there is one: the tag then is only a remark.
pub(super) fn reference(ImageName { domain, path, tag, digest }: ImageName) -> Reference {
    match digest {
        Some(digest) => Reference::with_digest(domain, path, digest),
        None => Reference::with_tag(domain, path, tag.unwrap_or_else(|| "latest".to_owned())),
    }
}

/// Clients for the blobs and the manifests of a registry. Both take their proxy from `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
pub(super) fn clients(endpoint: &Endpoint) -> Result<(Client, Manifests), OciDistributionError> {
    // Whoever runs us may have installed a provider already; either is fine.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let authorities = || endpoint.authorities.iter();
    let blobs = Client::try_from(ClientConfig {
        protocol: if endpoint.plain { ClientProtocol::Http } else { ClientProtocol::Https },
        connect_timeout: Some(CONNECT_TIMEOUT),
        read_timeout: Some(READ_TIMEOUT),
        user_agent: USER_AGENT,
        extra_root_certificates: authorities()
            .map(|ca| Certificate { encoding: CertificateEncoding::Der, data: ca.to_vec() })
            .collect(),
        ..ClientConfig::default()
    })?;
    let http = reqwest::Client::builder().connect_timeout(CONNECT_TIMEOUT).read_timeout(READ_TIMEOUT);
    let http = http.tls_certs_merge(authorities().flat_map(|ca| reqwest::Certificate::from_der(ca)));
    Ok((blobs, Manifests::new(http.user_agent(USER_AGENT).build()?, endpoint.plain)))
}

fn for_another_machine(name: &ImageName) -> RuntimeError {
    let own = architecture();
    let message = format!("no match for platform linux/{own} in manifest: the image is for other machines");
    RuntimeError::ImagePull { image: name.to_string(), message }
}

/// A download, which is removed also when another layer's failure cuts it short.
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

enum Failed {
    Registry(OciDistributionError),
    Disk(std::io::Error),
    Content(String),
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RuntimeError> + Send + 'static,
) -> Result<T, RuntimeError> {
    tokio::task::spawn_blocking(work).await.map_err(|e| RuntimeError::Internal(e.to_string()))?
}

async fn backoff(attempt: u32) {
    tokio::time::sleep(Duration::from_millis(250 << attempt)).await;
}

pub(super) async fn manifest(
    manifests: &Manifests,
    client: &Client,
    reference: &Reference,
    auth: &RegistryAuth,
) -> Result<Vec<u8>, OciDistributionError> {
    let mut attempt = 1;
    loop {
        match manifests.get(client, reference, auth, &ACCEPTED).await {
            Ok(bytes) => return Ok(bytes),
            Err(e) if attempt < ATTEMPTS && is_transient(&e) => backoff(attempt).await,
            Err(e) => return Err(e),
        }
        attempt += 1;
    }
}

fn is_transient(error: &OciDistributionError) -> bool {
    match error {
        OciDistributionError::RequestError(_) | OciDistributionError::IoError(_) => true,
        OciDistributionError::ServerError { code, .. } => *code >= 500 || *code == 429,
        _ => false,
    }
}

pub(super) fn classify(name: &ImageName, error: &OciDistributionError) -> RuntimeError {
    let mut message = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        let text = cause.to_string();
        if !message.contains(&text) {
            message = format!("{message}: {text}");
        }
        source = cause.source();
    }
    let image = name.to_string();
    match error {
        OciDistributionError::RequestError(e) if e.is_connect() || e.is_timeout() => {
            RuntimeError::RegistryUnavailable { image, message }
        }
        OciDistributionError::ServerError { code, .. } if *code >= 500 => {
            RuntimeError::RegistryUnavailable { image, message }
        }
        _ => RuntimeError::ImagePull { image, message },
    }
}

pub(super) fn registry_auth(auth: Option<AuthConfig>) -> RegistryAuth {
    let Some(auth) = auth else { return RegistryAuth::Anonymous };
    if !auth.registry_token.is_empty() {
        return RegistryAuth::Bearer(auth.registry_token);
    }
    if !auth.username.is_empty() {
        return RegistryAuth::Basic(auth.username, auth.password);
    }
    super::credentials::user_and_password(&auth.auth)
        .map_or(RegistryAuth::Anonymous, |(user, password)| RegistryAuth::Basic(user, password))
}

/// Whether a registry is on this machine, which Docker and containerd take for insecure.
pub(super) fn is_loopback(domain: &str) -> bool {
    let host = match domain.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|b| b.is_ascii_digit()) => host,
        _ => domain,
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_registries_are_plain() {
        for host in ["localhost", "localhost:5000", "127.0.0.1:5000", "[::1]:5000"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["docker.io", "10.0.0.1:5000", "localhost.example.org"] {
            assert!(!is_loopback(host), "{host}");
        }
    }

    #[test]
    fn secrets_in_every_form() {
        let basic = RegistryAuth::Basic("u".into(), "p:q".into());
        let auth = AuthConfig { auth: "dTpwOnE=".into(), ..Default::default() };
        assert_eq!(registry_auth(Some(auth.clone())), basic);
        assert!(!format!("{auth:?}").contains("dTpwOnE"), "secrets stay out of logs");
        let auth = AuthConfig { username: "u".into(), password: "p:q".into(), ..Default::default() };
        assert_eq!(registry_auth(Some(auth)), basic);
        assert_eq!(registry_auth(None), RegistryAuth::Anonymous);
    }
}
