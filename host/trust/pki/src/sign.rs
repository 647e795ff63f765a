//! Signs CertificateSigningRequests.
//!
//! Names come from the request, if its signer allows them. Usages and validity come from the approved object. The
//! result is never a CA certificate.
//!
//! Source: `pkg/controller/certificates/signer`, `pkg/apis/certificates/helpers.go`.

use super::issue::{LEAF_LIFETIME, issuer, new_key, validity_of};
use super::{Key, Pair, Pki, PkiError};
use arc_swap::ArcSwap;
use rcgen::{
    CertificateParams, CertificateSigningRequestParams, DnType, DnValue, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, SanType, SigningKey,
};
use rustls::pki_types::CertificateSigningRequestDer;
use rustls::pki_types::pem::PemObject;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;

/// The maximum size of a PEM request in bytes.
const MAX_REQUEST: usize = 64 << 10;
/// A smaller `expirationSeconds` is raised to this value.
const MIN_LIFETIME: Duration = Duration::from_secs(600);
/// The position of the subject among the fields of a version 3 certificate.
const SUBJECT: usize = 5;
const COMMON_NAME: &[u64] = &[2, 5, 4, 3];
const ORGANIZATION: &[u64] = &[2, 5, 4, 10];

/// Why a request was not signed. The requester must fix it.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    /// The request is not PKCS#10 in PEM, or is not signed by its own key.
    #[error("invalid certificate request: {why}")]
    Request {
        /// The reason.
        why: String,
    },
    /// The signer does not allow these names or usages.
    #[error("signer {signer} rejected the request: {why}")]
    Refused {
        /// `spec.signerName`
        signer: &'static str,
        /// The rule that the request violates.
        why: Violation,
    },
    /// An internal PKI operation failed.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

/// A rule of a signer that a request violates.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// The signer does not allow this usage.
    #[error("the usage \"{0}\" is not allowed")]
    ForbiddenUsage(String),
    /// The signer requires this usage.
    #[error("the usage \"{0}\" is missing")]
    MissingUsage(&'static str),
    /// No signer supports this usage.
    #[error("the usage \"{0}\" is not supported")]
    UnsupportedUsage(String),
    /// A node's certificate names another group.
    #[error("the subject's organization must be system:nodes")]
    Organization,
    /// A node's certificate names another user.
    #[error("the subject's common name must be system:node:NAME")]
    CommonName,
    /// A node's client certificate has subject alternative names.
    #[error("a client certificate must not have subject alternative names")]
    ClientNames,
    /// A node's serving certificate has no subject alternative names, or some of another type.
    #[error(
        "a serving certificate needs at least one subject alternative name, and only DNS names and IP addresses"
    )]
    ServingNames,
}

/// The signers that the cluster CA implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signer {
    /// Client certificates for the API server.
    ApiClient,
    /// Client certificates of nodes.
    KubeletClient,
    /// Serving certificates of nodes.
    KubeletServing,
    /// Any certificate, without a guarantee that it is trusted anywhere.
    LegacyUnknown,
}

