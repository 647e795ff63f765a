//! One HTTP/2 connection to one API server, which carries all requests and watches.
//!
//! The connection sends a ping when it is idle. Otherwise, watches would wait forever on a server that became
//! unreachable without closing the connection.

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

/// The TCP connect timeout. A host that is powered off does not refuse connections.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for the TLS and HTTP/2 handshakes, which are slow on a busy server.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The idle time after which a ping is sent, and the timeout for its reply.
const PING_AFTER: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(4);
/// The HTTP/2 flow-control windows per stream and per connection. Streams that are not being read must not block the
/// others.
const STREAM_WINDOW: u32 = 512 << 10;
const CONNECTION_WINDOW: u32 = 16 << 20;
/// How long a connection accepts new requests, in seconds. Reconnecting picks up new certificates and finds masters
/// that have recovered.
const LIFETIME: std::ops::Range<u64> = 1_200..2_400;

/// The reason a connection could not be established.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    #[error("{0}")]
    Connect(io::Error),
    #[error("no response within {} s", .0.as_secs())]
    Silent(Duration),
    #[error("{0}")]
    Tls(io::Error),
    #[error("the server does not support HTTP/2")]
    Protocol,
    #[error("{0}")]
    Http(hyper::Error),
}

impl DialError {
    /// Returns whether a retry would fail the same way, because the configuration must be corrected.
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

/// Spawns the tasks of connections. They end at the latest when the token is cancelled.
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

/// A connection. It closes when its last request or watch has ended and the last reference is dropped.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) address: ServerAddress,
    /// Ends the watches, so that they resume on another connection.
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
        let stream =
            match timeout(CONNECT_TIMEOUT, TcpStream::connect((address.host(), address.port()))).await {
                Ok(stream) => stream.map_err(DialError::Connect)?,
                Err(_) => return Err(DialError::Silent(CONNECT_TIMEOUT)),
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
        let (sender, connection) = match timeout(HANDSHAKE_TIMEOUT, handshakes).await {
            Ok(done) => done?,
            Err(_) => return Err(DialError::Silent(HANDSHAKE_TIMEOUT)),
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

    /// Records a successful response.
    pub(super) fn record_success(&self) {
        *self.health.lock() = Health { last_good: Instant::now(), bad_since: None };
    }

    /// Records that a request made at `begun` got no response or an unavailable status. Returns how long the server has
    /// been failing.
    pub(super) fn record_failure(&self, begun: Instant) -> Duration {
        let mut health = self.health.lock();
        let from = begun.max(health.last_good);
        health.bad_since.get_or_insert(from).elapsed()
    }
}

/// Returns whether the server certainly did not process a request that failed with this error.
pub(super) fn is_unsent(error: &hyper::Error) -> bool {
    let source = std::error::Error::source(error).and_then(|e| e.downcast_ref::<h2::Error>());
    error.is_canceled()
        || source.is_some_and(|error| {
            // GOAWAY names the last request that the server processed, and only later requests fail this way.
            error.is_remote() && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM))
        })
}
