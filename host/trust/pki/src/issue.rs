//! Issues certificates and decides when they must be renewed.

use super::files::{read, read_pair, read_replaceable_pair, write, write_pair};
use super::{Key, Pair, PkiError, describe};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

pub(super) const DAY: Duration = Duration::from_secs(86_400);
/// The lifetime of a CA.
pub(super) const CA_LIFETIME: Duration = DAY.saturating_mul(3650);
/// The lifetime of a leaf certificate.
pub(super) const LEAF_LIFETIME: Duration = DAY.saturating_mul(365);
/// A certificate is renewed when less than this remains. It is half of the lifetime, so that any copy of a kubeconfig
/// works for at least this long.
const RENEW_BEFORE: Duration = DAY.saturating_mul(182);
/// How far certificates are backdated, because clocks differ and can be set back. Together with [`LEAF_LIFETIME`], it stays
/// below the limit of 398 days that some clients enforce.
const BACKDATE: Duration = DAY.saturating_mul(30);
/// 2026-01-01. Hosts without a clock battery boot in 1970, and others in the future. Certificates that they issue must
/// be valid once the clock is correct.
const EARLIEST_CLOCK: Duration = Duration::from_secs(1_767_225_600);

/// The contents of a leaf certificate.
pub(super) struct Leaf<'a> {
    /// The base name of the CA's files.
    pub(super) authority: &'a str,
    /// The base name of the certificate's files.
    pub(super) file: &'a str,
    pub(super) common_name: &'a str,
    pub(super) organization: &'a str,
    pub(super) usages: Vec<ExtendedKeyUsagePurpose>,
    pub(super) names: Vec<String>,
    pub(super) addresses: Vec<IpAddr>,
}

fn validity(params: &mut CertificateParams, from: SystemTime, now: SystemTime, life: Duration) {
    // Verifiers do not support times before 1970.
    params.not_before = from.max(UNIX_EPOCH).into();
    params.not_after = (now.max(UNIX_EPOCH + EARLIEST_CLOCK) + life).into();
}

/// Sets the validity of a certificate for a key from a CSR. A short-lived certificate is backdated only slightly: five
/// minutes for one hour, like upstream's signer.
pub(super) fn validity_of(params: &mut CertificateParams, now: SystemTime, life: Duration) {
    validity(params, now - BACKDATE.min(life / 12), now, life);
}

/// Returns when the cluster issued a certificate with this validity, which reverses [`validity_of`]. All times are in
/// seconds since the Unix epoch.
#[must_use]
pub fn issued_at(from: i64, until: i64) -> i64 {
    from.saturating_add((until.saturating_sub(from) / 13).min(BACKDATE.as_secs().cast_signed()))
}

/// Loads the CA in `file`, or creates it if it is missing.
pub(super) fn authority(
    directory: &Path,
    file: &str,
    common_name: &str,
    now: SystemTime,
) -> Result<Pair, PkiError> {
    if let Some(pair) = read_pair(directory, file)? {
        issuer(directory, file, &pair)?;
        return Ok(pair);
    }
    let key = new_key()?;
    let certificate =
        authority_params(common_name, now, CA_LIFETIME).self_signed(&key).map_err(PkiError::Make)?;
    let pair = Pair { certificate: certificate.pem(), key: key.serialize_pem() };
    write_pair(directory, file, &pair)?;
    Ok(pair)
}

pub(super) fn authority_params(common_name: &str, now: SystemTime, life: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    params.distinguished_name = name;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages =
        vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    // Everything depends on the CA, so it must stay valid if the clock is set back.
    validity(&mut params, now.min(UNIX_EPOCH + EARLIEST_CLOCK), now, life);
    params
}

pub(super) fn new_key() -> Result<KeyPair, PkiError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(PkiError::Make)
}

pub(super) fn issuer(
    directory: &Path,
    file: &str,
    pair: &Pair,
) -> Result<Issuer<'static, KeyPair>, PkiError> {
    let damaged = |kind: &str, why: rcgen::Error| PkiError::Damaged {
        path: directory.join(format!("{file}.{kind}")),
        why: why.to_string(),
    };
    let key = KeyPair::from_pem(&pair.key).map_err(|e| damaged("key", e))?;
    Issuer::from_ca_cert_pem(&pair.certificate, key).map_err(|e| damaged("crt", e))
}

/// The inputs that decide whether the certificates in a directory are renewed.
#[derive(Clone, Copy)]
pub(super) struct Renewal<'a> {
    pub(super) directory: &'a Path,
    pub(super) now: SystemTime,
    pub(super) revoked: &'a BTreeSet<String>,
    /// Renew all certificates.
    pub(super) force: bool,
}

