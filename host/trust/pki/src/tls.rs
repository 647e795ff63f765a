//! TLS settings whose certificates may be exchanged while connections come and go.

use super::{Clients, Pair, PkiError};
use arc_swap::ArcSwap;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::ring::{default_provider, sign::any_supported_type};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureScheme};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

/// The certificate that new connections show.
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

/// All certificates of a PEM text.
pub(super) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    parsed.map_err(|e| PkiError::Damaged { path: PathBuf::from("certificate"), why: e.to_string() })
}

/// A listener for HTTP/2 and HTTP/1.1.
pub(super) fn server(
    current: Arc<Current>,
    clients: Arc<dyn ClientCertVerifier>,
) -> Result<Arc<ServerConfig>, PkiError> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(PkiError::Tls)?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(current);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// TLS settings of a client that trusts whom `trusted` trusts at the time, or whoever answers where there is none, and shows
/// the certificate that is current.
pub(super) fn client(
    trusted: Option<&Clients>,
    current: Option<Arc<Current>>,
) -> Result<Arc<ClientConfig>, PkiError> {
    let provider = Arc::new(default_provider());
    let verifier: Arc<dyn ServerCertVerifier> = match trusted {
        None => Arc::new(Anybody(provider.signature_verification_algorithms)),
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
    // A session that is resumed stands for the certificate that it began with, however old that is.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// With which TLS settings nodes are called.
#[derive(Clone, Debug)]
pub struct NodeTls {
    own: String,
    known: Arc<ClientConfig>,
    others: Arc<ClientConfig>,
}

impl NodeTls {
    /// The node `own` shows a certificate of `ca`. Others' agents must show one of `authority`, where there
    /// is one; else any will do, as by default upstream, since agents sign their own.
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

    /// The settings for a node whose certificate the cluster's CA has signed.
    #[must_use]
    pub fn verified(&self) -> &Arc<ClientConfig> {
        &self.known
    }

    /// The settings for a node that may be a kubelet.
    #[must_use]
    pub fn of(&self, node: &str) -> &Arc<ClientConfig> {
        if node == self.own { &self.known } else { &self.others }
    }
}

/// TLS as a client that checks nothing, for servers in pods (probes and proxies): they have certificates of their own
/// making, and the network that leads to them is the cluster's. As upstream. It shows no certificate: pods learn nothing
/// of this node's identity.
///
/// # Errors
/// Where the TLS library has no protocol version in common with itself, which does not happen.
pub fn trust_anyone() -> Result<Arc<ClientConfig>, PkiError> {
    static CONFIG: OnceLock<Arc<ClientConfig>> = OnceLock::new();
    if let Some(config) = CONFIG.get() {
        return Ok(config.clone());
    }
    let config = client(None, None)?;
    Ok(CONFIG.get_or_init(|| config).clone())
}

/// TLS as a client that trusts the CAs of a PEM text and shows no certificate.
///
/// # Errors
/// [`PkiError`]
pub fn trusting(ca: &str) -> Result<Arc<ClientConfig>, PkiError> {
    client(Some(&Clients::new(ca)?), None)
}

/// The same for a client that shows a certificate.
///
/// # Errors
/// [`PkiError`]
pub fn mutual(ca: &str, own: &Pair) -> Result<Arc<ClientConfig>, PkiError> {
    client(Some(&Clients::new(ca)?), Some(Current::new(own)?))
}

/// TLS as a server that asks for no certificate, and whose own can be exchanged.
#[derive(Debug)]
pub struct Serving(Arc<Current>);

impl Serving {
    /// # Errors
    /// [`PkiError`]
    pub fn new(own: &Pair) -> Result<Self, PkiError> {
        Current::new(own).map(Self)
    }

    /// Counts from the next connection on.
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

/// Takes a server for what it says it is; that it has the key of its certificate is checked.
#[derive(Debug)]
struct Anybody(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for Anybody {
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
