//! The connections to one webhook: HTTP/1.1 over TLS, kept for the next question, and never more than so many.
//!
//! One connection carries one question at a time, as upstream's: over HTTP/2 all of them would meet the same backend.

use crate::tasks::Tasks;
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use orlop_auth::trust::{self, Trust};
use orlop_serving::prepare;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::TlsConnector;

/// Questions to one webhook at a time; others wait, within their own time.
const MAX_CONCURRENT: usize = 64;
/// How long a connection rests before it is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// How long an address is tried while others are left.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Bytes of an answer. A patch may hold a whole object, in base64.
const MAX_RESPONSE_BYTES: usize = 8 << 20;

/// See the module.
pub(super) struct Connections {
    server: ServerName<'static>,
    trust: Trust,
    permits: Semaphore,
    idle: Mutex<Vec<Connection>>,
}

struct Connection {
    address: SocketAddr,
    sender: SendRequest<Full<Bytes>>,
    since: Instant,
}

/// An answer, read to its end.
pub struct Exchange {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Connections {
    pub(super) fn new(server: ServerName<'static>, trust: Trust) -> Self {
        Self { server, trust, permits: Semaphore::new(MAX_CONCURRENT), idle: Mutex::default() }
    }

    /// Sends a request to one of `places`. Dropping the future closes the connection.
    pub(super) async fn send(
        self: &Arc<Self>,
        tasks: &Tasks,
        places: &[SocketAddr],
        request: impl Fn() -> Result<Request<Full<Bytes>>, String>,
    ) -> Result<Exchange, String> {
        let _permit = self.permits.acquire().await.map_err(|e| e.to_string())?;
        let mut rested = self.take(places);
        loop {
            let has_rested = rested.is_some();
            let mut connection = match rested.take() {
                Some(connection) => connection,
                None => self.dial(tasks, places).await?,
            };
            let sent = async {
                connection.sender.ready().await?;
                Ok::<_, Fault>(connection.sender.send_request(request()?).await?)
            };
            let answer = match sent.await {
                // The other side had closed it: what was sent has reached nobody.
                Err(Fault::Connection(error))
                    if has_rested
                        && (error.is_closed() || error.is_canceled() || error.is_incomplete_message()) =>
                {
                    continue;
                }
                Err(Fault::Connection(error)) if error.is_incomplete_message() => {
                    return Err("EOF".to_owned());
                }
                Err(Fault::Connection(error)) => return Err(error.to_string()),
                Err(Fault::Request(why)) => return Err(why),
                Ok(answer) => answer,
            };
            let (parts, body) = answer.into_parts();
            let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(|error| {
                if error.is::<LengthLimitError>() {
                    format!("the answer is larger than {MAX_RESPONSE_BYTES} bytes")
                } else {
                    format!(
                        "unexpected error when reading response body. Please retry. Original error: {error}"
                    )
                }
            })?;
            self.keep(tasks, connection);
            return Ok(Exchange { status: parts.status, headers: parts.headers, body: body.to_bytes() });
        }
    }

    /// A connection that rests, to one of `places`.
    fn take(&self, places: &[SocketAddr]) -> Option<Connection> {
        let mut idle = self.idle.lock();
        // Whoever is no place any more is not asked again.
        idle.retain(|c| {
            !c.sender.is_closed() && c.since.elapsed() < IDLE_TIMEOUT && places.contains(&c.address)
        });
        idle.pop()
    }

    fn keep(self: &Arc<Self>, tasks: &Tasks, mut connection: Connection) {
        if connection.sender.is_closed() {
            return;
        }
        connection.since = Instant::now();
        let mut idle = self.idle.lock();
        idle.push(connection);
        if idle.len() > 1 {
            return;
        }
        // The first one brings somebody who closes all that nobody needs.
        let (connections, cancel) = (Arc::downgrade(self), tasks.cancel.clone());
        tasks.tracker.spawn(async move {
            loop {
                tokio::select! {
                    () = cancel.cancelled() => return,
                    () = tokio::time::sleep(IDLE_TIMEOUT) => {}
                }
                let Some(connections) = connections.upgrade() else { return };
                let mut idle = connections.idle.lock();
                idle.retain(|c| !c.sender.is_closed() && c.since.elapsed() < IDLE_TIMEOUT);
                if idle.is_empty() {
                    return;
                }
            }
        });
    }

    /// Connects to the first of `places` that answers, from a random one on.
    async fn dial(&self, tasks: &Tasks, places: &[SocketAddr]) -> Result<Connection, String> {
        let tls = self.trust.config()?;
        let first = if places.is_empty() { 0 } else { rand::random_range(0..places.len()) };
        let (head, tail) = places.split_at(first);
        let mut why = "dial tcp: no address".to_owned();
        for (tried, address) in tail.iter().chain(head).enumerate() {
            // A busy webhook is slow to shake hands. Only the timeout of the call limits the last endpoint.
            let limit = if tried + 1 < places.len() { DIAL_TIMEOUT } else { Duration::MAX };
            let dialled = async {
                let stream = TcpStream::connect(address).await.map_err(|e| refused(*address, &e))?;
                prepare(&stream);
                let connector = TlsConnector::from(tls.clone());
                let stream = connector.connect(self.server.clone(), stream).await;
                http1::handshake(TokioIo::new(stream.map_err(|e| trust::describe(&e))?))
                    .await
                    .map_err(|e| e.to_string())
            };
            match tokio::time::timeout(limit, dialled).await {
                Err(_) => why = format!("dial tcp {address}: i/o timeout"),
                Ok(Err(error)) => why = error,
                Ok(Ok((sender, connection))) => {
                    let cancel = tasks.cancel.clone();
                    tasks.tracker.spawn(async move {
                        tokio::select! {
                            () = cancel.cancelled() => {}
                            ended = connection => if let Err(error) = ended {
                                tracing::debug!(%error, "a connection to a webhook ended early");
                            }
                        }
                    });
                    return Ok(Connection { address: *address, sender, since: Instant::now() });
                }
            }
        }
        Err(why)
    }
}

enum Fault {
    Connection(hyper::Error),
    Request(String),
}

impl From<hyper::Error> for Fault {
    fn from(error: hyper::Error) -> Self {
        Self::Connection(error)
    }
}

impl From<String> for Fault {
    fn from(why: String) -> Self {
        Self::Request(why)
    }
}

/// In the words of Go's network library.
fn refused(address: SocketAddr, error: &std::io::Error) -> String {
    let why = match error.kind() {
        ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
        ErrorKind::HostUnreachable => "connect: no route to host".to_owned(),
        ErrorKind::NetworkUnreachable => "connect: network is unreachable".to_owned(),
        _ => error.to_string(),
    };
    format!("dial tcp {address}: {why}")
}
