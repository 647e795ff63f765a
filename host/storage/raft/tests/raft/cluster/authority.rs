//! Test certificates. All members share one certificate, which has a DNS name for each. [`super::links`] identifies the
//! caller by the server name that it requests.

use orlop_raft::PeerTransport;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use std::path::Path;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};

/// The number of callers that have a name.
pub(crate) const CALLERS: usize = 9;

/// PEM of the CA's certificate, the members' certificate and its key.
#[derive(Clone)]
pub(crate) struct Authority([String; 3]);

pub(crate) fn caller(number: usize) -> String {
    format!("caller-{number}.test")
}

impl Authority {
    pub(crate) fn new() -> Self {
        let ca_key = KeyPair::generate().unwrap();
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = ca.self_signed(&ca_key).unwrap();
        let issuer = Issuer::new(ca, ca_key);
        let key = KeyPair::generate().unwrap();
        let names: Vec<String> = (0..CALLERS).map(caller).collect();
        let leaf = CertificateParams::new(names).unwrap().signed_by(&key, &issuer).unwrap();
        Self([certificate.pem(), leaf.pem(), key.serialize_pem()])
    }

    /// Saves the certificates for use by another process.
    pub(crate) fn save(&self, file: &Path) {
        std::fs::write(file, self.0.join("---8<---")).unwrap();
    }

    pub(crate) fn load(file: &Path) -> Self {
        let text = std::fs::read_to_string(file).unwrap();
        Self(text.split("---8<---").map(str::to_owned).collect::<Vec<_>>().try_into().unwrap())
    }

    pub(crate) fn transport(&self, listener: TcpListener, number: usize) -> PeerTransport {
        let Self([ca, leaf, key]) = self;
        let provider = Arc::new(orlop_pki::crypto_provider());
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca.as_bytes()).unwrap()).unwrap();
        let roots = Arc::new(roots);
        let chain = || vec![CertificateDer::from_pem_slice(leaf.as_bytes()).unwrap()];
        let key = || PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
        let clients =
            WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build().unwrap();
        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(clients)
            .with_single_cert(chain(), key())
            .unwrap();
        let servers = WebPkiServerVerifier::builder_with_provider(roots, provider.clone()).build().unwrap();
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_webpki_verifier(servers)
            .with_client_auth_cert(chain(), key())
            .unwrap();
        PeerTransport {
            listener: Arc::new(listener),
            server: Arc::new(server),
            client: Arc::new(client),
            server_name: ServerName::try_from(caller(number)).unwrap(),
        }
    }
}
