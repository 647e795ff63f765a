//! The address of a gRPC server and the transport that connects to it.

use crate::socket;
use http::Uri;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::body::Body;

/// How long a remote host may take to accept a connection or to answer a ping.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The keepalive interval while calls are open. etcd disconnects clients that ping twice as often.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// Why a URL cannot be used as an [`Endpoint`]. The operator must correct the configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EndpointError {
    /// The URL has an unsupported scheme, no port, or a path.
    #[error("`{url}` is not of the form https://HOST:PORT")]
    InvalidUrl {
        /// The rejected URL.
        url: String,
    },
    /// The URL is `https`, but there is no TLS configuration.
    #[error("`{url}` requires a CA certificate file")]
    MissingCa {
        /// The rejected URL.
        url: String,
    },
}

/// The address of a gRPC server: a Unix socket or a URL.
#[derive(Clone)]
pub struct Endpoint {
    pub(crate) name: PathBuf,
    pub(crate) origin: Uri,
    /// Host and port; `None` for a unix socket.
    remote: Option<(String, u16)>,
    tls: Option<(TlsConnector, ServerName<'static>)>,
}

impl Endpoint {
    pub(crate) fn unix(socket: PathBuf) -> Self {
        Self { name: socket, origin: Uri::from_static("http://localhost"), remote: None, tls: None }
    }

    /// Parses `https://HOST:PORT` or `http://HOST:PORT`. The latter ignores `tls`.
    ///
    /// # Errors
    /// If the URL is invalid, or if it is `https` and `tls` is `None`.
    pub fn remote(url: &str, tls: Option<&Arc<ClientConfig>>) -> Result<Self, EndpointError> {
        let wrong = || EndpointError::InvalidUrl { url: url.to_owned() };
        let origin: Uri = url.trim().parse().map_err(|_| wrong())?;
        let (host, port) =
            origin.host().zip(origin.port_u16()).filter(|_| origin.path() == "/").ok_or_else(wrong)?;
        let host = host.trim_matches(['[', ']']).to_owned();
        let tls = match origin.scheme_str() {
            Some("http") => None,
            Some("https") => {
                let mut config =
                    ClientConfig::clone(tls.ok_or_else(|| EndpointError::MissingCa { url: url.to_owned() })?);
                config.alpn_protocols = vec![b"h2".to_vec()];
                Some((Arc::new(config).into(), host.clone().try_into().map_err(|_| wrong())?))
            }
            _ => return Err(wrong()),
        };
        Ok(Self { name: url.into(), origin, remote: Some((host, port)), tls })
    }

    /// Returns the maximum response size in bytes. The stdout and stderr of a command in a container are at most 16 MiB
    /// each. A page of etcd keys has no fixed limit.
    pub(crate) const fn max_message_size(&self) -> usize {
        if self.remote.is_some() { i32::MAX as usize } else { 33 << 20 }
    }

    pub(crate) async fn connect(&self) -> io::Result<SendRequest<Body>> {
        let mut builder = Builder::new(TokioExecutor::new());
        let Some((host, port)) = &self.remote else {
            return handshake(&builder, socket::connect(&self.name).await?).await;
        };
        builder.timer(TokioTimer::new()).keep_alive_interval(PING_INTERVAL).keep_alive_timeout(TIMEOUT);
        // A stream that is not being read must not exhaust the flow-control window of the other streams.
        builder.initial_stream_window_size(4 << 20).initial_connection_window_size(256 << 20);
        let connected = async {
            let tcp = TcpStream::connect((host.as_str(), *port)).await?;
            tcp.set_nodelay(true)?;
            match &self.tls {
                Some((connector, name)) => {
                    handshake(&builder, connector.connect(name.clone(), tcp).await?).await
                }
                None => handshake(&builder, tcp).await,
            }
        };
        tokio::time::timeout(TIMEOUT, connected).await?
    }
}

trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

async fn handshake(
    builder: &Builder<TokioExecutor>,
    stream: impl Io + 'static,
) -> io::Result<SendRequest<Body>> {
    let stream: Box<dyn Io> = Box::new(stream);
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // The task ends when the last clone of the sender is dropped.
    tokio::spawn(connection);
    Ok(sender)
}
