//! Extracts the main fields of certificates, for listings and renewal decisions.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::time::{SystemTime, UNIX_EPOCH};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

/// The number of hexadecimal digits in a key ID.
pub const ID_LENGTH: usize = 16;

/// The main fields of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// A prefix of the SHA-256 of the public key. No modification that keeps the certificate valid changes this ID.
    pub id: String,
    /// The subject's common name.
    pub subject: String,
    /// The issuer's common name.
    pub issuer: String,
    /// The start of the validity period, in seconds since the Unix epoch.
    pub from: i64,
    /// The expiry time, in seconds since the Unix epoch.
    pub until: i64,
    /// Whether this is a CA certificate.
    #[serde(default, rename = "ca", skip_serializing_if = "std::ops::Not::not")]
    pub is_ca: bool,
}

/// Describes the first certificate of a PEM text. Returns `None` if there is none.
#[must_use]
pub fn describe(pem: &str) -> Option<Description> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    let (_, parsed) = X509Certificate::from_der(&der).ok()?;
    let name = |name: &X509Name<'_>| {
        name.iter_common_name().last().and_then(|part| part.as_str().ok()).unwrap_or_default().to_owned()
    };
    Some(Description {
        id: key_id(parsed.public_key().raw),
        subject: name(parsed.subject()),
        issuer: name(parsed.issuer()),
        from: parsed.validity().not_before.timestamp(),
        until: parsed.validity().not_after.timestamp(),
        is_ca: parsed.is_ca(),
    })
}

/// Returns the key ID of a SubjectPublicKeyInfo.
pub(super) fn key_id(public_key: &[u8]) -> String {
    let mut id = hex::encode(Sha256::digest(public_key));
    id.truncate(ID_LENGTH);
    id
}

/// Returns whether the first certificate of `ca` signed the first certificate of `pem`.
pub(super) fn is_signed_by(pem: &str, ca: &str) -> bool {
    let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).ok();
    let (Some(own), Some(ca)) = (der(pem), der(ca)) else { return false };
    matches!((X509Certificate::from_der(&own), X509Certificate::from_der(&ca)),
        (Ok((_, own)), Ok((_, ca))) if own.verify_signature(Some(ca.public_key())).is_ok())
}

/// Splits a PEM bundle into single certificates.
pub(super) fn each(pem: &str) -> impl Iterator<Item = String> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().map(|der| super::sign::pem(&der))
}

/// Returns the hexadecimal SHA-256 of a PEM certificate's public key, which is how `kubeadm` identifies CAs. Returns
/// `None` for an invalid certificate.
#[must_use]
pub fn public_key_hash(certificate: &str) -> Option<String> {
    let der = CertificateDer::from_pem_slice(certificate.as_bytes()).ok()?;
    let (_, parsed) = X509Certificate::from_der(&der).ok()?;
    Some(hex::encode(Sha256::digest(parsed.public_key().raw)))
}

/// Returns only the certificate of `bundle` that has this [`public_key_hash`]. The hash does not authenticate the other
/// certificates in the bundle.
#[must_use]
pub fn pinned(bundle: &str, hash: &str) -> Option<String> {
    each(bundle).find(|one| public_key_hash(one).is_some_and(|own| own.eq_ignore_ascii_case(hash)))
}

pub(super) fn seconds(time: SystemTime) -> i64 {
    i64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()).unwrap_or(i64::MAX)
}
