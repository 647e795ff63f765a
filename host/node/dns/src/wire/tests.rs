use super::*;

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn asked(text: &str, kind: u16, dnssec: Option<bool>) -> Vec<u8> {
    question(7, flag::RECURSION_DESIRED, &name(text), kind, dnssec)
}

fn a(owner: &str, last: u8) -> Record {
    Record { name: name(owner), kind: kind::A, class: IN, ttl: 5, data: [10, 0, 0, last].into() }
}

#[test]
fn names_are_parsed_and_compared() {
    assert_eq!(name("WWW.Example.org.").to_string(), "WWW.Example.org.");
    assert_eq!(name("WWW.Example.org").to_lowercase(), name("www.example.org"));
    for wrong in ["", ".", "a..b", &"a".repeat(64), &["a"; 128].join(".")] {
        assert_eq!(Name::parse(wrong), None, "{wrong}");
    }
    assert_eq!(name(&["a"; 127].join(".")).wire().len(), 255);
    let zone = name("cluster.local");
    assert_eq!(name("web.svc.cluster.local").labels_below(&zone), Some(vec!["web", "svc"]));
    assert_eq!(name("cluster.local").labels_below(&zone), Some(vec![]));
    assert_eq!(name("mycluster.local").labels_below(&zone), None);
    assert_eq!(name("local").labels_below(&zone), None);
    // A zone's bytes inside a label do not match the zone.
    let hidden = Name::of(["x\u{7}cluster\u{5}local"]).unwrap();
    assert_eq!(hidden.labels_below(&zone), None);
    assert_eq!(zone.child(["web", "svc"]), Some(name("web.svc.cluster.local")));
}

#[test]
fn queries_are_parsed() {
    let query = Query::read(&asked("web.default", kind::AAAA, Some(true))).unwrap();
    assert_eq!((query.id, query.kind, query.class), (7, kind::AAAA, IN));
    assert_eq!(query.name, name("web.default"));
    assert_eq!(query.edns, Some(Edns { size: UDP_SIZE, version: 0, dnssec: true }));
    assert_eq!(Query::read(&asked("web", kind::A, None)).unwrap().edns, None);

    let good = asked("web", kind::A, None);
    let mut answer = good.clone();
    answer[2] |= 0x80;
    assert_eq!(
        Query::read(&answer),
        Err(InvalidQuery::Ignore),
        "responding to a response would cause a loop"
    );
    assert_eq!(Query::read(&good[..5]), Err(InvalidQuery::Ignore));
    let problem = |code| Err(InvalidQuery::Answer { id: 7, flags: flag::RECURSION_DESIRED, code });
    assert_eq!(Query::read(&good[..good.len() - 1]), problem(Code::FormatError));
    let mut two = good.clone();
    two[5] = 2;
    assert_eq!(Query::read(&two), problem(Code::FormatError));
    let mut update = good;
    update[2] |= 5 << 3;
    let answer = Query::read(&update).unwrap_err().answer().unwrap();
    assert_eq!((answer.len(), answer[2] >> 3, answer[3]), (12, 0b10101, Code::NotImplemented as u8));
}

