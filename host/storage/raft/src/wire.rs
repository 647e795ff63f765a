//! What members say to each other, version 1.
//!
//! A frame is a length (four bytes, big-endian) and so many bytes. The first frame of a connection is
//! a [`Hello`], which is answered by a [`Welcome`]. Then each side sends frames of a number and a
//! record; an answer has the number of what it answers, and 0 is a sign of life. The layout of the
//! records is that of [`orlop_store::codec`]. What comes in is never larger than [`MAX_FRAME`].

mod answer;
mod ask;
mod hello;

pub(crate) use answer::{Answer, StoreFailure};
pub(crate) use ask::{Ask, Lease};
pub(crate) use hello::{Hello, Purpose, Refusal, Welcome};

use bytes::{BufMut, Bytes, BytesMut};
use orlop_store::codec::{DecodeError, Decoder, Encoder};

/// Largest frame. A log entry has at most some 2 MiB, and so has what a transaction reads or deletes
/// in all but the most curious cases.
pub(crate) const MAX_FRAME: usize = 16 << 20;
/// Largest first frame: nobody knows yet who sends it.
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

/// Feeds every reader of what comes from the network with `input`. For fuzz tests.
///
/// # Errors
/// Where something that was read and written is then read as something else, which must never happen.
#[doc(hidden)]
pub fn probe(input: &[u8]) -> Result<(), String> {
    let frame = Bytes::copy_from_slice(input);
    let record = open_frame(&frame).map_or_else(|_| frame.clone(), |(_, record)| record);
    let twice = |what: &str, written: Vec<u8>, again: &dyn Fn(&Bytes) -> Option<Vec<u8>>| {
        let written = Bytes::from(written);
        match again(&written) {
            Some(again) if again == written => Ok(()),
            _ => Err(format!("{what} is another one after it was written and read")),
        }
    };
    if let Ok(ask) = Ask::decode(&record) {
        twice("a request", ask.encode(), &|r| Ask::decode(r).ok().map(|a| a.encode()))?;
    }
    if let Ok(answer) = Answer::decode(&record) {
        twice("an answer", answer.encode(), &|r| Answer::decode(r).ok().map(|a| a.encode()))?;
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
    let records = ask::samples().into_iter().chain(answer::samples()).chain(hello::samples());
    let framed = |record: Vec<u8>| {
        let mut out = BytesMut::new();
        put_frame(&mut out, 300, &record);
        out.split_off(4).to_vec()
    };
    records.map(framed).collect()
}

#[cfg(test)]
mod tests;
