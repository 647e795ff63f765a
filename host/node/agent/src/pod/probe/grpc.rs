//! The gRPC probe: one `grpc.health.v1.Health/Check` call over plaintext HTTP/2.
//!
//! The messages are those of `pkg/probe/grpc`.

use super::{ProbeResult, authority, connect};
use orlop_apimachinery::duration::GoDuration;
use orlop_grpc::{Code, OneShotCall, describe};
use std::time::Duration;

const METHOD: &str = "/grpc.health.v1.Health/Check";
/// A response holds only a status, so anything larger is invalid.
const MAX_RESPONSE_BYTES: usize = 10 * 1024;

orlop_grpc::messages! {
    HealthCheckRequest { service: String = 1 }
    HealthCheckResponse { status: i32 = 1 }
}

/// Checks the health of `service`, or of the whole server if `service` is empty.
pub(super) async fn check(host: &str, port: u16, service: &str, timeout: Duration) -> ProbeResult {
    let (to, limit) = (authority(host, port), GoDuration::from(timeout));
    let started = tokio::time::Instant::now();
    let stream = match connect(host, port, timeout).await {
        Ok(stream) => stream,
        Err(error) if started.elapsed() >= timeout => {
            return ProbeResult::Failure(format!(
                "timeout: failed to connect service {to:?} within {limit}: {error}"
            ));
        }
        Err(error) => {
            return ProbeResult::Failure(format!("error: failed to connect service at {to:?}: {error}"));
        }
    };
    let call = OneShotCall {
        authority: &to,
        method: METHOD,
        user_agent: super::http::PROBE,
        max_response_bytes: MAX_RESPONSE_BYTES,
        timeout: timeout.saturating_sub(started.elapsed()),
    };
    match call.send(stream, &HealthCheckRequest { service: service.to_owned() }).await {
        Ok(HealthCheckResponse { status: 1 }) => ProbeResult::Success,
        Ok(HealthCheckResponse { status }) => {
            let status = match status {
                0 => "UNKNOWN".to_owned(),
                2 => "NOT_SERVING".to_owned(),
                3 => "SERVICE_UNKNOWN".to_owned(),
                other => other.to_string(),
            };
            ProbeResult::Failure(format!("service unhealthy (responded with {status:?})"))
        }
        Err(status) => ProbeResult::Failure(match status.code() {
            Code::Unimplemented => format!(
                "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {}",
                status.message()
            ),
            Code::DeadlineExceeded => format!("timeout: health rpc did not complete within {limit}"),
            // Go spells this code with one `l`.
            Code::Cancelled => format!(
                "error: health rpc probe failed: rpc error: code = Canceled desc = {}",
                status.message()
            ),
            _ => format!("error: health rpc probe failed: {}", describe(&status)),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use http::HeaderMap;
    use proptest::prelude::*;
    use prost::Message;

    /// Serves one connection. The requested service name selects the response.
    async fn serve(listener: tokio::net::TcpListener) {
        let (socket, _) = listener.accept().await.unwrap();
        let mut connection = h2::server::handshake(socket).await.unwrap();
        while let Some(request) = connection.accept().await {
            let Ok((request, mut respond)) = request else { return };
            assert_eq!(request.uri().path(), METHOD);
            assert_eq!(request.headers()["content-type"], "application/grpc");
            assert_eq!(request.headers()["user-agent"], "kube-probe/1.36");
            let mut body = request.into_body();
            let frame = body.data().await.unwrap().unwrap();
            let service = String::from_utf8(frame.get(7..).unwrap_or_default().to_vec()).unwrap();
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
                "compressed" | "truncated" | "huge" => {
                    let frame = match service.as_str() {
                        "compressed" => vec![1, 0, 0, 0, 2, 8, 1],
                        "truncated" => vec![0, 0, 0, 0, 3, 8, 1],
                        _ => vec![0, 0, 1, 0, 0, 8, 1],
                    };
                    let mut stream = respond.send_response(head(200).body(()).unwrap(), false).unwrap();
                    stream.send_data(Bytes::from(frame), false).unwrap();
                    stream.send_trailers(trailers("0", "")).unwrap();
                    continue;
                }
                "slow" => {
                    // The connection stays open, but the response never comes.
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

    async fn probe(service: &str, timeout: Duration) -> ProbeResult {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::select! {
            probe_result = check("127.0.0.1", port, service, timeout) => probe_result,
            () = async { serve(listener).await; std::future::pending().await } => unreachable!(),
        }
    }

    #[tokio::test]
    async fn statuses() {
        let long = Duration::from_secs(20);
        assert_eq!(probe("", long).await, ProbeResult::Success);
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
            assert_eq!(probe(service, long).await, ProbeResult::Failure(why.into()), "{service}");
        }
        let slow = probe("slow", Duration::from_millis(300)).await;
        assert_eq!(slow, ProbeResult::Failure("timeout: health rpc did not complete within 300ms".into()));
        let closed = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port();
        let ProbeResult::Failure(why) = check("127.0.0.1", closed, "", long).await else {
            panic!("it is closed")
        };
        assert!(why.starts_with("error: failed to connect service at \"127.0.0.1:"), "{why}");
    }

    #[tokio::test]
    async fn invalid_frames_fail_the_probe() {
        for service in ["compressed", "truncated", "huge"] {
            let result = probe(service, Duration::from_secs(20)).await;
            assert!(
                matches!(&result, ProbeResult::Failure(text) if text.contains("rpc error")),
                "{result:?}"
            );
        }
    }

    #[test]
    fn messages() {
        let encode = |service: &str| HealthCheckRequest { service: service.to_owned() }.encode_to_vec();
        let decode = |bytes: &[u8]| HealthCheckResponse::decode(bytes).unwrap().status;
        assert!(encode("").is_empty());
        assert_eq!(encode("ab"), [0x0a, 2, b'a', b'b']);
        assert_eq!(encode(&"x".repeat(300))[..3], [0x0a, 0xac, 2]);
        assert_eq!(decode(&[]), 0, "zero is not sent");
        assert_eq!(decode(&[0x12, 1, 7, 8, 1]), 1, "fields of later versions are skipped");
    }

    proptest! {
        #[test]
        fn decoding_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let _ = HealthCheckResponse::decode(bytes.as_slice());
        }
    }
}
