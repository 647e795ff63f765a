//! The UDP and TCP listeners.
//!
//! Cluster names are answered directly on the task that reads the socket. Each forwarded query gets its own task.

use crate::cluster::{Cluster, Step};
use crate::forward::Forwarder;
use crate::limits::Limits;
use crate::wire::{Edns, Name, Query, Record, UDP_SIZE, reply};
use orlop_apimachinery::ErrorChain;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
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

/// The result of handling a message.
enum Outcome {
    Ignore,
    Answer(Vec<u8>),
    Ask(Question),
}

/// A query that must be forwarded.
struct Question {
    query: Query,
    aliases: Vec<Record>,
    name: Name,
    /// The maximum response size.
    limit: usize,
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
        let limit = match query.edns {
            _ if !by_udp => u16::MAX,
            Some(Edns { size, .. }) => size.clamp(MIN_LIMIT, UDP_SIZE),
            None => MIN_LIMIT,
        };
        match self.cluster.answer(&query) {
            Step::Done(whole) => Outcome::Answer(reply(&query, &whole, limit.into())),
            Step::Ask { aliases, name } => {
                Outcome::Ask(Question { query, aliases, name, limit: limit.into() })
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

    async fn finish(&self, question: Question, client: IpAddr) -> Vec<u8> {
        let Question { query, aliases, name, limit } = question;
        reply(&query, &self.forwarder.answer(&query, aliases, &name, client).await, limit)
    }

    async fn serve_udp(
        self: &Arc<Self>,
        socket: UdpSocket,
        tasks: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Infallible {
        let socket = Arc::new(socket);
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
                        if let Some(bytes) = cancel.run_until_cancelled(answer).await {
                            let _ = socket.send_to(&bytes, client).await;
                        }
                    });
                }
            }
        }
    }

    async fn serve_tcp(
        self: &Arc<Self>,
        listener: TcpListener,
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
                Outcome::Ask(question) => self.finish(question, client).await,
            };
            let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
            timeout(IDLE, stream.write_all(&[&length.to_be_bytes(), &answer[..]].concat())).await??;
        }
    }

    /// Binds both sockets, retrying until it succeeds.
    async fn listen(at: SocketAddr) -> (UdpSocket, TcpListener) {
        let mut pause = PAUSE;
        loop {
            let error = match (UdpSocket::bind(at).await, TcpListener::bind(at).await) {
                (Ok(socket), Ok(listener)) => return (socket, listener),
                (Err(error), _) | (_, Err(error)) => error,
            };
            // The address is on the bridge, which a newly joined node does not have yet.
            if error.kind() != io::ErrorKind::AddrNotAvailable && pause < MAX_BACKOFF {
                tracing::warn!(address = %at, error = %ErrorChain(&error), "cannot listen for DNS queries yet; retrying");
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(MAX_BACKOFF);
        }
    }

    /// Serves on an address until `cancel`, whenever the address belongs to the built-in DNS.
    pub(crate) async fn run(self: Arc<Self>, at: SocketAddr, cancel: CancellationToken) {
        let tasks = TaskTracker::new();
        let mut is_ours = self.cluster.is_ours();
        let serving = async {
            while is_ours.wait_for(|is_ours| *is_ours).await.is_ok() {
                let serve = async {
                    let (socket, listener) = Self::listen(at).await;
                    tracing::info!(address = %at, "serving cluster DNS");
                    tokio::select! {
                        never = self.serve_udp(socket, &tasks, &cancel) => match never {},
                        never = self.serve_tcp(listener, &tasks, &cancel) => match never {},
                    }
                };
                tokio::select! {
                    () = serve => {}
                    _ = is_ours.wait_for(|is_ours| !is_ours) => {
                        tracing::info!("another DNS server has taken over the cluster DNS address");
                    }
                }
            }
        };
        let _ = cancel.run_until_cancelled(serving).await;
        tasks.close();
        tasks.wait().await;
    }
}

#[cfg(test)]
mod tests;
