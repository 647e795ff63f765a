//! The client of one webhook, built from its `clientConfig`.
//!
//! A request is sent once, and retried only if a reused connection had been closed. Redirects are not followed: only
//! the configuration determines a webhook's address.

mod connections;
mod error;
mod service;

pub use connections::Exchange;
pub use error::{CallError, ClientConfigError, EndpointsError, ExchangeError};
pub use service::{endpoints, is_simulated_address};

use crate::query::{clean_path, encode_path};
use crate::tasks::Tasks;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use connections::Connections;
use http::{Request, header};
use http_body_util::Full;
use orlop_apimachinery::json::path::{self as json, at};
use orlop_auth::trust::Trust;
use orlop_cacher::cache::WatchCache;
use rustls::pki_types::ServerName;
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of bytes of an error response that are shown to the client, as in upstream.
const MAX_ERROR_BODY_BYTES: usize = 2048;

/// What clients need to reach their webhooks: the cache resolves Services, and the tasks drive connections.
#[derive(Clone)]
pub struct Dialer {
    pub cache: Arc<WatchCache>,
    pub tasks: Tasks,
}

/// An HTTPS client for one webhook.
pub struct HookClient {
    place: Destination,
    /// `name.namespace.svc:443`
    authority: String,
    path: String,
    connections: Arc<Connections>,
}

enum Destination {
    Service { namespace: String, name: String, port: i64 },
    Host { name: String, port: u16 },
}

impl HookClient {
    /// Builds a client from a `clientConfig`.
    ///
    /// # Errors
    /// The address or the CA bundle is invalid.
    pub fn read(config: &Value) -> Result<Self, ClientConfigError> {
        let text = |path: &[&str]| json::text(config, path);
        let bundle = STANDARD.decode(text(&["caBundle"])).map_err(ClientConfigError::BundleEncoding)?;
        let trust = Trust::read(&bundle)?;
        let (place, server, authority, path) = if config.get("service").is_some_and(Value::is_object) {
            let (namespace, name) = (text(&["service", "namespace"]), text(&["service", "name"]));
            let port = at(config, &["service", "port"]).and_then(Value::as_i64).unwrap_or(443);
            let server = format!("{name}.{namespace}.svc");
            let authority = format!("{server}:{port}");
            let place = Destination::Service { namespace: namespace.to_owned(), name: name.to_owned(), port };
            (place, server, authority, text(&["service", "path"]))
        } else {
            let url = text(&["url"]);
            let rest = url.split_once("://").map(|(_, rest)| rest).filter(|rest| !rest.is_empty());
            let rest = rest.ok_or(ClientConfigError::NoAddress)?;
            let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let port = authority.rsplit_once(':').filter(|(_, port)| !port.contains(']'));
            let (host, port) = match port {
                Some((host, port)) => {
                    (host, port.parse().map_err(|_| ClientConfigError::InvalidUrl { url: url.to_owned() })?)
                }
                None => (authority, 443),
            };
            let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
            (Destination::Host { name: host.clone(), port }, host, authority.to_owned(), path)
        };
        let server = ServerName::try_from(server).map_err(|_| ClientConfigError::InvalidServerName)?;
        let path = clean_path(path);
        let path = if path.is_empty() { "/".to_owned() } else { encode_path(&path) };
        Ok(Self { place, authority, path, connections: Arc::new(Connections::new(server, trust)) })
    }

    /// Posts JSON, and returns the response body.
    ///
    /// # Errors
    /// The request failed or timed out, or the response is empty or has an error status.
    pub async fn post(&self, dialer: &Dialer, body: Bytes, limit: Duration) -> Result<Bytes, CallError> {
        let exchange = async {
            let addresses = self.addresses(dialer).await?;
            self.exchange(&dialer.tasks, &addresses, body, limit).await
        };
        let failed = |error| CallError::Exchange {
            url: format!("https://{}{}", self.authority, self.target(limit)),
            error,
        };
        match tokio::time::timeout(limit, exchange).await {
            Err(_) => Err(failed(ExchangeError::Timeout)),
            Ok(Err(why)) => Err(failed(why)),
            Ok(Ok(response)) => success_body(response),
        }
    }

    /// Returns the path with the `timeout` parameter.
    fn target(&self, limit: Duration) -> String {
        let seconds = limit.as_secs() + u64::from(limit.subsec_nanos() > 0);
        format!("{}?timeout={seconds}s", self.path)
    }

    async fn addresses(&self, dialer: &Dialer) -> Result<Vec<SocketAddr>, ExchangeError> {
        match &self.place {
            Destination::Service { namespace, name, port } => {
                Ok(service::endpoints(&dialer.cache, namespace, name, *port)?)
            }
            Destination::Host { name, port } => match tokio::net::lookup_host((name.as_str(), *port)).await {
                Ok(found) => Ok(found.collect()),
                Err(_) => Err(ExchangeError::UnknownHost { host: name.clone() }),
            },
        }
    }

    /// Sends one request to one of `addresses`.
    pub async fn exchange(
        &self,
        tasks: &Tasks,
        addresses: &[SocketAddr],
        body: Bytes,
        limit: Duration,
    ) -> Result<Exchange, ExchangeError> {
        let target = self.target(limit);
        let traceparent = orlop_telemetry::traces::Context::current().map(|span| span.traceparent());
        let request = || {
            traceparent
                .iter()
                .fold(Request::post(&target), |request, value| request.header("traceparent", value))
                .header(header::HOST, &self.authority)
                .header(header::CONTENT_TYPE, "application/json")
                .header(header::ACCEPT, "application/json, */*")
                .header(header::USER_AGENT, "kube-apiserver-admission")
                .body(Full::new(body.clone()))
        };
        self.connections.send(tasks, addresses, request).await
    }
}

/// Returns the body of a successful response.
fn success_body(response: Exchange) -> Result<Bytes, CallError> {
    let kind = response.headers.get(header::CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or_default();
    if (200..=206).contains(&response.status.as_u16()) {
        if response.body.is_empty() {
            let code = response.status.as_u16();
            return Err(CallError::EmptyResponse { code, content_type: kind.to_owned() });
        }
        return Ok(response.body);
    }
    let is_text = kind.is_empty() || kind.starts_with("text/");
    let body = response.body.get(..MAX_ERROR_BODY_BYTES).unwrap_or(&response.body);
    let body = if is_text { String::from_utf8_lossy(body).trim().to_owned() } else { "unknown".to_owned() };
    Err(CallError::Status { status: response.status, body })
}
