//! The UDP and TCP listeners.
//!
//! Cluster names are answered directly on the task that reads the socket. Each forwarded query gets its own task.

use crate::Config;
use crate::cluster::{Cluster, Step};
use crate::forward::Forwarder;
use crate::limits::Limits;
use crate::standby::Standby;
use crate::wire::{Query, UDP_SIZE, reply};
use hickory_proto::rr::{Name, Record};
use nix::sys::socket::{self, AddressFamily, Backlog, SockFlag, SockType, SockaddrIn, sockopt};
use orlop_apimachinery::ErrorChain;
use orlop_polling::Backoff;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddrV4};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The maximum query size. No legitimate query is longer.
const MAX_BYTES: usize = 4096;
/// The UDP response size that every client accepts.
const MIN_LIMIT: u16 = 512;
/// The maximum number of TCP connections, in total and for one pod.
const MAX_CONNECTIONS: (usize, usize) = (256, 32);
/// The idle timeout of a TCP connection.
const IDLE: Duration = Duration::from_secs(10);
/// The pause after a socket error, and between attempts to listen.
const PAUSE: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// How long a stopping server waits for forwarded queries and open connections.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// The result of handling a message.
enum Outcome {
    Ignore,
    Answer(Vec<u8>),
    Ask(Box<Question>),
}

/// A query that must be forwarded.
struct Question {
    query: Query,
    aliases: Vec<Record>,
    name: Name,
    /// The maximum response size.
    limit: usize,
}

/// The sockets of one address.
pub(crate) struct Sockets {
    pub(crate) udp: Arc<UdpSocket>,
    pub(crate) tcp: TcpListener,
}

impl Sockets {
    /// Binds an address, on which a standby may still listen.
    fn bind(at: SocketAddrV4) -> io::Result<Self> {
        let bind = |kind| -> io::Result<OwnedFd> {
            let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
            let fd = socket::socket(AddressFamily::Inet, kind, flags, None)?;
            socket::setsockopt(&fd, sockopt::ReusePort, &true)?;
            socket::setsockopt(&fd, sockopt::ReuseAddr, &(kind == SockType::Stream))?;
            socket::bind(fd.as_raw_fd(), &SockaddrIn::from(at))?;
            Ok(fd)
        };

        let udp = bind(SockType::Datagram)?;
        let tcp = bind(SockType::Stream)?;
        socket::listen(&tcp, Backlog::MAXCONN)?;
        Self::from_fds(udp, tcp)
    }

    /// Takes two non-blocking sockets.
    pub(crate) fn from_fds(udp: OwnedFd, tcp: OwnedFd) -> io::Result<Self> {
        Ok(Self { udp: Arc::new(UdpSocket::from_std(udp.into())?), tcp: TcpListener::from_std(tcp.into())? })
    }
}

/// The DNS server.
pub(crate) struct Server {
    pub(crate) cluster: Cluster,
    pub(crate) forwarder: Forwarder,
    connections: Arc<Limits>,
}

impl Server {
    pub(crate) fn new(cluster: Cluster, forwarder: Forwarder) -> Self {
        Self { cluster, forwarder, connections: Limits::new(MAX_CONNECTIONS.0, MAX_CONNECTIONS.1) }
    }

    fn begin(&self, message: &[u8], by_udp: bool) -> Outcome {
        let query = match Query::read(message) {
            Ok(query) => query,
            Err(problem) => return problem.answer().map_or(Outcome::Ignore, Outcome::Answer),
        };
        let limit = match &query.edns {
            _ if !by_udp => u16::MAX,
            Some(edns) => edns.max_payload().clamp(MIN_LIMIT, UDP_SIZE),
            None => MIN_LIMIT,
        };
        match self.cluster.answer(&query) {
            Step::Done(whole) => reply(&query, &whole, limit.into()).map_or(Outcome::Ignore, Outcome::Answer),
            Step::Ask { aliases, name } => {
                Outcome::Ask(Box::new(Question { query, aliases, name, limit: limit.into() }))
            }
        }
    }

    /// Answers from the cluster's records. Returns `None` if the message needs no response or must be forwarded.
    pub(crate) fn answer_locally(&self, message: &[u8]) -> Option<Vec<u8>> {
        match self.begin(message, true) {
            Outcome::Answer(bytes) => Some(bytes),
            Outcome::Ignore | Outcome::Ask(_) => None,
        }
    }

    async fn finish(&self, question: Box<Question>, client: IpAddr) -> io::Result<Vec<u8>> {
        let Question { query, aliases, name, limit } = *question;
        reply(&query, &self.forwarder.answer(&query, aliases, &name, client).await, limit)
            .map_err(io::Error::other)
    }

