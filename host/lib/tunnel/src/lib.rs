//! TCP connections to a host that accepts none, through a connection that the host has opened.
//!
//! The host sends an HTTP/1.1 upgrade request ([`request`]). The roles are then reversed: the host is an HTTP/2 server
//! ([`serve`]), and the other end sends a `CONNECT` request for each connection ([`Tunnel::dial`]). It chooses only the
//! port, so a tunnel gives no access to the host's network.
#![forbid(unsafe_code)]

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::rt::Executor;
use hyper::upgrade::Upgraded;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

/// The value of the `Upgrade` header.
pub const PROTOCOL: &str = "orlop-tunnel/1";

/// Pings keep the mapping in a NAT router alive, and detect that it is gone.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_STREAMS: u32 = 2000;
const STREAM_WINDOW: u32 = 512 << 10;
/// Large enough that streams which are not being read never block the others.
const CONNECTION_WINDOW: u32 = MAX_STREAMS * STREAM_WINDOW;
/// The size limit of an error response.
const MAX_ERROR_BYTES: usize = 4096;

/// Spawns the tasks of one tunnel, which end when the token is cancelled.
#[derive(Clone)]
struct Scope(CancellationToken);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Scope {
    fn execute(&self, task: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(task));
    }
}

async fn upgraded(response: Response<Incoming>, expected: StatusCode) -> io::Result<Upgraded> {
    let status = response.status();
    if status == expected {
        return hyper::upgrade::on(response).await.map_err(io::Error::other);
    }
    let body =
        Limited::new(response.into_body(), MAX_ERROR_BYTES).collect().await.unwrap_or_default().to_bytes();
    Err(io::Error::other(format!("{status}: {}", String::from_utf8_lossy(&body).trim())))
}

/// Asks the HTTP server at the other end of `stream` for a tunnel.
///
/// # Errors
/// If the connection fails, or the server refuses.
pub async fn request(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    host: &str,
    path: &str,
) -> io::Result<Upgraded> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    let request = Request::get(path).header(header::HOST, host).header(header::CONNECTION, "upgrade");
    let request =
        request.header(header::UPGRADE, PROTOCOL).body(Full::<Bytes>::default()).map_err(io::Error::other)?;
    let exchange = async move {
        upgraded(
            sender.send_request(request).await.map_err(io::Error::other)?,
            StatusCode::SWITCHING_PROTOCOLS,
        )
        .await
    };
    tokio::join!(exchange, connection.with_upgrades()).0
}

/// Connects the streams of a tunnel to ports of `address`, until the tunnel closes or this future is dropped.
///
/// # Errors
/// If the tunnel breaks.
pub async fn serve(connection: Upgraded, address: IpAddr) -> io::Result<()> {
    let scope = Scope(CancellationToken::new());
    let _stop = scope.0.clone().drop_guard();
    hyper::server::conn::http2::Builder::new(scope.clone())
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .serve_connection(
            connection,
            hyper::service::service_fn(move |request| connect(request, address, scope.clone())),
        )
        .await
        .map_err(io::Error::other)
}

async fn connect(
    request: Request<Incoming>,
    address: IpAddr,
    scope: Scope,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let connected = match request.uri().port_u16().filter(|_| request.method() == Method::CONNECT) {
        Some(port) => TcpStream::connect((address, port)).await,
        None => Err(io::ErrorKind::InvalidInput.into()),
    };
    let mut response = Response::default();
    match connected.and_then(|local| local.set_nodelay(true).map(|()| local)) {
        Ok(mut local) => scope.execute(async move {
            if let Ok(stream) = hyper::upgrade::on(request).await {
                // Both ends see a failure as a closed connection.
                let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(stream), &mut local).await;
            }
        }),
        Err(error) => {
            *response.status_mut() = StatusCode::BAD_GATEWAY;
            *response.body_mut() = error.to_string().into();
        }
    }
    Ok(response)
}

/// The end of a tunnel that opens connections. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Tunnel(http2::SendRequest<Full<Bytes>>);

impl Tunnel {
    /// Takes over a connection that was upgraded to [`PROTOCOL`]. The returned future runs the tunnel: it ends when the
    /// tunnel closes, and dropping it closes the tunnel.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn accept(connection: Upgraded) -> io::Result<(Self, impl Future<Output = ()> + Send)> {
        let scope = Scope(CancellationToken::new());
        let stop = scope.0.clone().drop_guard();
        let (sender, connection) = http2::Builder::new(scope)
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(connection)
            .await
            .map_err(io::Error::other)?;
        Ok((Self(sender), async move { drop((connection.await, stop)) }))
    }

    /// Returns whether the tunnel has closed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Connects to a port of the host.
    ///
    /// # Errors
    /// If the tunnel is closed, or the host cannot connect.
    pub async fn dial(&self, port: u16) -> io::Result<TokioIo<Upgraded>> {
        let request =
            Request::connect(format!("host:{port}")).body(Full::default()).map_err(io::Error::other)?;
        let response = self.0.clone().send_request(request).await.map_err(io::Error::other)?;
        upgraded(response, StatusCode::OK).await.map(TokioIo::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Returns the host's and the server's end of an upgraded connection.
    async fn ends() -> (Upgraded, Upgraded) {
        let ((host, server), (sender, mut upgrades)) =
            (tokio::io::duplex(1 << 16), tokio::sync::mpsc::channel(1));
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            sender.try_send(hyper::upgrade::on(request)).unwrap();
            async { Response::builder().status(101).body(Full::<Bytes>::default()) }
        });
        let http = hyper::server::conn::http1::Builder::new();
        tokio::spawn(http.serve_connection(TokioIo::new(server), service).with_upgrades());
        (request(host, "server", "/").await.unwrap(), upgrades.recv().await.unwrap().await.unwrap())
    }

    #[tokio::test]
    async fn stalled_and_refused_connections_do_not_affect_others() {
        let (host, server) = ends().await;
        let serving = tokio::spawn(serve(host, Ipv4Addr::LOCALHOST.into()));
        let (tunnel, running) = Tunnel::accept(server).await.unwrap();
        let running = tokio::spawn(running);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut streams = Vec::new();
        for _ in 0..20 {
            streams.push(tunnel.dial(port).await.unwrap());
            let mut accepted = listener.accept().await.unwrap().0;
            tokio::spawn(async move { accepted.write_all(&vec![7; 4 << 20]).await });
        }
        drop(listener);
        let refused = tunnel.dial(port).await.unwrap_err().to_string();
        assert!(refused.contains("refused"), "{refused}");
        assert_eq!(streams[19].read_to_end(&mut Vec::new()).await.unwrap(), 4 << 20);
        serving.abort();
        running.await.unwrap();
        assert!(tunnel.is_closed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_host_is_detected() {
        let (_host, server) = ends().await;
        let (tunnel, running) = Tunnel::accept(server).await.unwrap();
        tokio::time::timeout(2 * (PING_INTERVAL + PING_TIMEOUT), running).await.unwrap();
        assert!(tunnel.is_closed());
    }
}
