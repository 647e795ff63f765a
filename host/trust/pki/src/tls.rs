//! TLS configurations whose certificates can be replaced at runtime.

use super::{Clients, Pair, PkiError};
use arc_swap::ArcSwap;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureScheme};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

/// Returns the algorithms of every TLS configuration.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but aws-lc would add minutes to each build"
)]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// The certificate that new connections present.
#[derive(Debug)]
pub(super) struct Current(ArcSwap<CertifiedKey>);

impl Current {
    pub(super) fn new(pair: &Pair) -> Result<Arc<Self>, PkiError> {
        Ok(Arc::new(Self(ArcSwap::from_pointee(certified(pair)?))))
    }

    pub(super) fn set(&self, pair: &Pair) -> Result<(), PkiError> {
        self.0.store(Arc::new(certified(pair)?));
        Ok(())
    }
}

impl ResolvesServerCert for Current {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }
}

impl ResolvesClientCert for Current {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn certified(pair: &Pair) -> Result<CertifiedKey, PkiError> {
    let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes())
        .map_err(|e| PkiError::Damaged { path: PathBuf::from("key"), why: e.to_string() })?;
    let key = any_supported_type(&key).map_err(PkiError::Tls)?;
    Ok(CertifiedKey::new(certificates(&pair.certificate)?, key))
}

/// Parses all certificates of a PEM text.
pub(super) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    parsed.map_err(|e| PkiError::Damaged { path: PathBuf::from("certificate"), why: e.to_string() })
}

/// Builds a server configuration for HTTP/2 and HTTP/1.1.
pub(super) fn server(
    current: Arc<Current>,
    clients: Arc<dyn ClientCertVerifier>,
) -> Result<Arc<ServerConfig>, PkiError> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()
        .map_err(PkiError::Tls)?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(current);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Builds a client configuration that presents the current certificate. It verifies servers against the current CAs of
/// `trusted`, or not at all if that is `None`.
pub(super) fn client(
    trusted: Option<&Clients>,
    current: Option<Arc<Current>>,
) -> Result<Arc<ClientConfig>, PkiError> {
    let provider = Arc::new(crypto_provider());
    let verifier: Arc<dyn ServerCertVerifier> = match trusted {
        None => Arc::new(NoServerVerification(provider.signature_verification_algorithms)),
        Some(trusted) => trusted.strict(),
    };
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(PkiError::Tls)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match current {
        Some(current) => config.with_client_cert_resolver(current),
        None => config.with_no_client_auth(),
    };
    // A resumed session would keep using the certificate of its first handshake, however old that is.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// The TLS configurations with which the API server connects to nodes.
#[derive(Clone, Debug)]
pub struct NodeTls {
    own: String,
    known: Arc<ClientConfig>,
    others: Arc<ClientConfig>,
}

impl NodeTls {
    /// The node `own` must present a certificate of `ca`. Other nodes must present one of `authority` if that is set.
    /// Otherwise any certificate is accepted, which is upstream's default, because kubelets use self-signed ones.
    pub(super) fn new(
        current: &Arc<Current>,
        own: &str,
        ca: &Clients,
        authority: Option<&str>,
    ) -> Result<Self, PkiError> {
        let authority = authority.map(Clients::new).transpose()?;
        let client = |trusted: Option<&Clients>| client(trusted, Some(current.clone()));
        Ok(Self { own: own.to_owned(), known: client(Some(ca))?, others: client(authority.as_ref())? })
    }

    /// Returns the configuration for a node whose certificate the cluster CA signed.
    #[must_use]
    pub fn verified(&self) -> &Arc<ClientConfig> {
        &self.known
    }

    /// Returns the configuration for a node that may run an upstream kubelet.
    #[must_use]
    pub fn of(&self, node: &str) -> &Arc<ClientConfig> {
        if node == self.own { &self.known } else { &self.others }
    }
}

/// Returns a client configuration that does not verify servers, for probes and proxies to pods. Like upstream, it
/// accepts that pods have self-signed certificates and are reached over the cluster network. It presents no
/// certificate, so pods learn nothing about this node's identity.
///
/// # Errors
/// If the TLS library supports none of its own default protocol versions, which does not happen.
pub fn trust_anyone() -> Result<Arc<ClientConfig>, PkiError> {
    static CONFIG: OnceLock<Arc<ClientConfig>> = OnceLock::new();
    if let Some(config) = CONFIG.get() {
        return Ok(config.clone());
    }
    let config = client(None, None)?;
    Ok(CONFIG.get_or_init(|| config).clone())
}

/// Returns a client configuration that trusts the CAs of a PEM text and presents no certificate.
///
/// # Errors
/// [`PkiError`]
pub fn trusting(ca: &str) -> Result<Arc<ClientConfig>, PkiError> {
    client(Some(&Clients::new(ca)?), None)
}

/// Like [`trusting`], for a client that presents a certificate.
///
/// # Errors
/// [`PkiError`]
pub fn mutual(ca: &str, own: &Pair) -> Result<Arc<ClientConfig>, PkiError> {
    client(Some(&Clients::new(ca)?), Some(Current::new(own)?))
}

/// A server configuration that requests no client certificate and whose own certificate can be replaced.
#[derive(Debug)]
pub struct Serving(Arc<Current>);

impl Serving {
    /// # Errors
    /// [`PkiError`]
    pub fn new(own: &Pair) -> Result<Self, PkiError> {
        Current::new(own).map(Self)
    }

    /// Replaces the certificate for new connections.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn set(&self, own: &Pair) -> Result<(), PkiError> {
        self.0.set(own)
    }

    /// # Errors
    /// [`PkiError`]
    pub fn config(&self) -> Result<Arc<ServerConfig>, PkiError> {
        server(self.0.clone(), Arc::new(rustls::server::NoClientAuth))
    }
}

/// Accepts any server certificate. It still checks that the server has the certificate's key.
#[derive(Debug)]
struct NoServerVerification(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for NoServerVerification {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
