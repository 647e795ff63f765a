//! Forwards a request to a backend and returns its response.

use super::backend::{Backend, Outgoing};
use super::html::Rewriter;
use super::links::Links;
use super::{encode_path, headers};
use crate::body::{self, Chain, ResponseBody};
use crate::request::HttpRequest;
use bytes::Bytes;
use flate2::write::MultiGzDecoder;
use futures::{Stream, StreamExt, stream};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use orlop_admission::tasks::Tasks;
use orlop_apimachinery::{Reason, Status};
use std::io::{self, Write};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

/// How long one direction of a stream may continue after the other has ended.
const LINGER: Duration = Duration::from_secs(5);
/// How many bytes of a page are read at a time. Compressed input can expand a thousandfold.
const CHUNK_BYTES: usize = 4 * 1024;

/// The destination of a request, and the path under which the client sees it.
pub(crate) struct Destination {
    pub(crate) backend: Backend,
    /// The path of the subresource.
    pub(crate) base: String,
    /// The path on the backend. Empty if the client requested just the subresource.
    pub(crate) path: String,
}

/// Forwards a request and returns the response.
///
/// # Errors
/// 503 if the backend is unreachable.
pub(crate) async fn answer(
    tasks: &Tasks,
    mut request: HttpRequest,
    to: &Destination,
) -> Result<Response<ResponseBody>, Status> {
    let upgrading = request.upgrade.is_some() && is_upgrade(&request.headers);
    let reads = matches!(request.method, Method::GET | Method::HEAD);
    if to.path.is_empty() && reads && !upgrading {
        // Otherwise relative links in the response would resolve outside the subresource.
        return moved(&request);
    }
    let failed = |why: String| match upgrading {
        true => Status { message: format!("error dialing backend: {why}"), ..Status::internal("") },
        false => Status::failure(Reason::ServiceUnavailable, format!("error trying to reach service: {why}")),
    };
    let mut sender = to.backend.connect(tasks).await.map_err(|e| failed(e.to_string()))?;
    let onward = compose(&mut request, to, upgrading)?;
    let answer = sender.send_request(onward).await.map_err(|e| failed(e.to_string()))?;
    if upgrading {
        return match answer.status() {
            StatusCode::SWITCHING_PROTOCOLS => pipe(tasks, request, answer),
            code if code.as_u16() < 400 => {
                Err(Status::internal(format!("invalid upgrade response: status code {}", code.as_u16())))
            }
            _ => Ok(back(answer, sender, None)),
        };
    }
    let asked = request.header(header::HOST).unwrap_or_default().to_owned();
    let links = Links::new(&to.base, to.backend.to_string(), asked);
    Ok(back(answer, sender, Some((links, request.method == Method::HEAD))))
}

/// Whether the client requests a protocol upgrade.
pub(crate) fn is_upgrade(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(header::CONNECTION).iter().filter_map(|v| v.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|name| name.trim().eq_ignore_ascii_case("upgrade"))
}

fn moved(request: &HttpRequest) -> Result<Response<ResponseBody>, Status> {
    let query = if request.raw_query.is_empty() { String::new() } else { format!("?{}", request.raw_query) };
    let place = HeaderValue::from_str(&format!("{}/{query}", encode_path(&request.path)))
        .map_err(|e| Status::bad_request(e.to_string()))?;
    let mut response = Response::new(body::full(Bytes::new()));
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    response.headers_mut().insert(header::LOCATION, place);
    Ok(response)
}

