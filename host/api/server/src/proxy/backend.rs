//! Connections to the backends of proxied requests.

use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use orlop_admission::tasks::Tasks;
use orlop_serving::prepare;
use orlop_tunnel::Tunnel;
use rustls::pki_types::ServerName;
use std::fmt;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const CONNECT: Duration = Duration::from_secs(10);

/// The body of a forwarded request.
pub(crate) type Outgoing = Either<Full<Bytes>, Incoming>;

/// The address and TLS settings of a backend.
#[derive(Clone)]
pub(crate) struct Backend {
    pub(crate) ip: IpAddr,
    pub(crate) port: u16,
    /// `None` for plain HTTP.
    pub(crate) tls: Option<Arc<rustls::ClientConfig>>,
    /// The name to verify in its certificate. `None` verifies its IP address.
    pub(crate) name: Option<ServerName<'static>>,
    /// The node whose agent this is meant to be.
    pub(crate) node: Option<String>,
    /// The tunnel to the backend's host. `None` connects directly.
    pub(crate) tunnel: Option<Tunnel>,
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        SocketAddr::new(self.ip, self.port).fmt(f)
    }
}

/// A connection failure, worded like Go's `net` package.
#[derive(Debug, thiserror::Error)]
#[error("dial tcp {to}: {why}")]
pub(crate) struct DialError {
    to: String,
    why: String,
    pub(crate) is_certificate_invalid: bool,
}

impl Backend {
    /// Connects to the backend. The connection stays open until the sender and the response body are dropped, or the
    /// server stops.
    pub(crate) async fn connect(&self, tasks: &Tasks) -> Result<SendRequest<Outgoing>, DialError> {
        let failed = |why: String| DialError { to: self.to_string(), why, is_certificate_invalid: false };
        match tokio::time::timeout(CONNECT, self.dial(tasks)).await {
            Ok(Ok(sender)) => Ok(sender),
            Ok(Err(error))
                if matches!(
                    error.get_ref().and_then(|e| e.downcast_ref()),
                    Some(rustls::Error::InvalidCertificate(_))
                ) =>
            {
                Err(DialError { is_certificate_invalid: true, ..failed(error.to_string()) })
            }
            Ok(Err(error)) => Err(failed(match error.kind() {
                ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
                ErrorKind::HostUnreachable => "connect: no route to host".to_owned(),
                ErrorKind::NetworkUnreachable => "connect: network is unreachable".to_owned(),
                _ => error.to_string(),
            })),
            Err(_) => Err(failed("i/o timeout".to_owned())),
        }
    }

    async fn dial(&self, tasks: &Tasks) -> std::io::Result<SendRequest<Outgoing>> {
        let stream = match &self.tunnel {
            Some(tunnel) => tokio_util::either::Either::Left(tunnel.dial(self.port).await?),
            None => tokio_util::either::Either::Right(
                TcpStream::connect((self.ip, self.port)).await.inspect(prepare)?,
            ),
        };
        match &self.tls {
            Some(tls) => {
                let name = self.name.clone().unwrap_or_else(|| ServerName::from(self.ip));
                let stream = TlsConnector::from(tls.clone()).connect(name, stream).await?;
                if let (Some(node), Some([certificate, ..])) =
                    (&self.node, stream.get_ref().1.peer_certificates())
                {
                    reject_other_member(node, certificate)?;
                }
                handshake(tasks, stream).await
            }
            None => handshake(tasks, stream).await,
        }
    }
}

/// Fails if the certificate is that of an API server or of another node. A node that is not verified could otherwise
/// report their address as its own, and have them serve its requests with this server's credentials.
fn reject_other_member(node: &str, certificate: &[u8]) -> std::io::Result<()> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).map_err(std::io::Error::other)?;
    let is_other = |name: &&str| {
        *name == "kube-apiserver" || name.strip_prefix("system:node:").is_some_and(|it| it != node)
    };

    match certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok()).find(is_other) {
        Some(other) => {
            Err(std::io::Error::other(format!("the certificate belongs to {other}, not to the node {node}")))
        }
        None => Ok(()),
    }
}

async fn handshake<S>(tasks: &Tasks, stream: S) -> std::io::Result<SendRequest<Outgoing>>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(std::io::Error::other)?;
    let cancel = tasks.cancel.clone();
    tasks.tracker.spawn(async move {
        tokio::select! {
            () = cancel.cancelled() => {}
            ended = connection.with_upgrades() => if let Err(error) = ended {
                tracing::debug!(%error, "a proxy connection closed with an error");
            }
        }
    });
    Ok(sender)
}
