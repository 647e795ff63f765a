//! HTTPS serving: accepting connections, limiting them, and graceful shutdown.
//!
//! The API server and the node agent both use this crate. A service, usually an `axum::Router`, handles the requests of
//! a connection. It is created for each connection so that it knows its [`Peer`]. Authorization is the service's
//! responsibility.
//!
//! Invariant: every task runs on the caller's tracker and ends within [`Limits::drain`] of the cancellation, unless the
//! service blocks it.
#![forbid(unsafe_code)]

mod connections;
mod guarded;

use connections::{Connections, Handle, Slot};
use guarded::{Guard, Guarded};
use http::{Request, Response};
use hyper::body::{Body, Incoming};
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use nix::sys::resource::{Resource, getrlimit};
use rustls::pki_types::CertificateDer;
use socket2::{SockRef, TcpKeepalive};
use std::error::Error;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The TLS handshake timeout.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after `accept` fails, which usually means that the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The listen backlog.
const BACKLOG: u32 = 4096;
/// How long a server that is shutting down waits for the first request of a new connection.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum size of an HTTP/1 request line and headers in [`serve`].
const MAX_HEADER_BYTES: usize = 128 << 10;
/// The maximum size of an HTTP/2 header list in [`connection`]. Browsers send tens of kilobytes of cookies.
pub const MAX_HEADER_LIST_BYTES: u32 = 64 << 10;
/// The maximum number of header fields of an HTTP/1 message in [`connection`].
pub const MAX_HEADER_FIELDS: usize = 512;

/// Limits on the resources that clients can use.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of open connections, capped at half of the process's file descriptors. At the limit, a new
    /// connection evicts one from the source that has the most, unauthenticated ones first.
    pub connections: usize,
    /// How long a connection may stay open without [`Peer::mark_authenticated`], plus `drain` for a request in progress. `None`
    /// means no limit.
    pub authentication_timeout: Option<Duration>,
    /// How long requests may take to finish once the server is cancelled.
    pub drain: Duration,
    /// How long an HTTP/1 connection may be idle between requests, or take to send the headers of one.
    pub idle: Duration,
    /// The maximum number of concurrent streams on an HTTP/2 connection.
    pub streams: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 65_536,
            authentication_timeout: None,
            drain: Duration::from_secs(5),
            idle: Duration::from_hours(1),
            streams: 250,
        }
    }
}

/// The client of a connection.
#[derive(Debug, Default)]
pub struct Peer {
    /// The client's IP address.
    pub address: Option<IpAddr>,
    /// The certificate chain that the client presented. The handshake only proves possession of the first certificate's
    /// key. The service must verify the chain.
    pub certificates: Vec<CertificateDer<'static>>,
    is_authenticated: AtomicBool,
    guard: Arc<Guard>,
    connection: Option<Handle>,
}

impl Peer {
    /// Creates a peer at `address` that presented `certificates`.
    #[must_use]
    pub fn new(address: Option<IpAddr>, certificates: Vec<CertificateDer<'static>>) -> Self {
        Self { address, certificates, ..Self::default() }
    }

    /// Fails all I/O on the connection, including running streams, once `is_allowed` returns `false`. It is called for
    /// each read and write. Only the first call of this method takes effect.
    pub fn allow_while(&self, is_allowed: impl Fn() -> bool + Send + Sync + 'static) {
        self.guard.set(is_allowed);
    }

    /// Marks the connection as authenticated, which allows it to stay open.
    pub fn mark_authenticated(&self) {
        if !self.is_authenticated.swap(true, Ordering::Relaxed)
            && let Some(connection) = &self.connection
        {
            connection.authenticated();
        }
    }
}

/// Listens on an address. `[::]` also accepts IPv4.
///
/// # Errors
/// If the address cannot be bound. The message includes the address.
pub fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    let bind = || {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if address.is_ipv6() {
            SockRef::from(&socket).set_only_v6(false)?;
        }
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    };
    bind().map_err(|error| std::io::Error::new(error.kind(), format!("cannot listen on {address}: {error}")))
}

/// Listens on a port on all addresses, for both IP families if the kernel supports them.
///
/// # Errors
/// As [`bind`].
pub fn bind_everywhere(port: u16) -> std::io::Result<TcpListener> {
    bind((Ipv6Addr::UNSPECIFIED, port).into()).or_else(|_| bind((Ipv4Addr::UNSPECIFIED, port).into()))
}

/// Serves HTTPS on `listener` until `cancel`. `service` creates the request handler for each connection. If the
/// resolver in `tls` changes its certificate, new connections use the new one.
pub async fn serve<S, B>(
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    limits: Limits,
    tasks: TaskTracker,
    cancel: CancellationToken,
    service: impl Fn(&Arc<Peer>) -> S + Clone + Send + 'static,
) where
    S: Service<Request<Incoming>, Response = Response<B>> + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Into<Box<dyn Error + Send + Sync>>,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let acceptor = TlsAcceptor::from(tls);
    let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, _)| soft);
    let connections =
        Connections::new(limits.connections.min(usize::try_from(files / 2).unwrap_or(usize::MAX)));
    // Connections in the backlog are served at shutdown too, because their clients consider them established.
    let mut last = BACKLOG;
    while last > 0 {
        let accepted = tokio::select! {
            biased;
            accepted = listener.accept() => accepted,
            () = cancel.cancelled() => return,
        };
        last -= u32::from(cancel.is_cancelled());
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(_) if cancel.is_cancelled() => return,
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(slot) = connections.admit(from.ip()) else {
            tracing::debug!(%from, "connection refused: the listener is at its limit");
            continue;
        };
        let (acceptor, service) = (acceptor.clone(), service.clone());
        let (on, until) = (tasks.clone(), cancel.clone());
        tasks.spawn(async move {
            let (ended, evicted) = (until.clone(), slot.evicted.clone());
            let served = async move {
                let given_up = async {
                    tokio::time::sleep(FIRST_REQUEST_TIMEOUT).await;
                    until.cancelled().await;
                };
                // Boxed, so that the task does not keep the handshake's memory for the lifetime of the connection.
                let accepted = Box::pin(async {
                    tokio::select! {
                        biased;
                        accepted = handshake(stream, &acceptor, &slot.handle) => accepted,
                        () = given_up => None,
                    }
                });
                let Some((stream, peer)) = accepted.await else { return };
                let service = service(&peer);
                serve_connection(stream, Some(slot), &peer, service, limits, on, until).await;
            };
            tokio::select! {
                () = served => {}
                () = evicted.cancelled() => tracing::debug!(%from, "connection closed to make room for another"),
                () = async { ended.cancelled().await; tokio::time::sleep(limits.drain).await } => {}
            }
        });
    }
}

