//! The transport between members: mutual TLS over TCP, with one connection per purpose.
//!
//! The connecting side sends a hello first. Members of another cluster, members with another protocol version and
//! removed members are refused. The caller supplies the TLS configuration, which decides who may connect at all.

mod connection;
mod listener;
mod peer_state;
mod snapshots;
mod tls;

pub(crate) use connection::{CallError, Connection, call_once};
pub(crate) use listener::listen;
pub(crate) use peer_state::PeerState;
pub(crate) use snapshots::{TransferError, send_snapshot};
pub use tls::PeerTransport;

use crate::identity::Identity;
use crate::published::Published;
use crate::types::{LogId, MemberId};
use crate::wire::{Hello, MAX_HELLO, Purpose, Refusal, Welcome};
use async_trait::async_trait;
use bytes::BytesMut;
use futures::StreamExt;
use futures::future::BoxFuture;
use orlop_store::codec::DecodeError;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};

/// Timeout for connecting and exchanging the handshake.
const CONNECT: Duration = Duration::from_secs(3);
/// An ID that no member has.
const NO_MEMBER: MemberId = 0;

/// A connection.
pub(crate) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

pub(crate) type Stream = Box<dyn Io>;

/// Provides connections that only members can use.
#[async_trait]
pub(crate) trait Transport: Send + Sync {
    async fn connect(&self, address: &str) -> io::Result<Stream>;
    /// Returns the remote address, and a future that yields the connection once the peer is authenticated.
    async fn accept(&self) -> io::Result<(SocketAddr, BoxFuture<'static, io::Result<Stream>>)>;
    /// Checks whether anything listens at `address`. Fails with `ConnectionRefused` if the host reports that nothing
    /// does.
    async fn probe_port(&self, address: &str) -> io::Result<()>;
}

/// A connection to another member failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("this member has no peer port and cannot connect to other members")]
    NoTransport,
    #[error("the connection failed")]
    Io(#[from] std::io::Error),
    #[error("the member did not respond in time")]
    Timeout,
    #[error("the remote side does not speak the peer protocol")]
    Garbage(#[from] DecodeError),
    #[error(transparent)]
    Refused(Refusal),
}

/// Connects to other members.
pub(crate) struct Dialer {
    pub(crate) me: Identity,
    /// This member's own peer address.
    address: String,
    pub(crate) transport: Option<Arc<dyn Transport>>,
    published: Arc<Published>,
    /// Set when another member reports that this one is not in the membership as of some entry. That is also true
    /// before this member is added.
    pub(crate) removed: watch::Sender<Option<LogId>>,
}

impl Dialer {
    pub(crate) fn new(
        me: Identity,
        address: String,
        transport: Option<Arc<dyn Transport>>,
        published: Arc<Published>,
    ) -> Self {
        Self { me, address, transport, published, removed: watch::Sender::new(None) }
    }

    /// Opens a connection to a member, and records whether it was reached.
    async fn dial(&self, place: &PeerState, purpose: Purpose) -> Result<Stream, DialError> {
        let address = place.address();
        let dialed = self.dial_at(&address, place.member, purpose).await;

        match &dialed {
            Ok(_) => place.reached(),
            Err(error) => place.missed(&address, error),
        }
        dialed
    }

    /// Opens a connection to whichever other member is at `address`.
    pub(crate) async fn dial_any(&self, address: &str) -> Result<Stream, DialError> {
        // A member that refuses a hello for another one reports its own ID.
        match self.dial_at(address, NO_MEMBER, Purpose::Control).await {
            Err(DialError::Refused(Refusal::Member { member })) if member != self.me.member => {
                self.dial_at(address, member, Purpose::Control).await
            }
            other => other,
        }
    }

    async fn dial_at(&self, address: &str, to: MemberId, purpose: Purpose) -> Result<Stream, DialError> {
        tokio::time::timeout(CONNECT, self.connect(address, to, purpose))
            .await
            .unwrap_or(Err(DialError::Timeout))
    }

    async fn connect(&self, address: &str, to: MemberId, purpose: Purpose) -> Result<Stream, DialError> {
        let mut stream = self.transport.as_ref().ok_or(DialError::NoTransport)?.connect(address).await?;
        let known = *self.published.membership().log_id();
        let hello = Hello {
            cluster: self.me.cluster,
            purpose,
            from: self.me.member,
            to,
            address: self.address.clone(),
            known,
        };
        write_first(&mut stream, &hello.encode()).await?;
        match Welcome::decode(&read_first(&mut stream).await?)?.0 {
            Ok(()) => Ok(stream),
            Err(refusal) => {
                if let Refusal::Removed { by } = &refusal {
                    self.removed.send_replace(Some(*by));
                }
                Err(DialError::Refused(refusal))
            }
        }
    }
}

/// Reads frames of at most `max` bytes.
fn frames<R: AsyncRead>(read: R, max: usize) -> FramedRead<R, LengthDelimitedCodec> {
    let codec = LengthDelimitedCodec::builder().length_field_length(4).max_frame_length(max).new_codec();
    FramedRead::new(read, codec)
}

async fn write_first(stream: &mut (impl AsyncWriteExt + Unpin), record: &[u8]) -> std::io::Result<()> {
    let mut frame = (record.len() as u32).to_be_bytes().to_vec();
    frame.extend_from_slice(record);
    stream.write_all(&frame).await?;
    stream.flush().await
}

/// Reads the first frame. The peer sends nothing more until it gets a reply, so dropping the buffer loses no data.
async fn read_first(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<BytesMut> {
    frames(stream, MAX_HELLO).next().await.unwrap_or_else(|| Err(std::io::ErrorKind::UnexpectedEof.into()))
}
