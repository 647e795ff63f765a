//! What a certificate says, for listings and decisions.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::time::{SystemTime, UNIX_EPOCH};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

/// Hexadecimal digits of an id.
pub const ID_LENGTH: usize = 16;

/// A certificate without its bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// The beginning of the SHA-256 of its public key. No change to a certificate that keeps it valid changes this.
    pub id: String,
    /// The common name of its owner.
    pub subject: String,
    /// That of its CA.
    pub issuer: String,
    /// Seconds since 1970.
    pub from: i64,
    /// The same.
    pub until: i64,
    /// Whether it signs others.
    #[serde(default, rename = "ca", skip_serializing_if = "std::ops::Not::not")]
    pub is_ca: bool,
}

/// The first certificate of a PEM text; `None` where there is none.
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

/// Of a SubjectPublicKeyInfo.
pub(super) fn key_id(public_key: &[u8]) -> String {
    let mut id = hex::encode(Sha256::digest(public_key));
    id.truncate(ID_LENGTH);
    id
}

/// Whether the first certificate of `ca` has signed the first of `pem`.
pub(super) fn is_signed_by(pem: &str, ca: &str) -> bool {
    let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).ok();
    let (Some(own), Some(ca)) = (der(pem), der(ca)) else { return false };
    matches!((X509Certificate::from_der(&own), X509Certificate::from_der(&ca)),
        (Ok((_, own)), Ok((_, ca))) if own.verify_signature(Some(ca.public_key())).is_ok())
}

/// The certificates of a PEM text, each as a text of its own.
pub(super) fn each(pem: &str) -> impl Iterator<Item = String> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().map(|der| super::sign::pem(&der))
}

/// SHA-256 of the public key of a certificate (PEM), in hexadecimal digits, as `kubeadm` names CAs. `None` where it is no
/// certificate.
#[must_use]
pub fn public_key_hash(certificate: &str) -> Option<String> {
    let der = CertificateDer::from_pem_slice(certificate.as_bytes()).ok()?;
    let (_, parsed) = X509Certificate::from_der(&der).ok()?;
    Some(hex::encode(Sha256::digest(parsed.public_key().raw)))
}

/// The one certificate of `bundle` that has this [`public_key_hash`]. The hash says nothing of those that stand beside it.
#[must_use]
pub fn pinned(bundle: &str, hash: &str) -> Option<String> {
    each(bundle).find(|one| public_key_hash(one).is_some_and(|own| own.eq_ignore_ascii_case(hash)))
}

pub(super) fn seconds(time: SystemTime) -> i64 {
    i64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()).unwrap_or(i64::MAX)
}
