//! A client of the OCI distribution API: redirects, authentication, retries and size limits.
//!
//! A request is first sent without credentials, and the challenge in its response decides how to authenticate.
//! Nodes and commands use it on the host's network. The gateway supplies a [`Transport`] with the guards for plugins.

mod auth;
mod blob;
mod error;
mod transport;

pub use auth::parse_challenges;
pub(super) use blob::BlobStream;
pub use error::RegistryError;
pub use transport::{HttpRequest, Transport};

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use backon::{ExponentialBuilder, Retryable};
use bytes::Bytes;
use parking_lot::Mutex;
use reqwest::header::{
    ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, LINK, LOCATION,
};
use reqwest::{Method, Response, Url};
use serde_json::Value;

use super::reference::is_digest;
use super::registries::Endpoint;
use super::store::digest_of;
use crate::cri::AuthConfig;
use auth::{Authorization, Challenge, Credentials};
use transport::HostNetwork;

/// The size up to which the distribution specification asks registries to accept manifests.
pub(super) const MAX_DOCUMENT_BYTES: usize = 4 << 20;
pub(super) const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.docker.distribution.manifest.v2+json, */*";

type Result<T> = std::result::Result<T, RegistryError>;

/// How far a client goes to get a response.
struct Policy {
    /// The retries after consecutive attempts without progress.
    retries: ExponentialBuilder,
    max_redirects: usize,
    max_document_bytes: usize,
    /// Whether the registry may add scopes to a token and name aliases that receive the credentials, and is asked
    /// how to authenticate if its response does not say so.
    trusts_registry: bool,
}

impl Policy {
    /// Pulls from every registry that other runtimes pull from.
    const COMPATIBLE: Self = Self {
        retries: ExponentialBuilder::new().with_min_delay(Duration::from_millis(500)).with_max_times(3),
        max_redirects: 10,
        max_document_bytes: MAX_DOCUMENT_BYTES,
        trusts_registry: true,
    };

    /// The transport charges each request to a namespace, and has its own limit on the size of a response.
    const GUARDED: Self = Self {
        retries: ExponentialBuilder::new().with_max_times(0),
        max_redirects: 5,
        max_document_bytes: usize::MAX,
        trusts_registry: false,
    };
}

/// An index of the artifacts that refer to a manifest.
pub struct Referrers {
    pub index: Vec<u8>,
    /// Whether this is only the first page.
    pub is_partial: bool,
}

fn without_query(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), url.path())
}

struct Request {
    method: Method,
    url: Url,
    headers: Vec<(HeaderName, HeaderValue)>,
    body: Option<Bytes>,
    /// The token scope to ask for, in addition to those of the challenge.
    scope: String,
    /// Whether a host that the registry redirects to may ask for the credentials. A registry that redirects its
    /// manifests is an alias of the target. One that redirects blobs only uses the target as storage.
    trusts_redirects: bool,
}

impl Request {
    /// Returns the HTTP request for this URL, which is the first one or the target of a redirect.
    fn to(&self, url: &Url, authorization: Option<&Authorization>) -> HttpRequest {
        let mut headers = HeaderMap::from_iter(self.headers.iter().cloned());
        if let Some(Authorization::Header(value)) = authorization {
            headers.insert(AUTHORIZATION, value.clone());
        }
        if let Some(body) = &self.body {
            headers.insert(CONTENT_LENGTH, body.len().into());
        }

        let needs_login = matches!(authorization, Some(Authorization::OfTransport));
        HttpRequest {
            method: self.method.clone(),
            url: url.clone(),
            headers,
            body: self.body.clone(),
            needs_login,
        }
    }
}

/// One registry or mirror, with one set of credentials.
pub struct Client {
    transport: Box<dyn Transport>,
    policy: Policy,
    /// The registry's origin.
    base: Url,
    mirror_of: Option<String>,
    credentials: Credentials,
    /// Origins that the registry has redirected manifest requests to. Their tokens may need renewal during a download.
    aliases: Mutex<HashSet<String>>,
    /// The last authorization obtained for each origin.
    authorizations: Mutex<HashMap<String, Authorization>>,
}

impl Client {
    pub(super) fn new(endpoint: &Endpoint) -> Result<Self> {
        let host = match endpoint.name.domain.as_str() {
            "docker.io" => "registry-1.docker.io",
            other => other,
        };
        let scheme = if endpoint.plain { "http" } else { "https" };
        let base = Url::parse(&format!("{scheme}://{host}"))
            .map_err(|source| RegistryError::Address { host: host.to_owned(), source })?;
        let network = HostNetwork::new(endpoint).map_err(|e| RegistryError::network(&base, e))?;

        let credentials = Credentials::new(endpoint.auth.clone().unwrap_or_default());
        let preset = credentials.registry_token()?.map(|token| (base.origin().ascii_serialization(), token));
        Ok(Self {
            transport: Box::new(network),
            policy: Policy::COMPATIBLE,
            mirror_of: endpoint.mirror_of.clone(),
            authorizations: Mutex::new(preset.into_iter().collect()),
            aliases: Mutex::default(),
            credentials,
            base,
        })
    }

    /// Returns a client for the registry at `base` whose transport holds the credentials and enforces the limits.
    ///
    /// It repeats no failed request, asks only for tokens that can pull, and uses the credentials only for the
    /// registry and the token service that the registry itself names.
    pub fn guarded(base: Url, transport: impl Transport + 'static) -> Self {
        Self {
            transport: Box::new(transport),
            policy: Policy::GUARDED,
            base,
            mirror_of: None,
            credentials: Credentials::of_transport(),
            aliases: Mutex::default(),
            authorizations: Mutex::default(),
        }
    }

    /// Makes a [guarded](Self::guarded) client use these credentials instead of its transport's.
    ///
    /// # Errors
    /// `InvalidToken` if their token cannot be sent in a header.
    pub fn with_credentials(self, auth: AuthConfig) -> Result<Self> {
        let credentials = Credentials::new(auth);
        if let Some(token) = credentials.registry_token()? {
            self.authorizations.lock().insert(self.base.origin().ascii_serialization(), token);
        }
        Ok(Self { credentials, ..self })
    }

    /// A request for `path` below `/v2/`.
    fn request(&self, method: Method, path: &str, scope: String) -> Request {
        let mut url = self.base.clone();
        url.set_path(&format!("/v2/{path}"));
        if let Some(registry) = &self.mirror_of {
            url.query_pairs_mut().append_pair("ns", registry);
        }
        Request { method, url, headers: Vec::new(), body: None, scope, trusts_redirects: false }
    }

    fn manifest_request(&self, method: Method, repository: &str, reference: &str) -> Request {
        Request {
            headers: vec![(ACCEPT, HeaderValue::from_static(MANIFEST_TYPES))],
            trusts_redirects: true,
            ..self.request(method, &format!("{repository}/manifests/{reference}"), pull_scope(repository))
        }
    }

    fn blob_request(&self, repository: &str, digest: &str) -> Request {
        Request {
            headers: vec![(ACCEPT, HeaderValue::from_static("*/*"))],
            ..self.request(Method::GET, &format!("{repository}/blobs/{digest}"), pull_scope(repository))
        }
    }

    /// The digest that the registry claims for a manifest in its response to `HEAD`. Docker Hub does not count that
    /// as a pull.
    ///
    /// # Errors
    /// `Status` also if the registry does not implement `HEAD`.
    pub async fn announced_digest(&self, repository: &str, reference: &str) -> Result<Option<String>> {
        let request = self.manifest_request(Method::HEAD, repository, reference);
        let response = self.retry(|| self.send(&request)).await?;
        Ok(header(&response, "docker-content-digest").filter(|d| is_digest(d)).map(str::to_owned))
    }

    /// The digest of a manifest, or `None` if it takes a `GET` to find out.
    pub(super) async fn resolve(&self, repository: &str, reference: &str) -> Result<Option<String>> {
        match self.announced_digest(repository, reference).await {
            Ok(_) if is_digest(reference) => Ok(Some(reference.to_owned())),
            Ok(digest) => Ok(digest),
            Err(error) if error.is_transient() || error.status() == Some(401) => Err(error),
            // Some registries do not implement HEAD, and only the response to GET explains an error.
            Err(_) => Ok(None),
        }
    }

    /// Downloads a manifest or an index by its tag or digest.
    ///
    /// # Errors
    /// If the request fails, or the content does not match the digest.
    pub async fn manifest(&self, repository: &str, reference: &str) -> Result<Vec<u8>> {
        let bytes = self.document(&self.manifest_request(Method::GET, repository, reference)).await?;
        if is_digest(reference) { verified("manifest", reference, bytes) } else { Ok(bytes) }
    }

    /// Downloads a blob that is no larger than a manifest.
    ///
    /// # Errors
    /// If the request fails, or the content does not match the digest.
    pub async fn small_blob(&self, repository: &str, digest: &str) -> Result<Vec<u8>> {
        verified("blob", digest, self.document(&self.blob_request(repository, digest)).await?)
    }

    /// Lists the artifacts that refer to a digest. A registry without the referrers API has the list under a tag.
    ///
    /// # Errors
    /// `Status` with 404 if there is no list.
    pub async fn referrers(&self, repository: &str, digest: &str) -> Result<Referrers> {
        let request = Request {
            headers: vec![(ACCEPT, HeaderValue::from_static(MANIFEST_TYPES))],
            ..self.request(Method::GET, &format!("{repository}/referrers/{digest}"), pull_scope(repository))
        };
        let page = self.retry(|| async {
            let response = self.send(&request).await?;
            let is_partial = response.headers().contains_key(LINK);
            Ok(Referrers { index: read(response, self.policy.max_document_bytes).await?, is_partial })
        });

        match page.await {
            Ok(page) if is_index(&page.index) => return Ok(page),
            // Some registries and proxies answer an unknown path with a page of their own.
            Ok(_) => {}
            Err(RegistryError::Status { status, .. }) if matches!(status.as_u16(), 400 | 404..=406) => {}
            Err(error) => return Err(error),
        }

        let index = self.manifest(repository, &digest.replace(':', "-")).await?;
        Ok(Referrers { index, is_partial: false })
    }

    /// One page of the tags of a repository, or of the catalog for `None`.
    pub(super) async fn list(&self, repository: Option<&str>, query: &[(&str, &str)]) -> Result<Value> {
        let mut request = match repository {
            Some(name) => self.request(Method::GET, &format!("{name}/tags/list"), pull_scope(name)),
            None => self.request(Method::GET, "_catalog", "registry:catalog:*".to_owned()),
        };
        request.url.query_pairs_mut().extend_pairs(query);
        serde_json::from_slice(&self.document(&request).await?)
            .map_err(|source| RegistryError::Json { url: without_query(&request.url), source })
    }

    /// Uploads a blob in one piece and returns its digest.
    pub(super) async fn push_blob(&self, repository: &str, bytes: Bytes) -> Result<String> {
        let digest = digest_of(&bytes);
        let start = || {
            let path = format!("{repository}/blobs/uploads/");
            Request { body: Some(Bytes::new()), ..self.request(Method::POST, &path, push_scope(repository)) }
        };
        self.retry(|| async {
            let mut url = location(&self.send(&start()).await?)?;
            url.query_pairs_mut().append_pair("digest", &digest);
            let headers = vec![(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"))];
            self.send(&Request { method: Method::PUT, url, headers, body: Some(bytes.clone()), ..start() })
                .await
        })
        .await?;
        Ok(digest)
    }

    pub(super) async fn push_manifest(&self, repository: &str, reference: &str, bytes: Bytes) -> Result<()> {
        let request = Request {
            headers: vec![(CONTENT_TYPE, HeaderValue::from_static(OCI_MANIFEST))],
            body: Some(bytes),
            scope: push_scope(repository),
            ..self.manifest_request(Method::PUT, repository, reference)
        };
        self.retry(|| self.send(&request)).await.map(drop)
    }

    async fn document(&self, request: &Request) -> Result<Vec<u8>> {
        self.retry(|| async { read(self.send(request).await?, self.policy.max_document_bytes).await }).await
    }

    async fn retry<T, F: Future<Output = Result<T>>>(&self, attempt: impl Fn() -> F) -> Result<T> {
        attempt.retry(self.policy.retries).when(RegistryError::is_transient).notify(log_retry).await
    }

    /// Returns a successful response, after answering challenges.
    async fn send(&self, request: &Request) -> Result<Response> {
        let mut challenged = Vec::new();
        loop {
            let authorizations = self.authorizations.lock().clone();
            let response = self.follow_redirects(request, &authorizations).await?;
            if response.status().is_success() {
                return Ok(response);
            }
            let origin = response.url().origin().ascii_serialization();
            let is_registry = response.url().origin() == self.base.origin();
            if challenged.contains(&origin) || challenged.len() > self.policy.max_redirects {
                return Err(RegistryError::of_response(response).await);
            }
            if request.trusts_redirects && self.policy.trusts_registry {
                self.aliases.lock().insert(origin.clone());
            }
            let is_trusted = is_registry || self.aliases.lock().contains(&origin);
            let anonymous = Credentials::default();
            let credentials = if is_trusted { &self.credentials } else { &anonymous };
            let is_first = is_registry && !authorizations.contains_key(&origin);
            let challenge = match (response.status().as_u16(), Challenge::of(&response)) {
                (401, Some(challenge)) => Some(challenge),
                (401, None) if !self.policy.trusts_registry => Some(Challenge::Basic),
                _ if !self.policy.trusts_registry => None,
                (401, None) if is_first => Some(self.ping().await?),
                // Some registries hide private repositories from anonymous clients.
                (403 | 404, _) if is_first && !credentials.is_anonymous() => Some(self.ping().await?),
                _ => None,
            };
            let authorization = match challenge {
                Some(challenge) => challenge.answer(self, credentials, &request.scope).await?,
                None => None,
            };
            let Some(authorization) = authorization else {
                return Err(RegistryError::of_response(response).await);
            };
            self.authorizations.lock().insert(origin.clone(), authorization);
            challenged.push(origin);
        }
    }

    /// The challenge of `/v2/`.
    async fn ping(&self) -> Result<Challenge> {
        let request = self.request(Method::GET, "", String::new());
        let response = self.follow_redirects(&request, &HashMap::new()).await?;
        Ok(Challenge::of(&response).unwrap_or(Challenge::Basic))
    }

    /// Each origin gets only its own entry of `authorizations`.
    async fn follow_redirects(
        &self,
        request: &Request,
        authorizations: &HashMap<String, Authorization>,
    ) -> Result<Response> {
        let mut url = request.url.clone();
        for _ in 0..=self.policy.max_redirects {
            let authorization = authorizations.get(&url.origin().ascii_serialization());
            let response = self.transport.send(request.to(&url, authorization)).await?;
            if !matches!(response.status().as_u16(), 301..=303 | 307 | 308) {
                return Ok(response);
            }
            let next = location(&response)?;
            // The body of a token request holds credentials.
            if request.body.is_some() && !request.trusts_redirects && next.origin() != url.origin() {
                return Ok(response);
            }
            self.transport.check_referral(&next)?;
            url = next;
        }
        Err(RegistryError::TooManyRedirects { url: without_query(&request.url) })
    }
}

fn pull_scope(repository: &str) -> String {
    format!("repository:{repository}:pull")
}

fn push_scope(repository: &str) -> String {
    format!("repository:{repository}:pull,push")
}

fn header<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

fn location(response: &Response) -> Result<Url> {
    header(response, LOCATION.as_str())
        .and_then(|to| response.url().join(to).ok())
        .ok_or_else(|| RegistryError::NoLocation { url: without_query(response.url()) })
}

async fn read(mut response: Response, limit: usize) -> Result<Vec<u8>> {
    let url = response.url().clone();
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|e| RegistryError::network(&url, e))? {
        if bytes.len() + chunk.len() > limit {
            return Err(RegistryError::TooLarge { url: without_query(&url), limit });
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

fn verified(kind: &'static str, digest: &str, bytes: Vec<u8>) -> Result<Vec<u8>> {
    let found = digest_of(&bytes);
    if found != digest {
        return Err(RegistryError::DigestMismatch { kind, digest: digest.to_owned(), found });
    }
    Ok(bytes)
}

fn is_index(bytes: &[u8]) -> bool {
    serde_json::from_slice::<Value>(bytes).is_ok_and(|document| {
        document["schemaVersion"] == 2
            && (document["mediaType"] == OCI_INDEX || document["manifests"].is_array())
    })
}

fn log_retry(error: &RegistryError, pause: Duration) {
    tracing::debug!(%error, ?pause, "a registry request failed and will be retried");
}

#[cfg(test)]
mod tests;
