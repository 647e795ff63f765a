//! A bounded pool of HTTP/1.1 connections over TLS to one webhook.
//!
//! A connection carries one request at a time, as in upstream. With HTTP/2, all requests would reach the same backend.

use super::ExchangeError;
use crate::tasks::Tasks;
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use orlop_auth::trust::Trust;
use orlop_serving::prepare;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::TlsConnector;

/// The maximum number of concurrent requests to one webhook. Further requests wait, within their own timeout.
const MAX_CONCURRENT: usize = 64;
/// How long an idle connection stays open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// The connect timeout for an address while other addresses remain to be tried.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum size of a response. A patch can contain a whole object in base64.
pub(super) const MAX_RESPONSE_BYTES: usize = 8 << 20;

/// The connection pool of one webhook.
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

/// A response with its complete body.
pub struct Exchange {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Connections {
    pub(super) fn new(server: ServerName<'static>, trust: Trust) -> Self {
        Self { server, trust, permits: Semaphore::new(MAX_CONCURRENT), idle: Mutex::default() }
    }

    /// Sends a request to one of `addresses`. Dropping the future closes the connection.
    pub(super) async fn send(
        self: &Arc<Self>,
        tasks: &Tasks,
        addresses: &[SocketAddr],
        request: impl Fn() -> Result<Request<Full<Bytes>>, http::Error>,
    ) -> Result<Exchange, ExchangeError> {
        let _permit = self.permits.acquire().await?;
        let mut reused = self.take(addresses);
        loop {
            let is_reused = reused.is_some();
            let mut connection = match reused.take() {
                Some(connection) => connection,
                None => self.dial(tasks, addresses).await?,
            };
            let sent = async {
                connection.sender.ready().await?;
                Ok::<_, ExchangeError>(connection.sender.send_request(request()?).await?)
            };
            let response = match sent.await {
                // The webhook had closed the idle connection, so it did not receive the request.
                Err(ExchangeError::Connection(error))
                    if is_reused
                        && (error.is_closed() || error.is_canceled() || error.is_incomplete_message()) =>
                {
                    continue;
                }
                Err(ExchangeError::Connection(error)) if error.is_incomplete_message() => {
                    return Err(ExchangeError::Eof);
                }
                Err(error) => return Err(error),
                Ok(response) => response,
            };
            let (parts, body) = response.into_parts();
            let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(|error| {
                if error.is::<LengthLimitError>() {
                    ExchangeError::TooLarge
                } else {
                    ExchangeError::Body(error)
                }
            })?;
            self.keep(tasks, connection);
            return Ok(Exchange { status: parts.status, headers: parts.headers, body: body.to_bytes() });
        }
    }

    /// Takes an idle connection to one of `addresses`.
    fn take(&self, addresses: &[SocketAddr]) -> Option<Connection> {
        let mut idle = self.idle.lock();
        // Drop connections that are closed, expired, or lead to a former endpoint.
        idle.retain(|c| {
            !c.sender.is_closed() && c.since.elapsed() < IDLE_TIMEOUT && addresses.contains(&c.address)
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
        // The first idle connection starts a task that closes expired ones.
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

    /// Connects to the first reachable address, starting at a random one.
    async fn dial(&self, tasks: &Tasks, addresses: &[SocketAddr]) -> Result<Connection, ExchangeError> {
        let tls = self.trust.config()?;
        let first = if addresses.is_empty() { 0 } else { rand::random_range(0..addresses.len()) };
        let (head, tail) = addresses.split_at(first);
        let mut why = ExchangeError::NoAddress;
        for (tried, address) in tail.iter().chain(head).enumerate() {
            // A busy webhook has slow handshakes. Only the timeout of the call limits the last endpoint.
            let limit = if tried + 1 < addresses.len() { DIAL_TIMEOUT } else { Duration::MAX };
            let dialled = async {
                let stream = TcpStream::connect(address)
                    .await
                    .map_err(|error| ExchangeError::Connect { address: *address, error })?;
                prepare(&stream);
                let connector = TlsConnector::from(tls.clone());
                let stream = connector.connect(self.server.clone(), stream).await;
                http1::handshake(TokioIo::new(stream.map_err(|error| ExchangeError::Handshake { error })?))
                    .await
                    .map_err(ExchangeError::Connection)
            };
            match tokio::time::timeout(limit, dialled).await {
                Err(_) => why = ExchangeError::ConnectTimeout { address: *address },
                Ok(Err(error)) => why = error,
                Ok(Ok((sender, connection))) => {
                    let cancel = tasks.cancel.clone();
                    tasks.tracker.spawn(async move {
                        tokio::select! {
                            () = cancel.cancelled() => {}
                            ended = connection => if let Err(error) = ended {
                                tracing::debug!(%error, "a webhook connection failed");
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
