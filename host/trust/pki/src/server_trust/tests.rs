//! `certificates.json` was made with `openssl req -x509` (OpenSSL 3.0), which marks every certificate as a CA unless
//! told otherwise. All were issued in December 2026. Server certificates name `registry.test` and last for a year.

use super::*;
use std::collections::BTreeMap;
use std::time::Duration;

const JUNE_2026: u64 = 1_780_272_000;
const JUNE_2027: u64 = 1_811_808_000;
const JUNE_2028: u64 = 1_843_430_400;

fn pem(name: &str) -> String {
    let all: BTreeMap<String, String> = serde_json::from_str(include_str!("certificates.json")).unwrap();
    all[name].clone()
}

fn verify(trusted: &str, presented: &str, name: &str, now: u64) -> Result<(), CertificateError> {
    let verifier = ServerTrust::from_pem(pem(trusted).as_bytes()).unwrap().verifier();
    let certificate = CertificateDer::from_pem_slice(pem(presented).as_bytes()).unwrap();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now));
    match verifier.verify_server_cert(&certificate, &[], &name.try_into().unwrap(), &[], now) {
        Ok(_) => Ok(()),
        Err(Error::InvalidCertificate(error)) => Err(error),
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn certificates_from_openssl_are_checked_for_name_and_validity() {
    for (trusted, presented) in
        [("self-signed", "self-signed"), ("ca", "marked-as-ca"), ("ca", "leaf"), ("leaf", "leaf")]
    {
        assert_eq!(verify(trusted, presented, "registry.test", JUNE_2027), Ok(()), "{presented}");
        assert!(verify(trusted, presented, "other.test", JUNE_2027).is_err(), "{presented}");
        assert!(verify(trusted, presented, "registry.test", JUNE_2026).is_err(), "{presented}");
        assert!(verify(trusted, presented, "registry.test", JUNE_2028).is_err(), "{presented}");
    }
}

#[test]
fn other_issuers_and_purposes_are_rejected() {
    for (trusted, presented, error) in [
        ("ca", "self-signed", CertificateError::UnknownIssuer),
        ("ca-with-another-key", "marked-as-ca", CertificateError::UnknownIssuer),
        ("constrained-ca", "outside-constraints", CertificateError::UnknownIssuer),
        ("leaf", "signed-by-leaf", CertificateError::UnknownIssuer),
        ("ca", "sha1", CertificateError::UnknownIssuer),
        ("client-only", "client-only", CertificateError::InvalidPurpose),
    ] {
        assert_eq!(verify(trusted, presented, "registry.test", JUNE_2027), Err(error), "{presented}");
    }
    assert!(verify("common-name-only", "common-name-only", "registry.test", JUNE_2027).is_err());
}

#[test]
fn a_bundle_needs_a_certificate() {
    for bundle in ["", "text", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"] {
        assert!(ServerTrust::from_pem(bundle.as_bytes()).is_err(), "{bundle}");
    }
    assert!(ServerTrust::from_pem(format!("\u{feff}{}", pem("ca")).as_bytes()).is_ok());
}
