use super::*;
use crate::upstream::Settings;
use crate::wire::reply;
use crate::wire::tests::name;
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{RData, RecordType};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};

const RESPONSE: u16 = 0x8000;
const TRUNCATED: u16 = 0x0200;

fn query(text: &str) -> Query {
    wire::tests::query(text, RecordType::A, None)
}

fn address(text: &str, last: u8) -> Record {
    Record::from_rdata(name(text), 60, RData::A(A::new(192, 0, 2, last)))
}

fn forwarder(servers: &[String]) -> Forwarder {
    let forwarder = Forwarder::new(Upstream::new(PathBuf::new(), [10, 96, 0, 10].into()));
    let servers = serde_json::to_string(servers).unwrap();
    let settings = Settings::parse(&HashMap::from([("upstreamNameservers".to_owned(), servers)]));
    forwarder.upstream().set(settings.unwrap());
    forwarder
}

/// Starts a name server that knows every name, and counts its UDP queries. The addresses of `many` do not fit in a UDP
/// response.
async fn server() -> (String, Arc<AtomicUsize>) {
    let (socket, listener) = loop {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        if let Ok(listener) = TcpListener::bind(socket.local_addr().unwrap()).await {
            break (socket, listener);
        }
    };
    let at = socket.local_addr().unwrap().to_string();
    let answer = |message: &[u8], limit| {
        let query = Query::read(message).unwrap();
        let count = if query.name == name("many.example.org") { 100 } else { 1 };
        let answers = (0..count).map(|n| address(&query.name.to_string(), n)).collect();
        reply(&query, &Reply { answers, ..Reply::default() }, limit).unwrap()
    };
    let count = Arc::new(AtomicUsize::new(0));
    let counted = count.clone();
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        loop {
            let (length, client) = socket.recv_from(&mut buffer).await.unwrap();
            counted.fetch_add(1, Ordering::Relaxed);
            let answer = answer(&buffer[..length], 512);
            // Simulate spoofing: a wrong ID, a message that is not a response, and a response to another question.
            let mut forged = answer.clone();
            forged[0] ^= 1;
            let mut other_type = answer.clone();
            other_type[length - 3] ^= 2;
            other_type[7] = 0;
            for message in [&forged[..], &buffer[..length], &other_type, &answer] {
                socket.send_to(message, client).await.unwrap();
            }
        }
    });
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut message = vec![0; stream.read_u16().await.unwrap().into()];
            stream.read_exact(&mut message).await.unwrap();
            let answer = answer(&message, 65_535);
            stream.write_u16(answer.len() as u16).await.unwrap();
            stream.write_all(&answer).await.unwrap();
        }
    });
    (at, count)
}

const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 244, 0, 5));

async fn ask(forwarder: &Forwarder, text: &str) -> Reply {
    let query = query(text);
    forwarder.answer(&query, Vec::new(), &query.name, CLIENT).await
}

#[tokio::test]
async fn equal_queries_are_forwarded_once() {
    let (at, count) = server().await;
    let forwarder = forwarder(&[at]);
    let questions = (0..20).map(|_| ask(&forwarder, "Www.Example.org"));
    for reply in futures::future::join_all(questions).await {
        assert_eq!(reply.answers, [address("Www.Example.org", 0)]);
        assert_eq!(reply.answers[0].name.to_ascii(), "Www.Example.org.", "as the client wrote it");
        assert_eq!(reply.answers[0].ttl, 60);
        assert_eq!((reply.code, reply.authoritative), (ResponseCode::NoError, false));
    }
    let alias = address("web.shop.svc.cluster.local", 1);
    let (query, target) = (query("web.shop.svc.cluster.local"), name("www.example.org"));
    let reply = forwarder.answer(&query, vec![alias.clone()], &target, CLIENT).await;
    assert_eq!(reply.answers, [alias, address("www.example.org", 0)]);
    assert_eq!(count.load(Ordering::Relaxed), 1);
    forwarder.clear_cache();
    ask(&forwarder, "www.example.org").await;
    assert_eq!(count.load(Ordering::Relaxed), 2);
    assert!(forwarder.under_way.lock().is_empty());
}

#[tokio::test]
async fn long_responses_are_fetched_over_tcp() {
    let (at, _) = server().await;
    assert_eq!(ask(&forwarder(&[at]), "many.example.org").await.answers.len(), 100);
}

#[tokio::test]
async fn a_dead_server_is_tried_last() {
    let (alive, count) = server().await;
    // The socket is closed immediately, so nothing listens on its port.
    let dead = UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let forwarder = forwarder(&[dead.to_string(), alive]);
    assert_eq!(ask(&forwarder, "a.example.org").await.code, ResponseCode::NoError);
    assert!(forwarder.silent.lock().contains_key(&dead));
    assert_eq!(ask(&forwarder, "b.example.org").await.code, ResponseCode::NoError);
    assert_eq!(count.load(Ordering::Relaxed), 2);
    assert_eq!(
        ask(&self::forwarder(&[dead.to_string()]), "a.example.org").await.code,
        ResponseCode::ServFail
    );
    assert_eq!(ask(&self::forwarder(&[]), "a.example.org").await.code, ResponseCode::ServFail);
}

