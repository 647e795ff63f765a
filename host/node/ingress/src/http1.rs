//! The HTTP/1.1 client for backends.
//!
//! hyper's client runs each connection in a task of its own, and passes requests and body chunks through channels. Here
//! the request's task does the I/O itself, and an idle connection is only a socket. `httparse` parses the messages.

mod request;
mod response;
#[cfg(test)]
mod tests;

use crate::forward::body::BoxError;
use bytes::{Bytes, BytesMut};
use http::request::Parts;
use http::{Response, StatusCode};
use hyper::body::{Body, Frame, SizeHint};
use request::Outgoing;
use response::{Decoded, Decoder};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use std::{io, mem};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;

/// The initial size of the read buffer, and the largest buffer that an idle connection keeps.
const MIN_BUFFER: usize = 8 << 10;
/// The read buffer grows to this size while reads fill it.
const MAX_BUFFER: usize = 256 << 10;
/// How much a backend may send before the head of its final response is complete, including informational responses.
const MAX_BYTES_UNTIL_HEAD: usize = 1 << 20;
/// How long an upload may continue after its response is complete.
const LATE_UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// Why an exchange with a backend failed. The connection cannot be used afterwards.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the request body failed: {0}")]
    Upload(BoxError),
    #[error("the connection closed before the response was complete")]
    Incomplete,
    #[error("the response has an invalid {0}")]
    Malformed(&'static str),
    #[error("the headers or trailers of the response are too large")]
    TooLarge,
    #[error("the backend switched protocols before it had the whole request")]
    EarlyUpgrade,
}

/// A connection to a backend. After [`Connection::send`], it is the body of the response.
pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    /// Bytes that have been read but not yet decoded.
    input: BytesMut,
    read_size: usize,
    /// The buffer for the next request.
    output: BytesMut,
    decoder: Decoder,
    /// Whether the whole request was sent, and the response allows another one.
    keeps_alive: bool,
    /// The task that sends the rest of a request after an early response. Dropping this stops it.
    late_upload: Option<oneshot::Sender<()>>,
}

impl Connection {
    pub(crate) fn new(stream: Box<dyn Stream>) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            read_size: MIN_BUFFER,
            output: BytesMut::new(),
            decoder: Decoder::default(),
            keeps_alive: false,
            late_upload: None,
        }
    }

    /// Sends a request, and returns the head of its final response.
    pub(crate) async fn send<B>(&mut self, head: &Parts, body: B) -> Result<Response<()>, Error>
    where
        B: Body<Data = Bytes, Error = BoxError> + Unpin + Send + 'static,
    {
        self.keeps_alive = false;
        let mut request = Outgoing::new(mem::take(&mut self.output), head, body);
        let (mut sent, mut received) = (None, 0);
        let (response, keeps_alive) = poll_fn(|cx| {
            if sent.is_none() {
                match request.poll_send(cx, &mut self.stream) {
                    Poll::Ready(Err(error @ Error::Upload(_))) => return Poll::Ready(Err(error)),
                    // A backend that stopped reading may still have responded.
                    Poll::Ready(result) => sent = Some(result.is_ok()),
                    Poll::Pending => {}
                }
            }
            loop {
                if let Some(response) = self.decoder.head(&mut self.input, &head.method)? {
                    return Poll::Ready(Ok(response));
                }
                if received > MAX_BYTES_UNTIL_HEAD {
                    return Poll::Ready(Err(Error::TooLarge));
                }
                match ready!(self.poll_fill(cx))? {
                    0 => return Poll::Ready(Err(Error::Incomplete)),
                    count => received += count,
                }
            }
        })
        .await?;
        match sent {
            Some(is_sent) => {
                (self.keeps_alive, self.output) = (is_sent && keeps_alive, request.into_buffer())
            }
            None if response.status() == StatusCode::SWITCHING_PROTOCOLS => return Err(Error::EarlyUpgrade),
            None => self.upload_in_background(request),
        }
        Ok(response)
    }

    /// Sends the rest of a request in a task, so that it does not depend on how fast the client reads the response.
    fn upload_in_background<B>(&mut self, mut request: Outgoing<B>)
    where
        B: Body<Data = Bytes, Error = BoxError> + Unpin + Send + 'static,
    {
        let (reader, mut writer) = tokio::io::split(self.take_stream());
        self.stream = Box::new(tokio::io::join(reader, tokio::io::sink()));
        let (completed, completion) = oneshot::channel();
        self.late_upload = Some(completed);
        let upload = async move {
            if poll_fn(|cx| request.poll_send(cx, &mut writer)).await.is_err() {
                _ = writer.shutdown().await;
            }
        };
        let expired = async {
            if completion.await.is_ok() {
                tokio::time::sleep(LATE_UPLOAD_TIMEOUT).await;
            }
        };
        tokio::spawn(async {
            tokio::select! {
                () = upload => {}
                () = expired => {}
            }
        });
    }

    fn take_stream(&mut self) -> Box<dyn Stream> {
        mem::replace(&mut self.stream, Box::new(tokio::io::empty()))
    }

    /// Takes the stream after a response with status 101, with the bytes that were read after that response.
    pub(crate) fn take_upgraded(&mut self) -> (Box<dyn Stream>, Bytes) {
        (self.take_stream(), self.input.split().freeze())
    }

    /// Reads more input, and returns its length.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.input.capacity() - self.input.len() < self.read_size / 2 {
            self.input.reserve(self.read_size);
        }
        let count = ready!(tokio_util::io::poll_read_buf(Pin::new(&mut self.stream), cx, &mut self.input))?;
        if self.input.len() == self.input.capacity() {
            self.read_size = (self.read_size * 4).min(MAX_BUFFER);
        }
        Poll::Ready(Ok(count))
    }

    /// Ends the exchange, and returns whether the connection can carry another request.
    pub(crate) fn finish(&mut self) -> bool {
        let is_complete = self.decoder.is_complete();
        if let Some(upload) = self.late_upload.take().filter(|_| is_complete) {
            _ = upload.send(());
        }
        let is_reusable = self.keeps_alive && is_complete && self.input.is_empty();
        if self.read_size > MIN_BUFFER {
            (self.input, self.read_size) = (BytesMut::new(), MIN_BUFFER);
        }
        is_reusable
    }

    /// Returns whether the backend has neither closed an idle connection nor sent anything on it. It makes a system call
    /// only if the runtime has seen an event.
    pub(crate) fn is_usable(&mut self) -> bool {
        let read = pin!(unconstrained(self.stream.read_u8()));
        read.poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }
}

impl Body for Connection {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let this = self.get_mut();
        loop {
            match this.decoder.frame(&mut this.input)? {
                Decoded::Frame(frame) => return Poll::Ready(Some(Ok(frame))),
                Decoded::End => return Poll::Ready(None),
                Decoded::NeedsInput if ready!(this.poll_fill(cx))? == 0 => this.decoder.end_of_input()?,
                Decoded::NeedsInput => {}
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.decoder.is_complete()
    }

    fn size_hint(&self) -> SizeHint {
        self.decoder.remaining().map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
