//! An HTTP/1.1 connection to a backend: hyper's client, with the rules that a proxy adds to it.

mod socket;
#[cfg(test)]
mod tests;
mod tracked;

use crate::forward::body::{BoxError, Upload};
use crate::forward::headers::tokens;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Version};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use socket::Socket;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::AbortHandle;
use tokio_util::task::AbortOnDropHandle;
use tracked::{Progress, Tracked};

/// The maximum size of a status line with its headers, and of the trailers.
const MAX_SECTION_BYTES: usize = 408 << 10;
/// The maximum size of all informational responses to one request.
const MAX_INFORMATIONAL_BYTES: usize = 1 << 20;
/// A larger frame shows that hyper's read buffer has grown.
const SMALL_FRAME_BYTES: usize = 32 << 10;
/// How long an upload may continue after its response is complete.
const LATE_UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// A request that got no response.
#[derive(Debug)]
pub(crate) struct SendError<B = Upload> {
    pub(crate) cause: BoxError,
    /// The request's body, if none of the request was sent.
    pub(crate) unsent: Option<B>,
}

#[derive(Debug, thiserror::Error)]
#[error("the backend switched protocols before it had the whole request")]
struct EarlyUpgrade;

/// A backend's stream after a response with status 101.
pub(crate) struct Upgraded {
    pub(crate) stream: Box<dyn Stream>,
    /// The bytes that were read after that response.
    pub(crate) received: Bytes,
}

/// How much of the current response has been read.
enum State {
    Head,
    Body(Incoming),
    Complete,
}

/// A connection to a backend. After [`Connection::send`], it is the body of the response. Dropping it closes the socket.
pub(crate) struct Connection<B = Upload> {
    sender: SendRequest<Tracked<B>>,
    task: AbortOnDropHandle<hyper::Result<()>>,
    state: State,
    progress: Progress,
    /// Whether the response began before the request had ended.
    responded_early: bool,
    keep_alive: bool,
    has_large_buffer: bool,
}

impl<B: Body<Data = Bytes, Error = BoxError> + Unpin + Send + 'static> Connection<B> {
    pub(crate) async fn new(stream: Box<dyn Stream>) -> hyper::Result<Self> {
        let mut builder = Builder::new();
        builder.max_headers(orlop_serving::MAX_HEADER_FIELDS).max_header_size(MAX_SECTION_BYTES);
        let progress = Progress::default();
        let socket = Socket::new(stream, progress.clone());
        let (sender, connection) = builder.handshake(TokioIo::new(socket)).await?;

        let task = AbortOnDropHandle::new(tokio::spawn(connection.with_upgrades()));
        Ok(Self {
            sender,
            task,
            state: State::Complete,
            progress,
            responded_early: false,
            keep_alive: true,
            has_large_buffer: false,
        })
    }

    /// Closes the connection after the current exchange.
    pub(crate) const fn disable_keep_alive(&mut self) {
        self.keep_alive = false;
    }

    /// Whether hyper's read buffer has grown. It does not shrink while the connection is idle.
    pub(crate) const fn has_large_buffer(&self) -> bool {
        self.has_large_buffer
    }

    /// Sends a request, and returns the head of its final response. If it is cancelled, the connection is not reused.
    pub(crate) async fn send(&mut self, head: &Parts, body: B) -> Result<Response<()>, SendError<B>> {
        let mut head = head.clone();
        set_framing(&mut head.headers, &body);
        let mut request = Request::from_parts(head, Tracked::new(body, self.progress.clone()));
        limit_informational(&mut request, self.task.abort_handle());

        self.state = State::Head;
        let response = self.sender.try_send_request(request).await.map_err(|mut error| SendError {
            unsent: error.take_message().map(|request| request.into_body().into_inner()),
            cause: error.into_error().into(),
        })?;

        self.responded_early = !self.progress.is_sent();
        if self.responded_early && response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return Err(SendError { cause: EarlyUpgrade.into(), unsent: None });
        }

        // hyper would send the next request as HTTP/1.0, and silently drop a body of unknown length.
        if response.version() == Version::HTTP_10 {
            self.disable_keep_alive();
        }

        let (mut head, body) = response.into_parts();
        deduplicate_length(&mut head.headers);
        self.state = State::Body(body);
        Ok(Response::from_parts(head, ()))
    }

    /// Ends the exchange, and returns the connection unless that exchange rules out another.
    pub(crate) fn finish(mut self) -> Option<Self> {
        if !self.is_end_stream() {
            return None;
        }
        if self.responded_early {
            // Without its sender, the task ends when the upload does.
            if let Ok(runtime) = tokio::runtime::Handle::try_current() {
                let task = self.task;
                runtime.spawn(async { tokio::time::timeout(LATE_UPLOAD_TIMEOUT, task).await });
            }
            return None;
        }

        self.state = State::Complete;
        (self.keep_alive && !self.is_closed()).then_some(self)
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.sender.is_ready()
    }

    /// hyper also closes an idle connection on which the backend sends anything.
    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