    async fn serve_udp(
        self: &Arc<Self>,
        socket: &Arc<UdpSocket>,
        tasks: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Infallible {
        let mut buffer = vec![0; MAX_BYTES];
        loop {
            let (length, client) = match socket.recv_from(&mut buffer).await {
                Ok(received) => received,
                Err(error) => {
                    tracing::debug!(%error, "failed to receive a DNS query");
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            match self.begin(buffer.get(..length).unwrap_or_default(), true) {
                Outcome::Ignore => {}
                // A client that gets no response retries.
                Outcome::Answer(bytes) => drop(socket.send_to(&bytes, client).await),
                Outcome::Ask(question) => {
                    let (server, socket, cancel) = (self.clone(), socket.clone(), cancel.clone());
                    tasks.spawn(async move {
                        let answer = server.finish(question, client.ip());
                        if let Some(Ok(bytes)) = cancel.run_until_cancelled(answer).await {
                            let _ = socket.send_to(&bytes, client).await;
                        }
                    });
                }
            }
        }
    }

    async fn serve_tcp(
        self: &Arc<Self>,
        listener: &TcpListener,
        tasks: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Infallible {
        loop {
            let (stream, client) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::debug!(%error, "failed to accept a DNS connection");
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            // Without a permit, the connection is closed.
            let Some(permit) = self.connections.try_acquire(client.ip()) else { continue };
            let (server, cancel) = (self.clone(), cancel.clone());
            tasks.spawn(async move {
                let _place = permit;
                let _ = cancel.run_until_cancelled(server.serve_connection(stream, client.ip())).await;
            });
        }
    }

    /// Answers the queries of a TCP connection in order.
    async fn serve_connection(&self, mut stream: TcpStream, client: IpAddr) -> io::Result<()> {
        let mut message = Vec::new();
        loop {
            let length = usize::from(timeout(IDLE, stream.read_u16()).await??);
            if length > MAX_BYTES {
                return Ok(());
            }
            message.resize(length, 0);
            timeout(IDLE, stream.read_exact(&mut message)).await??;
            let answer = match self.begin(&message, false) {
                Outcome::Ignore => return Ok(()),
                Outcome::Answer(bytes) => bytes,
                Outcome::Ask(question) => self.finish(question, client).await?,
            };
            let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
            timeout(IDLE, stream.write_all(&[&length.to_be_bytes(), &answer[..]].concat())).await??;
        }
    }

    /// Answers the queries that arrive on `sockets`.
    pub(crate) async fn serve(
        self: &Arc<Self>,
        sockets: &Sockets,
        tasks: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Infallible {
        tokio::select! {
            never = self.serve_udp(&sockets.udp, tasks, cancel) => never,
            never = self.serve_tcp(&sockets.tcp, tasks, cancel) => never,
        }
    }

    /// Binds both sockets, retrying until it succeeds.
    async fn listen(at: SocketAddrV4) -> Sockets {
        let mut backoff = Backoff::new(PAUSE, MAX_BACKOFF);
        loop {
            let error = match Sockets::bind(at) {
                Ok(sockets) => return sockets,
                Err(error) => error,
            };
            let pause = backoff.next_delay();
            // The address is on the bridge, which a newly joined node does not have yet.
            if error.kind() != io::ErrorKind::AddrNotAvailable && pause < MAX_BACKOFF {
                tracing::warn!(address = %at, error = %ErrorChain(&error), "cannot listen for DNS queries yet; retrying");
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Serves until `cancel`, whenever the address belongs to the built-in DNS. Then `standby` takes over.
    pub(crate) async fn run(
        self: Arc<Self>,
        config: &Config,
        standby: Option<&Standby>,
        cancel: CancellationToken,
    ) {
        let tasks = TaskTracker::new();
        // Queries that were received before `cancel` are still answered.
        let abort = CancellationToken::new();
        let mut is_ours = self.cluster.is_ours();
        let serving = async {
            while is_ours.wait_for(|is_ours| *is_ours).await.is_ok() {
                let serve = async {
                    let sockets = Self::listen(config.listen).await;
                    tracing::info!(address = %config.listen, "serving cluster DNS");
                    tokio::select! {
                        never = self.serve(&sockets, &tasks, &abort) => never,
                        never = keep_armed(standby, config, &sockets) => never,
                    }
                };
                tokio::select! {
                    never = serve => match never {},
                    _ = is_ours.wait_for(|is_ours| !is_ours) => {
                        tracing::info!("another DNS server has taken over the cluster DNS address");
                    }
                }
                if let Some(standby) = standby {
                    standby.dismiss();
                }
            }
        };
        let _ = cancel.run_until_cancelled(serving).await;

        tasks.close();
        let _ = timeout(STOP_TIMEOUT, tasks.wait()).await;
        abort.cancel();
        tasks.wait().await;
    }
}

/// Keeps a standby waiting. It takes over when this future is dropped, or the process ends.
async fn keep_armed(standby: Option<&Standby>, config: &Config, sockets: &Sockets) -> Infallible {
    let Some(standby) = standby else { return std::future::pending().await };
    let mut has_warned = false;
    loop {
        match standby.arm(config, sockets) {
            Ok(mut child) => {
                // Waiting would close the pipe.
                let _pipe = child.stdin.take();
                let _ = child.wait().await;
            }
            Err(error) if !has_warned => {
                has_warned = true;
                tracing::warn!(%error, "cannot start the DNS standby, so pods have no DNS while this node is stopped; retrying");
            }
            Err(_) => {}
        }
        tokio::time::sleep(MAX_BACKOFF).await;
    }
}

#[cfg(test)]
mod tests;
