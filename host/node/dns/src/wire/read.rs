//! Parses received messages. All input is untrusted, and all work is bounded by the length of the message.
//!
//! hickory's `Message` rejects a whole message for one record that it considers invalid, such as an HTTPS record with
//! unordered keys. It also copies compression pointers in the types that it does not know, such as DNAME, which then
//! point elsewhere in our response. So we read record by record, and pass on the data of most types as bytes.

use hickory_proto::op::{self, Edns, Header, Message, MessageType, Metadata, OpCode, ResponseCode};
use hickory_proto::rr::rdata::NULL;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder, BinEncodable, EncodedSize, Restrict};

/// The maximum number of labels and compression pointers in one name: a pointer for each possible label.
const MAX_NAME_PARTS: usize = 255;
/// A shorter message gets no response, because it ends before its count of questions.
const MIN_QUERY_BYTES: usize = 6;

/// A parsed query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Query {
    pub(crate) metadata: Metadata,
    /// The name in its original letter case, which the response must preserve.
    pub(crate) name: Name,
    pub(crate) kind: RecordType,
    pub(crate) class: DNSClass,
    /// Without its options.
    pub(crate) edns: Option<Edns>,
}

/// Why a message is not a valid query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InvalidQuery {
    /// The message gets no response.
    Ignore,
    /// The message gets an error response that consists of a header only.
    Answer { query: Metadata, code: ResponseCode },
}

impl Query {
    /// Parses a query.
    pub(crate) fn read(message: &[u8]) -> Result<Self, InvalidQuery> {
        let header = header(message)
            .filter(|header| message.len() >= MIN_QUERY_BYTES && header.message_type == MessageType::Query)
            .ok_or(InvalidQuery::Ignore)?;

        let problem = |code| InvalidQuery::Answer { query: header.metadata, code };
        if header.op_code != OpCode::Query {
            return Err(problem(ResponseCode::NotImp));
        }
        Self::read_body(message).ok_or(problem(ResponseCode::FormErr))
    }

    fn read_body(message: &[u8]) -> Option<Self> {
        let (mut reader, Header { metadata, counts }, question) = Reader::after_question(message)?;

        let mut edns = None;
        for _ in
            0..[counts.answers, counts.authorities, counts.additionals].map(u32::from).iter().sum::<u32>()
        {
            let record = reader.record()?;
            if record.record_type() == RecordType::OPT && edns.replace(Edns::from(&record)).is_some() {
                return None;
            }
        }
        Some(Self {
            metadata,
            name: question.name,
            kind: question.query_type,
            class: question.query_class,
            edns,
        })
    }

    /// The DO flag, which requests DNSSEC records. `None` if the client does not use EDNS.
    pub(crate) fn dnssec(&self) -> Option<bool> {
        self.edns.as_ref().map(|edns| edns.flags().dnssec_ok)
    }
}

/// Parses the header of a message that has at least an ID and flags. Missing counts are zero.
pub(crate) fn header(message: &[u8]) -> Option<Header> {
    let present = message.get(..message.len().clamp(4, Header::LEN))?;
    let mut padded = [0; Header::LEN];
    padded.get_mut(..present.len())?.copy_from_slice(present);

    let mut header = Header::from_bytes(&padded).ok()?;
    // The higher codes apply to updates and zone transfers.
    if header.response_code.low() > ResponseCode::Refused.low() {
        header.metadata.response_code = ResponseCode::ServFail;
    }
    Some(header)
}

/// Parses a response of an upstream server. Returns `None` if the message is not a response or its question is
/// malformed. It is treated as truncated if an answer or authority record is missing or damaged.
pub(crate) fn response(message: &[u8]) -> Option<Message> {
    let (mut reader, Header { mut metadata, counts }, question) = Reader::after_question(message)?;
    if metadata.message_type != MessageType::Response {
        return None;
    }

    let mut response = Message::response(metadata.id, metadata.op_code);
    let sections = [
        (&mut response.answers, counts.answers, true),
        (&mut response.authorities, counts.authorities, true),
        // Servers that do not know EDNS often copy the query's count of additional records.
        (&mut response.additionals, counts.additionals, false),
    ];
    'all: for (section, count, is_required) in sections {
        for _ in 0..count {
            let Some(record) = reader.record() else {
                metadata.truncation |= is_required;
                break 'all;
            };

            if record.record_type() != RecordType::OPT {
                section.push(record);
            } else if Edns::from(&record).rcode_high() != 0 {
                // The extended response codes, such as BADVERS, are all about EDNS.
                metadata.response_code = ResponseCode::FormErr;
            }
        }
    }

    response.metadata = metadata;
    response.queries.push(question);
    Some(response)
}