/// Changes the correct response to a query by UDP; an empty one is not sent.
type Quirk = fn(&Query, &mut Vec<u8>);

/// A server with 100 addresses for every name, which ignores size limits. Without `has_tcp`, it closes connections at once.
async fn quirky(quirk: Quirk, has_tcp: bool) -> String {
    let (socket, listener) = loop {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        if let Ok(listener) = TcpListener::bind(socket.local_addr().unwrap()).await {
            break (socket, listener);
        }
    };
    let at = socket.local_addr().unwrap().to_string();
    let answer = |query: &Query| {
        let answers = (0..100).map(|n| address(&query.name.to_string(), n)).collect();
        reply(query, &Reply { answers, ..Reply::default() }, 65_535).unwrap()
    };
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            let query = Query::read(&buffer[..length]).unwrap();
            let mut response = answer(&query);
            quirk(&query, &mut response);
            if !response.is_empty() {
                _ = socket.send_to(&response, client).await;
            }
        }
    });
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            if has_tcp {
                let mut message = vec![0; stream.read_u16().await.unwrap().into()];
                stream.read_exact(&mut message).await.unwrap();
                let response = answer(&Query::read(&message).unwrap());
                stream.write_u16(response.len() as u16).await.unwrap();
                stream.write_all(&response).await.unwrap();
            }
        }
    });
    at
}

fn only_header(response: &mut Vec<u8>, flags: u16) {
    response.truncate(2);
    response.extend((RESPONSE | flags).to_be_bytes());
    response.extend([0; 8]);
}

async fn ask_with_edns(servers: &[String]) -> (ResponseCode, usize) {
    let query = wire::tests::query("a.example.org", RecordType::A, Some(false));
    let reply = forwarder(servers).answer(&query, Vec::new(), &query.name, CLIENT).await;
    (reply.code, reply.answers.iter().filter(|record| record.name.eq_case(&query.name)).count())
}

#[tokio::test]
async fn nonconforming_servers_are_tolerated() {
    let quirks: [(&str, Quirk, bool); 10] = [
        ("oversized", |_, _| {}, false),
        ("uppercase", |_, bytes| bytes[12..27].make_ascii_uppercase(), false),
        ("counts an OPT record that is missing", |_, bytes| bytes.truncate(31 + 100 * 16), false),
        ("FORMERR for EDNS", |query, bytes| query.edns.iter().for_each(|_| only_header(bytes, 1)), false),
        ("BADVERS", |query, bytes| query.edns.iter().for_each(|_| bytes[31 + 100 * 16 + 5] = 1), false),
        ("drops EDNS", |query, bytes| query.edns.iter().for_each(|_| bytes.clear()), false),
        ("cut without TC", |_, bytes| bytes.truncate(512), true),
        ("TC without a question", |_, bytes| only_header(bytes, TRUNCATED), true),
        ("success without a question", |_, bytes| only_header(bytes, 0), true),
        ("drops UDP", |_, bytes| bytes.clear(), true),
    ];
    futures::future::join_all(quirks.map(|(what, quirk, has_tcp)| async move {
        assert_eq!(
            ask_with_edns(&[quirky(quirk, has_tcp).await]).await,
            (ResponseCode::NoError, 100),
            "{what}"
        );
    }))
    .await;
}

#[tokio::test]
async fn the_next_server_is_tried_after_a_failure() {
    let quirks: [(Quirk, (ResponseCode, usize)); 4] = [
        (|_, bytes| only_header(bytes, ResponseCode::Refused.into()), (ResponseCode::Refused, 0)),
        (|_, bytes| only_header(bytes, ResponseCode::ServFail.into()), (ResponseCode::ServFail, 0)),
        // Not NOERROR without records, which clients would cache.
        (|_, bytes| only_header(bytes, TRUNCATED), (ResponseCode::ServFail, 0)),
        (|_, bytes| bytes.truncate(512), (ResponseCode::NoError, 30)),
    ];
    let good = quirky(|_, _| {}, false).await;
    for (quirk, alone) in quirks {
        let bad = quirky(quirk, false).await;
        assert_eq!(ask_with_edns(std::slice::from_ref(&bad)).await, alone);
        assert_eq!(ask_with_edns(&[bad, good.clone()]).await, (ResponseCode::NoError, 100));
    }
    assert_eq!(
        ask_with_edns(&[quirky(|_, bytes| bytes.clear(), false).await, good]).await,
        (ResponseCode::NoError, 100)
    );
}
