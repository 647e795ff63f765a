//! Streams request and response bodies without buffering, so each side applies backpressure to the other.

use crate::pool::Connection;
use bytes::Bytes;
use http::Version;
use http::header::EXPECT;
use http::request::Parts;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep};

/// How long the rest of a rejected upload is read and discarded. Closing at once would reset the connection, and the
/// client might never see the response.
const LINGER: Duration = Duration::from_secs(30);

pub(crate) type BoxError = Box<dyn Error + Send + Sync>;

/// The progress of an upload.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    /// When the last chunk was forwarded.
    pub(super) at: Instant,
    pub(super) is_complete: bool,
    pub(super) is_too_large: bool,
}

/// The body of a request.
pub(crate) struct Upload {
    /// `None` if it is empty.
    body: Option<(Incoming, Arc<Mutex<Progress>>)>,
    /// The bytes that the route still allows.
    remaining: u64,
    is_http1: bool,
    /// The client sends nothing until the body is first read.
    awaits_continue: bool,
}

impl Upload {
    pub(crate) const fn empty() -> Self {
        Self { body: None, remaining: 0, is_http1: false, awaits_continue: false }
    }

    pub(super) fn new(request: &Parts, body: Incoming) -> Self {
        if body.is_end_stream() {
            return Self::empty();
        }
        let progress = Progress { at: Instant::now(), is_complete: false, is_too_large: false };
        Self {
            body: Some((body, Arc::new(Mutex::new(progress)))),
            remaining: u64::MAX,
            is_http1: request.version != Version::HTTP_2,
            awaits_continue: request.headers.contains_key(EXPECT),
        }
    }

    /// Sets the maximum size. Returns whether the declared length is within it.
    pub(super) fn limit(&mut self, max_bytes: u64) -> bool {
        self.remaining = max_bytes;
        self.size_hint().lower() <= max_bytes
    }

    /// `None` for an empty body.
    pub(super) fn progress(&self) -> Option<Arc<Mutex<Progress>>> {
        self.body.as_ref().map(|(_, progress)| progress.clone())
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        let Some((body, progress)) = &mut this.body else { return Poll::Ready(None) };
        this.awaits_continue = false;
        let frame = ready!(Pin::new(&mut *body).poll_frame(cx));
        let length = frame
            .as_ref()
            .and_then(|frame| frame.as_ref().ok()?.data_ref())
            .map_or(0, |data| data.len() as u64);
        let is_too_large = length > this.remaining;
        this.remaining = this.remaining.saturating_sub(length);
        *progress.lock() = Progress {
            at: Instant::now(),
            is_complete: frame.is_none() || body.is_end_stream(),
            is_too_large,
        };
        if is_too_large {
            return Poll::Ready(Some(Err("the request body is too large".into())));
        }
        Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), |(body, _)| body.size_hint())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some((mut body, progress)) = self.body.take()
            && self.is_http1
            && !self.awaits_continue
            && !progress.lock().is_complete
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(async move {
                _ = tokio::time::timeout(LINGER, async { while let Some(Ok(_)) = body.frame().await {} })
                    .await;
            });
        }
    }
}

/// The body of a response, with the timeouts of its route.
pub(crate) struct Download {
    pub(super) body: Connection,
    pub(super) deadline: Option<Pin<Box<Sleep>>>,
    /// How long the backend may pause.
    pub(super) read_timeout: Option<Duration>,
    /// Runs only while waiting for the backend, so that a slow client does not trigger it.
    pub(super) pause: Option<Pin<Box<Sleep>>>,
}

impl Body for Download {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let expired = || Poll::Ready(Some(Err("the route's timeout expired".into())));
        if self.deadline.as_mut().is_some_and(|deadline| deadline.as_mut().poll(cx).is_ready()) {
            return expired();
        }
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if frame.is_ready() {
            self.pause = None;
        } else if let Some(timeout) = self.read_timeout
            && self
                .pause
                .get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)))
                .as_mut()
                .poll(cx)
                .is_ready()
        {
            return expired();
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
