//! Authenticates clients by their certificates.
//!
//! The TLS handshake requests a certificate and only checks that the client has its private key. The subject and the
//! chain are verified afterwards, because an untrusted certificate must not prevent a client from authenticating with a
//! token.

use super::PkiError;
use super::issue::issued_at;
use super::keyring::revoked_until;
use super::trust::{Roots, Strict};
use arc_swap::ArcSwap;
use orlop_apimachinery::UserInfo;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

/// How long a connection stays open after its certificate is revoked, so that a client that revokes its own certificate
/// gets the response.
const REVOCATION_GRACE: Duration = Duration::from_secs(3);

/// The result of verifying a connection's client certificate.
#[derive(Clone, Debug)]
pub enum ClientIdentity {
    /// The client presented no certificate.
    Nothing,
    /// The client presented a certificate that is not trusted.
    Unknown,
    /// The certificate is signed by a cluster CA.
    User {
        /// The authenticated user.
        user: Arc<UserInfo>,
        /// The expiry time in seconds since the Unix epoch.
        until: u64,
        /// Tracks whether the certificate is still trusted.
        status: Arc<TrustStatus>,
    },
}

impl ClientIdentity {
    /// Returns the user while the certificate is valid.
    #[must_use]
    pub fn user(&self, now: UnixTime) -> Option<&Arc<UserInfo>> {
        match self {
            Self::User { user, until, status } if now.as_secs() <= *until && status.holds() => Some(user),
            _ => None,
        }
    }

    /// Returns a check of whether the connection may stay open. It fails shortly after a trusted certificate is
    /// revoked.
    pub fn guard(&self) -> impl Fn() -> bool + Send + Sync + 'static {
        let status = if let Self::User { status, .. } = self { Some(status.clone()) } else { None };
        move || {
            status.as_ref().is_none_or(|it| it.holds() || it.roots.load().since.elapsed() < REVOCATION_GRACE)
        }
    }
}

/// Tracks whether a connection's certificate has been revoked, or its CA retired, since the handshake.
#[derive(Debug)]
pub struct TrustStatus {
    roots: Arc<ArcSwap<Roots>>,
    chain: Vec<CertificateDer<'static>>,
    at: UnixTime,
    /// The last epoch in which the certificate was verified.
    good_in: AtomicU64,
}

impl TrustStatus {
    /// Costs two atomic loads while the trust settings are unchanged.
    fn holds(&self) -> bool {
        let roots = self.roots.load();
        if self.good_in.load(Ordering::Relaxed) == roots.epoch {
            return true;
        }
        let is_good = counts(&roots, &self.chain, self.at);
        if is_good {
            self.good_in.store(roots.epoch, Ordering::Relaxed);
        }
        is_good
    }
}

/// Authenticates clients by certificates that the cluster's CAs signed.
#[derive(Debug)]
pub struct Clients {
    roots: Arc<ArcSwap<Roots>>,
    generation: watch::Sender<u64>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Clients {
    /// `ca` is PEM.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn new(ca: &str) -> Result<Self, PkiError> {
        Ok(Self {
            roots: Arc::new(ArcSwap::from_pointee(Roots::new(ca, BTreeSet::new(), None)?)),
            generation: watch::Sender::new(0),
            algorithms: crate::crypto_provider().signature_verification_algorithms,
        })
    }

    /// Replaces the trust settings. The change also applies to open connections.
    pub(super) fn set(&self, generation: u64, ca: &str, revoked: &BTreeSet<String>) -> Result<(), PkiError> {
        let before = self.roots.load();
        let is_new = before.pem != ca || before.revoked != *revoked;
        if is_new {
            self.roots.store(Arc::new(Roots::new(ca, revoked.clone(), Some(&before))?));
        }
        self.generation
            .send_if_modified(|known| std::mem::replace(known, generation) != generation || is_new);
        Ok(())
    }

    /// Returns the CA bundle as PEM.
    #[must_use]
    pub fn ca(&self) -> String {
        self.roots.load().pem.clone()
    }

    /// Returns the keyring generation of the current trust settings.
    #[must_use]
    pub fn generation(&self) -> watch::Receiver<u64> {
        self.generation.subscribe()
    }

    /// Returns a verifier for handshakes that must fail without a trusted certificate.
    pub(super) fn strict(&self) -> Arc<Strict> {
        Arc::new(Strict(self.roots.clone()))
    }

