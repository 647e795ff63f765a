//! Resolves image references to digests, and verifies their signatures.
//!
//! Invariant: `verified` is false only if all signatures were read. Anything else is an error.

mod cache;
pub mod cosign;
mod error;
mod repository;
mod signatures;
mod transport;

use crate::client::EndpointClient;
use crate::error::GatewayError;
use cache::Cache;
use cosign::PublicKeys;
pub(crate) use error::ImageError;
use orlop_container::image::reference::ImageName;
use orlop_container::image::store::digest_of;
use repository::Repository;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// How long a manifest that matched its digest is not downloaded again. Registries limit downloads, but not `HEAD`.
const MANIFEST_TTL: Duration = Duration::from_secs(24 * 3600);
/// A look-up takes several requests, and may take this many times the timeout of one.
const TIMEOUT_FACTOR: u32 = 3;

/// A registry that is granted to one plugin.
pub(crate) struct Registry {
    client: Arc<EndpointClient>,
    /// By reference.
    digests: Cache<String>,
    /// By repository and digest.
    checked_manifests: Cache<()>,
    /// By repository, digest and public keys.
    signatures: Cache<bool>,
}

impl Registry {
    pub(crate) fn new(client: Arc<EndpointClient>) -> Self {
        let ttl = client.limits.cache_ttl;
        Self {
            client,
            digests: Cache::new(ttl, |_| true),
            checked_manifests: Cache::new(MANIFEST_TTL, |()| true),
            signatures: Cache::new(ttl, |verified| *verified),
        }
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.client.endpoint.images
    }

    pub(crate) fn serves(&self, image: &ImageName) -> bool {
        let repository = image.repository().to_ascii_lowercase();
        repository.strip_prefix(self.prefix()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Returns the result of an `image` query. Cancel-safe.
    pub(crate) async fn look_up(
        &self,
        image: &ImageName,
        pems: &[String],
        namespace: &str,
    ) -> Result<Value, ImageError> {
        let keys = PublicKeys::parse(pems)?;
        let repository = Repository::new(&self.client, &image.path, namespace);

        let look_up = async {
            let resolve = self.resolve(&repository, image, namespace);
            let digest = self.digests.get_or_load(&image.to_string(), namespace, resolve).await?;
            if pems.is_empty() {
                return Ok(json!({ "digest": digest }));
            }

            let key =
                format!("{} {}", image.with_digest(&digest), digest_of(json!(pems).to_string().as_bytes()));
            let verify = signatures::verify(&repository, &digest, &keys);
            let verified = self.signatures.get_or_load(&key, namespace, verify).await?;
            Ok(json!({ "digest": digest, "verified": verified }))
        };

        let limit = self.client.limits.timeout * TIMEOUT_FACTOR;
        let result = tokio::time::timeout(limit, look_up).await;
        let result = result.unwrap_or_else(|_| Err(GatewayError::Timeout(limit).into()));
        if let Some(failure) = result.as_ref().err().and_then(ImageError::failure) {
            self.client.health.set(Some(failure));
        }
        result
    }

    async fn resolve(
        &self,
        repository: &Repository<'_>,
        image: &ImageName,
        namespace: &str,
    ) -> Result<String, ImageError> {
        let reference = image.digest.as_deref().or(image.tag.as_deref()).ok_or(ImageError::Reference)?;
        let announced = repository.announced_digest(reference).await?;
        let Some(digest) = image.digest.clone().or(announced) else {
            return Ok(repository.manifest(reference).await?.digest);
        };

        let check = async { repository.manifest(&digest).await.map(drop) };
        self.checked_manifests.get_or_load(&image.with_digest(&digest), namespace, check).await?;
        Ok(digest)
    }
}
