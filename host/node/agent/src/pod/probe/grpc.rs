//! gRPC's health check (`grpc.health.v1.Health/Check`), as one request over HTTP/2 in the clear.
//!
//! One call with two messages of one field each needs no gRPC stack. Answers are those of `pkg/probe/grpc`.

use super::{Answer, authority, connect};
use bytes::Bytes;
use h2::RecvStream;
use http::HeaderMap;
use std::time::Duration;

const METHOD: &str = "/grpc.health.v1.Health/Check";
/// An answer has a status and nothing else; more than this is none.
const ANSWER: usize = 10 * 1024;

/// How a call ended other than well: gRPC's status code and message.
#[derive(Debug, PartialEq, Eq)]
struct Failure {
    code: u32,
    message: String,
}

/// `grpc/codes`
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
const UNKNOWN: u32 = 2;
const DEADLINE_EXCEEDED: u32 = 4;
const UNIMPLEMENTED: u32 = 12;
const INTERNAL: u32 = 13;
const UNAVAILABLE: u32 = 14;

impl Failure {
    fn new(code: u32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

/// Asks for the health of `service`; empty: of the server.
pub(super) async fn check(host: &str, port: u16, service: &str, timeout: Duration) -> Answer {
    let to = authority(host, port);
    let limit = crate::pod::backoff::go_duration(jiff::SignedDuration::try_from(timeout).unwrap_or_default());
    let begun = tokio::time::Instant::now();
    let stream = match connect(host, port, timeout).await {
        Ok(stream) => stream,
        Err(why) if begun.elapsed() >= timeout => {
            return Answer::Failure(format!(
                "timeout: failed to connect service {to:?} within {limit}: {why}"
            ));
        }
        Err(why) => return Answer::Failure(format!("error: failed to connect service at {to:?}: {why}")),
    };
    let left = timeout.saturating_sub(begun.elapsed());
    let result = tokio::time::timeout(left, call(stream, &to, service, left))
        .await
        .unwrap_or_else(|_| Err(Failure::new(DEADLINE_EXCEEDED, "")));
    match result {
        Ok(1) => Answer::Success,
        Ok(status) => {
            let status = match status {
                0 => "UNKNOWN".to_owned(),
                2 => "NOT_SERVING".to_owned(),
                3 => "SERVICE_UNKNOWN".to_owned(),
                other => other.to_string(),
            };
            Answer::Failure(format!("service unhealthy (responded with {status:?})"))
        }
        Err(Failure { code: UNIMPLEMENTED, message }) => Answer::Failure(format!(
            "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {message}"
        )),
        Err(Failure { code: DEADLINE_EXCEEDED, .. }) => {
            Answer::Failure(format!("timeout: health rpc did not complete within {limit}"))
        }
        Err(Failure { code, message }) => {
            let code = usize::try_from(code).ok().and_then(|at| CODES.get(at)).copied();
            let code = code.unwrap_or("Unknown");
            Answer::Failure(format!(
                "error: health rpc probe failed: rpc error: code = {code} desc = {message}"
            ))
        }
    }
}

async fn call(
    stream: tokio::net::TcpStream,
    authority: &str,
    service: &str,
    left: Duration,
) -> Result<u64, Failure> {
    let broken = |e: h2::Error| Failure::new(UNAVAILABLE, format!("connection error: {e}"));
    let (client, connection) = h2::client::Builder::new()
        .enable_push(false)
        .max_header_list_size(16 * 1024)
        .handshake::<_, Bytes>(stream)
        .await
        .map_err(broken)?;
    let answer = async {
        let mut client = client.ready().await.map_err(broken)?;
        let request = http::Request::post(format!("http://{authority}{METHOD}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("user-agent", super::http::PROBE)
            // At most eight digits.
            .header("grpc-timeout", format!("{}m", left.as_millis().min(99_999_999)))
            .body(())
            .map_err(|e| Failure::new(INTERNAL, e.to_string()))?;
        let (response, mut body) = client.send_request(request, false).map_err(broken)?;
        body.send_data(frame(service), true).map_err(broken)?;
        let response = response.await.map_err(broken)?;
        if response.status() != http::StatusCode::OK {
            let code = match response.status().as_u16() {
                400 => INTERNAL,
                401 => 16,
                403 => 7,
                404 => UNIMPLEMENTED,
                429 | 502..=504 => UNAVAILABLE,
                _ => UNKNOWN,
            };
            let message = format!("unexpected HTTP status code received from server: {}", response.status());
            return Err(Failure::new(code, message));
        }
        // An answer without a message has its status in the headers.
        if let Some(failure) = status(response.headers()) {
            failure?;
        }
        let message = read(response.into_body()).await?;
        decode(&message).ok_or_else(|| Failure::new(INTERNAL, "the answer is no HealthCheckResponse"))
    };
    super::beside(answer, connection).await
}

/// The status in headers or trailers, if there is one.
fn status(headers: &HeaderMap) -> Option<Result<(), Failure>> {
    let text = |name| headers.get(name).map(|v: &http::HeaderValue| String::from_utf8_lossy(v.as_bytes()));
    let code: u32 = text("grpc-status")?.parse().unwrap_or(UNKNOWN);
    let message = text("grpc-message").unwrap_or_default().into_owned();
    Some(if code == 0 { Ok(()) } else { Err(Failure::new(code, message)) })
}

/// The message of an answer that ended well.
async fn read(mut body: RecvStream) -> Result<Vec<u8>, Failure> {
    let broken = |e: h2::Error| Failure::new(UNAVAILABLE, format!("stream error: {e}"));
    let mut message = Vec::new();
    while let Some(data) = body.data().await {
        let data = data.map_err(broken)?;
        if message.len() + data.len() > ANSWER {
            return Err(Failure::new(8, "the answer is too long"));
        }
        message.extend_from_slice(&data);
        body.flow_control().release_capacity(data.len()).map_err(broken)?;
    }
    let trailers = body.trailers().await.map_err(broken)?.unwrap_or_default();
    status(&trailers).unwrap_or_else(|| Err(Failure::new(INTERNAL, "the answer has no grpc-status")))?;
    Ok(message)
}

/// A `HealthCheckRequest` (field 1: the service) with gRPC's prefix: not compressed, and its length.
fn frame(service: &str) -> Bytes {
    let mut message = Vec::new();
    if !service.is_empty() {
        message.push(0x0a);
        let mut length = service.len();
        while length >= 0x80 {
            message.push(u8::try_from(length & 0x7f).unwrap_or(0) | 0x80);
            length >>= 7;
        }
        message.push(u8::try_from(length).unwrap_or(0));
        message.extend_from_slice(service.as_bytes());
    }
    let mut frame = vec![0];
    frame.extend_from_slice(&u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes());
    frame.extend_from_slice(&message);
    frame.into()
}

/// The status (field 1) of a `HealthCheckResponse` with gRPC's prefix; fields that are not known are skipped.
pub(crate) fn decode(frame: &[u8]) -> Option<u64> {
    let (prefix, message) = frame.split_at_checked(5)?;
    let length = u32::from_be_bytes(prefix.get(1..)?.try_into().ok()?);
    if prefix.first() != Some(&0) || usize::try_from(length).ok()? != message.len() {
        return None;
    }
    let mut rest = message;
    let mut status = 0;
    while !rest.is_empty() {
        let tag = varint(&mut rest)?;
        let skipped = match tag & 7 {
            0 => {
                let value = varint(&mut rest)?;
                if tag >> 3 == 1 {
                    status = value;
                }
                0
            }
            1 => 8,
            2 => usize::try_from(varint(&mut rest)?).ok()?,
            5 => 4,
            _ => return None,
        };
        rest = rest.get(skipped..)?;
    }
    Some(status)
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (first, rest) = bytes.split_first()?;
        *bytes = rest;
        value |= u64::from(first & 0x7f).checked_shl(shift)?;
        if first & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A server of one connection that answers by the name of the service.
    async fn serve(listener: tokio::net::TcpListener) {
        let (socket, _) = listener.accept().await.unwrap();
        let mut connection = h2::server::handshake(socket).await.unwrap();
        while let Some(request) = connection.accept().await {
            let Ok((request, mut respond)) = request else { return };
            assert_eq!(request.uri().path(), METHOD);
            assert_eq!(request.headers()["content-type"], "application/grpc");
            assert_eq!(request.headers()["user-agent"], "kube-probe/1.36");
            let mut body = request.into_body();
            let asked = body.data().await.unwrap().unwrap();
            let service = String::from_utf8(asked.get(7..).unwrap_or_default().to_vec()).unwrap();
            let head = |code: u16| http::Response::builder().status(code);
            let trailers = |status: &str, message: &str| {
                let mut map = HeaderMap::new();
                map.insert("grpc-status", status.parse().unwrap());
                map.insert("grpc-message", message.parse().unwrap());
                map
            };
            let status = match service.as_str() {
                "" => 1,
                "sick" => 2,
                "none" => {
                    let mut only = head(200).body(()).unwrap();
                    *only.headers_mut() = trailers("12", "no such method");
                    respond.send_response(only, true).unwrap();
                    continue;
                }
                "web" => {
                    respond.send_response(head(404).body(()).unwrap(), true).unwrap();
                    continue;
                }
                "slow" => {
                    // The connection goes on, the answer never comes.
                    std::mem::forget(respond);
                    continue;
                }
                _ => {
                    let mut stream = respond.send_response(head(200).body(()).unwrap(), false).unwrap();
                    stream.send_trailers(trailers("5", "unknown service")).unwrap();
                    continue;
                }
            };
            let mut stream = respond.send_response(head(200).body(()).unwrap(), false).unwrap();
            stream.send_data(Bytes::from(vec![0, 0, 0, 0, 2, 8, status]), false).unwrap();
            stream.send_trailers(trailers("0", "")).unwrap();
        }
    }

    async fn ask(service: &str, timeout: Duration) -> Answer {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::select! {
            answer = check("127.0.0.1", port, service, timeout) => answer,
            () = async { serve(listener).await; std::future::pending().await } => unreachable!(),
        }
    }

    #[tokio::test]
    async fn statuses() {
        let long = Duration::from_secs(20);
        assert_eq!(ask("", long).await, Answer::Success);
        for (service, why) in [
            ("sick", "service unhealthy (responded with \"NOT_SERVING\")"),
            (
                "none",
                "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): no such method",
            ),
            (
                "web",
                "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): unexpected HTTP status code received from server: 404 Not Found",
            ),
            ("other", "error: health rpc probe failed: rpc error: code = NotFound desc = unknown service"),
        ] {
            assert_eq!(ask(service, long).await, Answer::Failure(why.into()), "{service}");
        }
        let slow = ask("slow", Duration::from_millis(300)).await;
        assert_eq!(slow, Answer::Failure("timeout: health rpc did not complete within 300ms".into()));
        let closed = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port();
        let Answer::Failure(why) = check("127.0.0.1", closed, "", long).await else { panic!("it is closed") };
        assert!(why.starts_with("error: failed to connect service at \"127.0.0.1:"), "{why}");
    }

    #[test]
    fn messages() {
        assert_eq!(frame("").as_ref(), [0, 0, 0, 0, 0]);
        assert_eq!(frame("ab").as_ref(), [0, 0, 0, 0, 4, 0x0a, 2, b'a', b'b']);
        assert_eq!(frame(&"x".repeat(300)).get(..8).unwrap(), [0, 0, 0, 1, 47, 0x0a, 0xac, 2]);
        assert_eq!(decode(&[0, 0, 0, 0, 0]), Some(0), "zero is not sent");
        assert_eq!(
            decode(&[0, 0, 0, 0, 5, 0x12, 1, 7, 8, 1]),
            Some(1),
            "fields of later versions are skipped"
        );
        assert_eq!(decode(&[1, 0, 0, 0, 2, 8, 1]), None, "compressed");
        assert_eq!(decode(&[0, 0, 0, 0, 3, 8, 1]), None, "cut short");
    }

    proptest! {
        #[test]
        fn any_bytes_decode_or_not(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let _ = decode(&bytes);
            let mut framed = vec![0];
            framed.extend(u32::try_from(bytes.len()).unwrap().to_be_bytes());
            framed.extend(&bytes);
            let _ = decode(&framed);
        }
    }
}
