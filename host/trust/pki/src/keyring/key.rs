//! One shared key.

use super::{Kind, MIN_LEFT};
use crate::describe::{describe, each, is_signed_by, key_id, seconds};
use crate::issue::{CA_LIFE, DAY, LIFE, authority, authority_params, issuer, new_key};
use crate::{Pair, PkiError};
use rcgen::{CertificateParams, KeyIdMethod, KeyPair, PublicKeyData, SubjectPublicKeyInfo};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::{Duration, SystemTime};
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Most certificates that lead to former CAs. Verifiers bear with six between a certificate and its root.
const MAX_BRIDGES: usize = 4;
/// Life of a CA that a [`Root`] signs.
const LENT: Duration = DAY.saturating_mul(3 * 365);

/// A CA, or a key for tokens.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// As PEM; of a key for tokens, the public key.
    pub certificate: String,
    /// PKCS#8; empty once it signs no more.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub secret: String,
    /// The CA above it, whose key no master has. That is what clients trust.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// Certificates by which the CAs before it vouch for it, so that who knows only those believes this one, too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bridges: Vec<String>,
    /// Its end, in seconds since 1970.
    #[serde(default)]
    pub until: i64,
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Key").field(&self.id()).finish()
    }
}

/// A name that no other CA has, so that verifiers need not guess which one is meant.
fn unique(name: &str, key: &KeyPair) -> String {
    format!("{name}-{}", key_id(&key.subject_public_key_info()).get(..8).unwrap_or_default())
}

impl Key {
    pub(super) fn new(kind: Kind, now: SystemTime) -> Result<Self, PkiError> {
        let key = new_key()?;
        if kind == Kind::TokenKey {
            return Ok(Self::for_tokens(&key, seconds(now + CA_LIFE)));
        }
        let params = authority_params(&unique(kind.common_name(), &key), now, CA_LIFE);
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

    /// Its common name; empty for a key for tokens.
    #[must_use]
    pub fn subject(&self) -> String {
        describe(&self.certificate).map(|it| it.subject).unwrap_or_default()
    }

    /// What clients trust.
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

    /// What stands after each certificate that it signs.
    pub(crate) fn chain(&self) -> String {
        self.links().map(String::as_str).collect()
    }

    /// Whether the masters are to replace it by one of their own making.
    pub(super) fn is_due(&self, now: SystemTime) -> bool {
        let left = |least: Duration| self.until < seconds(now + least);
        match describe(&self.certificate) {
            None => left(MIN_LEFT),
            // Whoever has the root was given years to sign another one.
            Some(_) if self.root.is_some() => left(LIFE),
            // Somebody's own CA below one of theirs is theirs to replace.
            Some(own) if own.subject != own.issuer => false,
            Some(own) => {
                let life = Duration::from_secs(own.until.saturating_sub(own.from).unsigned_abs());
                left(MIN_LEFT.min(life / 5))
            }
        }
    }

    /// A CA that somebody gives, or what is wrong with it.
    pub(super) fn checked(self, now: SystemTime) -> Result<Self, String> {
        let own =
            describe(&self.certificate).filter(|own| own.is_ca).ok_or("it is no certificate of a CA")?;
        let key = KeyPair::from_pem(&self.secret).map_err(|error| format!("its key: {error}"))?;
        if key_id(&key.subject_public_key_info()) != own.id {
            return Err("the key is not that of the certificate".to_owned());
        }
        if own.from > seconds(now) || own.until < seconds(now + LIFE + 30 * DAY) {
            return Err("it must be valid now, and for thirteen months".to_owned());
        }
        let first = |pem: &str| each(pem).next().unwrap_or_default();
        let given = Self {
            certificate: first(&self.certificate),
            root: self.root.as_deref().map(first),
            bridges: Vec::new(),
            until: own.until,
            ..self
        };
        issuer(Path::new(""), "ca", &given.pair()).map_err(|error| error.to_string())?;
        if is_signed_by(&given.certificate, given.anchor()) {
            Ok(given)
        } else {
            Err("it is signed neither by itself nor by the root that is given".to_owned())
        }
    }

    /// Lets the CA that signs now vouch for this one.
    pub(super) fn bridge_from(&mut self, before: &Self, now: SystemTime) -> Result<(), PkiError> {
        if before.anchor() == self.anchor() {
            self.bridges.clone_from(&before.bridges);
            return Ok(());
        }
        let damaged = || PkiError::Damaged { path: "ca.crt".into(), why: "it is no certificate".to_owned() };
        let der = CertificateDer::from_pem_slice(self.anchor().as_bytes()).map_err(|_| damaged())?;
        let (_, anchor) = X509Certificate::from_der(&der).map_err(|_| damaged())?;
        let public = SubjectPublicKeyInfo::from_der(anchor.public_key().raw).map_err(PkiError::Make)?;
        let mut params: CertificateParams = authority_params("", now, CA_LIFE);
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

/// A CA whose key stays on a machine beside the cluster. The masters get a CA below it that lasts three years.
#[derive(Debug)]
pub struct Root(Pair);

impl Root {
    /// That of `directory`, in `root.crt` and `root.key`; made where there is none.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn load_or_create(directory: &Path, now: SystemTime) -> Result<Self, PkiError> {
        crate::files::create_directory(directory)?;
        let name = format!("orlop-root-{:08x}", rand::random::<u32>());
        let pair = authority(directory, "root", &name, now)?;
        if describe(&pair.certificate).is_some_and(|root| root.until > seconds(now + LENT)) {
            return Ok(Self(pair));
        }
        // It would end before what it signs. The cluster's CA vouches for the next one, as in every rotation.
        let path = directory.join("root.crt");
        std::fs::remove_file(&path).map_err(|source| PkiError::Io { action: "remove", path, source })?;
        authority(directory, "root", &name, now).map(Self)
    }

    /// Whether the masters need a new CA, where theirs is below `root` (an id) and lasts `until` then.
    #[must_use]
    pub fn is_wanted(&self, root: Option<&str>, until: i64, now: SystemTime) -> bool {
        describe(&self.0.certificate).is_none_or(|own| root != Some(&own.id))
            || until < seconds(now + MIN_LEFT)
    }

    /// A new CA for the masters.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn lend(&self, now: SystemTime) -> Result<Key, PkiError> {
        let key = new_key()?;
        let mut params = authority_params(&unique(Kind::Ca.common_name(), &key), now, LENT);
        params.use_authority_key_identifier_extension = true;
        let signed =
            params.signed_by(&key, &issuer(Path::new(""), "root", &self.0)?).map_err(PkiError::Make)?;
        let own = Key::of(Pair { certificate: signed.pem(), key: key.serialize_pem() });
        Ok(Key { root: Some(self.0.certificate.clone()), ..own })
    }
}
