//! HTTPS servers: connections, their limits, and how they end.
//!
//! The API server and the node agent both stand on this. Whoever answers the requests of a connection is a service,
//! an `axum::Router` for the most part, made when the connection is there, so that it knows its [`Peer`]. What a
//! request may do is the service's business.
//!
//! Invariant: every task is on the caller's tracker, and ends within [`Limits::drain`] of the cancellation unless a
//! service does not.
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

/// Longest TLS handshake.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// Pause after a connection that could not be accepted: out of file descriptors, mostly.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How many connections may wait to be accepted.
const BACKLOG: u32 = 4096;
/// For how long a new connection is expected to bring a request, which a server that ends still answers.
const NEW: Duration = Duration::from_secs(2);
/// Bytes of the request line and headers of HTTP/1 that [`serve`] reads.
const MAX_HEADER_BYTES: usize = 128 << 10;
/// Size of the header list of HTTP/2 that [`connection`] accepts. Browsers send tens of kilobytes of cookies.
pub const MAX_HEADER_LIST_BYTES: u32 = 64 << 10;
/// Header fields of one HTTP/1 message that [`connection`] accepts.
pub const MAX_HEADER_FIELDS: usize = 512;

/// What clients may take of a server.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Open connections, and at most half of the process's file descriptors. When they are used up, a new connection
    /// displaces one of the source that has the most, unauthenticated ones first.
    pub connections: usize,
    /// How long a connection stays open without [`Peer::welcome`], plus `drain` for a request in progress. `None` for no limit.
    pub patience: Option<Duration>,
    /// How long requests may take to finish once the server is cancelled.
    pub drain: Duration,
    /// How long a connection of HTTP/1 may rest between two requests, or take for the headers of one.
    pub idle: Duration,
    /// Requests at a time on one connection of HTTP/2.
    pub streams: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 65_536,
            patience: None,
            drain: Duration::from_secs(5),
            idle: Duration::from_hours(1),
            streams: 250,
        }
    }
}

/// The other end of a connection.
#[derive(Debug, Default)]
pub struct Peer {
    /// Its address.
    pub address: Option<IpAddr>,
    /// The certificates that it has shown. The handshake has seen that it has the key of the first one; who it is, is for
    /// the service to say.
    pub certificates: Vec<CertificateDer<'static>>,
    welcome: AtomicBool,
    guard: Arc<Guard>,
    connection: Option<Handle>,
}

impl Peer {
    /// A peer at `address` that has shown `certificates`.
    #[must_use]
    pub fn new(address: Option<IpAddr>, certificates: Vec<CertificateDer<'static>>) -> Self {
        Self { address, certificates, ..Self::default() }
    }

    /// Lets no byte pass either way once `is_allowed` says no, also of streams that are under way. It is asked for each
    /// read and write. Only the first call counts.
    pub fn stays_while(&self, is_allowed: impl Fn() -> bool + Send + Sync + 'static) {
        self.guard.set(is_allowed);
    }

    /// A client on this connection is authenticated: the connection may stay open.
    pub fn welcome(&self) {
        if !self.welcome.swap(true, Ordering::Relaxed)
            && let Some(connection) = &self.connection
        {
            connection.authenticated();
        }
    }
}

/// Listens at an address; `[::]` takes IPv4, too.
///
/// # Errors
/// With the address in its words.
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

/// Listens at a port of all addresses, of both families where the kernel has them.
///
/// # Errors
/// As [`bind`].
pub fn bind_everywhere(port: u16) -> std::io::Result<TcpListener> {
    bind((Ipv6Addr::UNSPECIFIED, port).into()).or_else(|_| bind((Ipv4Addr::UNSPECIFIED, port).into()))
}

/// Serves HTTPS on `listener` until `cancel`. `service` makes what answers the requests of one connection. A certificate
/// that the resolver in `tls` exchanges counts from the next connection on.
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
    // Those that wait at the end are served, too: their clients think that they are connected.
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
                tracing::warn!(%error, "a connection could not be accepted");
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
                    tokio::time::sleep(NEW).await;
                    until.cancelled().await;
                };
                // Boxed, so that the task does not keep its room for as long as the connection lasts.
                let greeted = Box::pin(async {
                    tokio::select! {
                        biased;
                        greeted = handshake(stream, &acceptor, &slot.handle) => greeted,
                        () = given_up => None,
                    }
                });
                let Some((stream, peer)) = greeted.await else { return };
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
    match tokio::time::timeout(HANDSHAKE, acceptor.accept(stream)).await {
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

/// Sends without delay, and notices a peer that has vanished without a word: an idle stream would otherwise be held for ever.
pub fn prepare(stream: &TcpStream) {
    let alive = TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(10));
    let set = stream.set_nodelay(true).and_then(|()| SockRef::from(stream).set_tcp_keepalive(&alive));
    if let Err(error) = set {
        tracing::debug!(%error, "a connection could not be tuned");
    }
}

/// Spawns what HTTP/2 needs beside the connection, tracked.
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

/// Serves one connection, HTTP/1.1 or HTTP/2, that is open already. [`serve`] does this for each that it accepts.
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
    let (asked, new_until) = (Arc::new(Notify::new()), tokio::time::Instant::now() + NEW);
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
        // A request that has come is read before the connection counts as idle.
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
        () = overstays(peer, limits.patience) => {
            connection.as_mut().graceful_shutdown();
            let finished = async {
                tokio::time::sleep(limits.drain).await;
                // The request in progress may be the first with valid credentials.
                if peer.welcome.load(Ordering::Relaxed) {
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
        tracing::debug!(%error, "a connection ended");
    }
}

/// Returns when a connection has been there for `patience` and nobody on it was let in.
async fn overstays(peer: &Peer, patience: Option<Duration>) {
    if let Some(patience) = patience {
        tokio::time::sleep(patience).await;
        if !peer.welcome.load(Ordering::Relaxed) {
            return;
        }
    }
    std::future::pending::<()>().await;
}

#[cfg(test)]
mod tests;
