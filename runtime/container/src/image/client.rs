//! A client of the OCI distribution API: redirects, authentication, retries and size limits.
//!
//! A request is first sent without credentials, and the challenge in its response decides how to authenticate.

mod auth;
mod blob;

pub(super) use blob::BlobStream;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use orlop_apimachinery::ErrorChain;
use parking_lot::Mutex;
use reqwest::header::{
    ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION,
};
use reqwest::{Method, Response, StatusCode, Url};
use serde_json::Value;

use super::reference::{ImageName, is_digest};
use super::registries::{Endpoint, is_loopback};
use super::store::digest_of;
use crate::error::RuntimeError;
use auth::{Challenge, Credentials};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const USER_AGENT: &str = concat!("orlop/", env!("CARGO_PKG_VERSION"));
/// Consecutive attempts without progress.
const MAX_ATTEMPTS: u32 = 4;
const MAX_REDIRECTS: usize = 10;
/// The size up to which the distribution specification asks registries to accept manifests.
pub(super) const MAX_DOCUMENT_BYTES: usize = 4 << 20;
const MAX_ERROR_BYTES: usize = 64 << 10;
pub(super) const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.docker.distribution.manifest.v2+json, */*";

/// Why a request failed. URLs appear without their query, which may hold a signature.
#[derive(Debug, thiserror::Error)]
pub(super) enum RegistryError {
    #[error("{url}: {message}")]
    Network { url: String, message: String },
    #[error("{url}: {status}{detail}")]
    Status { url: String, status: StatusCode, detail: String },
    #[error("invalid registry address {host}")]
    Address {
        host: String,
        #[source]
        source: <Url as std::str::FromStr>::Err,
    },
    #[error("{url}: invalid JSON")]
    Json {
        url: String,
        #[source]
        source: serde_json::Error,
    },
    #[error("{url}: too many redirects")]
    TooManyRedirects { url: String },
    #[error("{url}: no valid Location header")]
    NoLocation { url: String },
    #[error("{url} has more than {limit} bytes")]
    TooLarge { url: String, limit: usize },
    #[error("{url}: the Content-Range does not match the request")]
    ContentRange { url: String },
    #[error("{url} returned no token")]
    NoToken { url: String },
    #[error("the registry token contains invalid characters")]
    InvalidToken,
    #[error("there are more than {limit} {kind}")]
    TooManyNames { kind: &'static str, limit: usize },
}

type Result<T> = std::result::Result<T, RegistryError>;

impl RegistryError {
    fn network(url: &Url, error: reqwest::Error) -> Self {
        let error = error.without_url();
        let mut message = error.to_string();
        for cause in std::iter::successors(std::error::Error::source(&error), |cause| cause.source()) {
            let text = cause.to_string();
            if !message.contains(&text) {
                message = format!("{message}: {text}");
            }
        }
        if message.contains("UnknownIssuer") {
            message.push_str(&format!("; put its CA into certs.d/{}/ca.crt", url.authority()));
        }
        Self::Network { url: without_query(url), message }
    }

    async fn of_response(response: Response) -> Self {
        let (url, status) = (without_query(response.url()), response.status());
        let body = read(response, MAX_ERROR_BYTES).await.unwrap_or_default();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let first = &body["errors"][0];
        let parts = [&first["code"], &first["message"], &body["error"], &body["details"]];
        let mut detail: String = (parts.into_iter().filter_map(Value::as_str))
            .flat_map(|part| ": ".chars().chain(part.chars().filter(|c| !c.is_control()).take(300)))
            .collect();
        if status == StatusCode::UNAUTHORIZED {
            detail.push_str(" (the repository does not exist, or needs other credentials)");
        }
        Self::Status { url, status, detail }
    }

    const fn status(&self) -> Option<u16> {
        if let Self::Status { status, .. } = self { Some(status.as_u16()) } else { None }
    }

    const fn is_transient(&self) -> bool {
        matches!(self, Self::Network { .. }) || matches!(self.status(), Some(408 | 429 | 500 | 502..))
    }

    pub(super) fn for_image(&self, name: &ImageName) -> RuntimeError {
        let (image, message) = (name.to_string(), ErrorChain(self).to_string());
        if matches!(self, Self::Network { .. }) || matches!(self.status(), Some(500..)) {
            RuntimeError::RegistryUnavailable { image, message }
        } else {
            RuntimeError::ImagePull { image, message }
        }
    }
}

fn without_query(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), url.path())
}

struct Request {
    method: Method,
    url: Url,
    headers: Vec<(HeaderName, String)>,
    body: Option<Bytes>,
    /// The token scope to ask for, in addition to those of the challenge.
    scope: String,
    /// Whether a host that the registry redirects to may ask for the credentials. A registry that redirects its
    /// manifests is an alias of the target. One that redirects blobs only uses the target as storage.
    trusts_redirects: bool,
}

/// One registry or mirror, with one set of credentials.
pub(super) struct Client {
    /// Uses `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
    proxied: reqwest::Client,
    /// For loopback addresses.
    direct: reqwest::Client,
    /// Ends with `/v2/`.
    base: Url,
    mirror_of: Option<String>,
    credentials: Credentials,
    /// Origins that the registry has redirected manifest requests to. Their tokens may need renewal during a download.
    aliases: Mutex<HashSet<String>>,
    /// The last `Authorization` header obtained for each origin.
    authorizations: Mutex<HashMap<String, HeaderValue>>,
}

impl Client {
    pub(super) fn new(endpoint: &Endpoint) -> Result<Self> {
        let host = match endpoint.name.domain.as_str() {
            "docker.io" => "registry-1.docker.io",
            other => other,
        };
        let scheme = if endpoint.plain { "http" } else { "https" };
        let base = Url::parse(&format!("{scheme}://{host}/v2/"))
            .map_err(|source| RegistryError::Address { host: host.to_owned(), source })?;
        let builder = || {
            reqwest::Client::builder()
                .tls_backend_preconfigured(endpoint.tls.clone())
                .redirect(reqwest::redirect::Policy::none())
                .connect_timeout(CONNECT_TIMEOUT)
                .read_timeout(READ_TIMEOUT)
                .user_agent(USER_AGENT)
        };
        let failed = |e| RegistryError::network(&base, e);
        let credentials = Credentials::new(endpoint.auth.clone().unwrap_or_default());
        let preset = credentials.registry_token()?.map(|token| (base.origin().ascii_serialization(), token));
        Ok(Self {
            proxied: builder().build().map_err(failed)?,
            direct: builder().no_proxy().build().map_err(failed)?,
            mirror_of: endpoint.mirror_of.clone(),
            authorizations: Mutex::new(preset.into_iter().collect()),
            aliases: Mutex::default(),
            credentials,
            base,
        })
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
            headers: vec![(ACCEPT, MANIFEST_TYPES.to_owned())],
            trusts_redirects: true,
            ..self.request(method, &format!("{repository}/manifests/{reference}"), pull_scope(repository))
        }
    }

    /// The digest of a manifest, if the registry reports it for `HEAD`. Docker Hub does not count that as a pull.
    pub(super) async fn resolve(&self, repository: &str, reference: &str) -> Result<Option<String>> {
        let request = self.manifest_request(Method::HEAD, repository, reference);
        match retry(|| self.send(&request)).await {
            Ok(_) if is_digest(reference) => Ok(Some(reference.to_owned())),
            Ok(response) => {
                Ok(header(&response, "docker-content-digest").filter(|d| is_digest(d)).map(str::to_owned))
            }
            Err(error) if error.is_transient() || error.status() == Some(401) => Err(error),
            // Some registries do not implement HEAD, and only the response to GET explains an error.
            Err(_) => Ok(None),
        }
    }

    pub(super) async fn manifest(&self, repository: &str, reference: &str) -> Result<Vec<u8>> {
        self.document(&self.manifest_request(Method::GET, repository, reference)).await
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
        retry(|| async {
            let mut url = location(&self.send(&start()).await?)?;
            url.query_pairs_mut().append_pair("digest", &digest);
            let headers = vec![(CONTENT_TYPE, "application/octet-stream".to_owned())];
            self.send(&Request { method: Method::PUT, url, headers, body: Some(bytes.clone()), ..start() })
                .await
        })
        .await?;
        Ok(digest)
    }

    pub(super) async fn push_manifest(&self, repository: &str, reference: &str, bytes: Bytes) -> Result<()> {
        let request = Request {
            headers: vec![(CONTENT_TYPE, OCI_MANIFEST.to_owned())],
            body: Some(bytes),
            scope: push_scope(repository),
            ..self.manifest_request(Method::PUT, repository, reference)
        };
        retry(|| self.send(&request)).await.map(drop)
    }

    async fn document(&self, request: &Request) -> Result<Vec<u8>> {
        retry(|| async { read(self.send(request).await?, MAX_DOCUMENT_BYTES).await }).await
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
            if challenged.contains(&origin) || challenged.len() > MAX_REDIRECTS {
                return Err(RegistryError::of_response(response).await);
            }
            if request.trusts_redirects {
                self.aliases.lock().insert(origin.clone());
            }
            let is_trusted = is_registry || self.aliases.lock().contains(&origin);
            let anonymous = Credentials::default();
            let credentials = if is_trusted { &self.credentials } else { &anonymous };
            let is_first = is_registry && !authorizations.contains_key(&origin);
            let challenge = match (response.status().as_u16(), Challenge::of(&response)) {
                (401, Some(challenge)) => Some(challenge),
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

    /// Each origin gets only its own header from `authorizations`.
    async fn follow_redirects(
        &self,
        request: &Request,
        authorizations: &HashMap<String, HeaderValue>,
    ) -> Result<Response> {
        let mut url = request.url.clone();
        for _ in 0..=MAX_REDIRECTS {
            let http = if is_loopback(url.authority()) { &self.direct } else { &self.proxied };
            let mut builder = http.request(request.method.clone(), url.clone());
            for (name, value) in &request.headers {
                builder = builder.header(name, value);
            }
            if let Some(authorization) = authorizations.get(&url.origin().ascii_serialization()) {
                builder = builder.header(AUTHORIZATION, authorization);
            }
            if let Some(body) = &request.body {
                builder = builder.header(CONTENT_LENGTH, body.len()).body(body.clone());
            }
            let response = builder.send().await.map_err(|e| RegistryError::network(&url, e))?;
            if !matches!(response.status().as_u16(), 301..=303 | 307 | 308) {
                return Ok(response);
            }
            let next = location(&response)?;
            // The body of a token request holds credentials.
            if request.body.is_some() && !request.trusts_redirects && next.origin() != url.origin() {
                return Ok(response);
            }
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

async fn retry<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    let mut failures = 0;
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) => back_off(&mut failures, error).await?,
        }
    }
}

/// Waits before the next attempt, or returns the error if there will be none.
async fn back_off(failures: &mut u32, error: RegistryError) -> Result<()> {
    *failures += 1;
    if *failures >= MAX_ATTEMPTS || !error.is_transient() {
        return Err(error);
    }
    tracing::debug!(%error, "a registry request failed and will be retried");
    tokio::time::sleep(Duration::from_millis(250 << *failures)).await;
    Ok(())
}

#[cfg(test)]
mod tests;
