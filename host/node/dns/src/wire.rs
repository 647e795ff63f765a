//! DNS messages: questions of strangers are read, answers of name servers are read, answers are written.
//!
//! Records are kept as they are, whatever their type; of those that may hold compressed names the names are written out, so
//! that a record can go from one message into another. No library does this here: the one at hand, hickory-proto, switches a
//! feature of `once_cell` on under the whole program, and reads far more than a forwarder must know.
//!
//! Source: RFC 1035, 2181, 3597, 6891.

mod name;
mod read;
mod write;

pub(crate) use name::Name;
pub(crate) use read::{Message, Problem, Query};
pub(crate) use write::{UDP_SIZE, question, reply};

/// Types of records.
pub(crate) mod kind {
    /// An IPv4 address.
    pub(crate) const A: u16 = 1;
    /// A name server.
    pub(crate) const NS: u16 = 2;
    /// Another name.
    pub(crate) const CNAME: u16 = 5;
    /// The beginning of a zone.
    pub(crate) const SOA: u16 = 6;
    /// The name of an address.
    pub(crate) const PTR: u16 = 12;
    /// A mail server.
    pub(crate) const MX: u16 = 15;
    /// Text.
    pub(crate) const TXT: u16 = 16;
    /// An IPv6 address.
    pub(crate) const AAAA: u16 = 28;
    /// A port of a service.
    pub(crate) const SRV: u16 = 33;
    /// A rule for rewriting a name.
    pub(crate) const NAPTR: u16 = 35;
    /// What EDNS adds to a message.
    pub(crate) const OPT: u16 = 41;
    /// A whole zone; all types from here on are questions only.
    pub(crate) const AXFR: u16 = 252;
    /// Whatever there is.
    pub(crate) const ANY: u16 = 255;
}

/// The internet.
pub(crate) const IN: u16 = 1;

/// Flags of a message.
pub(crate) mod flag {
    pub(crate) const RESPONSE: u16 = 0x8000;
    pub(crate) const OPCODE: u16 = 0x7800;
    pub(crate) const AUTHORITATIVE: u16 = 0x0400;
    pub(crate) const TRUNCATED: u16 = 0x0200;
    pub(crate) const RECURSION_DESIRED: u16 = 0x0100;
    pub(crate) const RECURSION_AVAILABLE: u16 = 0x0080;
    pub(crate) const AUTHENTIC: u16 = 0x0020;
    pub(crate) const CHECKING_DISABLED: u16 = 0x0010;
    pub(crate) const CODE: u16 = 0x000f;
}

/// How a question ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Code {
    #[default]
    NoError = 0,
    FormatError = 1,
    ServerFailure = 2,
    NameError = 3,
    NotImplemented = 4,
    Refused = 5,
}

impl Code {
    /// Whether the server knows: the name exists, or it does not.
    pub(crate) const fn is_answer(self) -> bool {
        matches!(self, Self::NoError | Self::NameError)
    }

    pub(crate) const fn of(flags: u16) -> Self {
        match flags & flag::CODE {
            0 => Self::NoError,
            1 => Self::FormatError,
            3 => Self::NameError,
            4 => Self::NotImplemented,
            5 => Self::Refused,
            // The others are about updates and transfers.
            _ => Self::ServerFailure,
        }
    }
}

/// What EDNS says of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Edns {
    /// Largest UDP message that it takes.
    pub(crate) size: u16,
    pub(crate) version: u8,
    /// Whether it wants signatures.
    pub(crate) dnssec: bool,
}

/// A record of any type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) name: Name,
    pub(crate) kind: u16,
    pub(crate) class: u16,
    /// Seconds for which it may be kept.
    pub(crate) ttl: u32,
    /// As on the wire, with all names written out.
    pub(crate) data: Box<[u8]>,
}

/// The names in the data of a type, of which each may be compressed: bytes before them, and how many there are.
const fn names_in(kind: u16) -> Option<(usize, usize)> {
    match kind {
        // MD, MF, MB, MG, MR, NXT, DNAME, NSEC
        kind::NS | kind::CNAME | kind::PTR | 3 | 4 | 7..=9 | 30 | 39 | 47 => Some((0, 1)),
        // MINFO, RP
        kind::SOA | 14 | 17 => Some((0, 2)),
        // AFSDB, RT, KX, SVCB, HTTPS
        kind::MX | 18 | 21 | 36 | 64 | 65 => Some((2, 1)),
        // PX
        26 => Some((2, 2)),
        // SIG, RRSIG
        24 | 46 => Some((18, 1)),
        // Three strings lie between these bytes and the name.
        kind::NAPTR => Some((4, 1)),
        kind::SRV => Some((6, 1)),
        _ => None,
    }
}

/// Whether names in the data of a type may be compressed when it is written: RFC 3597 lets old types only.
const fn compresses(kind: u16) -> bool {
    matches!(kind, kind::NS | kind::CNAME | kind::PTR | kind::SOA | kind::MX)
}

/// The parts of an answer, before somebody's size limits are known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) code: Code,
    /// Whether we are who knows.
    pub(crate) authoritative: bool,
    /// Whether a name server has checked the signatures.
    pub(crate) authentic: bool,
    pub(crate) answers: Vec<Record>,
    pub(crate) authority: Vec<Record>,
    pub(crate) additional: Vec<Record>,
}

impl Reply {
    pub(crate) fn failed(code: Code) -> Self {
        Self { code, ..Self::default() }
    }
}

#[cfg(test)]
mod tests;
