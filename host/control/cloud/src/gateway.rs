//! The one way out of a cloud plugin's sandbox.
//!
//! Invariants: a request goes to an endpoint of the plugin or nowhere; no redirection is followed and no proxy asked; what the
//! plugin gets back is bounded, and has none of the credentials that were added.

mod credentials;
pub(crate) mod tls;

use crate::api::{SECRETS, SYSTEM};
use crate::endpoint::{self, Endpoint};
use credentials::{Credentials, redact, replace};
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

/// Stands in a request's body for the token with which a machine joins.
pub(crate) const TOKEN: &str = "{{token}}";

const MAX_REQUEST: usize = 1 << 20;
const MAX_RESPONSE: usize = 8 << 20;
const MAX_HEADERS: usize = 32;
const MAX_HEADER: usize = 8 << 10;
const MAX_REQUESTS: u32 = 1000;
const CONNECTING: Duration = Duration::from_secs(5);
const REQUEST: Duration = Duration::from_secs(30);
const OPERATION: Duration = Duration::from_secs(120);

/// Beginnings of the names of headers that say who asks, where a request goes or ends, or have the response come in parts or
/// packed, in which no secret would be found.
const OF_THE_HOST: [&str; 20] = [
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

/// An endpoint, with its connections.
struct Door {
    endpoint: Endpoint,
    base: Url,
    client: OnceLock<Result<Client, String>>,
}

impl Door {
    fn client(&self) -> Result<&Client, String> {
        let make = || {
            Client::builder()
                .tls_backend_preconfigured(tls::config(&self.endpoint)?)
                .https_only(true)
                .no_proxy()
                .redirect(reqwest::redirect::Policy::none())
                .connect_timeout(CONNECTING)
                .user_agent(concat!("orlop/", env!("CARGO_PKG_VERSION")))
                .build()
                .map_err(|e| ErrorChain(&e).to_string())
        };
        self.client.get_or_init(make).as_ref().map_err(Clone::clone)
    }
}

/// Says whether this master may still act.
pub(crate) type Leads = Arc<dyn Fn() -> bool + Send + Sync>;

/// The endpoints of one plugin.
pub(crate) struct Gateway {
    doors: Vec<Door>,
    api: Arc<dyn ApiClient>,
    leads: Leads,
}

impl Gateway {
    pub(crate) fn new(endpoints: &[Endpoint], api: Arc<dyn ApiClient>, leads: Leads) -> Self {
        let door = |endpoint: &Endpoint| {
            let base = endpoint::parse(&endpoint.url).ok()?;
            Some(Door { endpoint: endpoint.clone(), base, client: OnceLock::new() })
        };
        Self { doors: endpoints.iter().filter_map(door).collect(), api, leads }
    }

    /// As the plugin is told them.
    pub(crate) fn urls(&self) -> Vec<&str> {
        self.doors.iter().map(|door| door.base.as_str().trim_end_matches('/')).collect()
    }

    /// The way out for one operation, which runs on a thread that may block.
    pub(crate) fn open(self: &Arc<Self>, token: Option<String>, cancel: CancellationToken) -> Passage {
        let until = Instant::now() + OPERATION;
        Passage { gateway: self.clone(), runtime: Handle::current(), token, cancel, until, sent: 0 }
    }

    /// They are read for each request, so that a changed Secret takes effect at once.
    async fn credentials(&self, door: &Door) -> Result<Option<Credentials>, String> {
        let name = &door.endpoint.secret_name;
        if name.is_empty() {
            return Ok(None);
        }
        let read = match self.api.get(ResourceRef::new(&SECRETS, SYSTEM, name)).await {
            Ok(secret) => Credentials::read(&secret.to_value(), &door.base),
            Err(error) if error.is_not_found() => Err("is not there: create it".to_owned()),
            Err(error) => Err(format!("cannot be read: {error}")),
        };
        read.map(Some).map_err(|why| format!("the Secret {SYSTEM}/{name} {why}"))
    }

    async fn exchange(&self, request: Request, token: Option<&str>) -> Result<Response, String> {
        let url = endpoint::parse(&request.url).map_err(|why| format!("the URL of a request {why}"))?;
        let origin = url.origin().ascii_serialization();
        let doors = self.doors.iter().filter(|door| endpoint::covers(&door.base, &url));
        let door = doors.max_by_key(|door| door.base.path().len()).ok_or_else(|| {
            format!("{origin:.300}{:.100} is not among spec.endpoints of the Plugin", url.path())
        })?;
        let allowed = [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE];
        let method = allowed.into_iter().find(|method| *method == *request.method);
        let method = method.ok_or_else(|| format!("the method {:.20} is not allowed", request.method))?;
        let mut headers = headers(&request.headers)?;
        let (mut body, mut secrets) = (request.body, Vec::new());
        if body.len() > MAX_REQUEST {
            return Err(format!("the body of a request has more than {MAX_REQUEST} bytes"));
        }
        if let Some(token) = token {
            body = replace(body, TOKEN, token);
            secrets.push(token.to_owned());
        }
        if let Some(credentials) = self.credentials(door).await? {
            headers.insert(credentials.name, credentials.value);
            secrets.extend(credentials.secrets);
        }
        let mut builder = door.client()?.request(method, url).headers(headers);
        if !body.is_empty() {
            builder = builder.body(body);
        }
        if !(self.leads)() {
            return Err("another master has taken over".to_owned());
        }
        receive(builder, &secrets).await.map_err(|why| {
            let why = String::from_utf8_lossy(&redact(why.into_bytes(), &secrets)).into_owned();
            let is_stranger = why.contains("invalid peer certificate");
            let advice =
                if is_stranger { "; see certificateAuthority and fingerprint of the endpoint" } else { "" };
            format!("{origin}: {why}{advice}")
        })
    }
}

fn headers(given: &[(String, String)]) -> Result<HeaderMap, String> {
    if given.len() > MAX_HEADERS || given.iter().any(|(name, value)| name.len() + value.len() > MAX_HEADER) {
        return Err(format!(
            "a request has more than {MAX_HEADERS} headers, or one of more than {MAX_HEADER} bytes"
        ));
    }
    let one = |(name, value): &(String, String)| {
        let wrong = || format!("the header {name:.60} is not allowed");
        let name: HeaderName = name.parse().map_err(|_| wrong())?;
        if name == "te" || OF_THE_HOST.iter().any(|own| name.as_str().starts_with(own)) {
            return Err(wrong());
        }
        Ok((name, HeaderValue::from_str(value).map_err(|_| wrong())?))
    };
    given.iter().map(one).collect()
}

async fn receive(request: reqwest::RequestBuilder, secrets: &[String]) -> Result<Response, String> {
    let failed = |error: reqwest::Error| ErrorChain(&error.without_url()).to_string();
    let mut response = request.send().await.map_err(failed)?;
    if response.headers().get_all("content-encoding").iter().any(|how| how != "identity") {
        return Err("the response is packed, which nobody asked for".to_owned());
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        if body.len() + chunk.len() > MAX_RESPONSE {
            return Err(format!("the response has more than {MAX_RESPONSE} bytes"));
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

/// What one operation has of the gateway.
pub(crate) struct Passage {
    gateway: Arc<Gateway>,
    runtime: Handle,
    token: Option<String>,
    cancel: CancellationToken,
    until: Instant,
    sent: u32,
}

impl Https for Passage {
    fn send(&mut self, request: Request) -> Result<Response, String> {
        self.sent = self.sent.saturating_add(1);
        let left = self.until.saturating_duration_since(Instant::now());
        if self.sent > MAX_REQUESTS || left.is_zero() {
            return Err(format!("an operation has {MAX_REQUESTS} requests and {OPERATION:?}, and no more"));
        }
        let patience = left.min(REQUEST);
        let exchange = self.gateway.exchange(request, self.token.as_deref());
        let answer =
            self.cancel.run_until_cancelled(async { tokio::time::timeout(patience, exchange).await });
        match self.runtime.block_on(answer) {
            Some(Ok(answer)) => answer,
            Some(Err(_)) => Err(format!("the provider has not answered within {} s", patience.as_secs())),
            None => Err("the operation was called off".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests;
