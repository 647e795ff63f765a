//! The transport between members: mutual TLS over TCP, a connection for each purpose.
//!
//! Whoever calls says hello first: members of another cluster or of another version of the protocol
//! are refused, and so is a member that was removed. The TLS settings come from the caller; they
//! decide who may speak at all.

mod line;
mod listener;
mod place;
mod snapshots;
mod tls;

pub(crate) use line::{CallError, Line};
pub(crate) use listener::listen;
pub(crate) use place::Place;
pub(crate) use snapshots::{TransferError, send_snapshot};
pub use tls::PeerTransport;

use crate::identity::Identity;
use crate::published::Published;
use crate::types::LogId;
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

/// How long a connection may take until both sides have said hello.
const CONNECT: Duration = Duration::from_secs(3);

/// A connection.
pub(crate) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

pub(crate) type Stream = Box<dyn Io>;

/// What connects members, and nobody else.
#[async_trait]
pub(crate) trait Wires: Send + Sync {
    async fn connect(&self, address: &str) -> io::Result<Stream>;
    /// Who calls, and the connection once the caller has shown that it is a member.
    async fn accept(&self) -> io::Result<(SocketAddr, BoxFuture<'static, io::Result<Stream>>)>;
    /// Whether anybody listens; `ConnectionRefused` where the machine says that nobody does.
    async fn knock(&self, address: &str) -> io::Result<()>;
}

/// Why another member could not be called.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("this member has no port for others, and calls none")]
    NoTransport,
    #[error("the connection failed")]
    Io(#[from] std::io::Error),
    #[error("it did not answer in time")]
    Timeout,
    #[error("it does not speak the protocol between members")]
    Garbage(#[from] DecodeError),
    #[error(transparent)]
    Refused(Refusal),
}

/// Calls other members.
pub(crate) struct Dialer {
    pub(crate) me: Identity,
    /// Where this member is called.
    address: String,
    pub(crate) wires: Option<Arc<dyn Wires>>,
    published: Arc<Published>,
    /// Set when somebody says that this member is in no membership up to an entry. That is true before it
    /// comes, too.
    pub(crate) removed: watch::Sender<Option<LogId>>,
}

impl Dialer {
    pub(crate) fn new(
        me: Identity,
        address: String,
        wires: Option<Arc<dyn Wires>>,
        published: Arc<Published>,
    ) -> Self {
        Self { me, address, wires, published, removed: watch::Sender::new(None) }
    }

    /// A connection on which both sides have said hello.
    async fn dial(&self, place: &Place, purpose: Purpose) -> Result<Stream, DialError> {
        match tokio::time::timeout(CONNECT, self.connect(place, purpose)).await {
            Ok(result) => result,
            Err(_) => Err(DialError::Timeout),
        }
    }

    async fn connect(&self, place: &Place, purpose: Purpose) -> Result<Stream, DialError> {
        let mut stream = self.wires.as_ref().ok_or(DialError::NoTransport)?.connect(&place.address()).await?;
        let known = *self.published.membership().log_id();
        let hello = Hello {
            cluster: self.me.cluster,
            purpose,
            from: self.me.member,
            to: place.member,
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

/// Frames of at most `max` bytes.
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

/// Reads the first frame. Nothing comes after it before it is answered, so nothing is lost with the
/// buffer.
async fn read_first(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<BytesMut> {
    frames(stream, MAX_HELLO).next().await.unwrap_or_else(|| Err(std::io::ErrorKind::UnexpectedEof.into()))
}