    /// Identifies the client that presented `chain`. The handshake has proved that the client has the key of the first
    /// certificate.
    #[must_use]
    pub fn identify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> ClientIdentity {
        let Some(certificate) = chain.first() else { return ClientIdentity::Nothing };
        let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return ClientIdentity::Unknown };
        let roots = self.roots.load();
        let until = u64::try_from(parsed.validity().not_after.timestamp());
        let (true, Ok(until), Some(user)) = (counts(&roots, chain, now), until, user(certificate, &parsed))
        else {
            return ClientIdentity::Unknown;
        };
        let status = TrustStatus {
            roots: self.roots.clone(),
            chain: chain.iter().map(|one| one.clone().into_owned()).collect(),
            at: now,
            good_in: AtomicU64::new(roots.epoch),
        };
        ClientIdentity::User { user: Arc::new(user), until, status: Arc::new(status) }
    }
}

fn counts(roots: &Roots, chain: &[CertificateDer<'_>], now: UnixTime) -> bool {
    let Some((own, others)) = chain.split_first() else { return false };
    X509Certificate::from_der(own).is_ok_and(|(_, parsed)| match parsed.version() {
        _ if is_user_revoked(roots, &parsed) => false,
        X509Version::V1 => !roots.is_revoked(own) && is_trusted_v1_certificate(roots, &parsed, now),
        _ => roots.client(own, others, now).is_ok(),
    })
}

fn is_user_revoked(roots: &Roots, certificate: &X509Certificate<'_>) -> bool {
    let name = certificate.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
    let valid = certificate.validity();
    let issued = issued_at(valid.not_before.timestamp(), valid.not_after.timestamp());
    name.and_then(|name| revoked_until(&roots.revoked, name)).is_some_and(|until| issued <= until)
}

/// Returns whether a CA directly signed an X.509 version 1 certificate, as created by `openssl x509 -req`. Such
/// certificates have no extensions, so there is nothing else to check.
fn is_trusted_v1_certificate(roots: &Roots, certificate: &X509Certificate<'_>, now: UnixTime) -> bool {
    let valid = certificate.validity();
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let (signed, signature) = (certificate.tbs_certificate.as_ref(), &certificate.signature_value.data);
    let algorithms = crate::crypto_provider().signature_verification_algorithms;
    (valid.not_before.timestamp()..=valid.not_after.timestamp()).contains(&now)
        && roots.authorities.iter().any(|ca| {
            X509Certificate::from_der(ca).is_ok_and(|(_, ca)| {
                ca.subject().as_raw() == certificate.issuer().as_raw()
                    && algorithms.all.iter().any(|algorithm| {
                        let key = &ca.public_key().subject_public_key.data;
                        algorithm.verify_signature(key, signed, signature).is_ok()
                    })
            })
        })
}

/// The common name is the user name, and each organization is a group.
fn user(certificate: &[u8], parsed: &X509Certificate<'_>) -> Option<UserInfo> {
    let name = parsed.subject().iter_common_name().last()?.as_str().ok()?;
    let groups = parsed.subject().iter_organization().filter_map(|o| o.as_str().ok());
    let mut user = UserInfo::new(name, groups);
    let id = format!("X509SHA256={}", hex::encode(Sha256::digest(certificate)));
    user.extra = BTreeMap::from([("authentication.kubernetes.io/credential-id".to_owned(), vec![id])]);
    (!name.is_empty()).then_some(user)
}

fn unreadable() -> Error {
    Error::InvalidCertificate(CertificateError::BadEncoding)
}

impl ClientCertVerifier for Clients {
    fn offer_client_auth(&self) -> bool {
        true
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.roots.load().hints
    }

    /// Accepts any certificate that can be parsed; see the module documentation.
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        X509Certificate::from_der(certificate).map_err(|_| unreadable())?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| unreadable())?;
        let key = &parsed.public_key().subject_public_key.data;
        let known = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let valid = known
            .flat_map(|(_, algorithms)| algorithms.iter())
            .any(|algorithm| algorithm.verify_signature(key, message, signed.signature()).is_ok());
        if valid {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(Error::InvalidCertificate(CertificateError::BadSignature))
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| unreadable())?;
        let key = SubjectPublicKeyInfoDer::from(parsed.public_key().raw);
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
