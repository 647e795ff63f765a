//! The connection pool of one endpoint.

use crate::balance::stable_hash;
use crate::forward::body::Upload;
use crate::request_line::{Original, restoring};
use crate::workers;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an endpoint is tried last after a failed connection attempt.
const FAILURE_PENALTY: Duration = Duration::from_secs(10);
/// The idle timeout and the maximum number of idle connections.
const IDLE: Duration = Duration::from_secs(60);
const MAX_IDLE: usize = 512;
/// The maximum number of concurrent requests on one HTTP/2 connection. RFC 9113 recommends that servers allow at least
/// this many.
const MAX_STREAMS: usize = 100;

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

pub(crate) struct Endpoint {
    pub(crate) address: SocketAddr,
    /// Identifies the endpoint in affinity cookies.
    pub(crate) id: u64,
    /// `None` without TLS.
    server_name: Option<ServerName<'static>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By the worker that drives them.
    idle: BTreeMap<usize, Vec<(http1::SendRequest<Upload>, Instant)>>,
    /// Each request holds one reference.
    shared: Vec<Arc<http2::SendRequest<Upload>>>,
    failed: Option<Instant>,
}

enum Sender {
    Http1(http1::SendRequest<Upload>),
    Http2(Arc<http2::SendRequest<Upload>>),
}

/// A connection for one request. It is closed unless it is returned to the pool.
pub(crate) struct Connection {
    pub(crate) endpoint: Arc<Endpoint>,
    sender: Sender,
}

impl Endpoint {
    /// `service_uid` keeps clients from deriving the address from the ID.
    pub(crate) fn new(
        address: SocketAddr,
        service_uid: &str,
        server_name: Option<ServerName<'static>>,
    ) -> Self {
        Self {
            address,
            id: stable_hash(&format!("{service_uid} {address}")),
            server_name,
            state: Mutex::default(),
        }
    }

    pub(crate) fn failed_recently(&self) -> bool {
        self.state.lock().failed.is_some_and(|at| at.elapsed() < FAILURE_PENALTY)
    }

    pub(crate) fn reuse(self: &Arc<Self>, is_http2: bool) -> Option<Connection> {
        let mut state = self.state.lock();
        let sender = if is_http2 {
            Sender::Http2(
                state
                    .shared
                    .iter()
                    .find(|one| !one.is_closed() && Arc::strong_count(one) <= MAX_STREAMS)?
                    .clone(),
            )
        } else {
            let idle = state.idle.get_mut(&workers::current())?;
            while idle.pop_if(|(one, _)| one.is_closed()).is_some() {}
            let at = idle.iter().rposition(|(one, _)| one.is_ready())?;
            Sender::Http1(idle.swap_remove(at).0)
        };
        Some(Connection { endpoint: self.clone(), sender })
    }

    async fn open(&self, is_http2: bool, timeout: Duration) -> io::Result<Box<dyn Stream>> {
        let stream = tokio::time::timeout(timeout, TcpStream::connect(self.address)).await??;
        orlop_serving::prepare(&stream);
        let Some(name) = self.server_name.clone() else { return Ok(Box::new(stream)) };
        let connector = TlsConnector::from(crate::tls::client(is_http2).map_err(io::Error::other)?);
        Ok(Box::new(tokio::time::timeout(HANDSHAKE_TIMEOUT, connector.connect(name, stream)).await??))
    }

    /// Opens a connection. Its first request begins with `original`, if there is one.
    pub(crate) async fn connect(
        self: &Arc<Self>,
        is_http2: bool,
        timeout: Option<Duration>,
        original: Option<&Original>,
    ) -> io::Result<Connection> {
        let stream = self.open(is_http2, timeout.unwrap_or(CONNECT_TIMEOUT)).await;
        self.state.lock().failed = stream.is_err().then(Instant::now);
        let mut stream = stream?;
        if let Some(original) = original {
            stream = Box::new(restoring(stream, original).await?);
        }
        let stream = TokioIo::new(stream);
        // Each connection task ends when its sender and the last response are dropped.
        let sender = if is_http2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder.max_header_list_size(orlop_serving::MAX_HEADER_LIST_BYTES);
            let (sender, connection) = builder.handshake(stream).await.map_err(io::Error::other)?;
            tokio::spawn(connection);
            let sender = Arc::new(sender);
            self.state.lock().shared.push(sender.clone());
            Sender::Http2(sender)
        } else {
            let mut builder = http1::Builder::new();
            builder.max_headers(orlop_serving::MAX_HEADER_FIELDS);
            let (sender, connection) = builder.handshake(stream).await.map_err(io::Error::other)?;
            tokio::spawn(connection.with_upgrades());
            Sender::Http1(sender)
        };
        Ok(Connection { endpoint: self.clone(), sender })
    }

    pub(crate) fn sweep(&self) {
        let mut state = self.state.lock();
        for idle in state.idle.values_mut() {
            idle.retain(|(one, since)| !one.is_closed() && since.elapsed() < IDLE);
        }
        state.shared.retain(|one| Arc::strong_count(one) > 1);
    }
}

impl Connection {
    pub(crate) async fn send(
        &mut self,
        request: Request<Upload>,
    ) -> Result<Response<Incoming>, TrySendError<Request<Upload>>> {
        match &mut self.sender {
            Sender::Http1(sender) => sender.try_send_request(request).await,
            Sender::Http2(sender) => sender.as_ref().clone().try_send_request(request).await,
        }
    }

    /// Returns the connection to the pool. hyper reports when it is ready for reuse, which never happens after an
    /// incomplete response.
    pub(crate) fn return_to_pool(self) {
        let mut state = self.endpoint.state.lock();
        if let Sender::Http1(sender) = self.sender {
            keep_idle(&mut state.idle, workers::current(), (sender, Instant::now()));
        }
    }
}

/// Adds an idle connection of a worker. At the limit, the worker that has the most loses one.
fn keep_idle<T>(idle: &mut BTreeMap<usize, Vec<T>>, worker: usize, connection: T) {
    idle.entry(worker).or_default().push(connection);
    if idle.values().map(Vec::len).sum::<usize>() > MAX_IDLE {
        idle.values_mut().max_by_key(|connections| connections.len()).and_then(Vec::pop);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_that_fills_the_pool_does_not_keep_the_others_out() {
        let mut idle = BTreeMap::new();
        let mut fill = |worker, count| {
            (0..count).for_each(|_| keep_idle(&mut idle, worker, ()));
            idle.values().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!(fill(1, 2 * MAX_IDLE), [MAX_IDLE]);
        assert_eq!(fill(2, 10), [MAX_IDLE - 10, 10]);
        assert_eq!(fill(2, 2 * MAX_IDLE), [MAX_IDLE / 2, MAX_IDLE / 2]);
    }
}
