//! The HTTPS listener of a replica. It reads requests within a memory budget, and routes them by path.

use crate::certificate::Certificate;
use async_trait::async_trait;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use orlop_serving::{Limits, Peer};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A review has two objects of up to 3 MiB.
const MAX_BODY_BYTES: usize = 8 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CONNECTIONS: usize = 1024;

/// The memory of a request without its body.
const BASE_COST: usize = 16 << 10;
/// What a request takes beyond this comes from a separate budget, so that large ones do not displace ordinary ones.
const ORDINARY_COST: usize = 256 << 10;
/// The size of each of the two budgets.
const BUDGET: usize = 128 << 20;

/// The body of a response, which may be a stream.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Path prefixes and their handlers. The first match gets the request, with its whole path.
pub type Routes = Vec<(&'static str, Arc<dyn Handler>)>;

/// Responds to requests.
#[async_trait]
pub trait Handler: Send + Sync + 'static {
    /// The future is dropped if the client disconnects.
    async fn handle(&self, request: Request<Bytes>) -> Response<Body>;

    /// Whether its clients must present a certificate if a client CA is configured.
    fn needs_client_certificate(&self) -> bool {
        false
    }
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
pub async fn serve(
    listener: TcpListener,
    certificate: Certificate,
    routes: Routes,
    cancel: CancellationToken,
) {
    let router = Arc::new(Router { routes, has_client_ca: certificate.has_client_ca, budget: Budget::new() });
    let service = move |peer: &Arc<Peer>| {
        // The handshake has verified the chain.
        let has_certificate = !peer.certificates.is_empty();
        if has_certificate {
            peer.mark_authenticated();
        }

        let router = router.clone();
        hyper::service::service_fn(move |request| router.clone().respond(request, has_certificate))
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
}

impl Router {
    async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
        has_certificate: bool,
    ) -> Result<Response<Body>, Infallible> {
        let (head, body) = request.into_parts();
        let Some((_, handler)) = self.routes.iter().find(|route| head.uri.path().starts_with(route.0)) else {
            return Ok(text(StatusCode::NOT_FOUND, "not found"));
        };
        if self.has_client_ca && handler.needs_client_certificate() && !has_certificate {
            return Ok(text(
                StatusCode::FORBIDDEN,
                "a client certificate of --webhook-client-ca is required",
            ));
        }

        let mut reservation = self.budget.reservation();
        let body = tokio::time::timeout(BODY_TIMEOUT, read(body, &mut reservation)).await;

        Ok(match body.unwrap_or(Err(StatusCode::REQUEST_TIMEOUT)) {
            Ok(body) => handler.handle(Request::from_parts(head, body)).await,
            Err(code) => {
                let mut response = text(code, code.to_string());
                if code == StatusCode::TOO_MANY_REQUESTS {
                    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
                }
                response
            }
        })
    }
}

/// Charges bytes as they arrive, so that a client cannot reserve memory by announcing a length.
async fn read(mut body: Incoming, reservation: &mut Reservation<'_>) -> Result<Bytes, StatusCode> {
    reservation.grow(BASE_COST)?;

    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|_| StatusCode::BAD_REQUEST)?.into_data() else { continue };
        if bytes.len() + data.len() > MAX_BODY_BYTES {
            return Err(StatusCode::PAYLOAD_TOO_LARGE);
        }

        reservation.grow(cost(&data))?;
        bytes.extend_from_slice(&data);
    }
    Ok(bytes.into())
}

/// Estimates the memory that JSON takes once it is parsed.
fn cost(json: &[u8]) -> usize {
    let costs = json.iter().map(|byte| match byte {
        b'{' => 512,
        b'[' | b',' => 64,
        _ => 4,
    });
    costs.sum()
}

/// The memory of all requests in progress.
struct Budget {
    ordinary: Semaphore,
    large: Semaphore,
}

impl Budget {
    fn new() -> Self {
        Self { ordinary: Semaphore::new(BUDGET), large: Semaphore::new(BUDGET) }
    }

    fn reservation(&self) -> Reservation<'_> {
        Reservation { budget: self, total: 0, ordinary: None, large: None }
    }
}

/// One request's part of the budget.
struct Reservation<'a> {
    budget: &'a Budget,
    total: usize,
    ordinary: Option<SemaphorePermit<'a>>,
    large: Option<SemaphorePermit<'a>>,
}

impl Reservation<'_> {
    fn grow(&mut self, cost: usize) -> Result<(), StatusCode> {
        self.total += cost;
        let (pool, held) = match self.total {
            ..=ORDINARY_COST => (&self.budget.ordinary, &mut self.ordinary),
            total if total <= BUDGET => (&self.budget.large, &mut self.large),
            _ => return Err(StatusCode::PAYLOAD_TOO_LARGE),
        };

        let permit = u32::try_from(cost).ok().and_then(|cost| pool.try_acquire_many(cost).ok());
        let permit = permit.ok_or(StatusCode::TOO_MANY_REQUESTS)?;
        match held {
            Some(held) => held.merge(permit),
            None => *held = Some(permit),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_requests_do_not_displace_ordinary_ones() {
        let budget = Budget::new();
        let mut large = budget.reservation();
        large.grow(BUDGET).unwrap();

        assert_eq!(large.grow(1), Err(StatusCode::PAYLOAD_TOO_LARGE));
        assert_eq!(budget.reservation().grow(ORDINARY_COST + 1), Err(StatusCode::TOO_MANY_REQUESTS));
        assert_eq!(budget.reservation().grow(ORDINARY_COST), Ok(()));

        drop(large);
        assert_eq!(budget.reservation().grow(BUDGET), Ok(()));
    }
}