#[test]
fn invalid_compression_pointers_are_rejected() {
    let header = [0, 7, 0x80, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    // A pointer to itself, past the end, in a cycle, and a label type that does not exist.
    for tail in [&[0xc0, 12][..], &[0xc0, 99], &[1, b'a', 0xc0, 12], &[0x40, 0], &[63, 1]] {
        let message = [&header[..], tail, &[0, 1, 0, 1]].concat();
        assert_eq!(Message::read(&message), None, "{tail:?}");
    }
}

#[test]
fn responses_round_trip() {
    let query = Query::read(&asked("Web.Example.org", kind::A, Some(false))).unwrap();
    let alias = Record {
        name: name("Web.Example.org"),
        kind: kind::CNAME,
        class: IN,
        ttl: 5,
        data: name("a.Example.org").wire().into(),
    };
    let whole = Reply { answers: vec![alias, a("a.Example.org", 1)], authentic: true, ..Reply::default() };
    let bytes = reply(&query, &whole, 512);
    let read = Message::read(&bytes).unwrap();
    assert_eq!((&read.answers, read.additional.len()), (&whole.answers, 0));
    assert!(read.answers(7, &name("web.example.org"), kind::A) && !read.answers(8, &query.name, kind::A));
    let flags = flag::RESPONSE | flag::RECURSION_AVAILABLE | flag::RECURSION_DESIRED | flag::AUTHENTIC;
    assert_eq!(read.flags, flags);
    // 12 + 21 for the question, then a pointer and `a` with a pointer, a pointer with an address, and the OPT record.
    assert_eq!(bytes.len(), 33 + (12 + 4) + (12 + 4) + 11);
}

#[test]
fn records_that_do_not_fit_are_omitted() {
    let query = Query::read(&asked("many.example.org", kind::A, None)).unwrap();
    let answers: Vec<Record> = (0..100).map(|n| a("many.example.org", n)).collect();
    let whole = Reply { answers: answers.clone(), ..Reply::default() };
    let bytes = reply(&query, &whole, 512);
    let read = Message::read(&bytes).unwrap();
    // 34 bytes for header and question, 16 for each address.
    assert_eq!((bytes.len(), read.answers.len()), (34 + 29 * 16, 29));
    assert!(read.flags & flag::TRUNCATED != 0);
    let all = Message::read(&reply(&query, &whole, 65_535)).unwrap();
    assert_eq!((all.answers.len(), all.flags & flag::TRUNCATED), (100, 0));
    // Omitting additional records does not set the truncation flag.
    let helpful = Reply { answers: answers[..1].to_vec(), additional: answers, ..Reply::default() };
    let read = Message::read(&reply(&query, &helpful, 512)).unwrap();
    assert_eq!((read.answers.len(), read.additional.len(), read.flags & flag::TRUNCATED), (1, 28, 0));
}

#[test]
fn compressed_names_in_record_data_are_expanded() {
    let (head, target) = (asked("example.org", kind::ANY, None), name("example.org"));
    let naptr = b"\0\x01\0\x02\x01S\x03SIP\0";
    for (kind, before, is_name) in
        [(kind::NAPTR, &naptr[..], true), (65, &[0, 1][..], true), (65280, &[][..], false)]
    {
        let data = [before, &[0xc0, 12]].concat();
        let record =
            [&[0xc0, 12][..], &kind.to_be_bytes(), &[0, 1, 0, 0, 0, 9, 0, data.len() as u8], &data].concat();
        let mut message = [&head[..], &record].concat();
        (message[2], message[7]) = (0x80, 1);
        let expected = if is_name { [before, target.wire()].concat() } else { data };
        assert_eq!(*Message::read(&message).unwrap().answers[0].data, *expected, "{kind}");
    }
}

proptest::proptest! {
    #[test]
    fn a_damaged_response_is_rejected_or_can_be_passed_on(
        damage in proptest::collection::vec((0..90usize, proptest::sample::select(vec![0, 1, 5, 12, 35, 46, 0xc0, 0xff])), 0..6),
        length in 0..120usize,
    ) {
        let query = Query::read(&asked("www.example.org", kind::A, Some(false))).unwrap();
        let answers = vec![a("www.example.org", 1), a("a.example.org", 2), a("b.example.org", 3)];
        let mut bytes = reply(&query, &Reply { answers, ..Reply::default() }, 512);
        damage.into_iter().for_each(|(at, byte)| bytes[at] = byte);
        bytes.truncate(length);
        if let Some(Message { answers, .. }) = Message::read(&bytes) {
            let again = reply(&query, &Reply { answers: answers.clone(), ..Reply::default() }, 65_535);
            assert_eq!(Message::read(&again).unwrap().answers, answers);
        }
    }
}