impl<B> Body for Connection<B> {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let State::Body(body) = &mut self.state else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(cx)).transpose()?;
        let data = frame.as_ref().and_then(Frame::data_ref);
        self.has_large_buffer |= data.is_some_and(|data| data.len() > SMALL_FRAME_BYTES);

        // A chunked body does not report its end in `is_end_stream`.
        if frame.as_ref().is_none_or(Frame::is_trailers) {
            self.state = State::Complete;
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        match &self.state {
            State::Head => false,
            State::Body(body) => body.is_end_stream(),
            State::Complete => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.state {
            State::Body(body) => body.size_hint(),
            State::Head | State::Complete => SizeHint::with_exact(0),
        }
    }
}

/// Takes the stream after a response with status 101. Its [`Connection`] must exist until this returns.
pub(crate) async fn upgraded<B>(response: &mut Response<B>) -> Option<Upgraded> {
    let upgraded = hyper::upgrade::on(response).await.ok()?;
    let parts = upgraded.downcast::<TokioIo<Socket>>().ok()?;
    Some(Upgraded { stream: parts.io.into_inner().into_inner(), received: parts.read_buf })
}

/// Derives the framing of a request from its body. hyper would trust the headers, and drop the body of a GET whose
/// length is unknown.
fn set_framing(headers: &mut HeaderMap, body: &impl Body) {
    let declares_length = headers.remove(TRANSFER_ENCODING).is_some() || headers.contains_key(CONTENT_LENGTH);
    let length = if body.is_end_stream() { Some(0) } else { body.size_hint().exact() };

    match length {
        Some(0) if !declares_length => {}
        Some(length) => {
            headers.insert(CONTENT_LENGTH, length.into());
        }
        None => {
            headers.remove(CONTENT_LENGTH);
            headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
    }
}

/// Reduces a repeated `Content-Length` to one. hyper has checked that the values agree if they delimit a body.
fn deduplicate_length(headers: &mut HeaderMap) {
    let repeated = tokens(headers, &CONTENT_LENGTH).nth(1).map(HeaderValue::from_bytes);
    if let Some(Ok(length)) = repeated {
        headers.insert(CONTENT_LENGTH, length);
    }
}

/// Stops the connection's `task` after [`MAX_INFORMATIONAL_BYTES`]. hyper would skip any number of such responses.
fn limit_informational<B>(request: &mut Request<B>, task: AbortHandle) {
    let received = AtomicUsize::new(0);
    hyper::ext::on_informational(request, move |response| {
        let fields =
            response.headers().iter().map(|(name, value)| name.as_str().len() + value.len() + ": \r\n".len());
        // hyper does not expose the reason phrase.
        let bytes = "HTTP/1.1 100 Continue\r\n\r\n".len() + fields.sum::<usize>();

        if received.fetch_add(bytes, Ordering::Relaxed) + bytes > MAX_INFORMATIONAL_BYTES {
            task.abort();
        }
    });
}
