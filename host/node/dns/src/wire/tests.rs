use super::read::InvalidQuery;
use super::*;
use crate::names;
use hickory_proto::op::{self, Message, MessageType, Metadata, OpCode};
use hickory_proto::rr::rdata::{A, CNAME};
use hickory_proto::rr::{DNSClass, Name, RData, RecordType};
use hickory_proto::serialize::binary::BinEncodable;

pub(crate) fn name(text: &str) -> Name {
    names::parse(text).unwrap()
}

/// Encodes a recursive query with the ID 7.
pub(crate) fn asked(text: &str, kind: RecordType, dnssec: Option<bool>) -> Vec<u8> {
    let mut metadata = Metadata::new(7, MessageType::Query, OpCode::Query);
    metadata.recursion_desired = true;
    question(metadata, op::Query::query(name(text), kind), dnssec).unwrap()
}

pub(crate) fn query(text: &str, kind: RecordType, dnssec: Option<bool>) -> Query {
    Query::read(&asked(text, kind, dnssec)).unwrap()
}

fn a(owner: &str, last: u8) -> Record {
    Record::from_rdata(name(owner), 5, RData::A(A::new(10, 0, 0, last)))
}

fn alias(owner: &str, target: &str) -> Record {
    Record::from_rdata(name(owner), 5, RData::CNAME(CNAME(name(target))))
}

fn with_answers(query: &Query, answers: Vec<Record>, limit: usize) -> Vec<u8> {
    reply(query, &Reply { answers, ..Reply::default() }, limit).unwrap()
}

/// Encodes a record whose name is a pointer.
fn raw_record(owner: u16, kind: u16, data: &[u8]) -> Vec<u8> {
    let fields = [0xc000 | owner, kind, 1, 0, 9, data.len() as u16].map(u16::to_be_bytes);
    [fields.as_flattened(), data].concat()
}

/// A response for `example.org` with these answers.
fn raw_response(records: &[Vec<u8>]) -> Vec<u8> {
    let mut message = [asked("example.org", RecordType::ANY, None), records.concat()].concat();
    message[2] = 0x80;
    message[7] = records.len() as u8;
    message
}

#[test]
fn queries_are_parsed() {
    let parsed = query("web.default", RecordType::AAAA, Some(true));
    assert_eq!((parsed.metadata.id, parsed.kind, parsed.class), (7, RecordType::AAAA, DNSClass::IN));
    assert_eq!(parsed.name, name("web.default"));
    assert_eq!(parsed.dnssec(), Some(true));
    assert_eq!(parsed.edns.map(|edns| (edns.max_payload(), edns.version())), Some((UDP_SIZE, 0)));
    assert_eq!(query("web", RecordType::A, None).edns, None);
}

