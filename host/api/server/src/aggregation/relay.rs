//! Proxies a request to an aggregated API server.
//!
//! The client has been authenticated and authorized here. The other server receives the user's identity and makes its
//! own decision.

use super::error::RequestError;
use super::{Remote, identity};
use crate::aggregation::Aggregation;
use crate::body::{self, ResponseBody};
use crate::proxy::{self, frames, pipe};
use crate::request::HttpRequest;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{Either, Full};
use orlop_admission::context::RequestCx;
use orlop_admission::query::encode_path;
use orlop_apimachinery::{ErrorChain, Status};
use std::time::Duration;

/// The timeout for discovery requests, because every client waits for them.
const DISCOVERY: Duration = Duration::from_secs(5);

/// Proxies a request.
///
/// # Errors
/// 400 if the upstream request cannot be built.
pub(crate) async fn answer(
    aggregation: &Aggregation,
    cx: &RequestCx,
    mut request: HttpRequest,
    to: &Remote,
) -> Result<Response<ResponseBody>, Status> {
    let unavailable = |why: &str| Ok(plain(StatusCode::SERVICE_UNAVAILABLE, why));
    if !to.is_available {
        return unavailable("service unavailable");
    }
    let backend = match to.backends(aggregation) {
        Ok(backends) => backends.into_iter().next(),
        Err(error) => {
            tracing::warn!(name = &*to.name, error = %ErrorChain(&error), "an APIService has no endpoint");
            None
        }
    };
    let Some(backend) = backend else { return unavailable("service unavailable") };
    let is_discovery = request.path.trim_matches('/').split('/').count() == 3;
    let upgrading = request.upgrade.is_some() && proxy::is_upgrade(&request.headers);
    let onward = compose(&mut request, cx, &backend.to_string(), upgrading)?;
    let exchange = async {
        let mut sender = backend.connect(&aggregation.tasks).await?;
        let answer = sender.send_request(onward).await?;
        Ok::<_, RequestError>((answer, sender))
    };
    let exchanged = if is_discovery {
        tokio::time::timeout(DISCOVERY, exchange).await.unwrap_or(Err(RequestError::Timeout))
    } else {
        exchange.await
    };
    let (answer, sender) = match exchanged {
        Ok(exchanged) => exchanged,
        Err(error) => return unavailable(&format!("error trying to reach service: {}", ErrorChain(&error))),
    };
    if upgrading && answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        return pipe(&aggregation.tasks, request, answer);
    }
    let (parts, incoming) = answer.into_parts();
    let mut response = Response::new(body::frames(frames(incoming, sender)));
    *response.status_mut() = parts.status;
    *response.headers_mut() = proxy::homeward(&parts.headers);
    Ok(response)
}

fn compose(
    request: &mut HttpRequest,
    cx: &RequestCx,
    host: &str,
    upgrading: bool,
) -> Result<Request<proxy::Outgoing>, Status> {
    let query = if request.raw_query.is_empty() { String::new() } else { format!("?{}", request.raw_query) };
    let body = request.take_body().map_or_else(|| Either::Left(Full::new(Bytes::new())), Either::Right);
    let mut onward = Request::builder()
        .method(request.method.clone())
        .uri(format!("{}{query}", encode_path(&request.path)))
        .body(body)
        .map_err(|e| Status::bad_request(e.to_string()))?;
    let mut headers: HeaderMap = proxy::onward(&request.headers, request.peer, upgrading);
    if let Ok(host) = HeaderValue::from_str(host) {
        headers.insert(header::HOST, host);
    }
    identity::put(&mut headers, &cx.user);
    *onward.headers_mut() = headers;
    Ok(onward)
}

/// Returns a plain-text response. As upstream, proxy failures are not a `Status`.
fn plain(code: StatusCode, why: &str) -> Response<ResponseBody> {
    let mut response = Response::new(body::full(format!("{why}\n")));
    *response.status_mut() = code;
    let kind = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
