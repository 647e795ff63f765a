//! Certificates in Secrets.

use crate::secrets::Content;
use crate::text;
use arc_swap::ArcSwapOption;
use base64::Engine as _;
use orlop_apimachinery::Object;
use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct Certificate {
    /// The last good one: a renewal that went wrong takes nothing away.
    pub(crate) key: ArcSwapOption<CertifiedKey>,
    fault: Mutex<Option<&'static str>>,
}

fn read(secret: &Object) -> Result<CertifiedKey, &'static str> {
    let secret = secret.to_value();
    let [chain, key] = ["tls.crt", "tls.key"].map(|name| {
        let pem =
            base64::engine::general_purpose::STANDARD.decode(text(&secret["data"][name])).unwrap_or_default();
        pem.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&pem).to_vec()
    });
    let chain = CertificateDer::pem_slice_iter(&chain)
        .collect::<Result<Vec<_>, _>>()
        .ok()
        .filter(|all| !all.is_empty());
    let chain = chain.ok_or("has no certificate in PEM as tls.crt")?;
    let key = PrivateKeyDer::from_pem_slice(&key)
        .map_err(|_| "has no key in PEM, without a password, as tls.key")?;
    CertifiedKey::from_der(chain, key, &rustls::crypto::ring::default_provider()).map_err(|error| match error
    {
        rustls::Error::InconsistentKeys(_) => "has a key that does not fit its first certificate",
        rustls::Error::InvalidCertificate(_) => "has a certificate that is not of X.509 version 3",
        _ => "has a key that is none of RSA (2048 to 4096 bits), P-256, P-384 and Ed25519",
    })
}

impl Certificate {
    /// What is wrong with the current version of the Secret.
    pub(crate) fn problem(&self) -> Option<String> {
        self.fault.lock().map(str::to_owned)
    }
}

impl Content for Certificate {
    fn update(&self, secret: Option<&Object>) {
        *self.fault.lock() = secret.map(read).transpose().map(|key| self.key.store(key.map(Arc::new))).err();
    }

    fn is_needed(&self) -> bool {
        self.key.load().is_some()
    }
}
