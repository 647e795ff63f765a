//! Reveals whether hyper is still sending a request body.

use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

#[derive(Default, PartialEq, Eq)]
enum Stage {
    /// hyper has the body.
    Reading,
    /// hyper has dropped the body, but its write buffer may hold the end of it.
    Buffered,
    #[default]
    Sent,
}

/// How far a connection has sent its current request.
#[derive(Clone, Default)]
pub(super) struct Progress(Arc<Mutex<Stage>>);

impl Progress {
    pub(super) fn is_sent(&self) -> bool {
        *self.0.lock() == Stage::Sent
    }

    /// Records a completed flush of the socket. hyper flushes it only after it has written its whole buffer.
    pub(super) fn flushed(&self) {
        let mut stage = self.0.lock();
        if *stage == Stage::Buffered {
            *stage = Stage::Sent;
        }
    }
}

struct DropGuard(Progress);

impl Drop for DropGuard {
    fn drop(&mut self) {
        *self.0.0.lock() = Stage::Buffered;
    }
}

/// A body that reports when hyper drops it, which happens after its last frame.
pub(super) struct Tracked<B> {
    body: B,
    _guard: DropGuard,
}

impl<B> Tracked<B> {
    pub(super) fn new(body: B, progress: Progress) -> Self {
        *progress.0.lock() = Stage::Reading;
        Self { body, _guard: DropGuard(progress) }
    }

    pub(super) fn into_inner(self) -> B {
        self.body
    }
}

impl<B: Body + Unpin> Body for Tracked<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
