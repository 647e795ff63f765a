//! The API's door: limits, authentication, deadlines, and what every answer has in common.
//!
//! Requests for resources go to one dispatcher, since types come and go while the server runs; everything else is an
//! `axum::Router` (see [`info`]). The dispatcher stands before the router, not behind a fallback route of it: objects are
//! sent from where they are cached, as a [`body::Chain`] of buffers, while axum's bodies are made of one buffer at a time.

mod door;
mod gate;

use crate::audit::{self, Record};
use crate::authn::Certificate;
use crate::body::{self, ResponseBody};
use crate::core::Core;
use crate::info;
use crate::metrics::{self, Measured};
use crate::negotiate;
use crate::path::{self, Route};
use crate::proxy::encode_path;
use crate::query::{Query, percent_decode};
use crate::render;
use bytes::{Bytes, BytesMut};
use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::service::service_fn;
use hyper_util::service::TowerToHyperService;
use orlop_apimachinery::{Reason, Status};
use orlop_registry::{NodeStream, PluginStream, SubresourceKind};
use orlop_serving::{Limits, Peer};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;

/// Bytes of an unwanted body that are read before the answer is sent.
const MAX_DRAINED: usize = 64 << 20;
/// How long unwanted bodies may take to end.
const DRAIN: Duration = Duration::from_secs(5);
/// A request holds its seat while its body arrives. It gets this long, plus one second for each [`MIN_BODY_RATE`] received.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes per second.
const MIN_BODY_RATE: usize = 16 << 10;
/// How long a connection stays open without an authenticated request.
const UNAUTHENTICATED_TIMEOUT: Duration = Duration::from_secs(20);
/// How long an HTTP/1 connection may wait for the complete headers of its next request; upstream's idle timeout.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// A request as handlers see it.
pub(crate) struct HttpRequest {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) raw_query: String,
    pub(crate) query: Query,
    pub(crate) headers: http::HeaderMap,
    /// Address of the client, or of the proxy before it.
    pub(crate) peer: Option<IpAddr>,
    /// What the audit log will tell of it.
    pub(crate) audit: Option<Arc<Record>>,
    /// For streams that take the connection over.
    pub(crate) upgrade: Option<hyper::upgrade::OnUpgrade>,
    connection: Arc<Peer>,
    body: BodySlot,
    max_body: usize,
}

/// The body while nobody has read it. What a handler leaves here is read to its end before the
/// answer is sent: a client that still sends may otherwise never see the answer.
type BodySlot = Arc<parking_lot::Mutex<Option<Incoming>>>;

impl HttpRequest {
    pub(crate) fn new(mut request: Request<Incoming>, connection: Arc<Peer>, max_body: usize) -> Self {
        let upgrade =
            request.headers().contains_key(header::UPGRADE).then(|| hyper::upgrade::on(&mut request));
        let (mut parts, body) = request.into_parts();
        // HTTP/2 names the host in the URL.
        if let Some(host) = parts.uri.authority().and_then(|a| HeaderValue::from_str(a.as_str()).ok()) {
            parts.headers.entry(header::HOST).or_insert(host);
        }
        let raw_query = parts.uri.query().unwrap_or_default().to_owned();
        Self {
            method: parts.method,
            path: percent_decode(parts.uri.path(), false),
            query: Query::parse(&raw_query),
            raw_query,
            headers: parts.headers,
            peer: connection.address,
            connection,
            audit: None,
            upgrade,
            body: Arc::new(parking_lot::Mutex::new(Some(body))),
            max_body,
        }
    }

    pub(crate) fn header(&self, name: header::HeaderName) -> Option<&str> {
        self.headers.get(name).and_then(|v| v.to_str().ok())
    }

