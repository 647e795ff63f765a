//! Encodes queries and responses.
//!
//! hickory's `Message` sets the TC flag even if only additional records are omitted, needs room for each name before it
//! compresses it, and compresses only the first 120 names. It would truncate responses that fit, so we write a
//! response record by record.

use super::Reply;
use super::read::{InvalidQuery, Query};
use hickory_proto::ProtoError;
use hickory_proto::op::{self, Edns, Header, HeaderCounts, Message, Metadata, ResponseCode};
use hickory_proto::rr::{Name, RData, Record};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};

/// The largest UDP message that crosses every network without fragmentation.
pub(crate) const UDP_SIZE: u16 = 1232;
/// The length of an OPT record without options.
const OPT_LENGTH: usize = 11;
/// The bits that mark a compression pointer. The other bits are its offset.
const POINTER: u16 = 0xc000;

fn edns(dnssec: bool) -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(UDP_SIZE).set_dnssec_ok(dnssec);
    edns
}

/// Encodes a query to an upstream server.
pub(crate) fn question(
    metadata: Metadata,
    question: op::Query,
    dnssec: Option<bool>,
) -> Result<Vec<u8>, ProtoError> {
    let mut message = Message::new(metadata.id, metadata.message_type, metadata.op_code);
    message.metadata = metadata;
    message.queries.push(question);
    message.edns = dnssec.map(edns);
    message.to_vec()
}

/// Encodes a response of at most `limit` bytes. Records that do not fit are omitted and the TC flag is set, unless they
/// are only additional records. The rest is still sent, because old resolvers use it.
pub(crate) fn reply(query: &Query, reply: &Reply, limit: usize) -> Result<Vec<u8>, ProtoError> {
    let mut bytes = Vec::new();
    let mut writer = Writer { encoder: BinEncoder::new(&mut bytes), last_name: None };
    let header = writer.encoder.place::<Header>()?;
    writer.name(&query.name)?;
    query.kind.emit(&mut writer.encoder)?;
    query.class.emit(&mut writer.encoder)?;

    let room = limit.saturating_sub(if query.edns.is_some() { OPT_LENGTH } else { 0 });
    let mut counts = HeaderCounts { queries: 1, ..HeaderCounts::default() };
    let is_complete = writer.section(&reply.answers, room, &mut counts.answers)
        && writer.section(&reply.authority, room, &mut counts.authorities);
    if is_complete {
        writer.section(&reply.additional, room, &mut counts.additionals);
    }

    if let Some(asked) = &query.edns {
        let code = if asked.version() == 0 { reply.code } else { ResponseCode::BADVERS };
        edns(asked.flags().dnssec_ok).set_rcode_high(code.high()).emit(&mut writer.encoder)?;
        counts.additionals += 1;
    }

    let mut metadata = Metadata::response_from_request(&query.metadata);
    metadata.response_code = reply.code;
    metadata.recursion_available = true;
    metadata.authoritative = reply.authoritative;
    metadata.authentic_data = reply.authentic;
    metadata.truncation = !is_complete;
    header.replace(&mut writer.encoder, Header { metadata, counts })?;
    Ok(bytes)
}

struct Writer<'a> {
    encoder: BinEncoder<'a>,
    /// The name of the last record or of the question, and a pointer to it. Most records repeat it.
    last_name: Option<(&'a Name, u16)>,
}

impl<'a> Writer<'a> {
    /// Writes and counts records until one does not fit. Returns whether all did.
    fn section(&mut self, records: &'a [Record], limit: usize, count: &mut u16) -> bool {
        for record in records {
            let start = self.encoder.offset();
            if self.record(record).is_err() || self.encoder.offset() > limit {
                self.encoder.set_offset(start);
                self.encoder.trim();
                return false;
            }
            *count += 1;
        }
        true
    }

    fn record(&mut self, record: &'a Record) -> Result<(), ProtoError> {
        self.name(&record.name)?;
        let encoder = &mut self.encoder;
        record.record_type().emit(encoder)?;
        record.dns_class.emit(encoder)?;
        encoder.emit_u32(record.ttl)?;

        let place = encoder.place::<u16>()?;
        if !matches!(record.data, RData::Update0(_)) {
            record.data.emit(encoder)?;
        }
        let length = u16::try_from(encoder.len_since_place(&place)).unwrap_or(u16::MAX);
        place.replace(encoder, length)
    }

    fn name(&mut self, name: &'a Name) -> Result<(), ProtoError> {
        if let Some((_, pointer)) = self.last_name.filter(|(last, _)| last.eq_case(name)) {
            return self.encoder.emit_u16(pointer);
        }

        let start = self.encoder.offset();
        name.emit(&mut self.encoder)?;
        let pointer = match *self.encoder.slice_of(start, self.encoder.offset()) {
            // The root is shorter than a pointer.
            [_] => None,
            [high, low] => Some(u16::from_be_bytes([high, low])),
            _ => u16::try_from(start).ok().filter(|start| start & POINTER == 0).map(|start| POINTER | start),
        };
        self.last_name = pointer.map(|pointer| (name, pointer));
        Ok(())
    }
}

impl InvalidQuery {
    /// Returns the error response, if one should be sent.
    pub(crate) fn answer(self) -> Option<Vec<u8>> {
        let Self::Answer { query, code } = self else { return None };
        let mut metadata = Metadata::response_from_request(&query);
        metadata.response_code = code;
        Header { metadata, counts: HeaderCounts::default() }.to_bytes().ok()
    }
}
