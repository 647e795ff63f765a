//! Encodes and writes a request. Its framing comes from its body, never from its headers.

use super::{Error, MIN_BUFFER};
use crate::forward::body::BoxError;
use crate::forward::headers::tokens;
use crate::request_line::restored;
use bytes::{Buf, Bytes, BytesMut};
use http::header::{self, CONTENT_LENGTH, TRAILER, TRANSFER_ENCODING};
use http::request::Parts;
use http::{HeaderName, HeaderValue};
use hyper::body::{Body, Frame};
use std::fmt::Write;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::AsyncWrite;

/// Chunks of the body are collected for one write until they reach this size.
const BATCH: usize = 64 << 10;
/// Fields that a backend must not receive as trailers (RFC 9110, 6.5.1).
static NOT_TRAILERS: [HeaderName; 12] = [
    header::AUTHORIZATION,
    header::CACHE_CONTROL,
    header::CONTENT_ENCODING,
    CONTENT_LENGTH,
    header::CONTENT_RANGE,
    header::CONTENT_TYPE,
    header::HOST,
    header::MAX_FORWARDS,
    header::SET_COOKIE,
    header::TE,
    TRAILER,
    TRANSFER_ENCODING,
];

enum Framing {
    /// The remaining bytes.
    Length(u64),
    /// The trailers that the request has announced.
    Chunked(Vec<HeaderName>),
}

/// A request that is being sent.
pub(super) struct Outgoing<B> {
    /// Encoded bytes that have not been written.
    output: BytesMut,
    /// `None` once all of it is encoded.
    body: Option<B>,
    framing: Framing,
    is_large: bool,
}

fn put_field(output: &mut BytesMut, name: &HeaderName, value: &HeaderValue) {
    output.extend_from_slice(name.as_str().as_bytes());
    output.extend_from_slice(b": ");
    output.extend_from_slice(value.as_bytes());
    output.extend_from_slice(b"\r\n");
}

impl<B: Body<Data = Bytes, Error = BoxError> + Unpin> Outgoing<B> {
    pub(super) fn new(mut output: BytesMut, head: &Parts, body: B) -> Self {
        output.reserve(MIN_BUFFER / 8);
        output.extend_from_slice(head.method.as_str().as_bytes());
        output.extend_from_slice(b" ");
        output.extend_from_slice(&restored(head.uri.path_and_query().map_or("/", |target| target.as_str())));
        output.extend_from_slice(b" HTTP/1.1\r\n");
        let mut declares_length = false;
        for (name, value) in &head.headers {
            match *name {
                CONTENT_LENGTH | TRANSFER_ENCODING => declares_length = true,
                _ => put_field(&mut output, name, value),
            }
        }
        let body = Some(body).filter(|body| !body.is_end_stream());
        let framing = match body.as_ref().map_or(Some(0), |body| body.size_hint().exact()) {
            Some(length) => {
                if length > 0 || declares_length {
                    put_field(&mut output, &CONTENT_LENGTH, &length.into());
                }
                Framing::Length(length)
            }
            None => {
                output.extend_from_slice(b"transfer-encoding: chunked\r\n");
                let announced =
                    tokens(&head.headers, &TRAILER).filter_map(|name| HeaderName::from_bytes(name).ok());
                Framing::Chunked(announced.filter(|name| !NOT_TRAILERS.contains(name)).collect())
            }
        };
        output.extend_from_slice(b"\r\n");
        Self { output, body, framing, is_large: false }
    }

    /// Writes the request until all of it is flushed.
    pub(super) fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> Poll<Result<(), Error>> {
        loop {
            while self.output.len() < BATCH
                && let Some(body) = &mut self.body
                && let Poll::Ready(frame) = Pin::new(body).poll_frame(cx)
            {
                self.encode(frame.transpose().map_err(Error::Upload)?)?;
            }
            if self.output.is_empty() {
                ready!(Pin::new(stream).poll_flush(cx))?;
                return if self.body.is_none() { Poll::Ready(Ok(())) } else { Poll::Pending };
            }
            self.is_large |= self.output.len() > MIN_BUFFER;
            match ready!(Pin::new(&mut *stream).poll_write(cx, &self.output))? {
                0 => return Poll::Ready(Err(Error::Io(io::ErrorKind::WriteZero.into()))),
                count => self.output.advance(count),
            }
        }
    }

    /// Encodes a frame, or with `None` the end of the body.
    fn encode(&mut self, frame: Option<Frame<Bytes>>) -> Result<(), Error> {
        let wrong_length = || Error::Upload("its length differs from its Content-Length".into());
        let data = frame.as_ref().and_then(Frame::data_ref);
        let is_last = data.is_none() || self.body.as_ref().is_some_and(Body::is_end_stream);
        let data = data.map_or(&[][..], |data| data);
        match &mut self.framing {
            Framing::Length(remaining) => {
                *remaining = remaining.checked_sub(data.len() as u64).ok_or_else(wrong_length)?;
                if is_last && *remaining > 0 {
                    return Err(wrong_length());
                }
                self.output.extend_from_slice(data);
            }
            Framing::Chunked(announced) => {
                // An empty chunk would end the body.
                if !data.is_empty() {
                    self.output.reserve(data.len() + 32);
                    _ = write!(self.output, "{:x}\r\n", data.len());
                    self.output.extend_from_slice(data);
                    self.output.extend_from_slice(b"\r\n");
                }
                if is_last {
                    self.output.extend_from_slice(b"0\r\n");
                    let trailers = frame.as_ref().and_then(Frame::trailers_ref).into_iter().flatten();
                    for (name, value) in trailers.filter(|(name, _)| announced.contains(name)) {
                        put_field(&mut self.output, name, value);
                    }
                    self.output.extend_from_slice(b"\r\n");
                }
            }
        }
        if is_last {
            self.body = None;
        }
        Ok(())
    }

    /// Returns an empty buffer for the next request.
    pub(super) fn into_buffer(self) -> BytesMut {
        if self.is_large || !self.output.is_empty() { BytesMut::new() } else { self.output }
    }
}