    /// Exempts the connection from [`UNAUTHENTICATED_TIMEOUT`].
    fn keep_connection(&self) {
        self.connection.welcome();
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// 413 where it is too large, 408 where it arrives too slowly, 400 where it breaks off.
    pub(crate) async fn body(&mut self) -> Result<Bytes, Status> {
        let Some(mut body) = self.take_body() else { return Ok(Bytes::new()) };
        let (mut received, began) = (BytesMut::new(), tokio::time::Instant::now());
        loop {
            let earned = Duration::from_secs((received.len() / MIN_BODY_RATE) as u64);
            let frame = tokio::time::timeout_at(began + BODY_TIMEOUT + earned, body.frame()).await;
            let Some(frame) = frame.map_err(|_| body_too_slow())? else { return Ok(received.freeze()) };
            let frame = frame.map_err(|e| Status::bad_request(format!("the body could not be read: {e}")))?;
            let Ok(data) = frame.into_data() else { continue };
            if received.len() + data.len() > self.max_body {
                *self.body.lock() = Some(body);
                return Err(Status::failure(
                    Reason::RequestEntityTooLarge,
                    format!("Request entity too large: limit is {}", self.max_body),
                ));
            }
            if received.is_empty() && body.is_end_stream() {
                return Ok(data);
            }
            // Copied, because a list of the frames of a body that is sent byte by byte takes many times its size.
            received.extend_from_slice(&data);
        }
    }

    /// The request for [`info::router`]: its path is the one that was authorized, without a slash at its end. It has no
    /// body.
    fn for_router(self) -> Result<Request<axum::body::Body>, Status> {
        let path = encode_path(self.path.trim_end_matches('/'));
        let path = if path.is_empty() { "/" } else { &path };
        let mut request = Request::builder()
            .method(self.method)
            .uri(format!("{path}?{}", self.raw_query))
            .body(axum::body::Body::empty())
            .map_err(|e| Status::bad_request(e.to_string()))?;
        *request.headers_mut() = self.headers;
        Ok(request)
    }

    /// The body, unread, for proxies.
    pub(crate) fn take_body(&mut self) -> Option<Incoming> {
        self.body.lock().take()
    }
}

fn body_too_slow() -> Status {
    let why =
        format!("the request body arrived too slowly; send at least {} KiB per second", MIN_BODY_RATE >> 10);
    Status { code: 408, ..Status::failure(Reason::Timeout, why) }
}

/// Serves connections until the server is cancelled.
pub(crate) async fn serve(core: Arc<Core>, listener: TcpListener, tls: Arc<rustls::ServerConfig>) {
    let door = door::Door::of(&core);
    serve_by(core, listener, tls, door).await;
}

async fn serve_by(
    core: Arc<Core>,
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    door: Arc<door::Door>,
) {
    if let Ok(address) = listener.local_addr() {
        core.aggregation.listening.get_or_init(|| address);
    }
    let (tasks, cancel) = (door.connections.clone(), door.closed.clone());
    let others = TowerToHyperService::new(info::router(core.clone()));
    let service = move |peer: &Arc<Peer>| {
        let client = Client {
            certificate: Arc::new(core.authenticator.certificate(&peer.certificates)),
            connection: peer.clone(),
            door: door.clone(),
            certificate_end: metrics::certificate_end(&peer.certificates),
        };
        peer.stays_while(client.certificate.shown.guard());
        let (core, others) = (core.clone(), others.clone());
        // A stream of HTTP/2 keeps the room of this future for as long as its body lasts, and that of a watch lasts.
        service_fn(move |request| Box::pin(answer(core.clone(), others.clone(), client.clone(), request)))
    };
    let limits = Limits { patience: Some(UNAUTHENTICATED_TIMEOUT), idle: IDLE_TIMEOUT, ..Limits::default() };
    orlop_serving::serve(listener, tls, limits, tasks, cancel, service).await;
}

/// Who is at the other end of a connection.
#[derive(Clone)]
struct Client {
    certificate: Arc<Certificate>,
    connection: Arc<Peer>,
    certificate_end: Option<i64>,
    door: Arc<door::Door>,
}

/// What answers requests that are for no resource.
type Others = TowerToHyperService<axum::Router>;

async fn answer(
    core: Arc<Core>,
    others: Others,
    client: Client,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Infallible> {
    let began = Instant::now();
    let version = request.version();
    let mut request = HttpRequest::new(request, client.connection.clone(), core.config.max_body);
    let id = audit::id(&mut request.headers);
    let slot = request.body.clone();
    let accept = request.headers.get(header::ACCEPT).cloned();
    let route = path::route(&request.path);
    let watching = request.query.flag("watch") || matches!(&route, Route::Resource(r) if r.watch_prefix);
    let verb = verb(&request, &route, watching);
    let mut measured = Measured::begin(&core, &mut request, &route, verb, began);
    let stream = verb == "watch" || is_stream(&core, &request, &route);
    let endless = verb == "watch" || stream && request.path.ends_with("/log");
    let record = core.audit.as_ref().map(|auditor| auditor.receive(&id, &request, &route, stream));
    request.audit.clone_from(&record);
    let outcome = measured
        .around(std::pin::pin!(gate::pass(&core, &others, &client.certificate, request, route, verb, stream)))
        .await;
    let mut response = match outcome {
        Ok(response) => response,
        Err(status) => status_response(&status),
    };
    if let Some(record) = &record {
        audit::answered(record, &response);
    }
    if let Some(StatusText(text)) = response.extensions_mut().remove()
        && negotiate::prefers_protobuf(accept.as_ref().and_then(|accept| accept.to_str().ok()))
        && let Ok(body) = render::protobuf::body(&text)
    {
        body::replace(&mut response, body::whole(body));
        let kind = HeaderValue::from_static(negotiate::PROTOBUF);
        response.headers_mut().insert(header::CONTENT_TYPE, kind);
    }
    let unread = slot.lock().take();
    if let Some(body) = unread {
        drain(body).await;
    }
    if let Ok(value) = HeaderValue::from_str(&id) {
        response.headers_mut().insert("audit-id", value);
    }
    response
        .headers_mut()
        .entry(header::CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-cache, private"));
    client.door.pass(&mut response, version, endless);
    let code = response.status().as_u16();
    if code >= 500 {
        tracing::warn!(request_id = id, verb, code, "request failed");
    }
    measured.end(response.status(), &id, client.certificate_end);
    Ok(match record {
        Some(record) => audit::attach(record, response),
        None => response,
    })
}

/// Reads what a client still sends, within bounds.
async fn drain(mut body: Incoming) {
    let read = async {
        let mut left = MAX_DRAINED;
        while let Some(Ok(frame)) = body.frame().await {
            let length = frame.data_ref().map_or(0, Bytes::len);
            let Some(rest) = left.checked_sub(length) else { return };
            left = rest;
        }
    };
    // Whoever sends longer than that is cut off.
    let _ = tokio::time::timeout(DRAIN, read).await;
}

fn verb(request: &HttpRequest, route: &Route, watching: bool) -> &'static str {
    match route {
        Route::Resource(path) => path::verb(&request.method, path, watching),
        Route::Other => match request.method {
            Method::GET => "get",
            Method::POST => "post",
            Method::PUT => "put",
            Method::PATCH => "patch",
            Method::DELETE => "delete",
            Method::HEAD => "head",
            Method::OPTIONS => "options",
            _ => "",
        },
    }
}

/// Whether a request is for a subresource that streams. A subresource's name alone does not make it one.
fn is_stream(core: &Core, request: &HttpRequest, route: &Route) -> bool {
    let Route::Resource(path) = route else { return false };
    if path.subresource.is_empty() {
        return false;
    }
    let follows = request.method == Method::GET && request.query.flag("follow");
    if core.aggregation.remote(&path.group, &path.version).is_some() {
        return matches!(path.subresource.as_str(), "exec" | "attach" | "portforward" | "proxy")
            || (path.subresource == "log" && follows);
    }
    let row = core.cache.resources.find(&path.group, &path.version, &path.resource);
    match row.as_ref().and_then(|row| row.subresource(&path.subresource)).map(|subresource| &subresource.kind)
    {
        Some(
            SubresourceKind::NodeStream(NodeStream::Log) | SubresourceKind::PluginStream(PluginStream::Log),
        ) => follows,
        Some(SubresourceKind::NodeStream(_) | SubresourceKind::Proxy) => true,
        _ => false,
    }
}

/// A `Status` as a response.
pub(crate) fn status_response(status: &Status) -> Response<ResponseBody> {
    of_status(status).map(body::full)
}

/// The text of a `Status` that is the body of an answer, for clients who like it as protobuf.
#[derive(Clone)]
pub(crate) struct StatusText(pub(crate) Bytes);

/// The same for any kind of body.
pub(crate) fn of_status(status: &Status) -> Response<Vec<u8>> {
    let text = status.to_json();
    let mut response = Response::new(text.clone());
    response.extensions_mut().insert(StatusText(text.into()));
    *response.status_mut() =
        http::StatusCode::from_u16(status.code).unwrap_or(http::StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let retry = status.details.as_ref().map_or(0, |d| d.retry_after_seconds);
    if retry > 0 && matches!(status.code, 429 | 500..=599) {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(retry));
    }
    response
}

/// A response with a body and its type.
pub(crate) fn respond(code: u16, content_type: &'static str, body: ResponseBody) -> Response<ResponseBody> {
    let mut response = Response::new(body);
    *response.status_mut() = http::StatusCode::from_u16(code).unwrap_or(http::StatusCode::OK);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
