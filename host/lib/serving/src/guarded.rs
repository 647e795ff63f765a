//! A connection that fails once its client is no longer allowed, or once it is evicted.

use crate::connections::Slot;
use std::io::{ErrorKind, IoSlice, Result};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::WaitForCancellationFutureOwned;

#[derive(Default)]
pub(crate) struct Guard(OnceLock<Box<dyn Fn() -> bool + Send + Sync>>);

impl std::fmt::Debug for Guard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Guard")
    }
}

impl Guard {
    pub(crate) fn set(&self, is_allowed: impl Fn() -> bool + Send + Sync + 'static) {
        let _ = self.0.set(Box::new(is_allowed));
    }
}

pub(crate) struct Guarded<I> {
    stream: I,
    guard: Arc<Guard>,
    /// Held here because the stream outlives its HTTP connection after an upgrade.
    slot: Option<(Slot, Pin<Box<WaitForCancellationFutureOwned>>)>,
}

impl<I: Unpin> Guarded<I> {
    pub(crate) fn new(stream: I, guard: Arc<Guard>, slot: Option<Slot>) -> Self {
        let slot = slot.map(|slot| {
            let evicted = Box::pin(slot.evicted.clone().cancelled_owned());
            (slot, evicted)
        });
        Self { stream, guard, slot }
    }

    fn allowed(self: Pin<&mut Self>) -> Result<Pin<&mut I>> {
        match self.guard.0.get() {
            Some(is_allowed) if !is_allowed() => Err(ErrorKind::PermissionDenied.into()),
            _ => Ok(Pin::new(&mut self.get_mut().stream)),
        }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Guarded<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        if self.slot.as_mut().is_some_and(|(_, evicted)| evicted.as_mut().poll(cx).is_ready()) {
            return Poll::Ready(Err(ErrorKind::ConnectionAborted.into()));
        }
        self.allowed()?.poll_read(cx, buffer)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Guarded<I> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        self.allowed()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        all: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        self.allowed()?.poll_write_vectored(cx, all)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}
