//! A single shared key, and the external root CA.

use super::{Kind, RENEW_BEFORE};
use crate::describe::{describe, each, is_signed_by, key_id, seconds};
use crate::issue::{CA_LIFETIME, DAY, LEAF_LIFETIME, authority, authority_params, issuer, new_key};
use crate::{Pair, PkiError};
use rcgen::{CertificateParams, KeyIdMethod, KeyPair, PublicKeyData, SubjectPublicKeyInfo};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::{Duration, SystemTime};
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The maximum number of cross-signed certificates that lead to previous CAs. Verifiers accept six intermediates
/// between a certificate and its root.
const MAX_BRIDGES: usize = 4;
/// The lifetime of an intermediate CA that a [`Root`] signs.
const INTERMEDIATE_LIFETIME: Duration = DAY.saturating_mul(3 * 365);

/// Why a CA that the operator supplied was rejected. The operator must supply another one.
#[derive(Debug, thiserror::Error)]
pub enum InvalidCa {
    /// The CA was supplied for another [`Kind`] than the cluster CA.
    #[error("only the cluster CA can be replaced with a supplied CA")]
    NotClusterCa,
    /// The key is still trusted, or it is revoked.
    #[error("invalid CA: the cluster has used its key before")]
    KeyReused,
    /// The certificate is malformed or lacks the CA basic constraint.
    #[error("invalid CA: the certificate is not a CA certificate")]
    NotCa,
    /// The private key is malformed.
    #[error("invalid CA: cannot parse the private key")]
    Key(#[source] rcgen::Error),
    /// The private key belongs to another certificate.
    #[error("invalid CA: the private key does not match the certificate")]
    KeyMismatch,
    /// The CA would expire before the certificates that it signs.
    #[error("invalid CA: it must be valid now and for at least thirteen months")]
    Validity,
    /// The certificate cannot be used as an issuer.
    #[error("invalid CA: it cannot sign certificates")]
    Issuer(#[source] PkiError),
    /// The certificate does not chain to its trust anchor.
    #[error("invalid CA: it is neither self-signed nor signed by the supplied root")]
    Signature,
}

/// A CA or a token signing key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// The certificate as PEM. For a token key, this is the public key.
    pub certificate: String,
    /// The PKCS#8 private key. It is empty once the key no longer signs.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub secret: String,
    /// The root CA above this one, which clients trust. No master has its key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// Certificates in which previous CAs cross-sign this one, so that clients that only trust those CAs also accept
    /// it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bridges: Vec<String>,
    /// The expiry time, in seconds since the Unix epoch.
    #[serde(default)]
    pub until: i64,
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Key").field(&self.id()).finish()
    }
}

/// Returns a subject that no other CA has, so that verifiers can identify the issuer unambiguously.
fn unique(name: &str, key: &KeyPair) -> String {
    format!("{name}-{}", key_id(&key.subject_public_key_info()).get(..8).unwrap_or_default())
}

impl Key {
    pub(super) fn new(kind: Kind, now: SystemTime) -> Result<Self, PkiError> {
        let key = new_key()?;
        if kind == Kind::TokenKey {
            return Ok(Self::for_tokens(&key, seconds(now + CA_LIFETIME)));
        }
        let params = authority_params(&unique(kind.common_name(), &key), now, CA_LIFETIME);
        let certificate = params.self_signed(&key).map_err(PkiError::Make)?.pem();
        Ok(Self::of(Pair { certificate, key: key.serialize_pem() }))
    }

    pub(super) fn of(Pair { certificate, key }: Pair) -> Self {
        let until = describe(&certificate).map_or(0, |it| it.until);
        Self { certificate, secret: key, root: None, bridges: Vec::new(), until }
    }

    pub(super) fn for_tokens(key: &KeyPair, until: i64) -> Self {
        Self { until, ..Self::of(Pair { certificate: key.public_key_pem(), key: key.serialize_pem() }) }
    }

    /// See [`crate::Description::id`].
    #[must_use]
    pub fn id(&self) -> String {
        match SubjectPublicKeyInfoDer::from_pem_slice(self.certificate.as_bytes()) {
            Ok(public) => key_id(&public),
            Err(_) => describe(&self.certificate).map(|it| it.id).unwrap_or_default(),
        }
    }

    /// Returns the common name, which is empty for a token key.
    #[must_use]
    pub fn subject(&self) -> String {
        describe(&self.certificate).map(|it| it.subject).unwrap_or_default()
    }

    /// Returns the trust anchor for clients.
    #[must_use]
    pub fn anchor(&self) -> &str {
        self.root.as_deref().unwrap_or(&self.certificate)
    }

    pub(crate) fn pair(&self) -> Pair {
        Pair { certificate: self.certificate.clone(), key: self.secret.clone() }
    }

    fn links(&self) -> impl Iterator<Item = &String> {
        self.root.as_ref().map(|_| &self.certificate).into_iter().chain(&self.bridges)
    }

    /// Returns the intermediates that follow each certificate that this key signs.
    pub(crate) fn chain(&self) -> String {
        self.links().map(String::as_str).collect()
    }

