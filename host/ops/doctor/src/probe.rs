//! Probes ports of the cluster. No credentials are sent, so the server does not need to be trusted.

use jiff::Timestamp;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

/// Long enough to survive the loss of the first packet.
const TIMEOUT: Duration = Duration::from_millis(2500);
/// Long enough for a process on an overloaded host.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of response bytes to read.
const HEAD: u64 = 4096;

/// The result of a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    Open,
    /// The host is up but nothing is listening, or a firewall rejects the connection.
    Refused,
    /// The host is down, or a firewall drops the packets.
    Silent,
    /// The kernel accepts the connection, and the process does not answer the TLS handshake.
    Unresponsive,
}

async fn connect(address: &str) -> Result<TcpStream, ProbeResult> {
    match timeout(TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Err(ProbeResult::Refused),
        _ => Err(ProbeResult::Silent),
    }
}

pub(crate) async fn probe(address: &str) -> ProbeResult {
    connect(address).await.err().unwrap_or(ProbeResult::Open)
}

/// Starts a TLS handshake. Any response proves that the process runs, even a rejection; then there is no stream.
async fn handshake(address: &str) -> Result<Option<TlsStream<TcpStream>>, ProbeResult> {
    let stream = connect(address).await?;
    let handshake = async {
        let mut tls = (*orlop_pki::trust_anyone().ok()?).clone();
        tls.alpn_protocols.clear();
        let name = rustls::pki_types::ServerName::from(stream.peer_addr().ok()?.ip());
        tokio_rustls::TlsConnector::from(std::sync::Arc::new(tls)).connect(name, stream).await.ok()
    };
    timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(|_| ProbeResult::Unresponsive)
}

/// Probes a TLS server.
pub(crate) async fn probe_tls(address: &str) -> ProbeResult {
    handshake(address).await.err().unwrap_or(ProbeResult::Open)
}

/// Returns whether an API server reports that it is not ready.
pub(crate) async fn is_unready(address: &str) -> bool {
    let Ok(Some(stream)) = handshake(address).await else { return false };
    get(stream, "/readyz/objects-readable").await.is_some_and(|head| head.starts_with(b"HTTP/1.1 500"))
}

/// Returns whether an HTTPS server that accepts connections fails to respond to a request that fills several packets.
pub(crate) async fn loses_large_packets(address: &str) -> bool {
    // This also exceeds a jumbo frame.
    let path = format!("/healthz?{}", "x".repeat(10_000));

    for _ in 0..2 {
        let responds = match handshake(address).await {
            Ok(Some(stream)) => get(stream, &path).await.is_some(),
            Err(ProbeResult::Unresponsive) => false,
            _ => true,
        };
        if responds {
            return false;
        }
    }

    // A server that is merely stalled would not reject a few bytes of plain text either.
    let Ok(mut stream) = connect(address).await else { return false };
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await.is_ok()
        && timeout(TIMEOUT, stream.read_u8()).await.is_ok()
}

/// Returns the start of the response.
async fn get(mut stream: TlsStream<TcpStream>, path: &str) -> Option<Vec<u8>> {
    let ask = async {
        let (request, mut head) =
            (format!("GET {path} HTTP/1.1\r\nHost: orlop\r\nConnection: close\r\n\r\n"), Vec::new());
        stream.write_all(request.as_bytes()).await.ok()?;
        let _ = stream.take(HEAD).read_to_end(&mut head).await;
        Some(head)
    };
    timeout(TIMEOUT, ask).await.ok().flatten()
}

/// Probes an HTTPS server, and returns a lower bound on how many seconds its clock is ahead of this host's.
pub(crate) async fn clock(address: &str) -> (ProbeResult, Option<i64>) {
    let stream = match handshake(address).await {
        Ok(Some(stream)) => stream,
        other => return (other.err().unwrap_or(ProbeResult::Open), None),
    };
    let before = Timestamp::now();
    (ProbeResult::Open, get(stream, "/healthz").await.and_then(|head| ahead(&head, before, Timestamp::now())))
}

/// The response was generated between `before` and `after`, however long it took.
fn ahead(head: &[u8], before: Timestamp, after: Timestamp) -> Option<i64> {
    let head = String::from_utf8_lossy(head);
    let (_, date) = head
        .lines()
        .filter_map(|line| line.split_once(':'))
        .find(|(name, _)| name.eq_ignore_ascii_case("date"))?;
    let theirs = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(date.trim()).ok()?.as_second();
    Some(theirs - theirs.max(before.as_second()).min(after.as_second()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANSWER: &[u8] = b"HTTP/1.1 401 Unauthorized\r\ndate: Thu, 01 Jan 1970 00:01:40 GMT\r\n\r\n";

    #[test]
    fn slow_response_is_not_clock_skew() {
        let between = |from, to| {
            ahead(ANSWER, Timestamp::from_second(from).unwrap(), Timestamp::from_second(to).unwrap())
        };
        assert_eq!([between(90, 130), between(10, 20), between(400, 401)], [Some(0), Some(80), Some(-300)]);
    }

    #[tokio::test]
    async fn a_process_that_never_accepts_is_unresponsive() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert_eq!(
            (probe(&address).await, probe_tls(&address).await),
            (ProbeResult::Open, ProbeResult::Unresponsive)
        );
    }

    proptest::proptest! {
        #[test]
        fn date_parser_never_panics(at in 0..ANSWER.len(), byte: u8, length in 0..=ANSWER.len()) {
            let mut head = ANSWER.to_vec();
            head[at] = byte;
            ahead(&head[..length], Timestamp::UNIX_EPOCH, Timestamp::now());
        }
    }
}
