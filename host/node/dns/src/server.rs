//! The sockets: questions by UDP and by TCP.
//!
//! What the cluster knows is answered at once, on the task that reads; what others must be asked takes a task of its own.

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

/// Longest question. Nobody who needs more has a question for us.
const MAX_BYTES: usize = 4096;
/// What everybody takes by UDP.
const MIN_LIMIT: u16 = 512;
/// Connections, of all pods and of one.
const MAX_CONNECTIONS: (usize, usize) = (256, 32);
/// How long a connection may be silent.
const IDLE: Duration = Duration::from_secs(10);
/// Pause after an error of a socket, and between two tries to listen.
const PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// What comes of a message.
enum Outcome {
    Silence,
    Answer(Vec<u8>),
    Ask(Question),
}

/// A question for other name servers.
struct Question {
    query: Query,
    aliases: Vec<Record>,
    name: Name,
    /// Largest answer.
    limit: usize,
}

/// See the module.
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
            Err(problem) => return problem.answer().map_or(Outcome::Silence, Outcome::Answer),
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

    /// Answers by what the cluster knows; `None` where no answer is due, or not from here.
    pub(crate) fn answer_alone(&self, message: &[u8]) -> Option<Vec<u8>> {
        match self.begin(message, true) {
            Outcome::Answer(bytes) => Some(bytes),
            Outcome::Silence | Outcome::Ask(_) => None,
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
                    tracing::debug!(%error, "a question could not be received");
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            match self.begin(buffer.get(..length).unwrap_or_default(), true) {
                Outcome::Silence => {}
                // Whoever misses an answer asks again.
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
                    tracing::debug!(%error, "a connection could not be accepted");
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            // Without a place the connection ends here.
            let Some(place) = self.connections.enter(client.ip()) else { continue };
            let (server, cancel) = (self.clone(), cancel.clone());
            tasks.spawn(async move {
                let _place = place;
                let _ = cancel.run_until_cancelled(server.converse(stream, client.ip())).await;
            });
        }
    }

    /// Answers one question after the other.
    async fn converse(&self, mut stream: TcpStream, client: IpAddr) -> io::Result<()> {
        let mut message = Vec::new();
        loop {
            let length = usize::from(timeout(IDLE, stream.read_u16()).await??);
            if length > MAX_BYTES {
                return Ok(());
            }
            message.resize(length, 0);
            timeout(IDLE, stream.read_exact(&mut message)).await??;
            let answer = match self.begin(&message, false) {
                Outcome::Silence => return Ok(()),
                Outcome::Answer(bytes) => bytes,
                Outcome::Ask(question) => self.finish(question, client).await,
            };
            let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
            timeout(IDLE, stream.write_all(&[&length.to_be_bytes(), &answer[..]].concat())).await??;
        }
    }

    /// Waits until it can listen.
    async fn listen(at: SocketAddr) -> (UdpSocket, TcpListener) {
        let mut pause = PAUSE;
        loop {
            let error = match (UdpSocket::bind(at).await, TcpListener::bind(at).await) {
                (Ok(socket), Ok(listener)) => return (socket, listener),
                (Err(error), _) | (_, Err(error)) => error,
            };
            // The address comes with the bridge, which a node that has just joined does not have.
            if error.kind() != io::ErrorKind::AddrNotAvailable && pause < MAX_PAUSE {
                tracing::warn!(address = %at, error = %ErrorChain(&error), "names cannot be answered for pods yet, trying again");
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(MAX_PAUSE);
        }
    }

    /// Answers at an address, until `cancel`, while it is ours.
    pub(crate) async fn run(self: Arc<Self>, at: SocketAddr, cancel: CancellationToken) {
        let tasks = TaskTracker::new();
        let mut is_ours = self.cluster.is_ours();
        let serving = async {
            while is_ours.wait_for(|is_ours| *is_ours).await.is_ok() {
                let serve = async {
                    let (socket, listener) = Self::listen(at).await;
                    tracing::info!(address = %at, "answering names for pods");
                    tokio::select! {
                        never = self.serve_udp(socket, &tasks, &cancel) => match never {},
                        never = self.serve_tcp(listener, &tasks, &cancel) => match never {},
                    }
                };
                tokio::select! {
                    () = serve => {}
                    _ = is_ours.wait_for(|is_ours| !is_ours) => {
                        tracing::info!("another DNS has the cluster's address for it");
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