/// Builds the request for the backend.
fn compose(
    request: &mut HttpRequest,
    to: &Destination,
    upgrading: bool,
) -> Result<Request<Outgoing>, Status> {
    let path = if to.path.is_empty() { "/" } else { &to.path };
    let query = if request.raw_query.is_empty() { String::new() } else { format!("?{}", request.raw_query) };
    let body = request.take_body().map_or_else(|| Either::Left(Full::new(Bytes::new())), Either::Right);
    let mut onward = Request::builder()
        .method(request.method.clone())
        .uri(format!("{}{query}", encode_path(path)))
        .body(body)
        .map_err(|e| Status::bad_request(e.to_string()))?;
    let mut headers = headers::onward(&request.headers, request.peer, upgrading);
    if let Ok(shown) = HeaderValue::from_str(&format!("{}{}", encode_path(&to.base), encode_path(path))) {
        headers.insert("x-forwarded-uri", shown);
    }
    *onward.headers_mut() = headers;
    Ok(onward)
}

/// Builds the response for the client. If `links` is set, links to the backend are rewritten to go through the proxy,
/// and its flag is set if the response has no body.
fn back(
    answer: Response<Incoming>,
    sender: SendRequest<Outgoing>,
    links: Option<(Links, bool)>,
) -> Response<ResponseBody> {
    let (parts, incoming) = answer.into_parts();
    let mut headers = headers::back(&parts.headers);
    let frames = frames(incoming, sender);
    let text = |name| parts.headers.get(name).and_then(|v: &HeaderValue| v.to_str().ok()).unwrap_or_default();
    let html = text(header::CONTENT_TYPE).split(';').next().is_some_and(|kind| kind.trim() == "text/html");
    let packed = match text(header::CONTENT_ENCODING) {
        "" | "identity" => Some(false),
        "gzip" => Some(true),
        // Links are not rewritten in an unsupported content encoding.
        _ => None,
    };
    let body = match (links, packed) {
        (None, _) => body::frames(frames),
        (Some((links, _)), _) if headers.contains_key(header::LOCATION) => {
            if let Some(place) = links.rewrite(text(header::LOCATION))
                && let Ok(place) = HeaderValue::from_str(&place)
            {
                headers.insert(header::LOCATION, place);
            }
            body::frames(frames)
        }
        (Some((links, false)), Some(packed)) if html => {
            for changed in [header::CONTENT_LENGTH, header::CONTENT_ENCODING, header::ACCEPT_RANGES] {
                headers.remove(changed);
            }
            body::frames(rewritten(frames, links, packed))
        }
        _ => body::frames(frames),
    };
    let mut response = Response::new(body);
    *response.status_mut() = parts.status;
    *response.headers_mut() = headers;
    response
}

/// Streams the frames of a body and keeps its connection open. An error aborts the response, so that the client does
/// not mistake it for a complete one.
pub(crate) fn frames(
    incoming: Incoming,
    sender: SendRequest<Outgoing>,
) -> impl Stream<Item = io::Result<Frame<Chain>>> + Send + 'static {
    stream::unfold((incoming, sender), |(mut incoming, sender)| async move {
        let frame = incoming.frame().await?;
        Some((frame.map(|f| f.map_data(Chain::from)).map_err(io::Error::other), (incoming, sender)))
    })
}

/// Rewrites a document's links to go through the proxy. The page is streamed and never buffered in full.
fn rewritten(
    frames: impl Stream<Item = io::Result<Frame<Chain>>> + Send + 'static,
    links: Links,
    packed: bool,
) -> impl Stream<Item = io::Result<Frame<Chain>>> + Send + 'static {
    let page = Page { rewriter: Rewriter::new(move |link: &str| links.rewrite(link)), out: Vec::new() };
    let page = if packed { Reader::Packed(Box::new(MultiGzDecoder::new(page))) } else { Reader::Plain(page) };
    stream::unfold(Some((Box::pin(frames), Bytes::new(), page)), |state| async move {
        let (mut frames, mut data, mut page) = state?;
        let whole = |out: Vec<u8>| Frame::data(Chain::from(Bytes::from(out)));
        loop {
            if data.is_empty() {
                data = match frames.next().await {
                    // Drop trailers, because they describe the original document.
                    Some(Ok(frame)) => frame.into_data().map(Chain::into_bytes).unwrap_or_default(),
                    Some(Err(error)) => return Some((Err(error), None)),
                    None => return Some((page.finish().map(whole), None)),
                };
            }
            let piece = data.split_to(data.len().min(CHUNK_BYTES));
            match page.push(&piece) {
                Ok(out) if out.is_empty() => {}
                Ok(out) => return Some((Ok(whole(out)), Some((frames, data, page)))),
                Err(error) => return Some((Err(error), None)),
            }
        }
    })
}

