use super::*;
use futures::channel::mpsc;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use std::pin::pin;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

type Sender = mpsc::UnboundedSender<Result<Frame<Bytes>, BoxError>>;
type TestBody = UnsyncBoxBody<Bytes, BoxError>;

/// A connection and its backend's end. At most `step` bytes are in transit.
async fn pair(step: usize) -> (Connection<TestBody>, DuplexStream) {
    let (client, server) = tokio::io::duplex(step);
    (Connection::new(Box::new(client)).await.unwrap(), server)
}

fn head(method: &str, headers: &[(&str, &str)]) -> Parts {
    let request =
        headers.iter().fold(Request::builder().method(method).uri("/p?q"), |all, (k, v)| all.header(*k, *v));
    request.body(()).unwrap().into_parts().0
}

fn full(text: &'static str) -> TestBody {
    Full::new(Bytes::from(text)).map_err(Into::into).boxed_unsync()
}

fn streamed() -> (Sender, TestBody) {
    let (sender, receiver) = mpsc::unbounded();
    (sender, StreamBody::new(receiver).boxed_unsync())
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

/// Reads the head of a request, and sends `response`.
async fn respond(server: &mut DuplexStream, response: &str) {
    read_through(server, "\r\n\r\n").await;
    // The client stops reading an invalid response.
    _ = server.write_all(response.as_bytes()).await;
}

/// Sends a request, to which the backend replies with `response`.
async fn exchange(
    connection: &mut Connection<TestBody>,
    server: &mut DuplexStream,
    body: TestBody,
    response: &str,
) -> Result<Response<()>, BoxError> {
    let request = head("PUT", &[]);
    let (result, ()) = tokio::join!(connection.send(&request, body), respond(server, response));
    result.map_err(|error| error.cause)
}

/// Waits until no task can make progress. Time must be paused.
async fn settle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

async fn is_reusable(connection: Connection<TestBody>) -> bool {
    settle().await;
    connection.finish().is_some_and(|connection| connection.is_ready())
}

/// The status, the body and the trailers.
async fn summary<B: Body>(status: StatusCode, body: B) -> Result<String, B::Error> {
    let body = body.collect().await?;
    let trailers =
        body.trailers().filter(|all| !all.is_empty()).map(|all| format!(" {all:?}")).unwrap_or_default();
    Ok(format!("{} {}{trailers}", status.as_u16(), String::from_utf8_lossy(&body.to_bytes())))
}

/// The summary of a response, and whether the connection may be reused.
async fn receive(method: &str, response: &str, step: usize) -> Result<(String, bool), BoxError> {
    let (mut connection, mut server) = pair(step).await;
    let response = response.to_owned();
    tokio::spawn(async move {
        respond(&mut server, &response).await;
        // Time is paused, so the backend closes only if the client waits for that.
        tokio::time::sleep(Duration::from_secs(1)).await;
    });

    let response = connection.send(&head(method, &[]), full("")).await.map_err(|error| error.cause)?;
    assert!(tokens(response.headers(), &CONTENT_LENGTH).count() <= 1);
    Ok((summary(response.status(), &mut connection).await?, is_reusable(connection).await))
}

const OK: &str = "HTTP/1.1 200 OK\r\n";
const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

#[tokio::test(start_paused = true)]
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
        ("HTTP/1.0 200 OK\r\nConnection: Keep-Alive\r\nContent-Length: 1\r\n\r\na".into(), "200 a", false),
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
    }
    assert_eq!(receive("HEAD", CHUNKED, 1).await.unwrap(), ("200 ".into(), true));
}

