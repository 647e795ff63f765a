//! The HTTP GET of probes and hooks, with the kubelet's headers and with redirects to the same host only.
//!
//! Source: `pkg/probe/http`, and Go's `net/http` for the headers that a redirect keeps.

use super::{DialError, PortError, authority, connect, host_of, port_number};
use http_body_util::{BodyExt, Empty};
use hyper::body::{Bytes, Incoming};
use hyper_util::rt::TokioIo;
use orlop_types::core::v1::{Container, HTTPGetAction, HTTPHeader};
use std::net::IpAddr;
use std::time::Duration;
use url::Url;

/// `User-Agent` of probes.
pub(crate) const PROBE: &str = "kube-probe/1.36";
/// `User-Agent` of lifecycle hooks.
pub(crate) const LIFECYCLE: &str = "kube-lifecycle/1.36";

/// How much of a response body is read.
const MAX_BODY_BYTES: usize = 10 * 1024;
/// The maximum number of requests per probe, including redirects.
const MAX_REQUESTS: usize = 10;
/// The headers that frame a request. The user may not set them.
const FRAMING: [&str; 4] = ["connection", "content-length", "transfer-encoding", "trailer"];

/// Why a probe or hook got no response. The messages are those of Go's client, which users know from events.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpError {
    #[error(transparent)]
    Port(#[from] PortError),
    #[error("invalid URL for host {host:?}")]
    Url {
        host: String,
        #[source]
        source: url::ParseError,
    },
    #[error("Get \"{url}\"")]
    Request {
        url: String,
        #[source]
        source: RequestError,
    },
}

