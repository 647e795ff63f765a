//! Makes certificates and says which of them still serve.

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
/// Life of a CA.
pub(super) const CA_LIFE: Duration = DAY.saturating_mul(3650);
/// Life of the other certificates.
pub(super) const LIFE: Duration = DAY.saturating_mul(365);
/// Left life below which a certificate is made anew. Half of it, so that a kubeconfig works for at
/// least that long from wherever it is copied to.
const MIN_LEFT: Duration = DAY.saturating_mul(182);
/// How long before it was made a certificate is valid: clocks differ, and are set back. With [`LIFE`] it is
/// less than the 398 days that some clients bear with.
const HEAD_START: Duration = DAY.saturating_mul(30);
/// 2026-01-01. Machines without a battery begin in 1970, others in years to come: what they make must be
/// good once they know the time.
const NO_EARLIER: Duration = Duration::from_secs(1_767_225_600);

/// What a certificate says.
pub(super) struct Leaf<'a> {
    /// Name of the CA's files.
    pub(super) authority: &'a str,
    /// Name of the files.
    pub(super) file: &'a str,
    pub(super) common_name: &'a str,
    pub(super) organization: &'a str,
    pub(super) usages: Vec<ExtendedKeyUsagePurpose>,
    pub(super) names: Vec<String>,
    pub(super) addresses: Vec<IpAddr>,
}

fn validity(params: &mut CertificateParams, from: SystemTime, now: SystemTime, life: Duration) {
    // Verifiers know no time before 1970.
    params.not_before = from.max(UNIX_EPOCH).into();
    params.not_after = (now.max(UNIX_EPOCH + NO_EARLIER) + life).into();
}

/// Validity of a certificate for somebody else's key. A short one begins shortly before now: five minutes for an hour, as
/// upstream's signer has it.
pub(super) fn validity_of(params: &mut CertificateParams, now: SystemTime, life: Duration) {
    validity(params, now - HEAD_START.min(life / 12), now, life);
}

/// The CA in `file`, made where there is none.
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
        authority_params(common_name, now, CA_LIFE).self_signed(&key).map_err(PkiError::Make)?;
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
    // All depends on it, so no clock that is set back may end it.
    validity(&mut params, now.min(UNIX_EPOCH + NO_EARLIER), now, life);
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

/// What decides whether the certificates in a folder stay.
#[derive(Clone, Copy)]
pub(super) struct Round<'a> {
    pub(super) directory: &'a Path,
    pub(super) now: SystemTime,
    pub(super) revoked: &'a BTreeSet<String>,
    /// None stays.
    pub(super) anew: bool,
}

/// The certificate in the folder, made anew where it does not serve, or not for long.
pub(super) fn leaf(round: Round<'_>, ca: &Key, wanted: &Leaf<'_>) -> Result<Pair, PkiError> {
    let Round { directory, now, revoked, anew } = round;
    if let Some(pair) = read_replaceable_pair(directory, wanted.file)?
        && !anew
        && still_good(&pair, &ca.pair(), wanted, now)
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
    validity(&mut params, now - HEAD_START, now, LIFE);
    let certificate = params.signed_by(&key, &issuer).map_err(PkiError::Make)?;
    let pair = Pair { certificate: certificate.pem() + &ca.chain(), key: key.serialize_pem() };
    write_pair(directory, wanted.file, &pair)?;
    Ok(pair)
}

/// A new key and a signed request for its certificate, both as PEM.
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

/// A certificate that nobody trusts.
pub(super) fn self_signed() -> Result<Pair, PkiError> {
    let key = new_key()?;
    let certificate = CertificateParams::default().self_signed(&key).map_err(PkiError::Make)?;
    Ok(Pair { certificate: certificate.pem(), key: key.serialize_pem() })
}

/// Whether a certificate is of our CA and of its key, is valid and stays so for long enough, and
/// names all that it must.
fn still_good(pair: &Pair, ca: &Pair, wanted: &Leaf<'_>, now: SystemTime) -> bool {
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
    if now < from || until < now + MIN_LEFT || certificate.verify_signature(Some(ca.public_key())).is_err() {
        return false;
    }
    let common_name = certificate.subject().iter_common_name().next().and_then(|n| n.as_str().ok());
    is_matching(pair)
        && common_name == Some(wanted.common_name)
        && covers(&pair.certificate, &wanted.names, &wanted.addresses)
}

/// Whether certificate and key are intact and belong together.
pub(super) fn is_matching(pair: &Pair) -> bool {
    let Ok(der) = CertificateDer::from_pem_slice(pair.certificate.as_bytes()) else { return false };
    let Ok((_, certificate)) = X509Certificate::from_der(&der) else { return false };
    KeyPair::from_pem(&pair.key)
        .is_ok_and(|key| key.subject_public_key_info() == certificate.public_key().raw)
}

/// Whether a certificate (PEM) has all of these subject alternative names.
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

/// The key that signs service accounts' tokens, made where there is none.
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
