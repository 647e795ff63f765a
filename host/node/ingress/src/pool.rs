//! The connection pool of one endpoint.

use crate::balance::stable_hash;
use crate::forward::body::{BoxError, Upload};
use crate::http1::{self, Stream};
use crate::network_policy::{Access, AccessCache};
use crate::workers;
use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::net::{TcpSocket, TcpStream};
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

pub(crate) struct Endpoint {
    pub(crate) address: SocketAddr,
    /// Identifies the endpoint in affinity cookies.
    pub(crate) id: u64,
    /// `None` without TLS.
    server_name: Option<ServerName<'static>>,
    /// `None` if this node does not enforce them.
    policies: Option<AccessCache>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By the worker whose runtime has their sockets.
    idle: BTreeMap<usize, Vec<(Box<http1::Connection>, Instant)>>,
    /// Each request holds one reference.
    shared: Vec<Arc<http2::SendRequest<Upload>>>,
    failed: Option<Instant>,
}

enum Transport {
    Http1(Box<http1::Connection>),
    /// With the body of the response, once there is one.
    Http2(Arc<http2::SendRequest<Upload>>, Option<Incoming>),
    Released,
}

/// A connection for one request, and then the body of its response. When it is dropped, it returns to the pool if it can
/// carry another request.
pub(crate) struct Connection {
    pub(crate) endpoint: Arc<Endpoint>,
    transport: Transport,
}

/// A request that got no response.
pub(crate) struct SendError {
    pub(crate) cause: BoxError,
    /// The request's body, if none of the request was sent.
    pub(crate) unsent: Option<Upload>,
}

impl Endpoint {
    /// `service_uid` keeps clients from deriving the address from the ID.
    pub(crate) fn new(
        address: SocketAddr,
        service_uid: &str,
        server_name: Option<ServerName<'static>>,
        policies: Option<AccessCache>,
    ) -> Self {
        Self {
            address,
            id: stable_hash(&format!("{service_uid} {address}")),
            server_name,
            policies,
            state: Mutex::default(),
        }
    }

    fn access(&self) -> Access {
        self.policies.as_ref().map_or(Access::Open, |policies| policies.get(self.address))
    }

    /// Returns whether NetworkPolicies forbid requests to this endpoint.
    pub(crate) fn is_closed(&self) -> bool {
        self.access() == Access::Closed
    }

    pub(crate) fn failed_recently(&self) -> bool {
        self.state.lock().failed.is_some_and(|at| at.elapsed() < FAILURE_PENALTY)
    }

    pub(crate) fn reuse(self: &Arc<Self>, is_http2: bool) -> Option<Connection> {
        let mut state = self.state.lock();
        let transport = if is_http2 {
            let has_room =
                |one: &&Arc<http2::SendRequest<_>>| !one.is_closed() && Arc::strong_count(one) <= MAX_STREAMS;
            Transport::Http2(state.shared.iter().find(has_room)?.clone(), None)
        } else {
            let idle = state.idle.get_mut(&workers::current())?;
            while idle.pop_if(|(one, _)| !one.is_usable()).is_some() {}
            Transport::Http1(idle.pop()?.0)
        };
        Some(Connection { endpoint: self.clone(), transport })
    }

    async fn open(&self, is_http2: bool, timeout: Duration) -> io::Result<Box<dyn Stream>> {
        let socket = if self.address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        match self.access() {
            Access::Open => {}
            Access::Marked(mark) => socket2::SockRef::from(&socket).set_mark(mark)?,
            Access::Closed => return Err(io::ErrorKind::PermissionDenied.into()),
        }

        let stream: TcpStream = tokio::time::timeout(timeout, socket.connect(self.address)).await??;
        orlop_serving::prepare(&stream);
        let Some(name) = self.server_name.clone() else { return Ok(Box::new(stream)) };
        let connector = TlsConnector::from(crate::tls::client(is_http2).map_err(io::Error::other)?);
        Ok(Box::new(tokio::time::timeout(HANDSHAKE_TIMEOUT, connector.connect(name, stream)).await??))
    }

    pub(crate) async fn connect(
        self: &Arc<Self>,
        is_http2: bool,
        timeout: Option<Duration>,
    ) -> io::Result<Connection> {
        let stream = self.open(is_http2, timeout.unwrap_or(CONNECT_TIMEOUT)).await;
        self.state.lock().failed = stream.is_err().then(Instant::now);
        let transport = if is_http2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder.max_header_list_size(orlop_serving::MAX_HEADER_LIST_BYTES);
            let (sender, connection) =
                builder.handshake(TokioIo::new(stream?)).await.map_err(io::Error::other)?;
            // The task ends when its sender and the last response are dropped.
            tokio::spawn(connection);
            let sender = Arc::new(sender);
            self.state.lock().shared.push(sender.clone());
            Transport::Http2(sender, None)
        } else {
            Transport::Http1(Box::new(http1::Connection::new(stream?)))
        };
        Ok(Connection { endpoint: self.clone(), transport })
    }

    /// Closes the connections that have been idle for too long, or that the endpoint has closed.
    pub(crate) fn sweep(&self) {
        let mut state = self.state.lock();
        for idle in state.idle.values_mut() {
            idle.retain_mut(|(one, since)| since.elapsed() < IDLE && one.is_usable());
        }
        state.shared.retain(|one| Arc::strong_count(one) > 1);
    }
}

impl Connection {
    /// Sends a request, and returns the head of its response.
    pub(crate) async fn send(&mut self, head: &Parts, body: Upload) -> Result<Response<()>, SendError> {
        match &mut self.transport {
            Transport::Http1(connection) => connection
                .send(head, body)
                .await
                .map_err(|error| SendError { cause: error.into(), unsent: None }),
            Transport::Http2(sender, response_body) => {
                let request = Request::from_parts(head.clone(), body);
                match Box::pin(sender.as_ref().clone().try_send_request(request)).await {
                    Ok(response) => Ok(response.map(|body| *response_body = Some(body))),
                    Err(mut error) => {
                        let unsent = error.take_message().map(Request::into_body);
                        Err(SendError { cause: error.into_error().into(), unsent })
                    }
                }
            }
            Transport::Released => {
                Err(SendError { cause: "the connection was released".into(), unsent: Some(body) })
            }
        }
    }

    /// Takes the stream after a response with status 101, with the bytes that were read after that response.
    pub(crate) fn take_upgraded(&mut self) -> Option<(Box<dyn Stream>, Bytes)> {
        let Transport::Http1(connection) = &mut self.transport else { return None };
        Some(connection.take_upgraded())
    }
}

impl Body for Connection {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match &mut self.transport {
            Transport::Http1(body) => Pin::new(&mut **body).poll_frame(cx).map_err(Into::into),
            Transport::Http2(_, Some(body)) => Pin::new(body).poll_frame(cx).map_err(Into::into),
            _ => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.transport {
            Transport::Http1(body) => body.is_end_stream(),
            Transport::Http2(_, Some(body)) => body.is_end_stream(),
            _ => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.transport {
            Transport::Http1(body) => body.size_hint(),
            Transport::Http2(_, Some(body)) => body.size_hint(),
            _ => SizeHint::with_exact(0),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Transport::Http1(mut connection) = std::mem::replace(&mut self.transport, Transport::Released)
            && connection.finish()
        {
            keep_idle(&mut self.endpoint.state.lock().idle, workers::current(), (connection, Instant::now()));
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
