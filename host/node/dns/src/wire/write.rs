//! Messages that we send.

use super::{Edns, Message, Name, Problem, Query, Record, Reply, compresses, flag, kind, names_in};

/// Largest UDP message that goes through every network unbroken.
pub(crate) const UDP_SIZE: u16 = 1232;
/// Bytes of an OPT record without options.
const OPT_LENGTH: usize = 11;
/// Places of names that are remembered; the names of an answer repeat themselves early.
const MAX_PLACES: usize = 64;

struct Writer {
    out: Vec<u8>,
    /// Where names, and the ends of names, begin that others may point to.
    places: Vec<u16>,
}

impl Writer {
    fn new(id: u16, flags: u16) -> Self {
        let mut out = Vec::with_capacity(512);
        out.extend_from_slice(&id.to_be_bytes());
        out.extend_from_slice(&flags.to_be_bytes());
        out.extend_from_slice(&[0; 8]);
        Self { out, places: Vec::new() }
    }

    fn u16(&mut self, value: u16) {
        self.out.extend_from_slice(&value.to_be_bytes());
    }

    /// Sets one of the four counts of the header, or its flags.
    fn set(&mut self, field: usize, value: u16) {
        if let Some(place) = self.out.get_mut(2 * field..2 * field + 2) {
            place.copy_from_slice(&value.to_be_bytes());
        }
    }

    /// Whether the name at a place of this message is this one, letter by letter.
    fn is_at(&self, place: u16, name: &[u8]) -> bool {
        let (mut at, mut rest) = (usize::from(place), name);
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
            if let Some(&place) = self.places.iter().find(|place| self.is_at(**place, rest)) {
                return self.u16(0xc000 | place);
            }
            if self.places.len() < MAX_PLACES && self.out.len() < 0x4000 {
                self.places.push(self.out.len() as u16);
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
            // Names are written out in the data, so each ends at its zero.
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

    /// Writes a record where it fits; else nothing.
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
                if let Some(place) = self.out.get_mut(length_at..length_at + 2) {
                    place.copy_from_slice(&length.to_be_bytes());
                }
                true
            }
            _ => {
                self.out.truncate(begin);
                self.places.retain(|place| usize::from(*place) < begin);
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

/// A question to a name server.
pub(crate) fn question(id: u16, flags: u16, name: &Name, kind: u16, dnssec: Option<bool>) -> Vec<u8> {
    let mut writer = Writer::new(id, flags);
    writer.question(name, kind, super::IN);
    if let Some(dnssec) = dnssec {
        writer.opt(UDP_SIZE, false, dnssec);
        writer.set(5, 1);
    }
    writer.out
}

/// Writes an answer of at most `limit` bytes. What does not fit is left out, and the answer says so, unless it was only
/// there for convenience: old resolvers use what they get.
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

impl Problem {
    /// The answer, where one is due.
    pub(crate) fn answer(self) -> Option<Vec<u8>> {
        let Self::Answer { id, flags, code } = self else { return None };
        let kept = flag::OPCODE | flag::RECURSION_DESIRED | flag::CHECKING_DISABLED;
        Some(Writer::new(id, flag::RESPONSE | flags & kept | code as u16).out)
    }
}

impl Message {
    /// Whether this answers a question that we asked.
    pub(crate) fn answers(&self, id: u16, name: &Name, kind: u16) -> bool {
        let (asked, asked_kind, class) = &self.question;
        self.id == id && *asked_kind == kind && *class == super::IN && asked.to_lowercase() == *name
    }
}