struct Reader<'a> {
    message: &'a [u8],
    decoder: BinDecoder<'a>,
}

impl<'a> Reader<'a> {
    /// Reads the start of a message that has exactly one question.
    fn after_question(message: &'a [u8]) -> Option<(Self, Header, op::Query)> {
        let header = header(message).filter(|header| header.counts.queries == 1)?;
        let mut decoder = BinDecoder::new(message);
        decoder.read_slice(Header::LEN).ok()?;

        let question = op::Query::read(&mut decoder).ok()?;
        Some((Self { message, decoder }, header, question))
    }

    fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        self.decoder.read_slice(count).ok().map(Restrict::unverified)
    }

    /// hickory follows any number of pointers, so thousands of names could each pass through thousands of them.
    fn name(&mut self) -> Option<Name> {
        let mut at = self.decoder.index();
        for _ in 0..MAX_NAME_PARTS {
            at = match *self.message.get(at..)? {
                [high @ 0xc0..=0xff, low, ..] => usize::from(u16::from_be_bytes([high & 0x3f, low])),
                [length @ 1..=63, ..] => at + 1 + usize::from(length),
                _ => return Name::read(&mut self.decoder).ok(),
            };
        }
        None
    }

    fn record(&mut self) -> Option<Record> {
        let name = self.name()?;
        let kind = RecordType::read(&mut self.decoder).ok()?;
        let class = DNSClass::read(&mut self.decoder).ok()?;
        let ttl = self.decoder.read_u32().ok()?.unverified();
        let length = self.decoder.read_u16().ok()?.unverified();

        let mut record = Record::from_rdata(name, ttl, decode(kind, self.expanded_data(kind, length)?));
        record.dns_class = class;
        Some(record)
    }

    /// Reads the data of a record, with all names decompressed.
    fn expanded_data(&mut self, kind: RecordType, length: u16) -> Option<Vec<u8>> {
        let end = self.decoder.index() + usize::from(length);
        let mut data = Vec::new();

        if let Some((before, names)) = names_in(kind).filter(|_| length > 0) {
            data.extend_from_slice(self.bytes(before)?);
            for _ in 0..if kind == RecordType::NAPTR { 3 } else { 0 } {
                let length = self.decoder.peek()?.unverified();
                data.extend_from_slice(self.bytes(1 + usize::from(length))?);
            }
            for _ in 0..names {
                data.extend(self.name()?.to_bytes().ok()?);
            }
        }

        data.extend_from_slice(self.bytes(end.checked_sub(self.decoder.index())?)?);
        Some(data)
    }
}

/// Decodes addresses, and the types whose names are compressed again in a response.
fn decode(kind: RecordType, data: Vec<u8>) -> RData {
    use RecordType::{A, AAAA, CNAME, MX, NS, OPT, PTR, SOA};

    if data.is_empty() || kind == OPT {
        return RData::Update0(kind);
    }
    if matches!(kind, A | AAAA | CNAME | MX | NS | PTR | SOA)
        && let Ok(length) = u16::try_from(data.len())
        && let Ok(decoded) = RData::read(&mut BinDecoder::new(&data), kind, Restrict::new(length))
    {
        return decoded;
    }
    RData::Unknown { code: kind, rdata: NULL::with(data) }
}

/// Locates the names, which may be compressed, in the data of a type. Returns the number of bytes before them and their
/// count.
fn names_in(kind: RecordType) -> Option<(usize, usize)> {
    match u16::from(kind) {
        // NS, MD, MF, CNAME, MB, MG, MR, PTR, NXT, DNAME, NSEC
        2..=5 | 7..=9 | 12 | 30 | 39 | 47 => Some((0, 1)),
        // SOA, MINFO, RP
        6 | 14 | 17 => Some((0, 2)),
        // MX, AFSDB, RT, KX, SVCB, HTTPS
        15 | 18 | 21 | 36 | 64 | 65 => Some((2, 1)),
        // PX
        26 => Some((2, 2)),
        // SIG, RRSIG
        24 | 46 => Some((18, 1)),
        // NAPTR. Three strings lie between these bytes and the name.
        35 => Some((4, 1)),
        // SRV
        33 => Some((6, 1)),
        _ => None,
    }
}
