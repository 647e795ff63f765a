//! The client of one webhook, made of its `clientConfig`.
//!
//! It asks once, or twice where the connection had been closed meanwhile, and follows no redirect: where a webhook is, its
//! configuration alone says.

mod connections;
mod service;

pub use connections::Exchange;
pub use service::endpoints;

use crate::query::encode_path;
use crate::tasks::Tasks;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use connections::Connections;
use http::{Request, StatusCode, header};
use http_body_util::Full;
use orlop_auth::trust::Trust;
use orlop_cacher::cache::WatchCache;
use orlop_registry::at;
use rustls::pki_types::ServerName;
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Bytes of a failure's body that the client may be shown, as upstream's.
const MAX_SHOWN: usize = 2048;

/// What clients need to reach their webhooks: the cache resolves Services, and the tasks drive connections.
#[derive(Clone)]
pub struct Dialer {
    pub cache: Arc<WatchCache>,
    pub tasks: Tasks,
}

/// See the module.
pub struct HookClient {
    place: Place,
    /// `name.namespace.svc:443`
    authority: String,
    path: String,
    connections: Arc<Connections>,
}

enum Place {
    Service { namespace: String, name: String, port: i64 },
    Host { name: String, port: u16 },
}

impl HookClient {
    /// # Errors
    /// Why nobody can be asked.
    pub fn read(config: &Value) -> Result<Self, String> {
        let text = |path: &[&str]| at(config, path).and_then(Value::as_str).unwrap_or_default();
        let bundle = STANDARD.decode(text(&["caBundle"])).map_err(|e| format!("caBundle: {e}"))?;
        let trust = Trust::read(&bundle)?;
        let (place, server, authority, path) = if config.get("service").is_some_and(Value::is_object) {
            let (namespace, name) = (text(&["service", "namespace"]), text(&["service", "name"]));
            let port = at(config, &["service", "port"]).and_then(Value::as_i64).unwrap_or(443);
            let server = format!("{name}.{namespace}.svc");
            let authority = format!("{server}:{port}");
            let place = Place::Service { namespace: namespace.to_owned(), name: name.to_owned(), port };
            (place, server, authority, text(&["service", "path"]))
        } else {
            let url = text(&["url"]);
            let rest = url.split_once("://").map(|(_, rest)| rest).filter(|rest| !rest.is_empty());
            let rest = rest.ok_or("webhook configuration must have either service or URL")?;
            let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let port = authority.rsplit_once(':').filter(|(_, port)| !port.contains(']'));
            let (host, port) = match port {
                Some((host, port)) => (host, port.parse().map_err(|_| format!("Unparsable URL: {url}"))?),
                None => (authority, 443),
            };
            let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
            (Place::Host { name: host.clone(), port }, host, authority.to_owned(), path)
        };
        let server = ServerName::try_from(server).map_err(|e| e.to_string())?;
        let path = if path.starts_with('/') { encode_path(path) } else { format!("/{}", encode_path(path)) };
        Ok(Self { place, authority, path, connections: Arc::new(Connections::new(server, trust)) })
    }

    /// Sends a JSON text and returns the answer.
    ///
    /// # Errors
    /// Why there is none, in the words of upstream's client.
    pub async fn post(&self, dialer: &Dialer, body: Bytes, limit: Duration) -> Result<Bytes, String> {
        let exchange = async {
            let places = self.places(dialer).await?;
            self.exchange(&dialer.tasks, &places, body, limit).await
        };
        let failed =
            |why: String| format!("Post \"https://{}{}\": {why}", self.authority, self.target(limit));
        match tokio::time::timeout(limit, exchange).await {
            Err(_) => Err(failed("context deadline exceeded".to_owned())),
            Ok(Err(why)) => Err(failed(why)),
            Ok(Ok(answer)) => judge(answer),
        }
    }

    /// The path, with the time that the webhook has.
    fn target(&self, limit: Duration) -> String {
        let seconds = limit.as_secs() + u64::from(limit.subsec_nanos() > 0);
        format!("{}?timeout={seconds}s", self.path)
    }

    async fn places(&self, dialer: &Dialer) -> Result<Vec<SocketAddr>, String> {
        match &self.place {
            Place::Service { namespace, name, port } => {
                service::endpoints(&dialer.cache, namespace, name, *port)
            }
            Place::Host { name, port } => match tokio::net::lookup_host((name.as_str(), *port)).await {
                Ok(found) => Ok(found.collect()),
                Err(_) => Err(format!("dial tcp: lookup {name}: no such host")),
            },
        }
    }

    /// Asks whoever listens at one of `places`.
    pub async fn exchange(
        &self,
        tasks: &Tasks,
        places: &[SocketAddr],
        body: Bytes,
        limit: Duration,
    ) -> Result<Exchange, String> {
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
                .map_err(|e| e.to_string())
        };
        self.connections.send(tasks, places, request).await
    }
}

/// The body of a success.
fn judge(answer: Exchange) -> Result<Bytes, String> {
    let kind = answer.headers.get(header::CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or_default();
    if (200..=206).contains(&answer.status.as_u16()) {
        if answer.body.is_empty() {
            let code = answer.status.as_u16();
            return Err(format!("0-length response with status code: {code} and content type: {kind}"));
        }
        return Ok(answer.body);
    }
    let is_text = kind.is_empty() || kind.starts_with("text/");
    let body = answer.body.get(..MAX_SHOWN).unwrap_or(&answer.body);
    let said = if is_text { String::from_utf8_lossy(body).trim().to_owned() } else { "unknown".to_owned() };
    Err(unexpected(answer.status, said))
}

/// Source: `NewGenericServerResponse`.
fn unexpected(status: StatusCode, said: String) -> String {
    match status.as_u16() {
        400 => "the server rejected our request for an unknown reason".to_owned(),
        401 => "the server has asked for the client to provide credentials".to_owned(),
        403 | 415 => said,
        404 => "the server could not find the requested resource".to_owned(),
        405 => "the server does not allow this method on the requested resource".to_owned(),
        406 if said == "unknown" || said.is_empty() => {
            "the server was unable to respond with a content type that the client supports".to_owned()
        }
        406 => said,
        409 => "the server reported a conflict".to_owned(),
        422 => "the server rejected our request due to an error in our request".to_owned(),
        429 => "the server has received too many requests and has asked us to try again later".to_owned(),
        503 => "the server is currently unable to handle the request".to_owned(),
        504 => "the server was unable to return a response in the time allotted, but may still be processing the request".to_owned(),
        500.. => format!("an error on the server ({said:?}) has prevented the request from succeeding"),
        code => {
            format!("the server responded with the status code {code} but did not return more information")
        }
    }
}
