//! Knocks at a port of the cluster. No credential is shown, so whoever answers need not be trusted.

use jiff::Timestamp;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

/// Enough for a first packet to be lost.
const TIMEOUT: Duration = Duration::from_millis(2500);
/// Long enough for a process on an overloaded host.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of an answer that are read.
const HEAD: u64 = 4096;

/// What came of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Knock {
    Open,
    /// The machine is there, and nobody listens; or a firewall says so.
    Refused,
    /// The machine is off, or a firewall drops the packets.
    Silent,
    /// The kernel accepts the connection, and the process does not answer the TLS handshake.
    Unresponsive,
}

async fn connect(address: &str) -> Result<TcpStream, Knock> {
    match timeout(TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Err(Knock::Refused),
        _ => Err(Knock::Silent),
    }
}

pub(crate) async fn knock(address: &str) -> Knock {
    connect(address).await.err().unwrap_or(Knock::Open)
}

/// Starts a TLS handshake. Any response proves that the process runs, even a rejection; then there is no stream.
async fn handshake(address: &str) -> Result<Option<TlsStream<TcpStream>>, Knock> {
    let stream = connect(address).await?;
    let handshake = async {
        let mut tls = (*orlop_pki::trust_anyone().ok()?).clone();
        tls.alpn_protocols.clear();
        let name = rustls::pki_types::ServerName::from(stream.peer_addr().ok()?.ip());
        tokio_rustls::TlsConnector::from(std::sync::Arc::new(tls)).connect(name, stream).await.ok()
    };
    timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(|_| Knock::Unresponsive)
}

/// Probes a TLS server.
pub(crate) async fn knock_tls(address: &str) -> Knock {
    handshake(address).await.err().unwrap_or(Knock::Open)
}

/// Whether an API server answers that it is not ready.
pub(crate) async fn is_unready(address: &str) -> bool {
    let Ok(Some(stream)) = handshake(address).await else { return false };
    get(stream, "/readyz/objects-readable").await.is_some_and(|head| head.starts_with(b"HTTP/1.1 500"))
}

/// The beginning of the response.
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

/// Knocks at a server of HTTPS, and tells by how many seconds its clock is ahead of ours at least.
pub(crate) async fn clock(address: &str) -> (Knock, Option<i64>) {
    let stream = match handshake(address).await {
        Ok(Some(stream)) => stream,
        other => return (other.err().unwrap_or(Knock::Open), None),
    };
    let before = Timestamp::now();
    (Knock::Open, get(stream, "/healthz").await.and_then(|head| ahead(&head, before, Timestamp::now())))
}

/// The answer was made between the two times, however long it took.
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
    fn a_slow_answer_is_no_wrong_clock() {
        let between = |from, to| {
            ahead(ANSWER, Timestamp::from_second(from).unwrap(), Timestamp::from_second(to).unwrap())
        };
        assert_eq!([between(90, 130), between(10, 20), between(400, 401)], [Some(0), Some(80), Some(-300)]);
    }

    #[tokio::test]
    async fn a_process_that_never_accepts_is_unresponsive() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert_eq!((knock(&address).await, knock_tls(&address).await), (Knock::Open, Knock::Unresponsive));
    }

    proptest::proptest! {
        #[test]
        fn any_answer_has_a_date_or_none(at in 0..ANSWER.len(), byte: u8, length in 0..=ANSWER.len()) {
            let mut head = ANSWER.to_vec();
            head[at] = byte;
            ahead(&head[..length], Timestamp::UNIX_EPOCH, Timestamp::now());
        }
    }
}
