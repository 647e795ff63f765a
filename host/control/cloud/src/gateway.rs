//! The only network access of a cloud plugin.
//!
//! Invariants: requests go only to the plugin's endpoints. Redirects are not followed and proxies are not used.
//! Responses are limited in size, and the added credentials are redacted from them.

mod credentials;
mod error;
pub(crate) mod tls;

use crate::api::{SECRETS, SYSTEM};
use crate::endpoint::{self, Endpoint};
use credentials::{Credentials, CredentialsError, redact, replace};
use error::{ClientError, GatewayError, TransferError};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use orlop_apimachinery::ErrorChain;
use orlop_client::{ApiClient, ResourceRef};
use orlop_plugin::cloud::{Https, Request, Response};
use reqwest::{Client, Url};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The placeholder in a request body for the join token of a new machine.
pub(crate) const TOKEN: &str = "{{token}}";

const MAX_REQUEST: usize = 1 << 20;
const MAX_RESPONSE: usize = 8 << 20;
const MAX_HEADERS: usize = 32;
const MAX_HEADER: usize = 8 << 10;
const MAX_REQUESTS: u32 = 1000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const OPERATION_TIMEOUT: Duration = Duration::from_secs(120);

/// Prefixes of headers that plugins may not set. They identify the client, change a request's destination or framing,
/// or request a partial or compressed response in which secrets could not be redacted.
const RESERVED_HEADERS: [&str; 20] = [
    "accept-charset",
    "accept-encoding",
    "authorization",
    "connection",
    "content-length",
    "cookie",
    "expect",
    "forwarded",
    "host",
    "keep-alive",
    "proxy-",
    "range",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-forwarded-",
    "x-http-method",
    "x-method-override",
    "x-original-url",
    "x-rewrite-url",
];

/// An endpoint with its HTTPS client.
struct EndpointClient {
    endpoint: Endpoint,
    base: Url,
    client: OnceLock<Result<Client, Arc<ClientError>>>,
}

impl EndpointClient {
    fn client(&self) -> Result<&Client, GatewayError> {
        let make = || {
            Client::builder()
                .tls_backend_preconfigured(tls::config(&self.endpoint)?)
                .https_only(true)
                .no_proxy()
                .redirect(reqwest::redirect::Policy::none())
                .connect_timeout(CONNECT_TIMEOUT)
                .user_agent(concat!("orlop/", env!("CARGO_PKG_VERSION")))
                .build()
                .map_err(ClientError::Http)
        };
        self.client
            .get_or_init(|| make().map_err(Arc::new))
            .as_ref()
            .map_err(|error| GatewayError::Client(error.clone()))
    }
}

/// Returns whether this master is still the leader.
pub(crate) type IsLeader = Arc<dyn Fn() -> bool + Send + Sync>;

/// The endpoints of one plugin.
pub(crate) struct Gateway {
    targets: Vec<EndpointClient>,
    api: Arc<dyn ApiClient>,
    leads: IsLeader,
}

impl Gateway {
    pub(crate) fn new(endpoints: &[Endpoint], api: Arc<dyn ApiClient>, leads: IsLeader) -> Self {
        let target = |endpoint: &Endpoint| {
            let base = endpoint::parse(&endpoint.url).ok()?;
            Some(EndpointClient { endpoint: endpoint.clone(), base, client: OnceLock::new() })
        };
        Self { targets: endpoints.iter().filter_map(target).collect(), api, leads }
    }

    /// Returns the endpoint URLs in the form that the plugin receives.
    pub(crate) fn urls(&self) -> Vec<&str> {
        self.targets.iter().map(|target| target.base.as_str().trim_end_matches('/')).collect()
    }

    /// Opens a session for one operation, which must run on a thread that may block.
    pub(crate) fn open(self: &Arc<Self>, token: Option<String>, cancel: CancellationToken) -> Session {
        let until = Instant::now() + OPERATION_TIMEOUT;
        Session { gateway: self.clone(), runtime: Handle::current(), token, cancel, until, sent: 0 }
    }

    /// Reads the credentials for every request, so that a changed Secret takes effect immediately.
    async fn credentials(&self, target: &EndpointClient) -> Result<Option<Credentials>, GatewayError> {
        let name = &target.endpoint.secret_name;
        if name.is_empty() {
            return Ok(None);
        }
        let read = match self.api.get(ResourceRef::new(&SECRETS, SYSTEM, name)).await {
            Ok(secret) => Credentials::read(&secret.to_value(), &target.base),
            Err(error) if error.is_not_found() => Err(CredentialsError::NotFound),
            Err(error) => Err(CredentialsError::Read(error)),
        };
        read.map(Some).map_err(|source| GatewayError::Secret { name: name.clone(), source })
    }

