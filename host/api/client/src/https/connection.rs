//! One HTTP/2 connection to one API server, which carries all requests and watches.
//!
//! It sends a ping where nothing has come for a while: a server behind a cut cable says nothing, and its watches would
//! otherwise wait for ever.

use super::ServerAddress;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Longest wait for TCP. A machine that is off does not even refuse.
const CONNECT: Duration = Duration::from_secs(2);
/// Longest wait for TLS and HTTP/2, which a busy server does slowly.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Silence after which the server is asked whether it is there, and how long it may take to say so.
const PING_AFTER: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(4);
/// What a server may send ahead of the reader: on one stream, and on all. Streams that nobody reads must not hold up the
/// others.
const STREAM_WINDOW: u32 = 512 << 10;
const CONNECTION_WINDOW: u32 = 16 << 20;
/// How long a connection takes new requests, in seconds. New ones show new certificates, and find masters that came back.
const LIFETIME: std::ops::Range<u64> = 1_200..2_400;

/// Why there is no connection to a server.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    #[error("{0}")]
    Connect(io::Error),
    #[error("no answer within {} s", .0.as_secs())]
    Silent(Duration),
    #[error("{0}")]
    Tls(io::Error),
    #[error("the server does not speak HTTP/2")]
    Protocol,
    #[error("{0}")]
    Http(hyper::Error),
}

impl DialError {
    /// Whether another try would end the same way: somebody has to correct something.
    pub(super) fn is_final(&self) -> bool {
        match self {
            Self::Tls(error) => {
                error.get_ref().and_then(|e| e.downcast_ref::<rustls::Error>()).is_some_and(|error| {
                    matches!(error, rustls::Error::InvalidCertificate(_) | rustls::Error::AlertReceived(_))
                })
            }
            Self::Protocol => true,
            Self::Connect(_) | Self::Silent(_) | Self::Http(_) => false,
        }
    }
}

/// Where the tasks of connections run. They end with the token at the latest.
#[derive(Clone, Debug)]
pub(super) struct Tasks {
    pub(super) tracker: TaskTracker,
    pub(super) cancel: CancellationToken,
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Tasks {
    fn execute(&self, task: F) {
        let cancel = self.cancel.clone();
        self.tracker.spawn(async move { cancel.run_until_cancelled(task).await });
    }
}

/// A connection. It closes when the last of its requests and watches has ended and nobody holds it.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) address: ServerAddress,
    /// Ends watches, so that they go on elsewhere.
    pub(super) left: CancellationToken,
    sender: SendRequest<Full<Bytes>>,
    until: Instant,
    health: Mutex<Health>,
}

#[derive(Debug)]
struct Health {
    last_good: Instant,
    bad_since: Option<Instant>,
}

impl Connection {
    pub(super) async fn dial(
        address: ServerAddress,
        name: ServerName<'static>,
        tls: Arc<ClientConfig>,
        tasks: &Tasks,
    ) -> Result<Self, DialError> {
        let stream = match timeout(CONNECT, TcpStream::connect((address.host(), address.port()))).await {
            Ok(stream) => stream.map_err(DialError::Connect)?,
            Err(_) => return Err(DialError::Silent(CONNECT)),
        };
        stream.set_nodelay(true).map_err(DialError::Connect)?;
        let handshakes = async {
            let stream = TlsConnector::from(tls).connect(name, stream).await.map_err(DialError::Tls)?;
            if stream.get_ref().1.alpn_protocol() != Some(b"h2") {
                return Err(DialError::Protocol);
            }
            let mut builder = http2::Builder::new(tasks.clone());
            builder
                .timer(TokioTimer::new())
                .keep_alive_interval(PING_AFTER)
                .keep_alive_timeout(PING_TIMEOUT)
                .keep_alive_while_idle(true)
                .initial_stream_window_size(STREAM_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW);
            builder.handshake(TokioIo::new(stream)).await.map_err(DialError::Http)
        };
        let (sender, connection) = match timeout(HANDSHAKE, handshakes).await {
            Ok(done) => done?,
            Err(_) => return Err(DialError::Silent(HANDSHAKE)),
        };
        let to = address.clone();
        hyper::rt::Executor::execute(tasks, async move {
            if let Err(error) = connection.await {
                tracing::debug!(server = %to, %error, "the connection to an API server ended");
            }
        });
        let lifetime = Duration::from_secs(rand::random_range(LIFETIME));
        Ok(Self {
            address,
            left: CancellationToken::new(),
            sender,
            until: Instant::now() + lifetime,
            health: Mutex::new(Health { last_good: Instant::now(), bad_since: None }),
        })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    pub(super) fn is_old(&self) -> bool {
        self.until <= Instant::now()
    }

    pub(super) async fn send(
        &self,
        request: http::Request<Full<Bytes>>,
    ) -> Result<http::Response<Incoming>, hyper::Error> {
        self.sender.clone().send_request(request).await
    }

    /// The server answered as it should.
    pub(super) fn well(&self) {
        *self.health.lock() = Health { last_good: Instant::now(), bad_since: None };
    }

    /// The server did not answer a request that was made at `begun`, or said that it cannot; for how long it has given no
    /// good answer.
    pub(super) fn unwell(&self, begun: Instant) -> Duration {
        let mut health = self.health.lock();
        let from = begun.max(health.last_good);
        health.bad_since.get_or_insert(from).elapsed()
    }
}

/// Whether a request that failed so has certainly not been acted on.
pub(super) fn is_unsent(error: &hyper::Error) -> bool {
    let source = std::error::Error::source(error).and_then(|e| e.downcast_ref::<h2::Error>());
    error.is_canceled()
        || source.is_some_and(|error| {
            // A server that goes away names the last request that it acted on; only later ones fail so.
            error.is_remote() && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM))
        })
}
