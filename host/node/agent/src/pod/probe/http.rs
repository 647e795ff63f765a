//! GET as the kubelet's probes and hooks send it: own headers, redirects on the same host only.
//!
//! Source of the rules: `pkg/probe/http`, and Go's `net/http` for what a redirect keeps.

use super::{authority, connect, host_of, port_number};
use http_body_util::{BodyExt, Empty};
use hyper::body::{Bytes, Incoming};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::{Container, HTTPGetAction, HTTPHeader};
use std::net::IpAddr;
use std::time::Duration;
use url::Url;

/// `User-Agent` of probes.
pub(crate) const PROBE: &str = "kube-probe/1.36";
/// `User-Agent` of lifecycle hooks.
pub(crate) const LIFECYCLE: &str = "kube-lifecycle/1.36";

/// Bytes of an answer's body that are read.
const BODY: usize = 10 * 1024;
/// Requests of one probe, redirects included.
const REQUESTS: usize = 10;
/// Headers that say how a request is framed, which is not the user's to say.
const FRAMING: [&str; 4] = ["connection", "content-length", "transfer-encoding", "trailer"];

/// The last answer.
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

/// Sends the request and follows redirects to the same host. One to another host is the answer.
///
/// # Errors
/// In the words of Go's client, which users know from events.
pub(crate) async fn get(
    action: &HTTPGetAction,
    spec: &Container,
    pod_ip: Option<IpAddr>,
    agent: &str,
    timeout: Duration,
) -> Result<Response, String> {
    let port = port_number(&action.port, spec)?;
    let host = host_of(action.host.as_deref(), pod_ip);
    let scheme = action.scheme.as_deref().unwrap_or("HTTP").to_lowercase();
    let mut url = first_url(&scheme, &host, port, action.path.as_deref().unwrap_or_default())?;
    let headers = action.http_headers.as_deref().unwrap_or_default();
    let work = follow(&mut url, headers, agent, timeout);
    match tokio::time::timeout(timeout, work).await {
        Ok(result) => result,
        Err(_) => {
            Err("context deadline exceeded (Client.Timeout exceeded while awaiting headers)".to_owned())
        }
    }
    .map_err(|why| format!("Get \"{url}\": {why}"))
}

/// The path may have a query; whatever else it names, the host is ours.
fn first_url(scheme: &str, host: &str, port: u16, path: &str) -> Result<Url, String> {
    let wrong = |e: url::ParseError| format!("invalid URL for host {host:?}: {e}");
    let base = Url::parse(&format!("{scheme}://{}/", authority(host, port))).map_err(wrong)?;
    // Slashes at the beginning would name another host.
    base.join(&format!("/{}", path.trim_start_matches('/'))).map_err(wrong)
}

async fn follow(
    url: &mut Url,
    headers: &[HTTPHeader],
    agent: &str,
    timeout: Duration,
) -> Result<Response, String> {
    let own = headers.iter().find(|h| h.name.eq_ignore_ascii_case("host")).map(|h| h.value.as_str());
    let mut own = own.filter(|host| !host.is_empty());
    for _ in 0..REQUESTS {
        let (response, location) = send(url, own, headers, agent, timeout).await?;
        let redirects = matches!(response.code, 301 | 302 | 303 | 307 | 308);
        let Some(location) = location.filter(|l| redirects && !l.is_empty()) else { return Ok(response) };
        let next =
            url.join(&location).map_err(|e| format!("failed to parse Location header {location:?}: {e}"))?;
        if next.host_str() != url.host_str() || !matches!(next.scheme(), "http" | "https") {
            return Ok(response);
        }
        // The user's own name of the host is for this host, as long as the answer names none.
        if Url::parse(&location).is_ok() {
            own = None;
        }
        *url = next;
    }
    Err(format!("stopped after {REQUESTS} redirects"))
}

async fn send(
    url: &Url,
    own_host: Option<&str>,
    headers: &[HTTPHeader],
    agent: &str,
    timeout: Duration,
) -> Result<(Response, Option<String>), String> {
    let port = url.port_or_known_default().ok_or("the URL has no port")?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let request = request(url, own_host.unwrap_or(&authority(&host, port)), headers, agent)?;
    let stream = connect(&host, port, timeout).await?;
    if url.scheme() == "https" {
        let name = rustls::pki_types::ServerName::try_from(host).map_err(|e| e.to_string())?;
        let connector =
            tokio_rustls::TlsConnector::from(orlop_pki::trust_anyone().map_err(|e| e.to_string())?);
        let stream = connector.connect(name, stream).await.map_err(|e| e.to_string())?;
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
) -> Result<http::Request<Empty<Bytes>>, String> {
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
    // An empty Accept says that there is to be none.
    let silent = named("Accept").is_some_and(|h| h.value.is_empty());
    for header in headers {
        let name = header.name.to_ascii_lowercase();
        if name == "host" || FRAMING.contains(&name.as_str()) || (silent && name == "accept") {
            continue;
        }
        request = request.header(&header.name, &header.value);
    }
    request.body(Empty::new()).map_err(|e| e.to_string())
}

/// One request and its answer, and where that redirects to.
async fn exchange<S>(
    stream: S,
    request: http::Request<Empty<Bytes>>,
) -> Result<(Response, Option<String>), String>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
{
    let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
        .title_case_headers(true)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(|e| e.to_string())?;
    let answer = async {
        let response = sender.send_request(request).await.map_err(|e| e.to_string())?;
        let code = response.status().as_u16();
        let location = response.headers().get(http::header::LOCATION);
        let location = location.map(|l| String::from_utf8_lossy(l.as_bytes()).into_owned());
        Ok((Response { code, body: beginning(response.into_body()).await? }, location))
    };
    super::beside(answer, connection).await
}

/// What is read of a body; the rest of a longer one is left.
async fn beginning(mut body: Incoming) -> Result<Bytes, String> {
    let mut read = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|e| format!("reading the answer: {e}"))?;
        if let Some(data) = frame.data_ref() {
            let room = BODY - read.len();
            read.extend_from_slice(data.get(..room).unwrap_or(data));
            if read.len() >= BODY {
                break;
            }
        }
    }
    Ok(read.into())
}

#[cfg(test)]
mod tests;