#[test]
fn invalid_queries_get_a_header_or_nothing() {
    let good = asked("web", RecordType::A, Some(false));
    let changed = |at: usize, byte: u8| {
        let mut message = good.clone();
        message[at] = byte;
        Query::read(&message).unwrap_err()
    };
    assert_eq!(changed(2, 0x81), InvalidQuery::Ignore, "responding to a response would cause a loop");
    assert_eq!(Query::read(&good[..5]), Err(InvalidQuery::Ignore));

    let format_error = Some(vec![0, 7, 0x81, 1, 0, 0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(Query::read(&good[..good.len() - 1]).unwrap_err().answer(), format_error);
    assert_eq!(changed(5, 2).answer(), format_error, "two questions");

    let mut two_options = [&good[..], &good[good.len() - 11..]].concat();
    two_options[11] = 2;
    assert_eq!(Query::read(&two_options).unwrap_err().answer(), format_error);

    assert_eq!(changed(2, 5 << 3).answer().unwrap()[2..4], [0x80 | 5 << 3, 4], "updates are not implemented");
}

#[test]
fn edns_options_are_not_interpreted() {
    // A client subnet of an unknown family.
    let mut message = asked("web", RecordType::A, Some(true));
    message.pop();
    message.extend([8, 0, 8, 0, 4, 0, 9, 0, 0]);
    assert_eq!(Query::read(&message).unwrap().dnssec(), Some(true));
}

#[test]
fn the_question_is_repeated_byte_for_byte() {
    let header = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    let longest = [b"\x01a".repeat(127), vec![0]].concat();
    for name in [&b"\x04_WeB\x05a.b \xff\x01\0\0"[..], b"\0", &longest] {
        let question = [name, &[0xff, 0x00, 0, 1]].concat();
        let query = Query::read(&[&header[..], &question].concat()).unwrap();
        assert_eq!(with_answers(&query, Vec::new(), 512)[12..], question);
    }
}

#[test]
fn invalid_compression_pointers_are_rejected() {
    let header = [0, 7, 0x80, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    // A pointer to itself, past the end, in a cycle, and a label type that does not exist.
    for tail in [&[0xc0, 12][..], &[0xc0, 99], &[1, b'a', 0xc0, 12], &[0x40, 0], &[63, 1]] {
        let message = [&header[..], tail, &[0, 1, 0, 1]].concat();
        assert_eq!(response(&message), None, "{tail:?}");
    }
}

#[test]
fn chains_of_pointers_are_limited() {
    for (pointers, is_damaged) in [(100, false), (300, true)] {
        // The data of the first record starts at 41. Each of its pointers leads to the one before.
        let targets = [12].into_iter().chain((41..).step_by(2)).take(pointers);
        let chain = Vec::from_iter(targets.flat_map(|at: u16| (0xc000 | at).to_be_bytes()));
        let last = 41 + chain.len() as u16 - 2;

        let message = raw_response(&[raw_record(12, 65280, &chain), raw_record(last, 1, &[10, 0, 0, 1])]);
        assert_eq!(response(&message).unwrap().truncation, is_damaged, "{pointers}");
    }
}

#[test]
fn responses_round_trip() {
    let query = query("Web.Example.org", RecordType::A, Some(false));
    let answers = vec![alias("Web.Example.org", "a.Example.org"), a("a.Example.org", 1)];
    let whole = Reply { answers, authentic: true, ..Reply::default() };
    let bytes = reply(&query, &whole, 512).unwrap();

    let read = response(&bytes).unwrap();
    assert_eq!(format!("{:?}", read.answers), format!("{:?}", whole.answers));
    assert_eq!(read.additionals, []);
    assert_eq!(read.queries[0].name.to_ascii(), "Web.Example.org.");

    // The ID, and the flags QR, RD, RA and AD.
    assert_eq!(bytes[..4], [0, 7, 0x81, 0xa0]);
    // 12 + 21 for the question, then a pointer and `a` with a pointer, a pointer with an address, and the OPT record.
    assert_eq!(bytes.len(), 33 + (12 + 4) + (12 + 4) + 11);
}

#[test]
fn records_that_do_not_fit_are_omitted() {
    let query = query("many.example.org", RecordType::A, None);
    let answers: Vec<Record> = (0..100).map(|n| a("many.example.org", n)).collect();
    let bytes = with_answers(&query, answers.clone(), 512);
    let read = response(&bytes).unwrap();
    // 34 bytes for header and question, 16 for each address.
    assert_eq!((bytes.len(), read.answers.len(), read.truncation), (34 + 29 * 16, 29, true));

    let all = response(&with_answers(&query, answers.clone(), 34 + 100 * 16)).unwrap();
    assert_eq!((all.answers.len(), all.truncation), (100, false));

    // Omitting additional records does not set the truncation flag.
    let helpful = Reply { answers: answers[..1].to_vec(), additional: answers, ..Reply::default() };
    let read = response(&reply(&query, &helpful, 512).unwrap()).unwrap();
    assert_eq!((read.answers.len(), read.additionals.len(), read.truncation), (1, 28, false));
}

#[test]
fn thousands_of_addresses_fit_into_one_message() {
    let query = query("www.example.org", RecordType::A, Some(false));
    let mut answers = vec![a("many.example.org", 1); 5000];
    answers.insert(0, alias("www.example.org", "many.example.org"));

    let read = Message::from_vec(&with_answers(&query, answers, 65_535)).unwrap();
    assert_eq!((read.answers.len(), read.truncation), (1 + (65_535 - 33 - 19 - 11) / 16, true));
}

#[test]
fn the_data_of_any_type_is_passed_on_with_its_names_expanded() {
    let query = query("other.org", RecordType::ANY, None);
    let target = name("example.org").to_bytes().unwrap();
    let cases: [(u16, &[u8], bool, &[u8]); 7] = [
        (35, b"\0\x01\0\x02\x01S\x03SIP\0", true, b""),
        // HTTPS with unordered keys, and DNAME.
        (65, &[0, 1], true, &[0, 3, 0, 2, 1, 187, 0, 2, 0, 0]),
        (39, b"", true, b""),
        // An unknown type, CAA with an invalid tag, and records without data.
        (65280, &[0xc0, 12], false, b""),
        (257, b"\0\x03a-bc", false, b""),
        (65280, b"", false, b""),
        (5, b"", false, b""),
    ];
    for (kind, before, has_name, after) in cases {
        let data = |name: &[u8]| [before, if has_name { name } else { &[] }, after].concat();
        let received = response(&raw_response(&[raw_record(12, kind, &data(&[0xc0, 12]))])).unwrap();

        let sent = with_answers(&query, received.answers, 512);
        assert!(sent.ends_with(&raw_record(12, kind, &data(&target))[2..]), "{kind}: {sent:?}");
    }
}

proptest::proptest! {
    #[test]
    fn a_damaged_response_is_rejected_or_can_be_passed_on(
        damage in proptest::collection::vec((0..90usize, proptest::sample::select(vec![0, 1, 5, 12, 35, 41, 46, 0xc0, 0xff])), 0..6),
        length in 0..120usize,
    ) {
        let query = query("www.example.org", RecordType::A, Some(false));
        let mut bytes = with_answers(&query, vec![a("www.example.org", 1), a("a.example.org", 2), a("b.example.org", 3)], 512);
        damage.into_iter().for_each(|(at, byte)| bytes[at] = byte);
        bytes.truncate(length);
        if let Some(Message { answers, .. }) = response(&bytes) {
            let again = response(&with_answers(&query, answers.clone(), 65_535)).unwrap();
            assert_eq!(format!("{:?}", again.answers), format!("{answers:?}"));
        }
    }
}
