//! TLS certificates loaded from Secrets.

use crate::secrets::Content;
use arc_swap::ArcSwapOption;
use orlop_apimachinery::Object;
use orlop_types::core::v1::Secret;
use orlop_types::decode_or_warn;
use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct Certificate {
    /// The last valid certificate, which stays in use if a renewal is invalid.
    pub(crate) key: ArcSwapOption<CertifiedKey>,
    failure: Mutex<Option<CertificateError>>,
}

/// Why a TLS Secret is unusable. The message follows the Secret's name in an Event and never quotes its contents.
#[derive(Clone, Copy, Debug, thiserror::Error)]
enum CertificateError {
    #[error("cannot be read")]
    Unreadable,
    #[error("has no PEM certificate in tls.crt")]
    NoCertificate,
    #[error("has no unencrypted PEM key in tls.key")]
    NoKey,
    #[error("has a key that does not match its first certificate")]
    KeyMismatch,
    #[error("has a certificate that is not X.509 version 3")]
    Version,
    #[error("has an unsupported key; use RSA (2048 to 4096 bits), P-256, P-384 or Ed25519")]
    KeyType,
}

fn read(secret: &Object) -> Result<CertifiedKey, CertificateError> {
    let secret: Secret = decode_or_warn(secret).ok_or(CertificateError::Unreadable)?;
    let data = secret.data.unwrap_or_default();
    let [chain, key] = ["tls.crt", "tls.key"].map(|name| {
        let pem = data.get(name).map_or(&[][..], |bytes| &bytes.0);
        pem.strip_prefix(b"\xef\xbb\xbf").unwrap_or(pem)
    });

    let chain = CertificateDer::pem_slice_iter(chain)
        .collect::<Result<Vec<_>, _>>()
        .ok()
        .filter(|all| !all.is_empty());
    let chain = chain.ok_or(CertificateError::NoCertificate)?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| CertificateError::NoKey)?;

    CertifiedKey::from_der(chain, key, &orlop_pki::crypto_provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => CertificateError::KeyMismatch,
        rustls::Error::InvalidCertificate(_) => CertificateError::Version,
        _ => CertificateError::KeyType,
    })
}

impl Certificate {
    /// Describes what is wrong with the current version of the Secret.
    pub(crate) fn problem(&self) -> Option<String> {
        self.failure.lock().map(|error| error.to_string())
    }
}

impl Content for Certificate {
    fn update(&self, secret: Option<&Object>) {
        *self.failure.lock() =
            secret.map(read).transpose().map(|key| self.key.store(key.map(Arc::new))).err();
    }

    fn is_needed(&self) -> bool {
        self.key.load().is_some()
    }
}
