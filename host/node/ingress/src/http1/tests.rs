use super::response::MAX_SECTION_BYTES;
use super::*;
use futures::channel::mpsc;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use hyper_util::rt::TokioIo;
use proptest::prelude::*;
use tokio::io::DuplexStream;

type Sender = mpsc::UnboundedSender<Result<Frame<Bytes>, BoxError>>;

/// A connection and its backend's end. At most `step` bytes are in transit.
fn pair(step: usize) -> (Connection, DuplexStream) {
    let (client, server) = tokio::io::duplex(step);
    (Connection::new(Box::new(client)), server)
}

fn head(method: &str, headers: &[(&str, &str)]) -> Parts {
    let request =
        headers.iter().fold(Request::builder().method(method).uri("/p?q"), |all, (k, v)| all.header(*k, *v));
    request.body(()).unwrap().into_parts().0
}

fn full(text: &'static str) -> impl Body<Data = Bytes, Error = BoxError> + Unpin + Send {
    Full::new(Bytes::from(text)).map_err(Into::into)
}

fn streamed() -> (Sender, impl Body<Data = Bytes, Error = BoxError> + Unpin + Send) {
    let (sender, receiver) = mpsc::unbounded();
    (sender, StreamBody::new(receiver))
}

fn put(body: &Sender, text: &'static str) {
    body.unbounded_send(Ok(Frame::data(text.into()))).unwrap();
}

async fn read_through(server: &mut DuplexStream, end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        text.push(server.read_u8().await.unwrap().into());
    }
    text
}

/// Reads a request without a body, sends `response` and closes the connection.
fn respond(mut server: DuplexStream, response: &str) {
    let response = response.to_owned();
    tokio::spawn(async move {
        read_through(&mut server, "\r\n\r\n").await;
        server.write_all(response.as_bytes()).await
    });
}

/// The status, the body and the trailers.
async fn summary<B: Body>(status: StatusCode, body: B) -> Result<String, B::Error> {
    let body = body.collect().await?;
    let trailers =
        body.trailers().filter(|all| !all.is_empty()).map(|all| format!(" {all:?}")).unwrap_or_default();
    Ok(format!("{} {}{trailers}", status.as_u16(), String::from_utf8_lossy(&body.to_bytes())))
}

/// The summary of a response, and whether the connection may be reused.
async fn receive(method: &str, response: &str, step: usize) -> Result<(String, bool), Error> {
    let (mut connection, server) = pair(step);
    respond(server, response);
    let status = connection.send(&head(method, &[]), full("")).await?.status();
    Ok((summary(status, &mut connection).await?, connection.finish()))
}

/// The summary of a response according to hyper's client.
async fn reference(response: &str) -> hyper::Result<String> {
    let (client, server) = tokio::io::duplex(1 << 20);
    respond(server, response);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(client)).await?;
    tokio::spawn(connection);
    let response = sender.send_request(Request::new(Empty::<Bytes>::new())).await?;
    summary(response.status(), response.into_body()).await
}

const OK: &str = "HTTP/1.1 200 OK\r\n";
const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

