//! DNS messages as this server reads and writes them. hickory-proto provides the types and their encodings.
//!
//! Only the sequence of records is ours, because hickory's `Message` does not fit a forwarder: [`read`] and [`write`]
//! say why.
//!
//! Source: RFC 1035, 2181, 3597, 6891.

mod read;
mod write;

pub(crate) use read::{Query, header, response};
pub(crate) use write::{UDP_SIZE, question, reply};

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::Record;

/// Returns whether a response is definitive: the name either exists or does not.
pub(crate) const fn is_answer(code: ResponseCode) -> bool {
    matches!(code, ResponseCode::NoError | ResponseCode::NXDomain)
}

/// The sections of a response, before the client's size limit is applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) code: ResponseCode,
    /// The AA flag: this server is authoritative.
    pub(crate) authoritative: bool,
    /// The AD flag: an upstream server has validated the signatures.
    pub(crate) authentic: bool,
    pub(crate) answers: Vec<Record>,
    pub(crate) authority: Vec<Record>,
    pub(crate) additional: Vec<Record>,
}

impl Reply {
    pub(crate) fn failed(code: ResponseCode) -> Self {
        Self { code, ..Self::default() }
    }
}

#[cfg(test)]
pub(crate) mod tests;
