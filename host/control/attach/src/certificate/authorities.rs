//! The CAs in the Secret, and the schedule of a rotation. No I/O.
//!
//! Invariant: a new CA is in the bundle minutes before it signs, and the previous one stays there minutes after that.

use crate::installation::NAME;
use crate::secret::{self, Data};
use jiff::{SignedDuration, Timestamp};
use orlop_pki::{Pair, describe};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::time::SystemTime;

const LIFETIME: SignedDuration = SignedDuration::from_hours(365 * 24);
const RENEW_BEFORE: SignedDuration = SignedDuration::from_hours(90 * 24);
/// Allows for the API server's clock.
const BACKDATE: SignedDuration = SignedDuration::from_hours(24);
/// The age at which a new CA starts to sign.
const SIGN_AFTER: SignedDuration = SignedDuration::from_mins(5);
/// The age at which it is the only one that is trusted.
const RETIRE_AFTER: SignedDuration = SignedDuration::from_mins(10);

pub(super) struct Authorities {
    current: Pair,
    previous: Option<Pair>,
    created: Timestamp,
}

impl Authorities {
    /// Creates a CA that replaces `previous`.
    pub(super) fn new(previous: Option<Pair>, now: Timestamp) -> Result<Self, rcgen::Error> {
        let mut params = params(&format!("{NAME}-ca@{}", now.as_second()), &[], now)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];

        let key = KeyPair::generate()?;
        let current = Pair { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() };
        let previous = previous.filter(|previous| is_valid(previous, now, RETIRE_AFTER));
        Ok(Self { current, previous, created: now })
    }

    /// Returns `None` if the `data` of the Secret has no usable CA.
    pub(super) fn from_data(data: &Data) -> Option<Self> {
        let text = |key: &str| secret::text(data, key);
        let pair = |certificate, key| {
            Some(Pair { certificate: text(certificate)?, key: text(key)? }).filter(can_sign)
        };

        Some(Self {
            current: pair("ca.crt", "ca.key")?,
            previous: pair("previous.crt", "previous.key"),
            created: text("created")?.parse().ok()?,
        })
    }

    pub(super) fn to_data(&self) -> Data {
        let created = self.created.to_string();
        let mut data =
            vec![("ca.crt", &self.current.certificate), ("ca.key", &self.current.key), ("created", &created)];
        if let Some(previous) = &self.previous {
            data.extend([("previous.crt", &previous.certificate), ("previous.key", &previous.key)]);
        }
        secret::to_data(data.into_iter().map(|(key, text)| (key, text.as_str())))
    }

    /// Whether the CA must be replaced.
    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        !is_valid(&self.current, now, RENEW_BEFORE)
    }

    pub(super) fn signer(&self, now: Timestamp) -> &Pair {
        self.previous_within(SIGN_AFTER, now).unwrap_or(&self.current)
    }

    pub(super) fn bundle(&self, now: Timestamp) -> String {
        let trusted = std::iter::once(&self.current).chain(self.previous_within(RETIRE_AFTER, now));
        trusted.map(|ca| ca.certificate.as_str()).collect()
    }

    fn previous_within(&self, period: SignedDuration, now: Timestamp) -> Option<&Pair> {
        self.previous.as_ref().filter(|_| now.duration_since(self.created) < period)
    }
}

/// Issues a serving certificate, which outlasts its CA.
pub(super) fn issue(ca: &Pair, names: &[String]) -> Result<Pair, rcgen::Error> {
    let mut params = params(NAME, names, Timestamp::now())?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;

    let issuer = Issuer::from_ca_cert_pem(&ca.certificate, KeyPair::from_pem(&ca.key)?)?;
    let key = KeyPair::generate()?;
    Ok(Pair { certificate: params.signed_by(&key, &issuer)?.pem(), key: key.serialize_pem() })
}

fn params(common_name: &str, names: &[String], now: Timestamp) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = SystemTime::from(now - BACKDATE).into();
    params.not_after = SystemTime::from(now + LIFETIME).into();
    Ok(params)
}

/// Whether a CA is valid for this period from now on.
fn is_valid(ca: &Pair, now: Timestamp, period: SignedDuration) -> bool {
    describe(&ca.certificate)
        .is_some_and(|ca| ca.is_ca && ca.from <= now.as_second() && (now + period).as_second() < ca.until)
}

/// Whether the key is intact and belongs to the certificate.
fn can_sign(ca: &Pair) -> bool {
    let Ok(certificate) = CertificateDer::from_pem_slice(ca.certificate.as_bytes()) else { return false };
    let Ok(key) = PrivateKeyDer::from_pem_slice(ca.key.as_bytes()) else { return false };

    CertifiedKey::from_der(vec![certificate], key, &orlop_pki::crypto_provider()).is_ok()
        && issue(ca, &[]).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ca_is_trusted_before_and_after_it_signs() {
        let old = Authorities::new(None, Timestamp::now()).unwrap();
        let due = old.created + (LIFETIME - RENEW_BEFORE);
        assert!(old.is_due(due) && !old.is_due(due - SIGN_AFTER));

        let new = Authorities::new(Some(old.current.clone()), due).unwrap();
        let new = Authorities::from_data(&new.to_data()).unwrap();
        assert_eq!(new.signer(due).certificate, old.current.certificate);
        assert_eq!(new.signer(due + SIGN_AFTER).certificate, new.current.certificate);

        assert!(new.bundle(due).contains(&new.current.certificate));
        assert!(new.bundle(due + SIGN_AFTER).contains(&old.current.certificate));
        assert_eq!(new.bundle(due + RETIRE_AFTER), new.current.certificate);
    }

    #[test]
    fn an_expired_ca_or_a_foreign_key_is_never_used() {
        let old = Authorities::new(None, Timestamp::now()).unwrap();
        let new = Authorities::new(Some(old.current.clone()), old.created + LIFETIME).unwrap();
        assert!(new.previous.is_none());

        let mut data = new.to_data();
        data.extend(old.to_data().remove_entry("ca.key"));
        assert!(Authorities::from_data(&data).is_none());
    }
}
