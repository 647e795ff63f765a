//! How the client reaches the network.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use reqwest::header::HeaderMap;
use reqwest::{Method, Response, Url};

use super::{RegistryError, Result};
use crate::image::registries::{Endpoint, is_loopback};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const USER_AGENT: &str = concat!("orlop/", env!("CARGO_PKG_VERSION"));

/// One HTTP request.
pub struct HttpRequest {
    pub method: Method,
    pub url: Url,
    pub headers: HeaderMap,
    pub body: Option<Bytes>,
    /// Whether the transport adds the credentials that it holds for a [`super::Client::guarded`].
    pub needs_login: bool,
}

/// Sends the requests of a client. Errors of its own are [`RegistryError::Transport`].
#[async_trait]
pub trait Transport: Send + Sync {
    /// Sends a request once, and does not follow a redirect.
    async fn send(&self, request: HttpRequest) -> Result<Response>;

    /// Decides whether a URL from a response may be used. The client asks before it follows any redirect, and before it
    /// contacts any token service.
    ///
    /// # Errors
    /// If it may not.
    fn check_referral(&self, url: &Url) -> Result<()>;
}

/// The host's own network, on which a registry may refer to any URL.
pub(super) struct HostNetwork {
    /// Uses `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
    proxied: reqwest::Client,
    /// For loopback addresses.
    direct: reqwest::Client,
}

impl HostNetwork {
    pub(super) fn new(endpoint: &Endpoint) -> reqwest::Result<Self> {
        let builder = || {
            reqwest::Client::builder()
                .tls_backend_preconfigured(endpoint.tls.clone())
                .redirect(reqwest::redirect::Policy::none())
                .connect_timeout(CONNECT_TIMEOUT)
                .read_timeout(READ_TIMEOUT)
                .user_agent(USER_AGENT)
        };
        Ok(Self { proxied: builder().build()?, direct: builder().no_proxy().build()? })
    }
}

#[async_trait]
impl Transport for HostNetwork {
    async fn send(&self, request: HttpRequest) -> Result<Response> {
        let HttpRequest { method, url, headers, body, .. } = request;
        let http = if is_loopback(url.authority()) { &self.direct } else { &self.proxied };

        let mut builder = http.request(method, url.clone()).headers(headers);
        if let Some(body) = body {
            builder = builder.body(body);
        }
        builder.send().await.map_err(|e| RegistryError::network(&url, e))
    }

    fn check_referral(&self, _: &Url) -> Result<()> {
        Ok(())
    }
}