/// A page that is being rewritten.
struct Page<F> {
    rewriter: Rewriter<F>,
    out: Vec<u8>,
}

impl<F: Fn(&str) -> Option<String>> Write for Page<F> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.rewriter.push(data, &mut self.out);
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

enum Reader<F: Fn(&str) -> Option<String>> {
    Plain(Page<F>),
    Packed(Box<MultiGzDecoder<Page<F>>>),
}

impl<F: Fn(&str) -> Option<String>> Reader<F> {
    fn push(&mut self, data: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Self::Plain(page) => {
                page.write_all(data)?;
                Ok(std::mem::take(&mut page.out))
            }
            Self::Packed(packed) => {
                packed.write_all(data)?;
                packed.flush()?;
                Ok(std::mem::take(&mut packed.get_mut().out))
            }
        }
    }

    fn finish(self) -> io::Result<Vec<u8>> {
        let page = match self {
            Self::Plain(page) => page,
            Self::Packed(packed) => packed.finish()?,
        };
        let Page { rewriter, mut out } = page;
        rewriter.finish(&mut out);
        Ok(out)
    }
}

/// Responds with 101 and copies bytes in both directions until one side closes.
///
/// # Errors
/// 500 if the client did not request an upgrade.
pub(crate) fn pipe(
    tasks: &Tasks,
    mut request: HttpRequest,
    mut answer: Response<Incoming>,
) -> Result<Response<ResponseBody>, Status> {
    let Some(client) = request.upgrade.take() else {
        return Err(Status::internal("the backend switched protocols although no upgrade was requested"));
    };
    let backend = hyper::upgrade::on(&mut answer);
    let (cancel, record) = (tasks.cancel.clone(), request.audit.take());
    tasks.tracker.spawn(async move {
        let _open = record;
        let talk = async {
            match tokio::try_join!(client, backend) {
                Ok((client, backend)) => copy(TokioIo::new(client), TokioIo::new(backend)).await,
                Err(error) => tracing::debug!(%error, "protocol upgrade failed"),
            }
        };
        tokio::select! {
            () = cancel.cancelled() => {}
            () = talk => {}
        }
    });
    let mut response = Response::new(body::full(Bytes::new()));
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    for (name, value) in answer.headers() {
        if !matches!(name.as_str(), "content-length" | "transfer-encoding" | "date") {
            response.headers_mut().append(name.clone(), value.clone());
        }
    }
    Ok(response)
}

/// Copies in both directions. After one side closes, the other gets a short time to finish, so that a backend that
/// never closes does not outlive its client.
async fn copy(client: impl AsyncRead + AsyncWrite, backend: impl AsyncRead + AsyncWrite) {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_backend, mut to_backend) = tokio::io::split(backend);
    let up = std::pin::pin!(one_way(&mut from_client, &mut to_backend));
    let down = std::pin::pin!(one_way(&mut from_backend, &mut to_client));
    let ((), other) = futures::future::select(up, down).await.factor_first();
    let _ = tokio::time::timeout(LINGER, other).await;
}

async fn one_way(from: &mut (impl AsyncRead + Unpin), to: &mut (impl AsyncWrite + Unpin)) {
    let copied = tokio::io::copy(from, to).await;
    // Shut down the other side even if this one failed.
    if let Err(error) = copied.and(to.shutdown().await) {
        tracing::debug!(%error, "a proxied stream closed with an error");
    }
}