#[tokio::test]
async fn every_kind_of_framing_is_decoded() {
    for (response, expected, is_reusable) in [
        (format!("{OK}Content-Length: 2\r\n\r\nab"), "200 ab", true),
        (format!("\r\n{OK}Content-Length: 2, 2\r\nContent-Length: 2\r\nEmpty:\r\n\r\nab"), "200 ab", true),
        ("HTTP/1.1 200\nContent-Length: 0\n\n".into(), "200 ", true),
        (
            format!(
                "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 \r\nA: b\r\n\r\n{OK}Content-Length: 1\r\n\r\na"
            ),
            "200 a",
            true,
        ),
        (format!("{CHUNKED}1;x=y\r\na\r\n0A \r\n0123456789\r\n0\r\n\r\n"), "200 a0123456789", true),
        (format!("{CHUNKED}1\r\na\r\n0\r\nSum: 1\r\n\r\n"), r#"200 a {"sum": "1"}"#, true),
        (format!("{OK}Content-Length: 9\r\nTransfer-Encoding: Chunked\r\n\r\n0\r\n\r\n"), "200 ", true),
        ("HTTP/1.1 204 No Content\r\n\r\n".into(), "204 ", true),
        ("HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n".into(), "304 ", true),
        ("HTTP/1.0 200 OK\r\nConnection: Keep-Alive\r\nContent-Length: 1\r\n\r\na".into(), "200 a", true),
        ("HTTP/1.0 200 OK\r\nContent-Length: 1\r\n\r\na".into(), "200 a", false),
        (
            format!("{OK}Connection: x, close\r\nConnection: keep-alive\r\nContent-Length: 0\r\n\r\n"),
            "200 ",
            false,
        ),
        (format!("{OK}\r\nab"), "200 ab", false),
        (format!("{OK}Transfer-Encoding: identity\r\nContent-Length: 1\r\n\r\nab"), "200 ab", false),
    ] {
        for step in [1, 7, 1000] {
            assert_eq!(
                receive("GET", &response, step).await.unwrap(),
                (expected.into(), is_reusable),
                "{response}"
            );
        }
        assert_eq!(reference(&response).await.unwrap(), expected);
    }
    assert_eq!(receive("HEAD", CHUNKED, 1).await.unwrap(), ("200 ".into(), true));
}

#[tokio::test]
async fn invalid_and_truncated_responses_are_errors() {
    for (response, expected) in [
        ("SSH-2.0-x".into(), "status line"),
        (format!("{OK}A b: c\r\n\r\n"), "header"),
        (format!("{OK}Content-Length: 1\r\nContent-Length: 2\r\n\r\nab"), "Content-Length"),
        (format!("{OK}Content-Length: +1\r\n\r\na"), "Content-Length"),
        (format!("{OK}Content-Length:\r\n\r\n"), "Content-Length"),
        (format!("{OK}Content-Length: {}\r\n\r\n", u64::MAX), "Content-Length"),
        (CHUNKED.replace("1.1", "1.0"), "HTTP/1.0"),
        (format!("{CHUNKED}\r\n\r\n"), "chunk size"),
        (format!("{CHUNKED}1;a\nb\r\na\r\n0\r\n\r\n"), "chunk size"),
        (format!("{CHUNKED}10000000000000000\r\n"), "chunk size"),
        (format!("{CHUNKED}1;{}", "x".repeat(20_000)), "chunk size"),
        (format!("{CHUNKED}1\r\nab\r\n"), "end of a chunk"),
        (format!("{CHUNKED}0\r\nno colon\r\n\r\n"), "trailer"),
        (format!("{OK}A: {}\r\n\r\n", "x".repeat(MAX_SECTION_BYTES)), "too large"),
        (format!("{OK}{}\r\n", "A: b\r\n".repeat(513)), "too large"),
        (format!("{CHUNKED}0\r\n{}\r\n", "A: b\r\n".repeat(513)), "too large"),
        ("HTTP/1.1 102 Processing\r\n\r\n".repeat(50_000), "too large"),
        (OK.into(), "closed"),
        (format!("{OK}Content-Length: 2\r\n\r\na"), "closed"),
        (format!("{CHUNKED}1\r\na\r\n0\r\n"), "closed"),
    ] {
        for step in [101, 1 << 20] {
            let error = receive("GET", &response, step).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{response:.80}: {error}");
        }
    }
}

#[tokio::test]
async fn the_body_of_a_request_decides_its_framing() {
    async fn sent(
        head: Parts,
        body: impl Body<Data = Bytes, Error = BoxError> + Unpin + Send + 'static,
    ) -> String {
        let (mut connection, mut server) = pair(1000);
        server.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        connection.send(&head, body).await.unwrap();
        drop(connection);
        let mut text = String::new();
        server.read_to_string(&mut text).await.unwrap();
        text.replace("\r\n", "|").replace(" /p?q HTTP/1.1", "")
    }
    let claims = [("content-length", "7"), ("transfer-encoding", "chunked")];
    assert_eq!(sent(head("GET", &[("a", "1"), ("a", "2")]), full("")).await, "GET|a: 1|a: 2||");
    assert_eq!(sent(head("PUT", &claims), full("")).await, "PUT|content-length: 0||");
    assert_eq!(sent(head("PUT", &claims), full("ab")).await, "PUT|content-length: 2||ab");

    let (sender, body) = streamed();
    ["0123456789", "", "a"].into_iter().for_each(|text| put(&sender, text));
    let trailers: HeaderMap = head("GET", &[("sum", "1"), ("host", "x"), ("unannounced", "x")]).headers;
    sender.unbounded_send(Ok(Frame::trailers(trailers))).unwrap();
    assert_eq!(
        sent(head("GET", &[("trailer", "Sum, Host"), claims[0]]), body).await,
        "GET|trailer: Sum, Host|transfer-encoding: chunked||a|0123456789|1|a|0|sum: 1||"
    );
}

#[tokio::test]
async fn a_connection_is_reused_only_after_exactly_one_response() {
    let request = head("GET", &[]);
    let (mut connection, mut server) = pair(1000);
    for (rest, is_reusable) in [("ab", true), ("cd", true), ("efHTTP/1.1 200 OK\r\n\r\n", false)] {
        server.write_all(format!("{OK}Content-Length: 2\r\n\r\n{rest}").as_bytes()).await.unwrap();
        connection.send(&request, full("")).await.unwrap();
        assert!(!connection.finish(), "the body is unread");
        assert_eq!((&mut connection).collect().await.unwrap().to_bytes(), rest[..2]);
        assert_eq!(connection.finish(), is_reusable);
    }

    let (mut idle, mut server) = pair(1000);
    assert!(idle.is_usable());
    server.write_all(b"H").await.unwrap();
    assert!(!idle.is_usable());
    drop(server);
    assert!(!idle.is_usable());

    let (mut abandoned, _server) = pair(1000);
    assert!(futures::poll!(pin!(abandoned.send(&request, full("")))).is_pending());
    assert!(!abandoned.finish());
}

#[tokio::test(start_paused = true)]
async fn an_upload_continues_after_an_early_response() {
    for (length, timeout) in [(0, LATE_UPLOAD_TIMEOUT), (1, Duration::ZERO)] {
        let ((mut connection, mut server), (sender, body)) = (pair(1000), streamed());
        server.write_all(format!("{OK}Content-Length: {length}\r\n\r\n").as_bytes()).await.unwrap();
        connection.send(&head("PUT", &[]), body).await.unwrap();
        put(&sender, "late");
        read_through(&mut server, "late\r\n").await;

        let start = tokio::time::Instant::now();
        assert!(!connection.finish());
        drop(connection);
        assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
        assert_eq!(start.elapsed(), timeout);
    }
}

#[tokio::test]
async fn a_backend_may_respond_and_close_without_reading() {
    let (mut connection, mut server) = pair(1000);
    server.write_all(b"HTTP/1.1 413 Too Much\r\nContent-Length: 0\r\n\r\n").await.unwrap();
    drop(server);
    let response = connection.send(&head("PUT", &[]), full("body")).await.unwrap();
    assert_eq!(response.extensions().get::<hyper::ext::ReasonPhrase>().unwrap().as_bytes(), b"Too Much");
    assert!(!connection.finish());
}

#[tokio::test]
async fn a_failed_upload_is_never_terminated() {
    let ((mut connection, mut server), (sender, body)) = (pair(1000), streamed());
    put(&sender, "part");
    let request = head("PUT", &[]);
    let (result, ()) = tokio::join!(connection.send(&request, body), async {
        read_through(&mut server, "part\r\n").await;
        sender.unbounded_send(Err("the client is gone".into())).unwrap();
    });
    assert!(matches!(result, Err(Error::Upload(_))) && !connection.finish());
    drop(connection);
    assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn an_upgrade_keeps_the_bytes_after_its_response() {
    let (mut connection, mut server) = pair(1000);
    server.write_all(b"HTTP/1.1 101 Switching Protocols\r\n\r\nhello").await.unwrap();
    connection.send(&head("GET", &[]), full("")).await.unwrap();
    assert_eq!(connection.take_upgraded().1, "hello");
    assert!(!connection.finish());
}

proptest! {
    /// The exception is a bare LF in the trailers, which only hyper rejects.
    #[test]
    fn damaged_responses_are_rejected_or_read_as_hyper_reads_them(
        valid in prop::sample::select(vec![
            format!("{OK}Content-Length: 10\r\n\r\n0123456789"),
            format!("HTTP/1.1 100 Continue\r\n\r\n{CHUNKED}3;a=b\r\nabc\r\n1\r\nd\r\n0\r\nA: b\r\n\r\n"),
        ]),
        changes in prop::collection::vec((any::<prop::sample::Index>(), 0..3usize, "(\r\n|[0-9a-f ,;:\t\r+-]){0,2}"), 0..3),
        step in 1..20usize,
    ) {
        let mut response = valid;
        for (at, removed, inserted) in changes {
            let at = at.index(response.len() - removed + 1);
            response.replace_range(at..at + removed, &inserted);
        }
        let (whole, in_steps, expected) = tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
            let read = async |step| receive("GET", &response, step).await.ok().map(|(summary, _)| summary);
            (read(1000).await, read(step).await, reference(&response).await.ok())
        });
        prop_assert_eq!(&whole, &in_steps);
        let has_bare_lf = response.replace("\r\n", "").contains('\n');
        prop_assert!(whole.is_none() || whole == expected || has_bare_lf && expected.is_none(), "{:?}: {:?}, {:?}", response, whole, expected);
    }
}
