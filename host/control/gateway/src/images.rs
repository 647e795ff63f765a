//! Resolves image references to digests, and verifies their signatures.
//!
//! A pod's credentials are tried first, as in a kubelet, and the endpoint's last.
//!
//! Invariants:
//! - `verified` is false only if all signatures were read. Anything else is an error.
//! - What a pod's credentials produce is cached only for the same credentials in the same namespace.

mod cache;
pub mod cosign;
mod error;
mod pull_secrets;
mod repository;
mod signatures;
mod transport;

use crate::client::EndpointClient;
use crate::error::GatewayError;
use cache::Cache;
use cosign::PublicKeys;
pub(crate) use error::{ImageError, LookUpFailure};
use orlop_container::image::reference::ImageName;
use orlop_container::image::store::digest_of;
use orlop_queries::PullSecrets;
use pull_secrets::{Login, PodLogins};
use repository::Repository;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use transport::GrantedTransport;

/// How long a manifest that matched its digest is not downloaded again. Registries limit downloads, but not `HEAD`.
const MANIFEST_TTL: Duration = Duration::from_secs(24 * 3600);
/// A look-up takes several requests, and may take this many times the timeout of one.
const TIMEOUT_FACTOR: u32 = 3;

/// A registry that is granted to one plugin. The keys of its caches begin with the scope of the credentials.
pub(crate) struct Registry {
    client: Arc<EndpointClient>,
    /// By reference.
    digests: Cache<String>,
    /// By repository and digest.
    checked_manifests: Cache<()>,
    /// By repository, digest and public keys.
    signatures: Cache<bool>,
}

/// An `image` query.
pub(crate) struct LookUp<'a> {
    pub(crate) image: &'a ImageName,
    pub(crate) pems: &'a [String],
    /// The namespace that is charged for it.
    pub(crate) namespace: &'a str,
    pub(crate) pull_secrets: Option<&'a PullSecrets>,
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
    pub(crate) async fn look_up(&self, query: &LookUp<'_>) -> Result<Value, LookUpFailure> {
        let keys = PublicKeys::parse(query.pems)?;
        let PodLogins { logins, mut errors } = match query.pull_secrets {
            Some(pod) => PodLogins::read(&*self.client.api, pod, &self.hosted_name(query.image)).await,
            None => PodLogins::default(),
        };

        for login in logins {
            match self.look_up_as(Some(&login), query, &keys).await {
                Ok(result) => return Ok(result),
                Err(error) => errors.push(login.into_error(error)),
            }
        }

        self.look_up_as(None, query, &keys).await.map_err(|error| {
            if let Some(failure) = error.failure() {
                self.client.health.set(Some(failure));
            }
            LookUpFailure { error, pull_secrets: errors }
        })
    }

    /// Names an image by the host that is asked for it, so that a mirror never gets the credentials for its origin.
    fn hosted_name(&self, image: &ImageName) -> ImageName {
        let granted = self.prefix().split('/').next().unwrap_or_default();
        let domain = match self.client.base.authority() {
            "registry-1.docker.io" | "index.docker.io" => "docker.io",
            host if granted.strip_suffix(":443") == Some(host) => granted,
            host => host,
        };
        ImageName { domain: domain.to_owned(), ..image.clone() }
    }

    /// Without a login, it uses the endpoint's credentials.
    async fn look_up_as(
        &self,
        login: Option<&Login>,
        query: &LookUp<'_>,
        keys: &PublicKeys,
    ) -> Result<Value, ImageError> {
        let LookUp { image, pems, namespace, .. } = *query;
        let scope = login.map_or("", |login| &login.cache_scope);
        let transport = GrantedTransport {
            client: self.client.clone(),
            namespace: namespace.to_owned(),
            image: self.hosted_name(image),
            pod_auth: login.map(|login| login.auth.clone()),
        };
        let repository = Repository::new(transport, &image.path)?;

        let look_up = async {
            let resolve = self.resolve(&repository, query, scope);
            let digest = self.digests.get_or_load(&format!("{scope} {image}"), namespace, resolve).await?;
            if pems.is_empty() {
                return Ok(json!({ "digest": digest }));
            }

            let signers = digest_of(json!(pems).to_string().as_bytes());
            let key = format!("{scope} {} {signers}", image.with_digest(&digest));
            let verify = signatures::verify(&repository, &digest, keys);
            let verified = self.signatures.get_or_load(&key, namespace, verify).await?;
            Ok(json!({ "digest": digest, "verified": verified }))
        };

        let limit = self.client.limits.timeout * TIMEOUT_FACTOR;
        let result = tokio::time::timeout(limit, look_up).await;
        result.unwrap_or_else(|_| Err(GatewayError::Timeout(limit).into()))
    }

    async fn resolve(
        &self,
        repository: &Repository<'_>,
        query: &LookUp<'_>,
        scope: &str,
    ) -> Result<String, ImageError> {
        let image = query.image;
        let reference = image.digest.as_deref().or(image.tag.as_deref()).ok_or(ImageError::Reference)?;
        let announced = repository.announced_digest(reference).await?;
        let Some(digest) = image.digest.clone().or(announced) else {
            return Ok(repository.manifest(reference).await?.digest);
        };

        let key = format!("{scope} {}", image.with_digest(&digest));
        let check = async { repository.manifest(&digest).await.map(drop) };
        self.checked_manifests.get_or_load(&key, query.namespace, check).await?;
        Ok(digest)
    }
}
