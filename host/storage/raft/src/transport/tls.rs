//! Mutual TLS over TCP.

use super::{Stream, Transport};
use async_trait::async_trait;
use futures::future::BoxFuture;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// How members reach each other.
#[derive(Clone)]
pub struct PeerTransport {
    /// The listener for other members. Nothing else may use this port.
    pub listener: Arc<TcpListener>,
    /// Must accept only members of this cluster.
    pub server: Arc<ServerConfig>,
    /// Must accept only members of this cluster, and present this member's certificate.
    pub client: Arc<ClientConfig>,
    /// The name in the certificates of all members.
    pub server_name: ServerName<'static>,
}

impl std::fmt::Debug for PeerTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PeerTransport({:?}, {:?})", self.listener, self.server_name)
    }
}

#[async_trait]
impl Transport for PeerTransport {
    async fn connect(&self, address: &str) -> io::Result<Stream> {
        let tcp = TcpStream::connect(address).await?;
        tcp.set_nodelay(true)?;
        Ok(Box::new(TlsConnector::from(self.client.clone()).connect(self.server_name.clone(), tcp).await?))
    }

    async fn accept(&self) -> io::Result<(SocketAddr, BoxFuture<'static, io::Result<Stream>>)> {
        let (tcp, from) = self.listener.accept().await?;
        let acceptor = TlsAcceptor::from(self.server.clone());
        let handshake = async move {
            tcp.set_nodelay(true)?;
            Ok(Box::new(acceptor.accept(tcp).await?) as Stream)
        };
        Ok((from, Box::pin(handshake)))
    }

    async fn probe_port(&self, address: &str) -> io::Result<()> {
        TcpStream::connect(address).await.map(drop)
    }
}
