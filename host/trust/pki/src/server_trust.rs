//! Verifies TLS servers outside the cluster, against CAs that the user supplies or those of the host.
//!
//! Users test their certificates with curl and with Go programs. Both accept a server certificate that is marked as a
//! CA, which `openssl req -x509` does by default, while `rustls` alone rejects it.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};
use std::sync::{Arc, OnceLock};
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::prelude::{FromDer, X509Certificate};

/// A CA bundle cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("it contains no valid certificate in PEM format")]
pub struct InvalidBundle;

/// The CAs that a TLS client trusts.
#[derive(Clone, Debug)]
pub struct ServerTrust {
    certificates: Vec<CertificateDer<'static>>,
    includes_system: bool,
}

impl ServerTrust {
    /// The host's CAs, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`. They are read at the first handshake.
    #[must_use]
    pub const fn system() -> Self {
        Self { certificates: Vec::new(), includes_system: true }
    }

    /// Only the certificates in a PEM bundle. Blocks that are not certificates are ignored.
    ///
    /// # Errors
    /// [`InvalidBundle`]
    pub fn from_pem(bundle: &[u8]) -> Result<Self, InvalidBundle> {
        let bundle = bundle.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bundle);
        let certificates: Vec<_> = CertificateDer::pem_slice_iter(bundle)
            .filter_map(Result::ok)
            .filter(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok())
            .collect();
        if certificates.is_empty() {
            return Err(InvalidBundle);
        }
        Ok(Self { certificates, includes_system: false })
    }

    /// Also trusts what `other` trusts.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.certificates.extend(other.certificates);
        self.includes_system |= other.includes_system;
        self
    }

    /// TLS settings that still need a choice of client certificate.
    ///
    /// # Errors
    /// The TLS library supports none of its own default protocol versions.
    pub fn builder(&self) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
        Ok(ClientConfig::builder_with_provider(Arc::new(crate::crypto_provider()))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self.verifier())))
    }

    /// TLS settings without a client certificate.
    ///
    /// # Errors
    /// As for [`Self::builder`].
    pub fn config(&self) -> Result<ClientConfig, Error> {
        Ok(self.builder()?.with_no_client_auth())
    }

    /// Trusts exactly these certificates.
    pub(super) fn verifier_of(certificates: Vec<CertificateDer<'static>>) -> Verifier {
        Self { certificates, includes_system: false }.verifier()
    }

    fn verifier(&self) -> Verifier {
        let algorithms = crate::crypto_provider().signature_verification_algorithms;
        Verifier { trust: self.clone(), anchors: OnceLock::new(), algorithms }
    }
}

#[derive(Debug)]
struct Anchors {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

#[derive(Debug)]
pub(super) struct Verifier {
    trust: ServerTrust,
    anchors: OnceLock<Anchors>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn anchors(&self) -> &Anchors {
        self.anchors.get_or_init(|| {
            let mut certificates = self.trust.certificates.clone();
            if self.trust.includes_system {
                certificates.extend(rustls_native_certs::load_native_certs().certs);
            }
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(certificates.iter().cloned());
            Anchors { certificates, roots }
        })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Anchors { certificates, roots } = self.anchors();
        // This also rejects unknown critical extensions.
        let parsed = ParsedCertificate::try_from(certificate)?;
        let leaf = X509Certificate::from_der(certificate).ok().map(|(_, leaf)| leaf);
        match leaf {
            Some(leaf) if certificates.iter().any(|trusted| trusted == certificate) => {
                check_leaf(&leaf, now)?;
            }
            Some(leaf) if leaf.is_ca() => {
                if !certificates.iter().any(|trusted| has_issued(trusted, &leaf, now)) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
                check_leaf(&leaf, now)?;
            }
            _ => {
                let algorithms = self.algorithms.all;
                verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms)?;
            }
        }
        verify_server_name(&parsed, server)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn check_validity(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let validity = certificate.validity();
    if now < validity.not_before.timestamp() {
        Err(CertificateError::NotValidYet)
    } else if now > validity.not_after.timestamp() {
        Err(CertificateError::Expired)
    } else {
        Ok(())
    }
}

/// Checks the validity period and the extended key usage.
fn check_leaf(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    check_validity(certificate, now)?;
    match certificate.extended_key_usage().map_err(|_| CertificateError::BadEncoding)? {
        Some(usage) if !usage.value.server_auth && !usage.value.any => Err(CertificateError::InvalidPurpose),
        _ => Ok(()),
    }
}

/// Whether `trusted` is a CA that signed `leaf` directly. Name constraints are not evaluated here, so a CA that has
/// any does not qualify.
fn has_issued(trusted: &CertificateDer<'_>, leaf: &X509Certificate<'_>, now: UnixTime) -> bool {
    let Ok((_, issuer)) = X509Certificate::from_der(trusted) else { return false };
    issuer.subject().as_raw() == leaf.issuer().as_raw()
        && issuer.is_ca()
        && issuer.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
        && matches!(issuer.name_constraints(), Ok(None))
        && check_leaf(&issuer, now).is_ok()
        && ![OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(&leaf.signature_algorithm.algorithm)
        && leaf.verify_signature(Some(issuer.public_key())).is_ok()
}

#[cfg(test)]
mod tests;