async fn handshake(
    stream: TcpStream,
    acceptor: &TlsAcceptor,
    connection: &Handle,
) -> Option<(tokio_rustls::server::TlsStream<TcpStream>, Arc<Peer>)> {
    prepare(&stream);
    let address = stream.peer_addr().ok().map(|a| a.ip());
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => {
            let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
            let peer = Peer { connection: Some(connection.clone()), ..Peer::new(address, certificates) };
            Some((stream, Arc::new(peer)))
        }
        Ok(Err(error)) => {
            tracing::debug!(%error, "TLS handshake failed");
            None
        }
        Err(_) => None,
    }
}

/// Enables `TCP_NODELAY` and TCP keepalive. Without keepalive, an idle stream of a vanished peer would stay open
/// forever.
pub fn prepare(stream: &TcpStream) {
    let alive = TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(10));
    let set = stream.set_nodelay(true).and_then(|()| SockRef::from(stream).set_tcp_keepalive(&alive));
    if let Err(error) = set {
        tracing::debug!(%error, "failed to set socket options");
    }
}

/// An executor that spawns HTTP/2 stream tasks on a tracker.
#[derive(Clone)]
struct Tracked(TaskTracker);

impl<F> hyper::rt::Executor<F> for Tracked
where
    F: Future<Output: Send> + Send + 'static,
{
    fn execute(&self, future: F) {
        self.0.spawn(future);
    }
}

/// Serves one established HTTP/1.1 or HTTP/2 connection. [`serve`] calls this for each connection that it accepts.
pub async fn connection<I, S, B>(
    stream: I,
    peer: &Peer,
    service: S,
    limits: Limits,
    tasks: TaskTracker,
    cancel: CancellationToken,
) where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Service<Request<Incoming>, Response = Response<B>> + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Into<Box<dyn Error + Send + Sync>>,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    serve_connection(stream, None, peer, service, limits, tasks, cancel).await;
}

async fn serve_connection<I, S, B>(
    stream: I,
    slot: Option<Slot>,
    peer: &Peer,
    service: S,
    limits: Limits,
    tasks: TaskTracker,
    cancel: CancellationToken,
) where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Service<Request<Incoming>, Response = Response<B>> + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Into<Box<dyn Error + Send + Sync>>,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let mut builder = auto::Builder::new(Tracked(tasks));
    if slot.is_some() {
        builder.http1().max_buf_size(MAX_HEADER_BYTES);
    } else {
        builder.http1().max_headers(MAX_HEADER_FIELDS);
        builder.http2().max_header_list_size(MAX_HEADER_LIST_BYTES);
    }
    builder.http1().timer(TokioTimer::new()).header_read_timeout(limits.idle);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams)
        .keep_alive_interval(Duration::from_secs(30));
    let (asked, new_until) = (Arc::new(Notify::new()), tokio::time::Instant::now() + FIRST_REQUEST_TIMEOUT);
    let service = service_fn({
        let asked = asked.clone();
        move |request| {
            asked.notify_one();
            service.call(request)
        }
    });
    let connection = builder.serve_connection_with_upgrades(
        TokioIo::new(Guarded::new(stream, peer.guard.clone(), slot)),
        service,
    );
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::select! {
        // Read a request that has already arrived before treating the connection as idle.
        biased;
        ended = connection.as_mut() => ended,
        () = cancel.cancelled() => {
            let drained = async {
                tokio::select! {
                    biased;
                    ended = connection.as_mut() => return ended,
                    _ = tokio::time::timeout_at(new_until, asked.notified()) => {}
                }
                connection.as_mut().graceful_shutdown();
                connection.as_mut().await
            };
            match tokio::time::timeout(limits.drain, drained).await {
                Ok(ended) => ended,
                Err(_) => return,
            }
        }
        () = authentication_deadline(peer, limits.authentication_timeout) => {
            connection.as_mut().graceful_shutdown();
            let finished = async {
                tokio::time::sleep(limits.drain).await;
                // The request in progress may be the first with valid credentials.
                if peer.is_authenticated.load(Ordering::Relaxed) {
                    cancel.cancelled().await;
                }
            };
            tokio::select! {
                ended = connection.as_mut() => ended,
                () = finished => return,
            }
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "connection closed with an error");
    }
}

/// Returns when a connection has been open for `authentication_timeout` without an authenticated request.
async fn authentication_deadline(peer: &Peer, authentication_timeout: Option<Duration>) {
    if let Some(authentication_timeout) = authentication_timeout {
        tokio::time::sleep(authentication_timeout).await;
        if !peer.is_authenticated.load(Ordering::Relaxed) {
            return;
        }
    }
    std::future::pending::<()>().await;
}

#[cfg(test)]
mod tests;
