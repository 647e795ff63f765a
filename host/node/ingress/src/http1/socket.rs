//! Hides write errors from hyper, which would give up without reading.
//!
//! A backend that rejects an upload often responds and closes the connection at once. Its response must reach the client.
//! If there is none, the next read reports the closed connection.

use super::Stream;
use super::tracked::Progress;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream that discards all output after its first write error.
pub(super) struct Socket {
    stream: Box<dyn Stream>,
    has_failed: bool,
    progress: Progress,
}

impl Socket {
    pub(super) fn new(stream: Box<dyn Stream>, progress: Progress) -> Self {
        Self { stream, has_failed: false, progress }
    }

    pub(super) fn into_inner(self) -> Box<dyn Stream> {
        self.stream
    }

    /// Returns the result of `write`, or `discarded` if it or an earlier one has failed.
    fn write_or<T>(
        &mut self,
        discarded: T,
        write: impl FnOnce(Pin<&mut dyn Stream>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if self.has_failed {
            return Poll::Ready(Ok(discarded));
        }

        let result = ready!(write(Pin::new(&mut *self.stream)));
        self.has_failed = result.is_err();
        Poll::Ready(Ok(result.unwrap_or(discarded)))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.write_or(buf.len(), |stream| stream.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = bufs.iter().map(|buf| buf.len()).sum();
        self.write_or(length, |stream| stream.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write_or((), |stream| stream.poll_flush(cx)).map_ok(|()| self.progress.flushed())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write_or((), |stream| stream.poll_shutdown(cx))
    }
}