/// Loads the certificate from the directory, and issues a new one if it is unusable or expires soon.
pub(super) fn leaf(round: Renewal<'_>, ca: &Key, wanted: &Leaf<'_>) -> Result<Pair, PkiError> {
    let Renewal { directory, now, revoked, force } = round;
    if let Some(pair) = read_replaceable_pair(directory, wanted.file)?
        && !force
        && is_reusable(&pair, &ca.pair(), wanted, now)
        && describe(&pair.certificate).is_some_and(|own| !revoked.contains(&own.id))
    {
        return Ok(pair);
    }
    let issuer = issuer(directory, wanted.authority, &ca.pair())?;
    let key = new_key()?;
    let mut params = CertificateParams::new(wanted.names.clone()).map_err(PkiError::Make)?;
    params.subject_alt_names.extend(wanted.addresses.iter().map(|ip| SanType::IpAddress(*ip)));
    let mut name = DistinguishedName::new();
    if !wanted.organization.is_empty() {
        name.push(DnType::OrganizationName, wanted.organization);
    }
    name.push(DnType::CommonName, wanted.common_name);
    params.distinguished_name = name;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = wanted.usages.clone();
    params.use_authority_key_identifier_extension = true;
    validity(&mut params, now - BACKDATE, now, LEAF_LIFETIME);
    let certificate = params.signed_by(&key, &issuer).map_err(PkiError::Make)?;
    let pair = Pair { certificate: certificate.pem() + &ca.chain(), key: key.serialize_pem() };
    write_pair(directory, wanted.file, &pair)?;
    Ok(pair)
}

/// Generates a key and a CSR for it, both as PEM.
pub(super) fn key_and_request(
    common_name: &str,
    organization: &str,
    names: Vec<String>,
    addresses: &[IpAddr],
) -> Result<(String, String), PkiError> {
    let key = new_key()?;
    let mut params = CertificateParams::new(names).map_err(PkiError::Make)?;
    params.subject_alt_names.extend(addresses.iter().map(|ip| SanType::IpAddress(*ip)));
    let mut name = DistinguishedName::new();
    name.push(DnType::OrganizationName, organization);
    name.push(DnType::CommonName, common_name);
    params.distinguished_name = name;
    let request = params.serialize_request(&key).and_then(|r| r.pem()).map_err(PkiError::Make)?;
    Ok((key.serialize_pem(), request))
}

/// Generates a self-signed certificate.
pub(super) fn self_signed() -> Result<Pair, PkiError> {
    let key = new_key()?;
    let certificate = CertificateParams::default().self_signed(&key).map_err(PkiError::Make)?;
    Ok(Pair { certificate: certificate.pem(), key: key.serialize_pem() })
}

/// Returns whether a certificate is signed by our CA, matches its key, stays valid long enough, and has all required
/// names.
fn is_reusable(pair: &Pair, ca: &Pair, wanted: &Leaf<'_>, now: SystemTime) -> bool {
    let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).ok();
    let (Some(certificate), Some(ca)) = (der(&pair.certificate), der(&ca.certificate)) else { return false };
    let (Ok((_, certificate)), Ok((_, ca))) =
        (X509Certificate::from_der(&certificate), X509Certificate::from_der(&ca))
    else {
        return false;
    };
    let valid = certificate.validity();
    let from = u64::try_from(valid.not_before.timestamp())
        .map_or(UNIX_EPOCH, |s| UNIX_EPOCH + Duration::from_secs(s));
    let until = u64::try_from(valid.not_after.timestamp())
        .map_or(UNIX_EPOCH, |s| UNIX_EPOCH + Duration::from_secs(s));
    if now < from
        || until < now + RENEW_BEFORE
        || certificate.verify_signature(Some(ca.public_key())).is_err()
    {
        return false;
    }
    let common_name = certificate.subject().iter_common_name().next().and_then(|n| n.as_str().ok());
    is_matching(pair)
        && common_name == Some(wanted.common_name)
        && covers(&pair.certificate, &wanted.names, &wanted.addresses)
}

/// Returns whether the certificate and key are intact and match.
pub(super) fn is_matching(pair: &Pair) -> bool {
    let Ok(der) = CertificateDer::from_pem_slice(pair.certificate.as_bytes()) else { return false };
    let Ok((_, certificate)) = X509Certificate::from_der(&der) else { return false };
    KeyPair::from_pem(&pair.key)
        .is_ok_and(|key| key.subject_public_key_info() == certificate.public_key().raw)
}

/// Returns whether a PEM certificate has all of these subject alternative names.
pub(super) fn covers(certificate: &str, wanted_names: &[String], wanted_addresses: &[IpAddr]) -> bool {
    let Ok(der) = CertificateDer::from_pem_slice(certificate.as_bytes()) else { return false };
    let Ok((_, certificate)) = X509Certificate::from_der(&der) else { return false };
    let mut names = Vec::new();
    let mut addresses = Vec::new();
    if let Ok(Some(alternatives)) = certificate.subject_alternative_name() {
        for name in &alternatives.value.general_names {
            match name {
                GeneralName::DNSName(name) => names.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => match **bytes {
                    [a, b, c, d] => addresses.push(IpAddr::from([a, b, c, d])),
                    _ => addresses.extend(<[u8; 16]>::try_from(*bytes).ok().map(IpAddr::from)),
                },
                _ => {}
            }
        }
    }
    wanted_names.iter().all(|n| names.contains(n)) && wanted_addresses.iter().all(|a| addresses.contains(a))
}

/// Loads the service account signing key, or creates it if it is missing.
pub(super) fn signing_key(directory: &Path) -> Result<String, PkiError> {
    let path = directory.join("sa.key");
    if let Some(pem) = read(&path)? {
        return Ok(pem);
    }
    let key = new_key()?;
    let pem = key.serialize_pem();
    write(&directory.join("sa.pub"), &key.public_key_pem())?;
    write(&path, &pem)?;
    Ok(pem)
}
