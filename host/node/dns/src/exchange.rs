//! One query to one name server: by UDP, and by TCP if the response is truncated or damaged.

use crate::wire::{self, is_answer};
use hickory_proto::op::{Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

/// The timeout of the retry over TCP. Firewalls often drop it, and the truncated response may then still be useful.
const TCP_TIMEOUT: Duration = Duration::from_secs(2);

/// How a query is sent. A server that does not respond to one is tried with the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Udp,
    /// Without EDNS and the AD flag, which old servers and some firewalls reject or drop.
    PlainUdp,
    Tcp,
}

/// The question of a query. Equal questions have equal responses.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Question {
    /// Lowercase.
    pub(crate) name: Name,
    pub(crate) kind: RecordType,
    /// The CD flag, which disables DNSSEC validation.
    pub(crate) unchecked: bool,
    /// The DO flag, which requests DNSSEC records. `None` if the client does not use EDNS.
    pub(crate) dnssec: Option<bool>,
}

impl Question {
    fn to_query(&self) -> Query {
        Query::query(self.name.clone(), self.kind)
    }

    fn bytes(&self, id: u16, is_plain: bool) -> io::Result<Vec<u8>> {
        let mut metadata = Metadata::new(id, MessageType::Query, OpCode::Query);
        metadata.recursion_desired = true;
        metadata.authentic_data = !is_plain;
        metadata.checking_disabled = self.unchecked;
        wire::question(metadata, self.to_query(), self.dnssec.filter(|_| !is_plain)).map_err(io::Error::other)
    }

    /// Parses a message from the server. Returns `None` unless it is a response to the query `id`.
    fn read(&self, message: &[u8], id: u16) -> Option<Message> {
        let header =
            wire::header(message).filter(|it| it.id == id && it.message_type == MessageType::Response)?;
        if let Some(response) = wire::response(message) {
            return (response.queries == [self.to_query()]).then_some(response);
        }

        // Error responses often omit the question. Any other unparsable response is retried over TCP.
        let mut response = Message::response(id, OpCode::Query);
        if is_answer(header.response_code) {
            response.metadata.truncation = true;
        } else {
            response.metadata.response_code = header.response_code;
        }
        Some(response)
    }

    /// Queries a server, without a timeout of its own. The response is truncated only if TCP failed.
    ///
    /// # Errors
    /// If the server is unreachable or sent nothing usable.
    pub(crate) async fn ask(&self, server: SocketAddr, mode: Mode) -> io::Result<Message> {
        let (by_tcp, is_plain) = (mode == Mode::Tcp, mode == Mode::PlainUdp);
        let response = self.ask_once(server, by_tcp, is_plain).await?;
        // RFC 6891, section 7.
        if !is_plain && matches!(response.response_code, ResponseCode::FormErr | ResponseCode::NotImp) {
            return self.ask_once(server, by_tcp, true).await;
        }
        Ok(response)
    }

    async fn ask_once(&self, server: SocketAddr, by_tcp: bool, is_plain: bool) -> io::Result<Message> {
        let mut response = if by_tcp {
            self.ask_tcp(server, is_plain).await?
        } else {
            self.ask_udp(server, is_plain).await?
        };
        if response.truncation
            && !by_tcp
            && let Ok(Ok(whole)) = timeout(TCP_TIMEOUT, self.ask_tcp(server, is_plain)).await
            && is_answer(whole.response_code)
        {
            response = whole;
        }
        // Without a record of the requested type, a truncated response would read as proof that there is none.
        let has_records = response
            .answers
            .iter()
            .any(|record| record.record_type() == self.kind || self.kind == RecordType::ANY);
        if response.truncation && response.response_code == ResponseCode::NoError && !has_records {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the response is truncated or damaged"));
        }
        Ok(response)
    }

    async fn ask_udp(&self, server: SocketAddr, is_plain: bool) -> io::Result<Message> {
        let any: IpAddr =
            if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        // Use a new source port for each query, so that an attacker must also guess the port to forge a response.
        let socket = UdpSocket::bind((any, 0)).await?;
        socket.connect(server).await?;
        let id = rand::random();
        socket.send(&self.bytes(id, is_plain)?).await?;
        // Some servers ignore the size limit of the query. Memory that is never written costs nothing.
        let mut buffer = Vec::with_capacity(u16::MAX.into());
        loop {
            buffer.clear();
            socket.recv_buf(&mut buffer).await?;
            if let Some(response) = self.read(&buffer, id) {
                return Ok(response);
            }
        }
    }

    async fn ask_tcp(&self, server: SocketAddr, is_plain: bool) -> io::Result<Message> {
        let mut stream = TcpStream::connect(server).await?;
        let id = rand::random();
        let question = self.bytes(id, is_plain)?;
        stream.write_all(&[&(question.len() as u16).to_be_bytes(), &question[..]].concat()).await?;
        loop {
            let mut message = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut message).await?;
            if let Some(response) = self.read(&message, id) {
                return Ok(response);
            }
        }
    }
}