impl Signer {
    /// Looks up a signer by `spec.signerName`.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::ApiClient, Self::KubeletClient, Self::KubeletServing, Self::LegacyUnknown]
            .into_iter()
            .find(|signer| signer.name() == name)
    }

    /// `spec.signerName`
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ApiClient => "kubernetes.io/kube-apiserver-client",
            Self::KubeletClient => "kubernetes.io/kube-apiserver-client-kubelet",
            Self::KubeletServing => "kubernetes.io/kubelet-serving",
            Self::LegacyUnknown => "kubernetes.io/legacy-unknown",
        }
    }

    /// Returns the rule of this signer that a request violates, if any.
    fn violation(self, requested: &CertificateSigningRequestParams, usages: &[String]) -> Option<Violation> {
        let has = |usage: &str| usages.iter().any(|u| u == usage);
        let only = |allowed: &[&str]| {
            let other = usages.iter().find(|u| !allowed.contains(&u.as_str()));
            other.map(|usage| Violation::ForbiddenUsage(usage.clone()))
        };
        let names = &requested.params.subject_alt_names;
        let text = |kind: DnType| match requested.params.distinguished_name.get(&kind) {
            Some(DnValue::Utf8String(text)) => text.clone(),
            Some(DnValue::PrintableString(text)) => text.as_str().to_owned(),
            _ => String::new(),
        };
        let node = || {
            if text(DnType::OrganizationName) != "system:nodes" {
                return Some(Violation::Organization);
            }
            let common_name = text(DnType::CommonName);
            let named = common_name.strip_prefix("system:node:").is_some_and(|n| !n.is_empty());
            (!named).then_some(Violation::CommonName)
        };
        const KEY_USAGES: [&str; 2] = ["digital signature", "key encipherment"];
        match self {
            Self::ApiClient if !has("client auth") => Some(Violation::MissingUsage("client auth")),
            Self::ApiClient => only(&[KEY_USAGES[0], KEY_USAGES[1], "client auth"]),
            Self::KubeletClient if !has("client auth") => Some(Violation::MissingUsage("client auth")),
            Self::KubeletClient if !names.is_empty() => Some(Violation::ClientNames),
            Self::KubeletClient => only(&[KEY_USAGES[0], KEY_USAGES[1], "client auth"]).or_else(node),
            Self::KubeletServing if !has("server auth") => Some(Violation::MissingUsage("server auth")),
            Self::KubeletServing
                if names.is_empty()
                    || !names.iter().all(|n| matches!(n, SanType::DnsName(_) | SanType::IpAddress(_))) =>
            {
                Some(Violation::ServingNames)
            }
            Self::KubeletServing => only(&[KEY_USAGES[0], KEY_USAGES[1], "server auth"]).or_else(node),
            Self::LegacyUnknown => None,
        }
    }
}

fn invalid_request(why: impl ToString) -> SignError {
    SignError::Request { why: why.to_string() }
}

/// Signs certificates with the cluster CA.
#[derive(Clone, Debug)]
pub struct Authority {
    directory: PathBuf,
    ca: Arc<ArcSwap<Key>>,
}

impl Pki {
    /// Returns a signer that uses the cluster CA.
    #[must_use]
    pub fn signing(&self) -> Authority {
        Authority { directory: self.directory.clone(), ca: self.signing.clone() }
    }
}

