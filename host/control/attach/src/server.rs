//! The HTTPS listener of a replica. It reads requests within a memory budget, and routes them by path.

mod budget;

use crate::certificate::Certificate;
use async_trait::async_trait;
use budget::{Budget, Owner};
use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Request, Response, StatusCode, Version};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use orlop_serving::{Limits, Peer};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A review has two objects of up to 3 MiB.
const MAX_BODY_BYTES: usize = 8 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CONNECTIONS: usize = 1024;

/// The body of a response, which may be a stream.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Path prefixes and their handlers. The first match gets the request, with its whole path.
pub type Routes = Vec<(&'static str, Arc<dyn Handler>)>;

/// Responds to requests.
#[async_trait]
pub trait Handler: Send + Sync + 'static {
    /// The request's extensions have the client's [`IpAddr`]. The future is dropped if the client disconnects.
    async fn handle(&self, request: Request<Bytes>) -> Response<Body>;

    /// Decides before the body is read.
    async fn access(&self, _path: &str, _client: Option<IpAddr>) -> Access {
        Access::WithoutBody
    }

    /// Returns the tenant whose share of the memory a body uses.
    fn tenant(&self, _body: &[u8]) -> String {
        String::new()
    }
}

/// How a request reaches its handler.
pub enum Access {
    /// With the reason.
    Denied(&'static str),
    /// The handler authenticates the client.
    WithoutBody,
    /// The client must present a certificate if a client CA is configured.
    WithBody,
}

/// Builds a complete response.
pub fn response(code: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(Full::new(body.into()).boxed_unsync());
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Builds a plain text response.
pub fn text(code: StatusCode, message: impl Into<String>) -> Response<Body> {
    response(code, "text/plain; charset=utf-8", message.into())
}

/// Serves until `cancel` fires and the requests in progress have finished.
///
/// After `draining`, each HTTP/1 response ends its connection. kube-apiserver would otherwise keep using it, and does
/// not retry a call that it sends while the connection is being closed.
pub async fn serve(
    listener: TcpListener,
    certificate: Certificate,
    routes: Routes,
    draining: CancellationToken,
    cancel: CancellationToken,
) {
    let router = Arc::new(Router {
        routes,
        has_client_ca: certificate.has_client_ca,
        budget: Budget::default(),
        draining,
    });
    let service = move |peer: &Arc<Peer>| {
        let peer = peer.clone();
        let router = router.clone();
        hyper::service::service_fn(move |request| router.clone().respond(request, peer.clone()))
    };

    let tasks = TaskTracker::new();
    let limits = Limits { connections: MAX_CONNECTIONS, ..Limits::default() };
    orlop_serving::serve(listener, certificate.tls, limits, tasks.clone(), cancel, service).await;

    tasks.close();
    tasks.wait().await;
}

struct Router {
    routes: Routes,
    has_client_ca: bool,
    budget: Budget,
    draining: CancellationToken,
}

impl Router {
    async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
        peer: Arc<Peer>,
    ) -> Result<Response<Body>, Infallible> {
        let is_http1 = request.version() < Version::HTTP_2;
        let mut response = self.route(request, &peer).await;

        if is_http1 && self.draining.is_cancelled() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }

    async fn route(&self, request: Request<Incoming>, peer: &Peer) -> Response<Body> {
        let (mut head, body) = request.into_parts();
        if let Some(address) = peer.address {
            head.extensions.insert(address);
        }

        let Some((_, handler)) = self.routes.iter().find(|route| head.uri.path().starts_with(route.0)) else {
            return text(StatusCode::NOT_FOUND, "not found");
        };
        match handler.access(head.uri.path(), peer.address).await {
            Access::Denied(reason) => return text(StatusCode::FORBIDDEN, reason),
            Access::WithoutBody => return handler.handle(Request::from_parts(head, Bytes::new())).await,
            Access::WithBody => {}
        }

        // The handshake has verified the chain.
        if self.has_client_ca && peer.certificates.is_empty() {
            return text(StatusCode::FORBIDDEN, "a client certificate of --webhook-client-ca is required");
        }
        peer.mark_authenticated();

        let body = tokio::time::timeout(BODY_TIMEOUT, read(body, &self.budget, peer)).await;
        let reserved = body.unwrap_or(Err(StatusCode::REQUEST_TIMEOUT)).and_then(|body| {
            let tenant = Owner::Tenant(handler.tenant(&body));
            Ok((self.budget.reserve(tenant, budget::parsed_size(&body))?, body))
        });

        match reserved {
            Ok((_reservation, body)) => handler.handle(Request::from_parts(head, body)).await,
            Err(code) => {
                let mut response = text(code, code.to_string());
                if code == StatusCode::TOO_MANY_REQUESTS {
                    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
                }
                response
            }
        }
    }
}

/// Charges bytes as they arrive, so that a client cannot reserve memory by announcing a length.
async fn read(mut body: Incoming, budget: &Budget, peer: &Peer) -> Result<Bytes, StatusCode> {
    let mut reservation = budget.reserve(Owner::Client(peer.address), 0)?;

    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|_| StatusCode::BAD_REQUEST)?.into_data() else { continue };
        if bytes.len() + data.len() > MAX_BODY_BYTES {
            return Err(StatusCode::PAYLOAD_TOO_LARGE);
        }

        reservation.grow(data.len())?;
        bytes.extend_from_slice(&data);
    }
    Ok(bytes.into())
}
