//! An HTTP request as filters and handlers see it, with limits on its body.

use crate::audit::Record;
use bytes::{Bytes, BytesMut};
use http::{HeaderValue, Method, Request, header};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use orlop_admission::query::{Query, encode_path, percent_decode};
use orlop_apimachinery::{Reason, Status};
use orlop_serving::Peer;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// How many bytes of an unused body are read before the response is sent.
const MAX_DRAINED: usize = 64 << 20;

/// The time limit for draining an unused body.
const DRAIN: Duration = Duration::from_secs(5);

/// A request holds its seat while its body arrives. It gets this long, plus one second for each [`MIN_BODY_RATE`] received.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Bytes per second.
const MIN_BODY_RATE: usize = 16 << 10;

/// A request as handlers see it.
pub(crate) struct HttpRequest {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) raw_query: String,
    pub(crate) query: Query,
    pub(crate) headers: http::HeaderMap,
    /// The address of the client, or of the proxy in front of it.
    pub(crate) peer: Option<IpAddr>,
    /// The audit record of the request.
    pub(crate) audit: Option<Arc<Record>>,
    /// For streams that take over the connection.
    pub(crate) upgrade: Option<hyper::upgrade::OnUpgrade>,
    connection: Arc<Peer>,
    body: BodySlot,
    max_body: usize,
}

/// Holds the body until a handler takes it.
#[derive(Clone)]
pub(crate) struct BodySlot(Arc<parking_lot::Mutex<Option<Incoming>>>);

impl BodySlot {
    /// Reads and discards a body that no handler took. A client that is still sending might otherwise never see the response.
    pub(crate) async fn drain(self) {
        let unread = self.0.lock().take();
        if let Some(body) = unread {
            drain(body).await;
        }
    }
}

impl HttpRequest {
    pub(crate) fn new(mut request: Request<Incoming>, connection: Arc<Peer>, max_body: usize) -> Self {
        let upgrade =
            request.headers().contains_key(header::UPGRADE).then(|| hyper::upgrade::on(&mut request));
        let (mut parts, body) = request.into_parts();
        // HTTP/2 has the host in the URI.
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
            body: BodySlot(Arc::new(parking_lot::Mutex::new(Some(body)))),
            max_body,
        }
    }

    pub(crate) fn body_slot(&self) -> BodySlot {
        self.body.clone()
    }

    pub(crate) fn header(&self, name: header::HeaderName) -> Option<&str> {
        self.headers.get(name).and_then(|v| v.to_str().ok())
    }

    /// Exempts the connection from the timeout for connections without an authenticated request.
    pub(crate) fn keep_connection(&self) {
        self.connection.mark_authenticated();
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// 413 if it is too large, 408 if it arrives too slowly, 400 if it is cut off.
    pub(crate) async fn body(&mut self) -> Result<Bytes, Status> {
        let Some(mut body) = self.take_body() else { return Ok(Bytes::new()) };
        let (mut received, began) = (BytesMut::new(), tokio::time::Instant::now());
        loop {
            let earned = Duration::from_secs((received.len() / MIN_BODY_RATE) as u64);
            let frame = tokio::time::timeout_at(began + BODY_TIMEOUT + earned, body.frame()).await;
            let Some(frame) = frame.map_err(|_| body_too_slow())? else { return Ok(received.freeze()) };
            let frame =
                frame.map_err(|e| Status::bad_request(format!("failed to read the request body: {e}")))?;
            let Ok(data) = frame.into_data() else { continue };
            if received.len() + data.len() > self.max_body {
                *self.body.0.lock() = Some(body);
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

    /// Builds the request for the router of non-resource paths. It has no body, and its path is the authorized one
    /// without a trailing slash.
    pub(crate) fn for_router(self) -> Result<Request<axum::body::Body>, Status> {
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

    /// Takes the unread body, for proxies.
    pub(crate) fn take_body(&mut self) -> Option<Incoming> {
        self.body.0.lock().take()
    }
}

fn body_too_slow() -> Status {
    let why =
        format!("the request body arrived too slowly; send at least {} KiB per second", MIN_BODY_RATE >> 10);
    Status { code: 408, ..Status::failure(Reason::Timeout, why) }
}

/// Reads the rest of a body, within the size and time limits.
async fn drain(mut body: Incoming) {
    let read = async {
        let mut left = MAX_DRAINED;
        while let Some(Ok(frame)) = body.frame().await {
            let length = frame.data_ref().map_or(0, Bytes::len);
            let Some(rest) = left.checked_sub(length) else { return };
            left = rest;
        }
    };
    // A client that sends for longer is cut off.
    let _ = tokio::time::timeout(DRAIN, read).await;
}
