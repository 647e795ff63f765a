//! The TLS settings for calling a webhook: its certificate must be signed by its `caBundle`, or by the system's CAs.

use orlop_pki::ServerTrust;
use rustls::client::ResolvesClientCert;
use rustls::{CertificateError, ClientConfig, Error};
use std::sync::{Arc, OnceLock};

/// TLS settings that cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TrustError {
    /// The CA bundle has no valid certificate. The message is upstream's.
    #[error("unable to load root certificates: unable to parse bytes as PEM block")]
    InvalidBundle,
    /// The TLS library rejected the settings.
    #[error(transparent)]
    Tls(#[from] Error),
}

/// The trusted CAs, and an optional client certificate.
pub struct Trust {
    servers: ServerTrust,
    /// The client certificate to present, if any.
    own: Option<Arc<dyn ResolvesClientCert>>,
    config: OnceLock<Result<Arc<ClientConfig>, TrustError>>,
}

impl Trust {
    /// Parses a PEM bundle. An empty bundle selects the system's CAs.
    ///
    /// # Errors
    /// The bundle has no valid certificate.
    pub fn read(bundle: &[u8]) -> Result<Self, TrustError> {
        let servers = match bundle {
            [] => ServerTrust::system(),
            _ => ServerTrust::from_pem(bundle).map_err(|_| TrustError::InvalidBundle)?,
        };
        Ok(Self { servers, own: None, config: OnceLock::new() })
    }

    /// Adds a client certificate.
    pub fn with_client_certificate(self, own: Arc<dyn ResolvesClientCert>) -> Self {
        Self { own: Some(own), ..self }
    }

    /// Returns the TLS configuration, which is built on first use.
    pub fn config(&self) -> Result<Arc<ClientConfig>, TrustError> {
        self.config.get_or_init(|| self.build()).clone()
    }

    fn build(&self) -> Result<Arc<ClientConfig>, TrustError> {
        let config = self.servers.builder()?;
        let mut config = match &self.own {
            Some(own) => config.with_client_cert_resolver(own.clone()),
            None => config.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }
}

/// Describes a failed handshake with the messages of Go's libraries, which users search for.
pub fn describe(error: &std::io::Error) -> String {
    use CertificateError as C;
    let inner = error.get_ref().and_then(|e| e.downcast_ref::<Error>());
    let Some(Error::InvalidCertificate(fault)) = inner else {
        return if error.kind() == std::io::ErrorKind::UnexpectedEof {
            "EOF".to_owned()
        } else {
            error.to_string()
        };
    };
    let why = match fault {
        // A bad signature means a different CA with the same name.
        C::UnknownIssuer | C::BadSignature => "certificate signed by unknown authority".to_owned(),
        C::Expired | C::ExpiredContext { .. } | C::NotValidYet | C::NotValidYetContext { .. } => {
            "certificate has expired or is not yet valid".to_owned()
        }
        C::NotValidForNameContext { expected, presented } => {
            // `DnsName("a.b")`
            let inside = |name: &String| {
                let inside =
                    name.split_once('(').map_or(name.as_str(), |(_, rest)| rest.trim_end_matches(')'));
                inside.trim_matches('"').to_owned()
            };
            let names: Vec<String> = presented.iter().map(inside).collect();
            let expected = expected.to_str();
            match names.as_slice() {
                [] => format!("certificate is not valid for any names, but wanted to match {expected}"),
                names => format!("certificate is valid for {}, not {expected}", names.join(", ")),
            }
        }
        other => other.to_string(),
    };
    format!("tls: failed to verify certificate: x509: {why}")
}
