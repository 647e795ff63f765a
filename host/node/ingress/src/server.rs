//! The listening ports and their connections.

use crate::forward::origin::Origin;
use crate::forward::timer::Timer;
use crate::metrics::RouteMetrics;
use crate::network_policy::NetworkPolicies;
use crate::request_line::Escaping;
use crate::table::Table;
use crate::workers::{Worker, Workers};
use crate::{forward, proxy_protocol};
use arc_swap::ArcSwap;
use futures::FutureExt;
use hyper::service::service_fn;
use nix::sys::resource::{Resource, getrlimit};
use orlop_serving::{Limits, Peer};
use parking_lot::Mutex;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use socket2::{SockFilter, SockRef};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// The timeout for the PROXY header and for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long requests in progress have to finish when their port closes.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const LIMITS: Limits = Limits {
    streams: 250,
    connections: 65_536,
    authentication_timeout: Some(Duration::from_secs(60)),
    drain: DRAIN_TIMEOUT,
    idle: Duration::from_secs(75),
};

/// The state that all ports share.
pub(crate) struct Served {
    pub(crate) table: ArcSwap<Table>,
    pub(crate) unrouted: Arc<RouteMetrics>,
    /// Empty if this node does not enforce them.
    pub(crate) policies: OnceLock<Arc<dyn NetworkPolicies>>,
    seats: Arc<Semaphore>,
    workers: Mutex<Workers>,
}

impl Default for Served {
    fn default() -> Self {
        // Each client needs a second file descriptor for its backend, and the rest of the node needs some too.
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, _)| soft);
        let seats = usize::try_from(files / 4).unwrap_or(usize::MAX).min(LIMITS.connections);
        Self {
            table: ArcSwap::default(),
            unrouted: Arc::default(),
            policies: OnceLock::new(),
            seats: Arc::new(Semaphore::new(seats)),
            workers: Mutex::default(),
        }
    }
}

/// What a connection occupies until it closes.
struct Seat {
    _permit: OwnedSemaphorePermit,
    _worker: Arc<Worker>,
}

/// A client connection.
pub(crate) struct Client {
    pub(crate) served: Arc<Served>,
    /// That of the connection itself, whatever the headers say.
    pub(crate) origin: Origin,
    pub(crate) timer: Timer,
    peer: Peer,
    _seat: Seat,
}

struct Listener {
    served: Arc<Served>,
    port: u16,
    tasks: TaskTracker,
    cancel: CancellationToken,
    /// The connections since the last [`OpenPort::drain`].
    connections: Mutex<Connections>,
}

/// Connections that are closed together.
struct Connections {
    close: CancellationToken,
    open: TaskTracker,
}

impl Connections {
    fn new(port_closed: &CancellationToken) -> Self {
        Self { close: port_closed.child_token(), open: TaskTracker::new() }
    }
}

/// A port that is served until this is dropped.
pub(crate) struct OpenPort {
    listener: Arc<Listener>,
    socket: Arc<TcpListener>,
    _close: DropGuard,
}

impl OpenPort {
    /// Closes the current connections after their requests, and keeps accepting. The result is empty once they are gone.
    pub(crate) fn drain(&self) -> TaskTracker {
        let next = Connections::new(&self.listener.cancel);
        let Connections { close, open } = std::mem::replace(&mut *self.listener.connections.lock(), next);
        close.cancel();
        open.close();
        open
    }

    /// Makes the kernel drop the SYN of each new connection, so that its client tries again a second later.
    pub(crate) fn pause(&self) -> std::io::Result<()> {
        use nix::libc::{BPF_ABS, BPF_B, BPF_JMP, BPF_JSET, BPF_LD, BPF_RET};
        const TCP_FLAGS: u32 = 13;
        const SYN: u32 = 0x02;

        let step = |code: u32, skipped_unless, value| SockFilter::new(code as u16, 0, skipped_unless, value);
        SockRef::from(&*self.socket).attach_filter(&[
            step(BPF_LD | BPF_B | BPF_ABS, 0, TCP_FLAGS),
            step(BPF_JMP | BPF_JSET, 1, SYN),
            step(BPF_RET, 0, 0),
            step(BPF_RET, 0, u32::MAX),
        ])
    }

    /// Undoes [`Self::pause`].
    pub(crate) fn resume(&self) -> std::io::Result<()> {
        SockRef::from(&*self.socket).detach_filter()
    }
}

