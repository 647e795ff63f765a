//! Encodes and decodes raw frames for tests of servers.
#![expect(clippy::unwrap_used, clippy::panic, clippy::new_without_default, reason = "for tests")]

use super::frame::{self, FIN, Head, Kind};
use super::headers::{Headers, Writer};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Encodes the frames that open streams.
pub struct Client(Writer);

impl Client {
    pub fn new() -> Self {
        Self(Writer::new().unwrap())
    }

    pub fn open(&mut self, id: u32, pairs: &[(&str, &str)]) -> Bytes {
        self.open_with(id, 0, pairs)
    }

    pub fn open_and_end(&mut self, id: u32, pairs: &[(&str, &str)]) -> Bytes {
        self.open_with(id, FIN, pairs)
    }

    fn open_with(&mut self, id: u32, flags: u8, pairs: &[(&str, &str)]) -> Bytes {
        let block = self.0.write(&Headers::of(pairs)).unwrap();
        frame::control(Kind::SynStream, flags, &[&id.to_be_bytes(), &[0; 6], &block])
    }
}

/// Returns the data of each stream and whether the stream was closed.
pub fn streams(mut bytes: &[u8]) -> BTreeMap<u32, (Vec<u8>, bool)> {
    let mut all: BTreeMap<u32, (Vec<u8>, bool)> = BTreeMap::new();
    while let Some((head, rest)) = bytes.split_first_chunk() {
        let (Head::Data { length, .. } | Head::Control { length, .. }) = Head::parse(*head) else {
            panic!("unexpected SPDY version");
        };
        let (payload, rest) = rest.split_at(length as usize);
        bytes = rest;
        if let Head::Data { id, fin, .. } = Head::parse(*head) {
            let stream = all.entry(id).or_default();
            stream.0.extend_from_slice(payload);
            stream.1 |= fin;
        }
    }
    all
}
