//! The DNS wire format: parses untrusted queries and upstream responses, and writes responses.
//!
//! Records of any type are kept as raw bytes. Compressed names in them are expanded, so that a record can be copied
//! into another message. We do not use hickory-proto, because it enables a feature of `once_cell` for the whole binary
//! and parses far more than a forwarder needs.
//!
//! Source: RFC 1035, 2181, 3597, 6891.

mod name;
mod read;
mod write;

pub(crate) use name::Name;
pub(crate) use read::{InvalidQuery, Message, Query};
pub(crate) use write::{UDP_SIZE, question, reply};

/// Record types.
pub(crate) mod kind {
    /// An IPv4 address.
    pub(crate) const A: u16 = 1;
    /// A name server.
    pub(crate) const NS: u16 = 2;
    /// An alias.
    pub(crate) const CNAME: u16 = 5;
    /// The start of authority of a zone.
    pub(crate) const SOA: u16 = 6;
    /// A pointer, for reverse lookups.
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
    /// The EDNS pseudo-record.
    pub(crate) const OPT: u16 = 41;
    /// A zone transfer. This and all higher types appear only in queries.
    pub(crate) const AXFR: u16 = 252;
    /// All record types.
    pub(crate) const ANY: u16 = 255;
}

/// The Internet class.
pub(crate) const IN: u16 = 1;

/// Header flags.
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

/// A response code.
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
    /// Returns whether the response is definitive: the name either exists or does not.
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
            // The other codes apply to updates and zone transfers.
            _ => Self::ServerFailure,
        }
    }
}

/// A client's EDNS options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Edns {
    /// The largest UDP response that the client accepts.
    pub(crate) size: u16,
    pub(crate) version: u8,
    /// Whether the client requests DNSSEC records.
    pub(crate) dnssec: bool,
}

/// A record of any type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) name: Name,
    pub(crate) kind: u16,
    pub(crate) class: u16,
    /// The time to live in seconds.
    pub(crate) ttl: u32,
    /// The record data in wire format, with all names decompressed.
    pub(crate) data: Box<[u8]>,
}

/// Locates the names, which may be compressed, in the data of a type. Returns the number of bytes before them and their
/// count.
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

/// Returns whether names in the data of a type may be written compressed. RFC 3597 allows that only for the original
/// types.
const fn compresses(kind: u16) -> bool {
    matches!(kind, kind::NS | kind::CNAME | kind::PTR | kind::SOA | kind::MX)
}

/// The sections of a response, before the client's size limit is applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) code: Code,
    /// The AA flag: this server is authoritative.
    pub(crate) authoritative: bool,
    /// The AD flag: an upstream server has validated the signatures.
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
