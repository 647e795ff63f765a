//! Parses received messages. All input is untrusted, and all work is bounded by the length of the message.

use super::{Code, Edns, IN, Name, Record, flag, kind, names_in};

/// The maximum number of compression pointers in one name: one for each possible label.
const MAX_POINTERS: usize = 127;

/// A cursor in a message.
struct Reader<'a> {
    message: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        let bytes = self.message.get(self.at..self.at.checked_add(count)?)?;
        self.at += count;
        Some(bytes)
    }

    fn u16(&mut self) -> Option<u16> {
        self.bytes(2)?.try_into().ok().map(u16::from_be_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.bytes(4)?.try_into().ok().map(u32::from_be_bytes)
    }

    /// Reads a name, following compression pointers. They should point backwards, but CoreDNS accepts any.
    fn name(&mut self) -> Option<Name> {
        let mut wire = Vec::with_capacity(64);
        let (mut at, mut pointers, mut after) = (self.at, 0, None);
        loop {
            let length = usize::from(*self.message.get(at)?);
            match length {
                0 => {
                    wire.push(0);
                    self.at = after.unwrap_or(at + 1);
                    return Name::from_wire(wire);
                }
                1..=63 => {
                    wire.extend_from_slice(self.message.get(at..=at + length)?);
                    at += 1 + length;
                }
                0xc0.. => {
                    let low = usize::from(*self.message.get(at + 1)?);
                    after = after.or(Some(at + 2));
                    at = (length & 0x3f) << 8 | low;
                    pointers += 1;
                    if pointers > MAX_POINTERS {
                        return None;
                    }
                }
                _ => return None,
            }
            // Stop once the name exceeds the maximum length.
            if wire.len() > 255 {
                return None;
            }
        }
    }

    fn record(&mut self) -> Option<Record> {
        let (name, kind, class, ttl) = (self.name()?, self.u16()?, self.u16()?, self.u32()?);
        let length = usize::from(self.u16()?);
        let end = self.at.checked_add(length).filter(|end| *end <= self.message.len())?;
        let data = match names_in(kind) {
            Some((before, names)) if length > 0 => {
                let mut data = self.bytes(before)?.to_vec();
                let strings = if kind == kind::NAPTR { 3 } else { 0 };
                for _ in 0..strings {
                    let length = usize::from(*self.message.get(self.at)?);
                    data.extend_from_slice(self.bytes(1 + length)?);
                }
                for _ in 0..names {
                    data.extend_from_slice(self.name()?.wire());
                }
                let rest = self.message.get(self.at..end)?;
                data.extend_from_slice(rest);
                self.at = end;
                data
            }
            _ => self.bytes(length)?.to_vec(),
        };
        Some(Record { name, kind, class, ttl, data: data.into() })
    }
}

impl Edns {
    fn of(record: &Record) -> Self {
        let [_, version, flags, _] = record.ttl.to_be_bytes();
        Self { size: record.class, version, dnssec: flags & 0x80 != 0 }
    }
}

/// A parsed query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Query {
    pub(crate) id: u16,
    pub(crate) flags: u16,
    /// The name in its original letter case, which the response must preserve.
    pub(crate) name: Name,
    pub(crate) kind: u16,
    pub(crate) class: u16,
    pub(crate) edns: Option<Edns>,
}

/// Why a message is not a valid query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InvalidQuery {
    /// The message gets no response.
    Ignore,
    /// The message gets an error response that consists of a header only.
    Answer { id: u16, flags: u16, code: Code },
}

impl Query {
    /// Parses a query.
    pub(crate) fn read(message: &[u8]) -> Result<Self, InvalidQuery> {
        let mut reader = Reader { message, at: 0 };
        let (Some(id), Some(flags), Some(questions)) = (reader.u16(), reader.u16(), reader.u16()) else {
            return Err(InvalidQuery::Ignore);
        };
        if flags & flag::RESPONSE != 0 {
            return Err(InvalidQuery::Ignore);
        }
        let problem = |code| InvalidQuery::Answer { id, flags, code };
        if flags & flag::OPCODE != 0 {
            return Err(problem(Code::NotImplemented));
        }
        if questions != 1 {
            return Err(problem(Code::FormatError));
        }
        Self::read_rest(&mut reader, id, flags).ok_or(problem(Code::FormatError))
    }

    fn read_rest(reader: &mut Reader<'_>, id: u16, flags: u16) -> Option<Self> {
        let records = u32::from(reader.u16()?) + u32::from(reader.u16()?) + u32::from(reader.u16()?);
        let (name, kind, class) = (reader.name()?, reader.u16()?, reader.u16()?);
        let mut edns = None;
        for _ in 0..records {
            let record = reader.record()?;
            if record.kind == kind::OPT && edns.replace(Edns::of(&record)).is_some() {
                return None;
            }
        }
        Some(Self { id, flags, name, kind, class, edns })
    }
}

/// A response of an upstream server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) id: u16,
    pub(crate) flags: u16,
    /// Name, type and class of the question.
    pub(crate) question: (Name, u16, u16),
    pub(crate) answers: Vec<Record>,
    pub(crate) authority: Vec<Record>,
    pub(crate) additional: Vec<Record>,
}

impl Message {
    /// A response without records.
    pub(crate) fn empty(id: u16, flags: u16, name: &Name, kind: u16) -> Self {
        let question = (name.clone(), kind, IN);
        Self { id, flags, question, answers: Vec::new(), authority: Vec::new(), additional: Vec::new() }
    }

    pub(crate) const fn is_truncated(&self) -> bool {
        self.flags & flag::TRUNCATED != 0
    }

    /// Parses a response. Returns `None` if the message is not a response or its question is malformed. It is treated
    /// as truncated if an answer or authority record is missing or damaged.
    pub(crate) fn read(message: &[u8]) -> Option<Self> {
        let mut reader = Reader { message, at: 0 };
        let (id, mut flags) = (reader.u16()?, reader.u16()?);
        if flags & flag::RESPONSE == 0 || reader.u16()? != 1 {
            return None;
        }
        let counts = [reader.u16()?, reader.u16()?, reader.u16()?];
        let question = (reader.name()?, reader.u16()?, reader.u16()?);
        let mut sections = [Vec::new(), Vec::new(), Vec::new()];
        'all: for (index, (section, count)) in sections.iter_mut().zip(counts).enumerate() {
            for _ in 0..count {
                match reader.record() {
                    // The extended response codes, such as BADVERS, are all about EDNS.
                    Some(record) if record.kind == kind::OPT && record.ttl >> 24 != 0 => {
                        flags = (flags & !flag::CODE) | Code::FormatError as u16;
                    }
                    Some(record) if record.kind == kind::OPT => {}
                    Some(record) => section.push(record),
                    None => {
                        // Servers that do not know EDNS often copy the query's count of additional records.
                        if index < 2 {
                            flags |= flag::TRUNCATED;
                        }
                        break 'all;
                    }
                }
            }
        }
        let [answers, authority, additional] = sections;
        Some(Self { id, flags, question, answers, authority, additional })
    }
}
