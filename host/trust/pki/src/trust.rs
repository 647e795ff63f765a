//! The trusted CAs and revoked keys, which can change while TLS configurations stay in use.

use super::PkiError;
use super::describe::key_id;
use super::server_trust::{ServerTrust, Verifier};
use super::tls::certificates;
use arc_swap::ArcSwap;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;
use x509_parser::prelude::{FromDer, X509Certificate};

/// A snapshot of the trusted CAs and revoked keys.
#[derive(Debug)]
pub(super) struct Roots {
    /// Counts changes.
    pub(super) epoch: u64,
    pub(super) since: Instant,
    pub(super) pem: String,
    pub(super) authorities: Vec<CertificateDer<'static>>,
    pub(super) revoked: BTreeSet<String>,
    /// Leaked, because the TLS library may borrow them indefinitely. This costs a few bytes for each change of the CAs.
    pub(super) hints: &'static [DistinguishedName],
    clients: Arc<dyn ClientCertVerifier>,
    servers: Verifier,
}

impl Roots {
    pub(super) fn new(pem: &str, revoked: BTreeSet<String>, before: Option<&Self>) -> Result<Self, PkiError> {
        let provider = Arc::new(crate::crypto_provider());
        let authorities = certificates(pem)?;
        let mut roots = rustls::RootCertStore::empty();
        for certificate in &authorities {
            roots.add(certificate.clone()).map_err(PkiError::Tls)?;
        }
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider).build();
        Ok(Self {
            epoch: before.map_or(0, |before| before.epoch + 1),
            since: Instant::now(),
            clients: clients.map_err(PkiError::Verifier)?,
            servers: ServerTrust::verifier_of(authorities.clone()),
            hints: before.filter(|it| it.pem == pem).map_or_else(|| &*roots.subjects().leak(), |it| it.hints),
            pem: pem.to_owned(),
            authorities,
            revoked,
        })
    }

    pub(super) fn is_revoked(&self, certificate: &CertificateDer<'_>) -> bool {
        !self.revoked.is_empty()
            && X509Certificate::from_der(certificate)
                .map_or(true, |(_, parsed)| self.revoked.contains(&key_id(parsed.public_key().raw)))
    }

    /// Returns the certificates of `others` that may be used as intermediates.
    fn intermediates<'a>(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'a>],
    ) -> Result<Vec<CertificateDer<'a>>, Error> {
        if self.is_revoked(own) {
            return Err(Error::InvalidCertificate(CertificateError::Revoked));
        }
        Ok(others.iter().filter(|other| !self.is_revoked(other)).cloned().collect())
    }

    pub(super) fn client(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.clients.verify_client_cert(own, &self.intermediates(own, others)?, now)
    }
}

/// A client and server verifier that fails the handshake unless the peer presents a trusted certificate.
#[derive(Debug)]
pub(super) struct Strict(pub(super) Arc<ArcSwap<Roots>>);

macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.0.load().servers.verify_tls12_signature(message, certificate, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.0.load().servers.verify_tls13_signature(message, certificate, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.0.load().servers.supported_verify_schemes()
        }
    };
}

impl ServerCertVerifier for Strict {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let roots = self.0.load();
        roots.servers.verify_server_cert(own, &roots.intermediates(own, others)?, name, ocsp, now)
    }

    signatures!();
}

impl ClientCertVerifier for Strict {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.load().hints
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.load().client(own, others, now)
    }

    signatures!();
}