impl Authority {
    /// Signs the approved PEM `request` and returns the certificate as PEM. `usages` is `spec.usages`, and `life` is
    /// `spec.expirationSeconds`.
    ///
    /// # Errors
    /// [`SignError`]
    pub fn sign(
        &self,
        signer: Signer,
        request: &str,
        usages: &[String],
        life: Option<Duration>,
        now: SystemTime,
    ) -> Result<String, SignError> {
        if request.len() > MAX_REQUEST {
            return Err(invalid_request(format!("it is longer than {MAX_REQUEST} bytes")));
        }
        let request =
            CertificateSigningRequestDer::from_pem_slice(request.as_bytes()).map_err(invalid_request)?;
        let (_, parsed) = X509CertificationRequest::from_der(&request).map_err(invalid_request)?;
        let subject = parsed.certification_request_info.subject.as_raw().to_vec();
        // `rcgen` expects at least one attribute in each part of the name.
        if parsed.certification_request_info.subject.iter().any(|part| part.iter().next().is_none()) {
            return Err(invalid_request("its subject is malformed"));
        }
        let mut requested = CertificateSigningRequestParams::from_der(&request).map_err(invalid_request)?;
        if let Some(why) = signer.violation(&requested, usages) {
            return Err(SignError::Refused { signer: signer.name(), why });
        }
        let params = &mut requested.params;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages.clear();
        params.extended_key_usages.clear();
        for usage in usages {
            match usage.as_str() {
                "signing" | "digital signature" => params.key_usages.push(KeyUsagePurpose::DigitalSignature),
                "key encipherment" => params.key_usages.push(KeyUsagePurpose::KeyEncipherment),
                "client auth" => params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth),
                "server auth" => params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth),
                other => {
                    let why = Violation::UnsupportedUsage(other.to_owned());
                    return Err(SignError::Refused { signer: signer.name(), why });
                }
            }
        }
        params.use_authority_key_identifier_extension = true;
        validity_of(params, now, life.map_or(LEAF_LIFETIME, |life| life.clamp(MIN_LIFETIME, LEAF_LIFETIME)));
        let ca = self.ca.load();
        let issuer = issuer(&self.directory, "ca", &ca.pair())?;
        let certificate = requested.signed_by(&issuer).map_err(invalid_request)?;
        Ok(pem(&with_subject(certificate.der(), &subject, issuer.key())?) + &ca.chain())
    }

    /// Generates a key and a client certificate for the API server, or a serving certificate if `hosts` has names or
    /// addresses. It is valid for at most one year.
    ///
    /// # Errors
    /// [`SignError`]
    pub fn issue(
        &self,
        name: &str,
        groups: &[String],
        hosts: &[String],
        life: Duration,
        now: SystemTime,
    ) -> Result<Pair, SignError> {
        let mut params = CertificateParams::new(hosts).map_err(invalid_request)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![match hosts {
            [] => ExtendedKeyUsagePurpose::ClientAuth,
            _ => ExtendedKeyUsagePurpose::ServerAuth,
        }];
        params.use_authority_key_identifier_extension = true;
        validity_of(&mut params, now, life.clamp(MIN_LIFETIME, LEAF_LIFETIME));
        let parts = groups.iter().map(|group| (ORGANIZATION, group.as_str())).chain([(COMMON_NAME, name)]);
        let subject = yasna::construct_der(|writer| {
            writer.write_sequence(|writer| {
                for (kind, text) in parts {
                    writer.next().write_set(|writer| {
                        writer.next().write_sequence(|writer| {
                            writer.next().write_oid(&yasna::models::ObjectIdentifier::from_slice(kind));
                            writer.next().write_utf8_string(text);
                        });
                    });
                }
            });
        });
        let (ca, key) = (self.ca.load(), new_key()?);
        let issuer = issuer(&self.directory, "ca", &ca.pair())?;
        let certificate = params.signed_by(&key, &issuer).map_err(invalid_request)?;
        let certificate = pem(&with_subject(certificate.der(), &subject, issuer.key())?) + &ca.chain();
        Ok(Pair { certificate, key: key.serialize_pem() })
    }
}

/// Replaces the certificate's subject with the requested DER `subject` and signs it again. `rcgen` keeps only one
/// attribute of each type, but a user in several groups has several organizations.
pub(super) fn with_subject(certificate: &[u8], subject: &[u8], key: &KeyPair) -> Result<Vec<u8>, PkiError> {
    let unread = || PkiError::Make(rcgen::Error::CouldNotParseCertificate);
    let parts = yasna::parse_der(certificate, |reader| {
        reader.read_sequence(|reader| {
            let signed = reader.next().read_der()?;
            let algorithm = reader.next().read_der()?;
            reader.next().read_der()?;
            Ok((signed, algorithm))
        })
    });
    let (signed, algorithm) = parts.map_err(|_| unread())?;
    let mut fields = Vec::new();
    yasna::parse_der(&signed, |reader| {
        reader.read_sequence_of(|reader| {
            fields.push(reader.read_der()?);
            Ok(())
        })
    })
    .map_err(|_| unread())?;
    *fields.get_mut(SUBJECT).ok_or_else(unread)? = subject.to_vec();
    let signed = yasna::construct_der(|writer| {
        writer.write_sequence(|writer| fields.iter().for_each(|field| writer.next().write_der(field)));
    });
    let signature = key.sign(&signed).map_err(PkiError::Make)?;
    Ok(yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            writer.next().write_der(&signed);
            writer.next().write_der(&algorithm);
            writer.next().write_bitvec_bytes(&signature, signature.len() * 8);
        });
    }))
}

pub(super) fn pem(der: &[u8]) -> String {
    use base64::Engine;
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    let lines = text.as_bytes().chunks(64).map(|line| String::from_utf8_lossy(line));
    let mut out = "-----BEGIN CERTIFICATE-----\n".to_owned();
    for line in lines {
        out.push_str(&line);
        out.push('\n');
    }
    out + "-----END CERTIFICATE-----\n"
}

#[cfg(test)]
mod tests;
