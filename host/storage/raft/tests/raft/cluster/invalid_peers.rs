//! Invalid connections to the peer port.

use super::authority::{Authority, caller};
use super::members::{Cluster, get, put};
use orlop_raft::MembershipError;
use orlop_store::Store;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

async fn call(authority: &Authority, address: &str) -> TlsStream<TcpStream> {
    let unused = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = authority.transport(unused, 8).client;
    let tcp = TcpStream::connect(address).await.unwrap();
    TlsConnector::from(client).connect(ServerName::try_from(caller(8)).unwrap(), tcp).await.unwrap()
}

/// Sends `words` and returns the response, up to the end of the connection.
async fn say(stream: &mut (impl AsyncReadExt + AsyncWriteExt + Unpin), words: &[u8]) -> Vec<u8> {
    let mut answer = Vec::new();
    let talk = async {
        let _ = stream.write_all(words).await;
        let _ = stream.flush().await;
        let _ = stream.read_to_end(&mut answer).await;
    };
    tokio::time::timeout(super::members::TIMEOUT, talk).await.expect("the member does not hang up");
    answer
}

fn frame(record: &[u8]) -> Vec<u8> {
    [&(record.len() as u32).to_be_bytes(), record].concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_is_refused_without_harming_the_member() {
    let cluster = Cluster::new(2).await;
    let address = cluster.members[1].as_ref().unwrap().address.clone();
    let address = address.as_str();
    // No TLS at all. The test proxy still needs the caller's name.
    let name = caller(8);
    say(
        &mut TcpStream::connect(address).await.unwrap(),
        format!("GET / HTTP/1.1\r\nhost: {name}\r\n\r\n").as_bytes(),
    )
    .await;
    // A certificate from another CA.
    let stranger = Authority::new();
    let unused = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = stranger.transport(unused, 8).client;
    let tcp = TcpStream::connect(address).await.unwrap();
    let refused = TlsConnector::from(client).connect(ServerName::try_from(name).unwrap(), tcp).await;
    assert!(refused.is_err(), "a stranger was let in");
    // Frames that are invalid, too large or sent too early.
    let hello = orlop_raft::samples().into_iter().find(|s| s.windows(8).any(|w| w == b"ORLOPRFT")).unwrap();
    let hello = &hello[hello.windows(8).position(|w| w == b"ORLOPRFT").unwrap()..];
    for words in [vec![0xff; 4000], frame(b""), frame(b"ORLOPRFT"), frame(&vec![0; 1025]), frame(&[7; 300])] {
        assert_eq!(say(&mut call(&cluster.authority, address).await, &words).await, b"");
    }
    // Members of another cluster or protocol version are told why they are refused.
    let answer = say(&mut call(&cluster.authority, address).await, &frame(hello)).await;
    assert_eq!(answer[4..6], [1, 2], "another cluster: {answer:?}");
    let mut later = hello.to_vec();
    later[8] = 9;
    let answer = say(&mut call(&cluster.authority, address).await, &frame(&later)).await;
    assert_eq!(answer[4..6], [1, 1], "another version: {answer:?}");
    cluster.store(1).txn(put("/a", "1")).await.unwrap();
    assert_eq!(get(&cluster.store(0), "/a").await.unwrap(), "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_other_clusters_are_refused() {
    let (ours, mut theirs) = (Cluster::new(1).await, Cluster::new(1).await);
    // With the same certificates, only the cluster's id tells them apart.
    theirs.stop(0).await;
    theirs.authority = ours.authority.clone();
    theirs.restart(0).await;
    assert_ne!(ours.store(0).cluster(), theirs.store(0).cluster());
    let address = theirs.members[0].as_ref().unwrap().address.clone();
    let invitation = ours.store(0).invite().await.unwrap();
    let error = ours.store(0).add_member(invitation.member, "x", &address).await.unwrap_err();
    let MembershipError::NotReached { reason, .. } = &error else { panic!("{error}") };
    assert!(reason.contains("belongs to another cluster"), "{error}");
    assert_eq!(ours.store(0).members().await.len(), 1, "nothing is half joined");
    ours.store(0).txn(put("/a", "1")).await.unwrap();
    theirs.store(0).txn(put("/a", "2")).await.unwrap();
}
