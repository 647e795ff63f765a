//! An HTTPS server that records its requests.

use crate::Endpoint;
use parking_lot::Mutex;
use rustls::pki_types::PrivateKeyDer;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

pub(super) struct Server {
    pub(super) host: String,
    pub(super) certificate: String,
    pub(super) fingerprint: String,
    requests: Arc<Mutex<Vec<String>>>,
}

pub(super) fn respond(status: u16, headers: &str, body: &str) -> Option<String> {
    Some(format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n{headers}\r\n{body}",
        body.len()
    ))
}

impl Server {
    /// The handler receives the path and the whole request. `None` keeps the client waiting.
    pub(super) async fn start(handler: impl Fn(&str, &str) -> Option<String> + Send + 'static) -> Self {
        let identity = rcgen::generate_simple_self_signed(["127.0.0.1".into(), "localhost".into()]).unwrap();
        let key = PrivateKeyDer::try_from(identity.signing_key.serialize_der()).unwrap();
        let tls = rustls::ServerConfig::builder_with_provider(Arc::new(orlop_pki::crypto_provider()));
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let tls = tls.with_single_cert(vec![identity.cert.der().clone()], key).unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self {
            host: listener.local_addr().unwrap().to_string(),
            certificate: identity.cert.pem(),
            fingerprint: hex::encode(Sha256::digest(identity.cert.der())),
            requests: Arc::default(),
        };

        let requests = server.requests.clone();
        tokio::spawn(async move {
            let mut connections = Vec::new();
            while let Ok((stream, _)) = listener.accept().await {
                stream.set_nodelay(true).unwrap();
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                let Some(request) = read_request(&mut stream).await else { continue };
                requests.lock().push(request.clone());

                if let Some(response) = handler(request.split(' ').nth(1).unwrap(), &request) {
                    let _ = stream.write_all(response.as_bytes()).await;
                    let _ = stream.flush().await;
                }
                connections.push(stream);
            }
        });
        server
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.host)
    }

    pub(super) fn endpoint(&self, name: &str) -> Endpoint {
        let certificate_authority = self.certificate.clone();
        Endpoint { name: name.into(), url: self.url("/v1"), certificate_authority, ..Endpoint::default() }
    }

    /// Returns the requests since the last call.
    pub(super) fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.requests.lock())
    }
}

async fn read_request(stream: &mut (impl AsyncReadExt + Unpin)) -> Option<String> {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        request.push(stream.read_u8().await.ok()?.into());
    }

    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.take(length.unwrap_or(0)).read_to_string(&mut request).await.ok()?;
    Some(request)
}
