//! Encodes queries and responses.

use super::{Edns, InvalidQuery, Message, Name, Query, Record, Reply, compresses, flag, kind, names_in};

/// The largest UDP message that crosses every network without fragmentation.
pub(crate) const UDP_SIZE: u16 = 1232;
/// The length of an OPT record without options.
const OPT_LENGTH: usize = 11;
/// How many name offsets are kept for compression. The names of a response repeat early.
const MAX_COMPRESSION_OFFSETS: usize = 64;

struct Writer {
    out: Vec<u8>,
    /// The offsets of names and name suffixes that pointers can refer to.
    label_offsets: Vec<u16>,
}

impl Writer {
    fn new(id: u16, flags: u16) -> Self {
        let mut out = Vec::with_capacity(512);
        out.extend_from_slice(&id.to_be_bytes());
        out.extend_from_slice(&flags.to_be_bytes());
        out.extend_from_slice(&[0; 8]);
        Self { out, label_offsets: Vec::new() }
    }

    fn u16(&mut self, value: u16) {
        self.out.extend_from_slice(&value.to_be_bytes());
    }

    /// Sets one of the four counts of the header, or its flags.
    fn set(&mut self, field: usize, value: u16) {
        if let Some(offset) = self.out.get_mut(2 * field..2 * field + 2) {
            offset.copy_from_slice(&value.to_be_bytes());
        }
    }

    /// Returns whether the name at an offset of this message equals `name`, including letter case.
    fn is_at(&self, offset: u16, name: &[u8]) -> bool {
        let (mut at, mut rest) = (usize::from(offset), name);
        while let Some(&length) = self.out.get(at) {
            if length >= 0xc0 {
                let Some(&low) = self.out.get(at + 1) else { return false };
                at = usize::from(length & 0x3f) << 8 | usize::from(low);
                continue;
            }
            let size = 1 + usize::from(length);
            match (self.out.get(at..at + size), rest.split_at_checked(size)) {
                (Some(here), Some((label, after))) if here == label => (at, rest) = (at + size, after),
                _ => return false,
            }
            if length == 0 {
                return true;
            }
        }
        false
    }

    fn name(&mut self, name: &[u8]) {
        let mut rest = name;
        while let Some(&length) = rest.first().filter(|length| **length != 0) {
            if let Some(&offset) = self.label_offsets.iter().find(|offset| self.is_at(**offset, rest)) {
                return self.u16(0xc000 | offset);
            }
            if self.label_offsets.len() < MAX_COMPRESSION_OFFSETS && self.out.len() < 0x4000 {
                self.label_offsets.push(self.out.len() as u16);
            }
            let (label, after) = rest.split_at(rest.len().min(1 + usize::from(length)));
            self.out.extend_from_slice(label);
            rest = after;
        }
        self.out.push(0);
    }

    fn question(&mut self, name: &Name, kind: u16, class: u16) {
        self.name(name.wire());
        self.u16(kind);
        self.u16(class);
        self.set(2, 1);
    }

    fn data(&mut self, record: &Record) {
        let Some((before, names)) = names_in(record.kind).filter(|_| compresses(record.kind)) else {
            return self.out.extend_from_slice(&record.data);
        };
        let (head, mut rest) = record.data.split_at(before.min(record.data.len()));
        self.out.extend_from_slice(head);
        for _ in 0..names {
            // Names in the data are uncompressed, so each ends at its zero byte.
            let mut end = 0;
            while let Some(&length) = rest.get(end).filter(|length| **length != 0) {
                end += 1 + usize::from(length);
            }
            let (name, after) = rest.split_at(rest.len().min(end + 1));
            if !name.is_empty() {
                self.name(name);
            }
            rest = after;
        }
        self.out.extend_from_slice(rest);
    }

    /// Writes a record if it fits.
    fn record(&mut self, record: &Record, limit: usize) -> bool {
        let begin = self.out.len();
        self.name(record.name.wire());
        self.u16(record.kind);
        self.u16(record.class);
        self.out.extend_from_slice(&record.ttl.to_be_bytes());
        let length_at = self.out.len();
        self.u16(0);
        self.data(record);
        let length = self.out.len() - length_at - 2;
        match u16::try_from(length) {
            Ok(length) if self.out.len() <= limit => {
                if let Some(offset) = self.out.get_mut(length_at..length_at + 2) {
                    offset.copy_from_slice(&length.to_be_bytes());
                }
                true
            }
            _ => {
                self.out.truncate(begin);
                self.label_offsets.retain(|offset| usize::from(*offset) < begin);
                false
            }
        }
    }

    fn opt(&mut self, size: u16, version_error: bool, dnssec: bool) {
        self.out.push(0);
        self.u16(kind::OPT);
        self.u16(size);
        // Upper bits of the code, version, flags, length of the options.
        self.out.extend_from_slice(&[u8::from(version_error), 0, u8::from(dnssec) << 7, 0, 0, 0]);
    }
}

/// Encodes a query to an upstream server.
pub(crate) fn question(id: u16, flags: u16, name: &Name, kind: u16, dnssec: Option<bool>) -> Vec<u8> {
    let mut writer = Writer::new(id, flags);
    writer.question(name, kind, super::IN);
    if let Some(dnssec) = dnssec {
        writer.opt(UDP_SIZE, false, dnssec);
        writer.set(5, 1);
    }
    writer.out
}

/// Encodes a response of at most `limit` bytes. Records that do not fit are omitted and the TC flag is set, unless they
/// are only additional records. The rest is still sent, because old resolvers use it.
pub(crate) fn reply(query: &Query, reply: &Reply, limit: usize) -> Vec<u8> {
    let kept = flag::RECURSION_DESIRED | flag::CHECKING_DISABLED;
    let mut flags = flag::RESPONSE | flag::RECURSION_AVAILABLE | query.flags & kept | reply.code as u16;
    if reply.authoritative {
        flags |= flag::AUTHORITATIVE;
    }
    if reply.authentic {
        flags |= flag::AUTHENTIC;
    }
    let mut writer = Writer::new(query.id, flags);
    writer.question(&query.name, query.kind, query.class);
    let room = limit.saturating_sub(if query.edns.is_some() { OPT_LENGTH } else { 0 });
    let (mut full, mut additional) = (false, 0);
    for (field, section) in [(3, &reply.answers), (4, &reply.authority), (5, &reply.additional)] {
        let mut count = 0;
        for record in section.iter().take(if full { 0 } else { usize::from(u16::MAX) }) {
            if !writer.record(record, room) {
                full = true;
                if field != 5 {
                    writer.set(1, flags | flag::TRUNCATED);
                }
                break;
            }
            count += 1;
        }
        writer.set(field, count);
        additional = count;
    }
    if let Some(Edns { version, dnssec, .. }) = query.edns {
        writer.opt(UDP_SIZE, version != 0, dnssec);
        writer.set(5, additional + 1);
    }
    writer.out
}

impl InvalidQuery {
    /// Returns the error response, if one should be sent.
    pub(crate) fn answer(self) -> Option<Vec<u8>> {
        let Self::Answer { id, flags, code } = self else { return None };
        let kept = flag::OPCODE | flag::RECURSION_DESIRED | flag::CHECKING_DISABLED;
        Some(Writer::new(id, flag::RESPONSE | flags & kept | code as u16).out)
    }
}

impl Message {
    /// Returns whether this is the response to a query that we sent.
    pub(crate) fn answers(&self, id: u16, name: &Name, kind: u16) -> bool {
        let (asked, asked_kind, class) = &self.question;
        self.id == id && *asked_kind == kind && *class == super::IN && asked.to_lowercase() == *name
    }
}
