//! Tests of the connection lifecycle, without TLS.

use super::*;
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use std::convert::Infallible;

const SOON: Duration = Duration::from_secs(30);

struct Server {
    sender: SendRequest<Empty<Bytes>>,
    served: tokio::task::JoinHandle<()>,
    asked: Arc<Notify>,
    answers: Arc<Notify>,
    cancel: CancellationToken,
}

/// Starts a server that authenticates requests if `known` is set, and responds when `answers` allows it.
async fn server(limits: Limits, known: bool) -> Server {
    let (ours, theirs) = tokio::io::duplex(4096);
    let (asked, answers) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let (tasks, cancel) = (TaskTracker::new(), CancellationToken::new());
    let peer = Arc::new(Peer::new(None, Vec::new()));
    let (of_service, seen, go) = (peer.clone(), asked.clone(), answers.clone());
    let service = service_fn(move |_: Request<Incoming>| {
        if known {
            of_service.mark_authenticated();
        }
        let (seen, go) = (seen.clone(), go.clone());
        async move {
            seen.notify_one();
            go.notified().await;
            Ok::<_, Infallible>(Response::new(Full::new(Bytes::from_static(b"hello"))))
        }
    });
    let until = cancel.clone();
    let served = tokio::spawn(async move { connection(theirs, &peer, service, limits, tasks, until).await });
    let (sender, conversation) = handshake(TokioIo::new(ours)).await.unwrap();
    tokio::spawn(async move { drop(conversation.await) });
    Server { sender, served, asked, answers, cancel }
}

#[tokio::test]
async fn unauthenticated_connections_time_out() {
    let moment = Duration::from_millis(20);
    let limits = Limits { authentication_timeout: Some(moment), drain: moment, ..Limits::default() };
    let mut of_stranger = server(limits, false).await;
    let asked = of_stranger.sender.send_request(Request::new(Empty::new()));
    assert!(tokio::time::timeout(SOON, asked).await.unwrap().is_err(), "the connection ends");
    tokio::time::timeout(SOON, of_stranger.served).await.unwrap().unwrap();

    let mut of_guest = server(limits, true).await;
    let Server { sender, asked, answers, .. } = &mut of_guest;
    let later = async {
        asked.notified().await;
        tokio::time::sleep(Duration::from_millis(60)).await;
        answers.notify_one();
    };
    let (response, ()) = tokio::join!(sender.send_request(Request::new(Empty::new())), later);
    assert_eq!(response.unwrap().into_body().collect().await.unwrap().to_bytes(), "hello");
}

#[tokio::test]
async fn requests_in_progress_finish_during_shutdown() {
    let mut s = server(Limits::default(), true).await;
    let cancelled = async {
        s.asked.notified().await;
        s.cancel.cancel();
        tokio::task::yield_now().await;
        s.answers.notify_one();
    };
    let (response, ()) = tokio::join!(s.sender.send_request(Request::new(Empty::new())), cancelled);
    assert_eq!(response.unwrap().into_body().collect().await.unwrap().to_bytes(), "hello");
    tokio::time::timeout(SOON, s.served).await.unwrap().unwrap();

    let limits = Limits { drain: Duration::from_millis(20), ..Limits::default() };
    let mut slow = server(limits, true).await;
    let cancelled = async {
        slow.asked.notified().await;
        slow.cancel.cancel();
    };
    let (response, ()) = tokio::join!(slow.sender.send_request(Request::new(Empty::new())), cancelled);
    assert!(response.is_err(), "a slower request is aborted");
    tokio::time::timeout(SOON, slow.served).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_new_connection_gets_its_first_response_during_shutdown() {
    let mut s = server(Limits::default(), true).await;
    s.cancel.cancel();
    tokio::time::sleep(Duration::from_millis(20)).await;
    s.answers.notify_one();
    let response = s.sender.send_request(Request::new(Empty::new())).await.unwrap();
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "hello");
    tokio::time::timeout(SOON, s.served).await.unwrap().unwrap();

    let silent = server(Limits { drain: SOON * 2, ..Limits::default() }, true).await;
    silent.cancel.cancel();
    tokio::time::timeout(SOON, silent.served).await.unwrap().unwrap();
}

#[tokio::test]
async fn idle_connections_and_incomplete_headers_time_out() {
    use tokio::io::AsyncWriteExt;
    let moment = Duration::from_millis(20);
    let limits = Limits { authentication_timeout: Some(moment), drain: moment, ..Limits::default() };
    for sent in ["", "PRI * HTTP/2.0\r\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "GET / HTTP/1.1\r\nhost: a"] {
        let (mut ours, theirs) = tokio::io::duplex(4096);
        ours.write_all(sent.as_bytes()).await.unwrap();
        let service = service_fn(|_| async { Ok::<_, Infallible>(Response::new(Empty::<Bytes>::new())) });
        let peer = Peer::default();
        let served = connection(theirs, &peer, service, limits, TaskTracker::new(), CancellationToken::new());
        tokio::time::timeout(SOON, served).await.unwrap();
    }
}

#[tokio::test]
async fn eviction_closes_a_stream_that_has_outlived_its_http_connection() {
    use tokio::io::AsyncReadExt;
    let (connections, address) = (Connections::new(1), Ipv4Addr::LOCALHOST.into());
    let (_ours, theirs) = tokio::io::duplex(16);
    let mut stream = Guarded::new(theirs, Arc::default(), connections.admit(address));
    let (read, newcomer) = tokio::join!(stream.read_u8(), async { connections.admit(address) });
    assert_eq!((read.unwrap_err().kind(), newcomer.is_some()), (std::io::ErrorKind::ConnectionAborted, true));
}
