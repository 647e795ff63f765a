//! Certificates in Secrets, each watched by its name.

use crate::watches::{SECRETS, Watcher};
use crate::{Key, text};
use arc_swap::ArcSwapOption;
use base64::Engine as _;
use orlop_apimachinery::Object;
use orlop_client::Cache;
use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::DropGuard;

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

struct Followed {
    certificate: Arc<Certificate>,
    cache: Cache,
    is_used: bool,
    _ends: DropGuard,
}

#[derive(Default)]
pub(crate) struct Certificates(BTreeMap<Key, Followed>);

impl Certificates {
    /// The certificate of a Secret, and what is known to be wrong with it.
    pub(crate) fn get(&mut self, watcher: &Watcher, key: &Key) -> (Arc<Certificate>, Option<String>) {
        let followed = self.0.entry(key.clone()).or_insert_with(|| {
            let ((watcher, ends), certificate) = (watcher.part(), Arc::new(Certificate::default()));
            let own = certificate.clone();
            let cache = watcher.watch_with(&SECRETS, &key.0, &key.1, move |delta| {
                let found = delta.new.as_deref().map(read).transpose();
                *own.fault.lock() = found.map(|key| own.key.store(key.map(Arc::new))).err();
                true
            });
            Followed { certificate, cache, is_used: true, _ends: ends }
        });
        followed.is_used = true;
        let is_missing = followed.cache.resource_version() > 0 && followed.cache.is_empty();
        let fault = if is_missing { Some("does not exist") } else { *followed.certificate.fault.lock() };
        (followed.certificate.clone(), fault.map(|fault| format!("the Secret {}/{} {fault}", key.0, key.1)))
    }

    /// Forgets those that were not asked for since the last call.
    pub(crate) fn sweep(&mut self) {
        self.0.retain(|_, followed| std::mem::take(&mut followed.is_used));
    }

    /// Whether all have been looked for.
    pub(crate) fn are_known(&self) -> bool {
        self.0.values().all(|followed| followed.cache.resource_version() > 0)
    }

    /// The Secrets that hold a certificate.
    pub(crate) fn usable(&self) -> impl Iterator<Item = &Key> {
        self.0.iter().filter(|(_, it)| it.certificate.key.load().is_some()).map(|(key, _)| key)
    }
}
