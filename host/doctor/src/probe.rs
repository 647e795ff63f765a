//! Knocks at a port of the cluster. No credential is shown, so whoever answers need not be trusted.

use jiff::Timestamp;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Enough for a first packet to be lost.
const PATIENCE: Duration = Duration::from_millis(2500);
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
}

async fn connect(address: &str) -> Result<TcpStream, Knock> {
    match timeout(PATIENCE, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Err(Knock::Refused),
        _ => Err(Knock::Silent),
    }
}

pub(crate) async fn knock(address: &str) -> Knock {
    connect(address).await.err().unwrap_or(Knock::Open)
}

/// Knocks at a server of HTTPS, and tells by how many seconds its clock is ahead of ours at least.
pub(crate) async fn clock(address: &str) -> (Knock, Option<i64>) {
    let stream = match connect(address).await {
        Ok(stream) => stream,
        Err(knock) => return (knock, None),
    };
    let ask = async {
        let mut tls = (*orlop_pki::trust_anyone().ok()?).clone();
        tls.alpn_protocols.clear();
        let name = rustls::pki_types::ServerName::from(stream.peer_addr().ok()?.ip());
        let mut stream =
            tokio_rustls::TlsConnector::from(std::sync::Arc::new(tls)).connect(name, stream).await.ok()?;
        let (before, mut head) = (Timestamp::now(), Vec::new());
        stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: orlop\r\nConnection: close\r\n\r\n").await.ok()?;
        let _ = stream.take(HEAD).read_to_end(&mut head).await;
        ahead(&head, before, Timestamp::now())
    };
    (Knock::Open, timeout(PATIENCE, ask).await.ok().flatten())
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

    proptest::proptest! {
        #[test]
        fn any_answer_has_a_date_or_none(at in 0..ANSWER.len(), byte: u8, length in 0..=ANSWER.len()) {
            let mut head = ANSWER.to_vec();
            head[at] = byte;
            ahead(&head[..length], Timestamp::UNIX_EPOCH, Timestamp::now());
        }
    }
}