    /// Returns whether the masters should replace this key with a generated one.
    pub(super) fn is_due(&self, now: SystemTime) -> bool {
        let left = |least: Duration| self.until < seconds(now + least);
        match describe(&self.certificate) {
            None => left(RENEW_BEFORE),
            // The owner of the root has had years to sign a new intermediate.
            Some(_) if self.root.is_some() => left(LEAF_LIFETIME),
            // An operator who supplied an intermediate of their own CA must also replace it.
            Some(own) if own.subject != own.issuer => false,
            Some(own) => {
                let life = Duration::from_secs(own.until.saturating_sub(own.from).unsigned_abs());
                left(RENEW_BEFORE.min(life / 5))
            }
        }
    }

    /// Validates and normalizes a CA that the operator supplied.
    pub(super) fn checked(self, now: SystemTime) -> Result<Self, InvalidCa> {
        let own = describe(&self.certificate).filter(|own| own.is_ca).ok_or(InvalidCa::NotCa)?;
        let key = KeyPair::from_pem(&self.secret).map_err(InvalidCa::Key)?;
        if key_id(&key.subject_public_key_info()) != own.id {
            return Err(InvalidCa::KeyMismatch);
        }
        if own.from > seconds(now) || own.until < seconds(now + LEAF_LIFETIME + 30 * DAY) {
            return Err(InvalidCa::Validity);
        }
        let first = |pem: &str| each(pem).next().unwrap_or_default();
        let given = Self {
            certificate: first(&self.certificate),
            root: self.root.as_deref().map(first),
            bridges: Vec::new(),
            until: own.until,
            ..self
        };
        issuer(Path::new(""), "ca", &given.pair()).map_err(InvalidCa::Issuer)?;
        if is_signed_by(&given.certificate, given.anchor()) { Ok(given) } else { Err(InvalidCa::Signature) }
    }

    /// Cross-signs this CA with the current signing CA.
    pub(super) fn cross_sign_with(&mut self, before: &Self, now: SystemTime) -> Result<(), PkiError> {
        if before.anchor() == self.anchor() {
            self.bridges.clone_from(&before.bridges);
            return Ok(());
        }
        let damaged = || PkiError::Damaged { path: "ca.crt".into(), why: "invalid certificate".to_owned() };
        let der = CertificateDer::from_pem_slice(self.anchor().as_bytes()).map_err(|_| damaged())?;
        let (_, anchor) = X509Certificate::from_der(&der).map_err(|_| damaged())?;
        let public = SubjectPublicKeyInfo::from_der(anchor.public_key().raw).map_err(PkiError::Make)?;
        let mut params: CertificateParams = authority_params("", now, CA_LIFETIME);
        params.use_authority_key_identifier_extension = true;
        for extension in anchor.extensions() {
            if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
                params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.to_vec());
            }
        }
        let issuer = issuer(Path::new(""), "ca", &before.pair())?;
        let bridge = params.signed_by(&public, &issuer).map_err(PkiError::Make)?;
        let bridge = crate::sign::with_subject(bridge.der(), anchor.subject().as_raw(), issuer.key())?;
        let all = [crate::sign::pem(&bridge)].into_iter().chain(before.links().cloned());
        self.bridges = all.take(MAX_BRIDGES).collect();
        Ok(())
    }
}

/// A root CA whose key stays on a host outside the cluster. The masters get an intermediate CA that is valid for three
/// years.
#[derive(Debug)]
pub struct Root(Pair);

impl Root {
    /// Loads `root.crt` and `root.key` from `directory`, or creates them if they are missing.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn load_or_create(directory: &Path, now: SystemTime) -> Result<Self, PkiError> {
        crate::files::create_directory(directory)?;
        let name = format!("orlop-root-{:08x}", rand::random::<u32>());
        let pair = authority(directory, "root", &name, now)?;
        if describe(&pair.certificate).is_some_and(|root| root.until > seconds(now + INTERMEDIATE_LIFETIME)) {
            return Ok(Self(pair));
        }
        // The root would expire before the CAs that it signs. The cluster's CA cross-signs the next one, as in every
        // rotation.
        let path = directory.join("root.crt");
        std::fs::remove_file(&path).map_err(|source| PkiError::Io { action: "remove", path, source })?;
        authority(directory, "root", &name, now).map(Self)
    }

    /// Returns whether the masters need a new CA, given the ID of their CA's `root` and its expiry time `until`.
    #[must_use]
    pub fn is_wanted(&self, root: Option<&str>, until: i64, now: SystemTime) -> bool {
        describe(&self.0.certificate).is_none_or(|own| root != Some(&own.id))
            || until < seconds(now + RENEW_BEFORE)
    }

    /// Issues a new intermediate CA for the masters.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn issue_intermediate(&self, now: SystemTime) -> Result<Key, PkiError> {
        let key = new_key()?;
        let mut params = authority_params(&unique(Kind::Ca.common_name(), &key), now, INTERMEDIATE_LIFETIME);
        params.use_authority_key_identifier_extension = true;
        let signed =
            params.signed_by(&key, &issuer(Path::new(""), "root", &self.0)?).map_err(PkiError::Make)?;
        let own = Key::of(Pair { certificate: signed.pem(), key: key.serialize_pem() });
        Ok(Key { root: Some(self.0.certificate.clone()), ..own })
    }
}
