//! Response bodies: chains of shared buffers that are sent without being concatenated.

use bytes::{Buf, Bytes};
use futures::{Stream, StreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body, Frame, SizeHint};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

/// Several buffers that are sent as if they were one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chain {
    /// None of them is empty.
    parts: VecDeque<Bytes>,
    left: usize,
}

impl Chain {
    /// Appends a buffer.
    pub(crate) fn push(&mut self, part: impl Into<Bytes>) {
        let part = part.into();
        if part.is_empty() {
            return;
        }
        self.left += part.len();
        self.parts.push_back(part);
    }

    /// Whether nothing is left.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.left == 0
    }

    /// Concatenates the remaining buffers.
    #[must_use]
    pub(crate) fn into_bytes(mut self) -> Bytes {
        // A single buffer is not copied.
        if self.chunk().len() == self.left {
            return self.parts.pop_front().unwrap_or_default();
        }
        self.copy_to_bytes(self.left)
    }
}

impl From<Bytes> for Chain {
    fn from(part: Bytes) -> Self {
        let mut chain = Self::default();
        chain.push(part);
        chain
    }
}

impl Buf for Chain {
    fn remaining(&self) -> usize {
        self.left
    }

    fn chunk(&self) -> &[u8] {
        self.parts.front().map_or(&[], AsRef::as_ref)
    }

    fn advance(&mut self, mut count: usize) {
        self.left = self.left.saturating_sub(count);
        while count > 0 {
            let Some(front) = self.parts.front_mut() else { return };
            if front.len() > count {
                front.advance(count);
                return;
            }
            count -= front.len();
            self.parts.pop_front();
        }
    }

    fn chunks_vectored<'a>(&'a self, out: &mut [IoSlice<'a>]) -> usize {
        let mut filled = 0;
        for (slot, part) in out.iter_mut().zip(&self.parts) {
            *slot = IoSlice::new(part);
            filled += 1;
        }
        filled
    }
}

/// The body type of all responses. An error aborts the response, so that the client does not mistake it for a complete
/// one.
pub(crate) type ResponseBody = UnsyncBoxBody<Chain, io::Error>;

/// A body that is complete from the start.
struct Whole(Option<Chain>);

impl Body for Whole {
    type Data = Chain;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Chain>>>> {
        Poll::Ready(self.0.take().filter(|c| !c.is_empty()).map(|c| Ok(Frame::data(c))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(Chain::is_empty)
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.as_ref().map_or(0, |c| c.remaining() as u64))
    }
}

/// Creates a body from a complete chain.
#[must_use]
pub(crate) fn whole(chain: Chain) -> ResponseBody {
    Whole(Some(chain)).boxed_unsync()
}

/// Creates a body from one buffer.
#[must_use]
pub(crate) fn full(bytes: impl Into<Bytes>) -> ResponseBody {
    whole(Chain::from(bytes.into()))
}

/// Replaces the body of a response and removes the headers that described the old one.
pub(crate) fn replace(response: &mut http::Response<ResponseBody>, body: ResponseBody) {
    *response.body_mut() = body;
    response.headers_mut().remove(http::header::CONTENT_LENGTH);
    response.headers_mut().remove(http::header::CONTENT_ENCODING);
}

/// Creates a streaming body.
pub(crate) fn stream(pieces: impl Stream<Item = Chain> + Send + 'static) -> ResponseBody {
    frames(pieces.map(|c| Ok(Frame::data(c))))
}

/// Creates a body whose pieces are computed as the client reads them. It yields to other requests before sending each.
pub(crate) fn incremental(pieces: impl Iterator<Item = io::Result<Chain>> + Send + 'static) -> ResponseBody {
    frames(futures::stream::iter(pieces).then(|piece| async {
        tokio::task::yield_now().await;
        piece.map(Frame::data)
    }))
}

/// Converts an `axum` response body.
pub(crate) fn from_axum(body: axum::body::Body) -> ResponseBody {
    body.map_frame(|frame| frame.map_data(Chain::from)).map_err(io::Error::other).boxed_unsync()
}

/// Creates a body from a stream of frames that may fail.
pub(crate) fn frames(frames: impl Stream<Item = io::Result<Frame<Chain>>> + Send + 'static) -> ResponseBody {
    StreamBody::new(frames).boxed_unsync()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_reads_as_one_buffer() {
        let mut chain = Chain::default();
        for part in ["ab", "", "cde", "f"] {
            chain.push(Bytes::from_static(part.as_bytes()));
        }
        assert_eq!(chain.remaining(), 6);
        chain.advance(3);
        assert_eq!(chain.chunk(), b"de");
        let mut slices = [IoSlice::new(&[]); 4];
        assert_eq!(chain.chunks_vectored(&mut slices), 2);
        assert_eq!(chain.into_bytes(), Bytes::from_static(b"def"));
    }
}