#[tokio::test(start_paused = true)]
async fn invalid_and_truncated_responses_are_errors() {
    for response in [
        "SSH-2.0-x".into(),
        format!("{OK}A b: c\r\n\r\n"),
        format!("{OK}Content-Length: 1\r\nContent-Length: 2\r\n\r\nab"),
        format!("{OK}Content-Length: +1\r\n\r\na"),
        format!("{OK}Content-Length:\r\n\r\n"),
        format!("{OK}Content-Length: {}\r\n\r\n", u64::MAX),
        CHUNKED.replace("1.1", "1.0"),
        format!("{CHUNKED}\r\n\r\n"),
        format!("{CHUNKED}1;a\nb\r\na\r\n0\r\n\r\n"),
        format!("{CHUNKED}10000000000000000\r\n"),
        format!("{CHUNKED}1;{}", "x".repeat(20_000)),
        format!("{CHUNKED}1\r\nab\r\n"),
        format!("{CHUNKED}0\r\nno colon\r\n\r\n"),
        format!("{OK}A: {}\r\n\r\n", "x".repeat(MAX_SECTION_BYTES)),
        format!("{OK}{}\r\n", "A: b\r\n".repeat(513)),
        format!("{CHUNKED}0\r\n{}\r\n", "A: b\r\n".repeat(513)),
        OK.into(),
        format!("{OK}Content-Length: 2\r\n\r\na"),
        format!("{CHUNKED}1\r\na\r\n0\r\n"),
    ] {
        for step in [101, 1 << 20] {
            assert!(receive("GET", &response, step).await.is_err(), "{response:.80}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn informational_responses_are_limited() {
    let hint = format!("HTTP/1.1 103 Early Hints\r\nLink: {}\r\n\r\n", "x".repeat(1000));
    for (count, is_accepted) in [(900, true), (1100, false)] {
        let response = format!("{}{OK}Content-Length: 0\r\n\r\n", hint.repeat(count));
        assert_eq!(receive("GET", &response, 4096).await.is_ok(), is_accepted, "{count}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_body_of_a_request_decides_its_framing() {
    async fn sent(head: Parts, body: TestBody) -> String {
        let (mut connection, mut server) = pair(1000).await;
        let (response, ()) = tokio::join!(connection.send(&head, body), async {
            settle().await;
            server.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        });
        response.unwrap();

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
        "GET|trailer: Sum, Host|transfer-encoding: chunked||A|0123456789|1|a|0|sum: 1||"
    );
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_reused_only_after_exactly_one_response() {
    let response = |rest: &str| format!("{OK}Content-Length: 2\r\n\r\n{rest}");

    let (mut connection, mut server) = pair(1000).await;
    for rest in ["ab", "cd", "efHTTP/1.1 200 OK\r\n\r\n"] {
        connection = connection.finish().unwrap();
        exchange(&mut connection, &mut server, full(""), &response(rest)).await.unwrap();
        assert_eq!((&mut connection).collect().await.unwrap().to_bytes(), rest[..2]);
        settle().await;
    }
    assert!(!is_reusable(connection).await);

    let (mut unread, mut server) = pair(1000).await;
    exchange(&mut unread, &mut server, full(""), &response("ab")).await.unwrap();
    assert!(!is_reusable(unread).await);

    let (mut abandoned, _server) = pair(1000).await;
    assert!(futures::poll!(pin!(abandoned.send(&head("GET", &[]), full("")))).is_pending());
    assert!(!is_reusable(abandoned).await);
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_that_receives_data_is_closed_and_returns_the_next_body() {
    let (mut idle, mut server) = pair(1000).await;
    settle().await;
    assert!(idle.is_ready());

    server.write_all(b"H").await.unwrap();
    settle().await;
    assert!(idle.is_closed());
    assert!(idle.send(&head("PUT", &[]), full("body")).await.unwrap_err().unsent.is_some());
}

#[tokio::test(start_paused = true)]
async fn an_upload_continues_after_an_early_response() {
    for (length, timeout) in [(0, LATE_UPLOAD_TIMEOUT), (1, Duration::ZERO)] {
        let (mut connection, mut server) = pair(1000).await;
        let (sender, body) = streamed();
        let response = format!("{OK}Content-Length: {length}\r\n\r\n");
        exchange(&mut connection, &mut server, body, &response).await.unwrap();
        put(&sender, "late");
        read_through(&mut server, "late\r\n").await;

        let start = tokio::time::Instant::now();
        assert!(connection.finish().is_none());
        assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
        assert_eq!(start.elapsed(), timeout);
    }
}

#[tokio::test(start_paused = true)]
async fn a_backend_may_respond_and_close_without_reading() {
    // Writes fail before the response can be read.
    let (writer, _) = tokio::io::duplex(1);
    let (reader, mut server) = tokio::io::duplex(1000);
    tokio::spawn(async move {
        settle().await;
        server.write_all(b"HTTP/1.1 413 Too Much\r\nContent-Length: 0\r\n\r\n").await
    });

    let mut connection = Connection::new(Box::new(tokio::io::join(reader, writer))).await.unwrap();
    let response = connection.send(&head("PUT", &[]), full("body")).await.unwrap();
    assert_eq!(response.extensions().get::<hyper::ext::ReasonPhrase>().unwrap().as_bytes(), b"Too Much");
    assert!(!is_reusable(connection).await);
}

#[tokio::test]
async fn a_failed_upload_is_never_terminated() {
    let (mut connection, mut server) = pair(1000).await;
    let (sender, body) = streamed();
    put(&sender, "part");
    let request = head("PUT", &[]);
    let (result, ()) = tokio::join!(connection.send(&request, body), async {
        read_through(&mut server, "part\r\n").await;
        sender.unbounded_send(Err("the client is gone".into())).unwrap();
    });
    assert!(result.is_err() && connection.finish().is_none());
    assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn an_upgrade_needs_the_whole_request_and_keeps_the_bytes_after_its_response() {
    const SWITCHING: &str = "HTTP/1.1 101 Switching Protocols\r\n\r\nhello";

    let (mut connection, mut server) = pair(1000).await;
    let mut response = exchange(&mut connection, &mut server, full(""), SWITCHING).await.unwrap();
    assert_eq!(upgraded(&mut response).await.unwrap().received, "hello");
    assert!(connection.finish().is_none());

    let (mut connection, mut server) = pair(1000).await;
    let (_sender, body) = streamed();
    assert!(exchange(&mut connection, &mut server, body, SWITCHING).await.unwrap_err().is::<EarlyUpgrade>());
}

#[tokio::test(start_paused = true)]
async fn only_a_large_response_grows_the_buffer() {
    for (length, is_large) in [(20 << 10, false), (1 << 20, true)] {
        let (mut connection, mut server) = pair(2 << 20).await;
        let response = format!("{OK}Content-Length: {length}\r\n\r\n{}", "x".repeat(length));
        exchange(&mut connection, &mut server, full(""), &response).await.unwrap();
        (&mut connection).collect().await.unwrap();

        assert_eq!(connection.has_large_buffer(), is_large);
    }
}

#[tokio::test(start_paused = true)]
async fn the_buffered_end_of_an_upload_is_sent_after_an_early_response() {
    for status in ["HTTP/1.1 202 ", "HTTP/1.1 202 \r\nConnection: close", "HTTP/1.0 202 "] {
        let (mut connection, mut server) = pair(4).await;
        let response = format!("{status}\r\nContent-Length: 0\r\n\r\n");
        exchange(&mut connection, &mut server, full("the whole upload"), &response).await.unwrap();
        assert!(!is_reusable(connection).await, "{status}");
        settle().await;

        let mut received = String::new();
        server.read_to_string(&mut received).await.unwrap();
        assert_eq!(received, "the whole upload", "{status}");
    }
}