impl std::fmt::Debug for Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "port {}", self.port)
    }
}

impl ResolvesServerCert for Listener {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let table = self.served.table.load();
        let port = table.ports.get(&self.port)?;
        let mut keys = port.keys(hello.server_name().unwrap_or_default());
        keys.find(|it| it.key.choose_scheme(hello.signature_schemes()).is_some())
    }
}

/// Serves a port until the result is dropped.
pub(crate) fn open(
    served: Arc<Served>,
    port: u16,
    tasks: &TaskTracker,
    cancel: &CancellationToken,
) -> std::io::Result<OpenPort> {
    Ok(listen(orlop_serving::bind_everywhere(port)?, served, port, tasks, cancel))
}

/// Serves the routes of `port` on a socket.
pub(crate) fn listen(
    socket: TcpListener,
    served: Arc<Served>,
    port: u16,
    tasks: &TaskTracker,
    cancel: &CancellationToken,
) -> OpenPort {
    let cancel = cancel.child_token();
    let connections = Mutex::new(Connections::new(&cancel));
    let listener =
        Arc::new(Listener { served, port, tasks: tasks.clone(), cancel: cancel.clone(), connections });
    #[expect(deprecated, reason = "uses the provider of the process, and unlike its replacement cannot fail")]
    let mut tls = rustls::ServerConfig::builder().with_no_client_auth().with_cert_resolver(listener.clone());
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];

    let socket = Arc::new(socket);
    let accepting = listener.clone().accept(socket.clone(), Arc::new(tls).into());
    tasks.spawn(cancel.clone().run_until_cancelled_owned(accepting));
    OpenPort { listener, socket, _close: cancel.drop_guard() }
}

impl Listener {
    async fn accept(self: Arc<Self>, socket: Arc<TcpListener>, tls: TlsAcceptor) {
        while let Ok(permit) = self.served.seats.clone().acquire_owned().await {
            let dispatched = socket.accept().await.and_then(|(stream, from)| {
                let worker = self.served.workers.lock().choose()?;
                let seat = Seat { _permit: permit, _worker: worker.clone() };
                let connections = self.connections.lock();
                // Use a child token, or all connections would contend for one lock whenever they wake.
                let close = connections.close.child_token();
                let served = self.clone().serve(
                    stream.into_std()?,
                    from.ip().to_canonical(),
                    seat,
                    tls.clone(),
                    close,
                );
                self.tasks.spawn_on(connections.open.track_future(served), &worker.runtime);
                Ok(())
            });
            // This usually means that the process is out of file descriptors.
            if let Err(error) = dispatched {
                tracing::warn!(%error, port = self.port, "the ingress failed to accept a connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }

    async fn serve(
        self: Arc<Self>,
        stream: std::net::TcpStream,
        mut from: IpAddr,
        seat: Seat,
        tls: TlsAcceptor,
        close: CancellationToken,
    ) -> Option<()> {
        if let Some(policies) = self.served.policies.get()
            && !policies.admits(from, stream.local_addr().ok()?)
        {
            return None;
        }

        let mut stream = TcpStream::from_std(stream).ok()?;
        orlop_serving::prepare(&stream);
        if self.served.table.load().settings.proxies.iter().any(|range| range.contains(&from)) {
            from = timeout(HANDSHAKE_TIMEOUT, proxy_protocol::read(&mut stream, from)).await.ok()??;
        }
        let (port, is_tls) = (self.port, self.served.table.load().ports.get(&self.port)?.is_tls);
        let client = Arc::new(Client {
            served: self.served.clone(),
            origin: Origin::direct(from.to_canonical(), is_tls, port),
            timer: Timer::default(),
            peer: Peer::default(),
            _seat: seat,
        });
        let asking = client.clone();
        let service = service_fn(move |request| {
            let client = asking.clone();
            client.peer.mark_authenticated();
            forward::answer(client, request).map(Ok::<_, Infallible>)
        });
        let tasks = self.tasks.clone();
        // One stream type, so that the HTTP server is compiled once.
        let stream = if is_tls {
            Either::Right(Box::new(
                timeout(HANDSHAKE_TIMEOUT, Box::pin(tls.accept(stream))).await.ok()?.ok()?,
            ))
        } else {
            Either::Left(stream)
        };
        orlop_serving::connection(Escaping::new(stream), &client.peer, service, LIMITS, tasks, close).await;
        Some(())
    }
}
