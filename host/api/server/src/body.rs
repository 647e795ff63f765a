//! Response bodies: chains of shared buffers that are sent without being concatenated.

use bytes::{Buf, Bytes};
use futures::Stream;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body, Frame, SizeHint};
use orlop_apimachinery::schema::TypeId;
use orlop_apimachinery::{Object, raw};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// Several buffers that are sent as if they were one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chain {
    /// Empty only if nothing remains.
    parts: VecDeque<Bytes>,
    /// The content that follows `parts`.
    later: VecDeque<Deferred>,
    left: usize,
}

/// Compressed objects are decompressed only when they are sent, so that listing all pods needs no extra memory.
#[derive(Clone, Debug)]
enum Deferred {
    Bytes(Bytes),
    Object(Arc<Object>),
    /// An item of a list of a built-in type.
    Item(Arc<Object>, TypeId),
}

impl Deferred {
    fn append_to(self, parts: &mut VecDeque<Bytes>) {
        match self {
            Self::Bytes(bytes) => parts.push_back(bytes),
            Self::Object(object) => parts.push_back(object.bytes()),
            Self::Item(object, id) => item_parts(&object, id, |part| parts.push_back(part)),
        }
    }
}

/// Yields the JSON of a list item, which has no `apiVersion` and `kind`, as non-empty slices of the object's JSON.
fn item_parts(object: &Object, id: TypeId, mut push: impl FnMut(Bytes)) {
    let text = orlop_registry::schemas().encode_json(id, object);
    let (mut members, mut start, mut sent) = (raw::members(&text), 1, 0);
    while let Some((key, _)) = members.next() {
        // Both are followed by a comma, because `metadata` comes later.
        let next = members.end() + 1;
        if matches!(key, b"apiVersion" | b"kind") && text.get(members.end()) == Some(&b',') {
            if sent < start {
                push(text.slice(sent..start));
            }
            sent = next;
        }
        if key >= b"kind".as_slice() {
            break;
        }
        start = next;
    }
    push(text.slice(sent..));
}

/// How many parts are prepared at a time.
const PREPARED_PARTS: usize = 32;
/// Encoded items of a list that are held in memory. Further ones are encoded again when they are sent.
const MAX_ENCODED_BYTES: usize = 4 << 20;

impl Chain {
    /// Appends a buffer.
    pub(crate) fn push(&mut self, part: impl Into<Bytes>) {
        let part = part.into();
        if part.is_empty() {
            return;
        }
        self.left += part.len();
        if self.later.is_empty() {
            self.parts.push_back(part);
        } else {
            self.later.push_back(Deferred::Bytes(part));
        }
    }

    /// Appends the JSON of an object.
    pub(crate) fn push_object(&mut self, object: &Arc<Object>) {
        if self.parts.is_empty() || !object.is_packed() {
            return self.push(object.bytes());
        }
        self.left += object.size();
        self.later.push_back(Deferred::Object(object.clone()));
    }

    /// Appends an object of a built-in type as an item of a list.
    pub(crate) fn push_item(&mut self, object: &Arc<Object>, id: TypeId) {
        if self.left < MAX_ENCODED_BYTES {
            return item_parts(object, id, |part| self.push(part));
        }
        item_parts(object, id, |part| self.left += part.len());
        self.later.push_back(Deferred::Item(object.clone(), id));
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
            if self.parts.is_empty() {
                for deferred in self.later.drain(..PREPARED_PARTS.min(self.later.len())) {
                    deferred.append_to(&mut self.parts);
                }
            }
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
    use futures::StreamExt;
    frames(pieces.map(|c| Ok(Frame::data(c))))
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
    fn a_long_list_has_the_announced_length() {
        let id = orlop_registry::schemas().by_name("api.core.v1.ConfigMap").unwrap();
        let mut map = serde_json::json!({"data": {"kind": "x".repeat(1 << 20)}, "metadata": {}});
        let expected = map.to_string().repeat(6);
        (map["apiVersion"], map["kind"]) = ("v1".into(), "ConfigMap".into());
        let map = Arc::new(Object::from_value(&map).unwrap());
        let mut chain = Chain::default();
        (0..6).for_each(|_| chain.push_item(&map, id));
        assert_eq!(chain.later.len(), 2);
        assert!(chain.into_bytes() == expected);
    }

    #[derive(Debug)]
    struct Uncompressed(Bytes);

    impl orlop_apimachinery::Packed for Uncompressed {
        fn unpack(&self) -> Bytes {
            self.0.clone()
        }

        fn size(&self) -> usize {
            self.0.len()
        }
    }

    #[test]
    fn packed_objects_are_sent_in_order() {
        let (mut chain, mut wanted) = (Chain::default(), Vec::new());
        for number in 0..4 {
            let object = Arc::new(Object::from_value(&serde_json::json!({"number": number})).unwrap());
            wanted.extend([&object.bytes()[..], b","].concat());
            if number % 2 == 1 {
                object.pack(Box::new(Uncompressed(object.bytes())));
            }
            chain.push_object(&object);
            chain.push(",");
        }
        assert_eq!(chain.into_bytes(), wanted);
    }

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
