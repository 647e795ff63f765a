//! The peer protocol, version 1.
//!
//! A frame is a four-byte big-endian length followed by that many bytes. The first frame of a connection is a
//! [`Hello`], which is answered by a [`Welcome`]. After that, each frame holds a number and a record. A response has
//! the number of its request, and number 0 is a keepalive. Records use the encoding of [`orlop_store::codec`]. Incoming
//! frames are limited to [`MAX_FRAME`].

mod hello;
mod request;
mod response;

pub(crate) use hello::{Hello, Purpose, Refusal, Welcome};
pub(crate) use request::{Lease, PeerRequest};
pub(crate) use response::{PeerResponse, StoreFailure};

use bytes::{BufMut, Bytes, BytesMut};
use orlop_store::codec::{DecodeError, Decoder, Encoder};

/// Maximum frame size. A log entry has at most about 2 MiB, and so does the result of all but very unusual
/// transactions.
pub(crate) const MAX_FRAME: usize = 16 << 20;
/// Maximum size of the first frame, whose sender is not yet known.
pub(crate) const MAX_HELLO: usize = 1 << 10;

/// Appends the frame of a numbered record.
pub(crate) fn put_frame(out: &mut BytesMut, number: u64, record: &[u8]) {
    let mut head = Encoder::with_capacity(10);
    head.varint(number);
    let head = head.finish();
    out.put_u32((head.len() + record.len()) as u32);
    out.put_slice(&head);
    out.put_slice(record);
}

/// Splits a frame into number and record.
pub(crate) fn open_frame(frame: &Bytes) -> Result<(u64, Bytes), DecodeError> {
    let mut d = Decoder::new(frame);
    let number = d.varint()?;
    Ok((number, frame.slice_ref(d.rest())))
}

/// A message changed when it was encoded and decoded again.
#[doc(hidden)]
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message} changed when it was encoded and decoded again")]
pub struct RoundTripError {
    message: &'static str,
}

/// Feeds `input` to every decoder of network data. For fuzz tests.
///
/// # Errors
/// Fails if a decoded message does not survive a round trip, which is a bug.
#[doc(hidden)]
pub fn probe(input: &[u8]) -> Result<(), RoundTripError> {
    let frame = Bytes::copy_from_slice(input);
    let record = open_frame(&frame).map_or_else(|_| frame.clone(), |(_, record)| record);
    let twice = |message: &'static str, written: Vec<u8>, again: &dyn Fn(&Bytes) -> Option<Vec<u8>>| {
        let written = Bytes::from(written);
        match again(&written) {
            Some(again) if again == written => Ok(()),
            _ => Err(RoundTripError { message }),
        }
    };
    if let Ok(ask) = PeerRequest::decode(&record) {
        twice("a request", ask.encode(), &|r| PeerRequest::decode(r).ok().map(|a| a.encode()))?;
    }
    if let Ok(answer) = PeerResponse::decode(&record) {
        twice("a response", answer.encode(), &|r| PeerResponse::decode(r).ok().map(|a| a.encode()))?;
    }
    if let Ok(hello) = Hello::decode(&record) {
        twice("a hello", hello.encode(), &|r| Hello::decode(r).ok().map(|h| h.encode()))?;
    }
    if let Ok(welcome) = Welcome::decode(&record) {
        twice("a welcome", welcome.encode(), &|r| Welcome::decode(r).ok().map(|w| w.encode()))?;
    }
    Ok(())
}

/// One record of each kind, as inputs for [`probe`].
#[doc(hidden)]
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let records = request::samples().into_iter().chain(response::samples()).chain(hello::samples());
    let framed = |record: Vec<u8>| {
        let mut out = BytesMut::new();
        put_frame(&mut out, 300, &record);
        out.split_off(4).to_vec()
    };
    records.map(framed).collect()
}

#[cfg(test)]
mod tests;