/// Why one request of a probe or hook failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("context deadline exceeded (Client.Timeout exceeded while awaiting headers)")]
    Timeout,
    #[error("failed to parse Location header {location:?}")]
    Location {
        location: String,
        #[source]
        source: url::ParseError,
    },
    #[error("stopped after {MAX_REQUESTS} redirects")]
    TooManyRedirects,
    #[error("the URL has no port")]
    NoPort,
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    ServerName(#[from] rustls::pki_types::InvalidDnsNameError),
    #[error(transparent)]
    TlsConfig(Box<orlop_pki::PkiError>),
    #[error(transparent)]
    Tls(#[from] std::io::Error),
    /// A header of the probe is invalid.
    #[error(transparent)]
    Header(#[from] http::Error),
    #[error(transparent)]
    Protocol(#[from] hyper::Error),
    #[error("failed to read the response body")]
    Body(#[source] hyper::Error),
}

/// The final response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) code: u16,
    /// The first 10 KiB.
    pub(crate) body: Bytes,
}

impl Response {
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Sends the request and follows redirects to the same host. A redirect to another host is returned as the response.
///
/// # Errors
/// Fails if no response arrives in time.
pub(crate) async fn get(
    action: &HTTPGetAction,
    spec: &Container,
    pod_ip: Option<IpAddr>,
    agent: &str,
    timeout: Duration,
) -> Result<Response, HttpError> {
    let port = port_number(&action.port, spec)?;
    let host = host_of(action.host.as_deref(), pod_ip);
    let scheme = action.scheme.as_deref().unwrap_or("HTTP").to_lowercase();
    let mut url = first_url(&scheme, &host, port, action.path.as_deref().unwrap_or_default())?;
    let headers = action.http_headers.as_deref().unwrap_or_default();
    let work = follow(&mut url, headers, agent, timeout);
    let result = tokio::time::timeout(timeout, work).await.unwrap_or(Err(RequestError::Timeout));
    result.map_err(|source| HttpError::Request { url: url.into(), source })
}

/// Builds the URL. The path may have a query, but it cannot change the host.
fn first_url(scheme: &str, host: &str, port: u16, path: &str) -> Result<Url, HttpError> {
    let wrong = |source| HttpError::Url { host: host.to_owned(), source };
    let base = Url::parse(&format!("{scheme}://{}/", authority(host, port))).map_err(wrong)?;
    // Two leading slashes would start another host name.
    base.join(&format!("/{}", path.trim_start_matches('/'))).map_err(wrong)
}

async fn follow(
    url: &mut Url,
    headers: &[HTTPHeader],
    agent: &str,
    timeout: Duration,
) -> Result<Response, RequestError> {
    let own = headers.iter().find(|h| h.name.eq_ignore_ascii_case("host")).map(|h| h.value.as_str());
    let mut own = own.filter(|host| !host.is_empty());
    for _ in 0..MAX_REQUESTS {
        let (response, location) = send(url, own, headers, agent, timeout).await?;
        let redirects = matches!(response.code, 301 | 302 | 303 | 307 | 308);
        let Some(location) = location.filter(|l| redirects && !l.is_empty()) else { return Ok(response) };
        let next = url
            .join(&location)
            .map_err(|source| RequestError::Location { location: location.clone(), source })?;
        if next.host_str() != url.host_str() || !matches!(next.scheme(), "http" | "https") {
            return Ok(response);
        }
        // The user's `Host` header is kept only for relative redirects.
        if Url::parse(&location).is_ok() {
            own = None;
        }
        *url = next;
    }
    Err(RequestError::TooManyRedirects)
}

async fn send(
    url: &Url,
    own_host: Option<&str>,
    headers: &[HTTPHeader],
    agent: &str,
    timeout: Duration,
) -> Result<(Response, Option<String>), RequestError> {
    let port = url.port_or_known_default().ok_or(RequestError::NoPort)?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let request = request(url, own_host.unwrap_or(&authority(&host, port)), headers, agent)?;
    let stream = connect(&host, port, timeout).await?;
    if url.scheme() == "https" {
        let name = rustls::pki_types::ServerName::try_from(host)?;
        let connector = tokio_rustls::TlsConnector::from(
            orlop_pki::trust_anyone().map_err(|e| RequestError::TlsConfig(Box::new(e)))?,
        );
        let stream = connector.connect(name, stream).await?;
        exchange(stream, request).await
    } else {
        exchange(stream, request).await
    }
}

fn request(
    url: &Url,
    host: &str,
    headers: &[HTTPHeader],
    agent: &str,
) -> Result<http::Request<Empty<Bytes>>, RequestError> {
    let target = match url.query() {
        Some(query) => format!("{}?{query}", url.path()),
        None => url.path().to_owned(),
    };
    let mut request = http::Request::get(target).header("Host", host).header("Connection", "close");
    let named = |name: &str| headers.iter().find(|h| h.name.eq_ignore_ascii_case(name));
    if named("User-Agent").is_none() {
        request = request.header("User-Agent", agent);
    }
    if named("Accept").is_none() {
        request = request.header("Accept", "*/*");
    }
    // An empty `Accept` header means that none is sent.
    let silent = named("Accept").is_some_and(|h| h.value.is_empty());
    for header in headers {
        let name = header.name.to_ascii_lowercase();
        if name == "host" || FRAMING.contains(&name.as_str()) || (silent && name == "accept") {
            continue;
        }
        request = request.header(&header.name, &header.value);
    }
    Ok(request.body(Empty::new())?)
}

/// Sends one request. Returns the response and its `Location` header.
async fn exchange<S>(
    stream: S,
    request: http::Request<Empty<Bytes>>,
) -> Result<(Response, Option<String>), RequestError>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
{
    let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
        .title_case_headers(true)
        .handshake(TokioIo::new(stream))
        .await?;
    let response = async {
        let response = sender.send_request(request).await?;
        let code = response.status().as_u16();
        let location = response.headers().get(http::header::LOCATION);
        let location = location.map(|l| String::from_utf8_lossy(l.as_bytes()).into_owned());
        Ok((Response { code, body: read_body_prefix(response.into_body()).await? }, location))
    };
    super::drive_connection(response, connection).await
}

/// Reads the start of a body and ignores the rest.
async fn read_body_prefix(mut body: Incoming) -> Result<Bytes, RequestError> {
    let mut read = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(RequestError::Body)?;
        if let Some(data) = frame.data_ref() {
            let remaining = MAX_BODY_BYTES - read.len();
            read.extend_from_slice(data.get(..remaining).unwrap_or(data));
            if read.len() >= MAX_BODY_BYTES {
                break;
            }
        }
    }
    Ok(read.into())
}

#[cfg(test)]
mod tests;