    async fn exchange(&self, request: Request, token: Option<&str>) -> Result<Response, GatewayError> {
        let url = endpoint::parse(&request.url).map_err(GatewayError::Url)?;
        let origin = url.origin().ascii_serialization();
        let targets = self.targets.iter().filter(|target| endpoint::covers(&target.base, &url));
        let target = targets.max_by_key(|target| target.base.path().len()).ok_or_else(|| {
            GatewayError::NotAllowed { origin: origin.clone(), path: url.path().to_owned() }
        })?;
        let allowed = [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE];
        let method = allowed.into_iter().find(|method| *method == *request.method);
        let method = method.ok_or_else(|| GatewayError::Method(request.method.clone()))?;
        let mut headers = headers(&request.headers)?;
        let (mut body, mut secrets) = (request.body, Vec::new());
        if body.len() > MAX_REQUEST {
            return Err(GatewayError::BodyTooLarge);
        }
        if let Some(token) = token {
            body = replace(body, TOKEN, token);
            secrets.push(token.to_owned());
        }
        if let Some(credentials) = self.credentials(target).await? {
            headers.insert(credentials.name, credentials.value);
            secrets.extend(credentials.secrets);
        }
        let mut builder = target.client()?.request(method, url).headers(headers);
        if !body.is_empty() {
            builder = builder.body(body);
        }
        if !(self.leads)() {
            return Err(GatewayError::NotLeader);
        }
        receive(builder, &secrets).await.map_err(|error| {
            let message = ErrorChain(&error).to_string();
            let redacted = String::from_utf8_lossy(&redact(message.into_bytes(), &secrets)).into_owned();
            let is_untrusted = redacted.contains("invalid peer certificate");
            let advice =
                if is_untrusted { "; see certificateAuthority and fingerprint of the endpoint" } else { "" };
            GatewayError::Transfer { origin, redacted, advice }
        })
    }
}

fn headers(given: &[(String, String)]) -> Result<HeaderMap, GatewayError> {
    if given.len() > MAX_HEADERS || given.iter().any(|(name, value)| name.len() + value.len() > MAX_HEADER) {
        return Err(GatewayError::HeadersTooLarge);
    }
    let one = |(name, value): &(String, String)| {
        let wrong = || GatewayError::Header(name.clone());
        let name: HeaderName = name.parse().map_err(|_| wrong())?;
        if name == "te" || RESERVED_HEADERS.iter().any(|own| name.as_str().starts_with(own)) {
            return Err(wrong());
        }
        Ok((name, HeaderValue::from_str(value).map_err(|_| wrong())?))
    };
    given.iter().map(one).collect()
}

async fn receive(request: reqwest::RequestBuilder, secrets: &[String]) -> Result<Response, TransferError> {
    let failed = |error: reqwest::Error| TransferError::Http(error.without_url());
    let mut response = request.send().await.map_err(failed)?;
    if response.headers().get_all("content-encoding").iter().any(|how| how != "identity") {
        return Err(TransferError::Compressed);
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        if body.len() + chunk.len() > MAX_RESPONSE {
            return Err(TransferError::TooLarge);
        }
        body.extend_from_slice(&chunk);
    }
    let text = |bytes: &[u8]| String::from_utf8_lossy(&redact(bytes.to_vec(), secrets)).into_owned();
    let headers = response
        .headers()
        .iter()
        .filter(|(name, _)| !["cookie", "auth", "token"].iter().any(|word| name.as_str().contains(word)))
        .map(|(name, value)| (text(name.as_ref()), text(value.as_bytes())))
        .collect();
    Ok(Response { status: response.status().as_u16(), headers, body: redact(body, secrets) })
}

/// The gateway session of one operation.
pub(crate) struct Session {
    gateway: Arc<Gateway>,
    runtime: Handle,
    token: Option<String>,
    cancel: CancellationToken,
    until: Instant,
    sent: u32,
}

impl Https for Session {
    fn send(&mut self, request: Request) -> Result<Response, String> {
        self.try_send(request).map_err(|error| ErrorChain(&error).to_string())
    }
}

impl Session {
    fn try_send(&mut self, request: Request) -> Result<Response, GatewayError> {
        self.sent = self.sent.saturating_add(1);
        let left = self.until.saturating_duration_since(Instant::now());
        if self.sent > MAX_REQUESTS || left.is_zero() {
            return Err(GatewayError::OperationLimit);
        }
        let timeout = left.min(REQUEST_TIMEOUT);
        let exchange = self.gateway.exchange(request, self.token.as_deref());
        let answer = self.cancel.run_until_cancelled(async { tokio::time::timeout(timeout, exchange).await });
        match self.runtime.block_on(answer) {
            Some(Ok(answer)) => answer,
            Some(Err(_)) => Err(GatewayError::Timeout(timeout)),
            None => Err(GatewayError::Cancelled),
        }
    }
}

#[cfg(test)]
mod tests;
