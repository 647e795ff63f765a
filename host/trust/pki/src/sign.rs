//! Signs what somebody else's key asks for: CertificateSigningRequests.
//!
//! Names come from the request, as far as its signer allows them; usages and validity from whoever approved it. Never a
//! CA: what is signed here can sign nothing.
//!
//! Source: `pkg/controller/certificates/signer`, `pkg/apis/certificates/helpers.go`.

use super::issue::{LIFE, issuer, new_key, validity_of};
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

/// Longest request, in bytes of PEM.
const MAX_REQUEST: usize = 64 << 10;
/// `expirationSeconds` of less are taken for this much.
const MIN_LIFE: Duration = Duration::from_secs(600);
/// Where the subject stands in a certificate of version 3.
const SUBJECT: usize = 5;
const COMMON_NAME: &[u64] = &[2, 5, 4, 3];
const ORGANIZATION: &[u64] = &[2, 5, 4, 10];

/// Why a request is not signed. Whoever made it must mend it.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    /// No PKCS#10 in PEM, or not signed by its own key.
    #[error("the certificate request cannot be used: {why}")]
    Request {
        /// What is wrong.
        why: String,
    },
    /// The signer does not sign for such names or usages.
    #[error("{signer} does not sign this: {why}")]
    Refused {
        /// `spec.signerName`
        signer: &'static str,
        /// What it minds.
        why: String,
    },
    /// Our own side.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

/// Those whose requests the cluster's CA signs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signer {
    /// Clients of the API.
    ApiClient,
    /// Clients that are nodes.
    KubeletClient,
    /// Nodes as servers.
    KubeletServing,
    /// Anything, without a promise that anybody trusts it.
    LegacyUnknown,
}

impl Signer {
    /// By `spec.signerName`.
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

    /// What it minds in a request, where it minds something.
    fn objection(self, asked: &CertificateSigningRequestParams, usages: &[String]) -> Option<String> {
        let has = |usage: &str| usages.iter().any(|u| u == usage);
        let only = |allowed: &[&str]| {
            let other = usages.iter().find(|u| !allowed.contains(&u.as_str()));
            other.map(|usage| format!("the usage \"{usage}\" is not allowed"))
        };
        let names = &asked.params.subject_alt_names;
        let text = |kind: DnType| match asked.params.distinguished_name.get(&kind) {
            Some(DnValue::Utf8String(text)) => text.clone(),
            Some(DnValue::PrintableString(text)) => text.as_str().to_owned(),
            _ => String::new(),
        };
        let node = || {
            if text(DnType::OrganizationName) != "system:nodes" {
                return Some("the subject's organization must be system:nodes".to_owned());
            }
            let common_name = text(DnType::CommonName);
            let named = common_name.strip_prefix("system:node:").is_some_and(|n| !n.is_empty());
            (!named).then(|| "the subject's common name must be system:node:NAME".to_owned())
        };
        const BOTH: [&str; 2] = ["digital signature", "key encipherment"];
        match self {
            Self::ApiClient if !has("client auth") => Some("the usage \"client auth\" is missing".to_owned()),
            Self::ApiClient => only(&[BOTH[0], BOTH[1], "client auth"]),
            Self::KubeletClient if !has("client auth") => {
                Some("the usage \"client auth\" is missing".to_owned())
            }
            Self::KubeletClient if !names.is_empty() => {
                Some("a client's certificate has no alternative names".to_owned())
            }
            Self::KubeletClient => only(&[BOTH[0], BOTH[1], "client auth"]).or_else(node),
            Self::KubeletServing if !has("server auth") => {
                Some("the usage \"server auth\" is missing".to_owned())
            }
            Self::KubeletServing
                if names.is_empty()
                    || !names.iter().all(|n| matches!(n, SanType::DnsName(_) | SanType::IpAddress(_))) =>
            {
                Some("a server's certificate is for DNS names and addresses, at least one".to_owned())
            }
            Self::KubeletServing => only(&[BOTH[0], BOTH[1], "server auth"]).or_else(node),
            Self::LegacyUnknown => None,
        }
    }
}

fn unusable(why: impl ToString) -> SignError {
    SignError::Request { why: why.to_string() }
}

/// Signs with the cluster's CA.
#[derive(Clone, Debug)]
pub struct Authority {
    directory: PathBuf,
    ca: Arc<ArcSwap<Key>>,
}

impl Pki {
    /// What signs with the cluster's CA.
    #[must_use]
    pub fn signing(&self) -> Authority {
        Authority { directory: self.directory.clone(), ca: self.signing.clone() }
    }
}

impl Authority {
    /// Signs the PEM `request`, which somebody approved. `usages` are those of `spec.usages`, `life` is what
    /// `spec.expirationSeconds` says. Returns the certificate as PEM.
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
            return Err(unusable(format!("it is longer than {MAX_REQUEST} bytes")));
        }
        let request = CertificateSigningRequestDer::from_pem_slice(request.as_bytes()).map_err(unusable)?;
        let (_, parsed) = X509CertificationRequest::from_der(&request).map_err(unusable)?;
        let subject = parsed.certification_request_info.subject.as_raw().to_vec();
        // It expects at least one attribute in each part of the name.
        if parsed.certification_request_info.subject.iter().any(|part| part.iter().next().is_none()) {
            return Err(unusable("its subject is malformed"));
        }
        let mut asked = CertificateSigningRequestParams::from_der(&request).map_err(unusable)?;
        if let Some(why) = signer.objection(&asked, usages) {
            return Err(SignError::Refused { signer: signer.name(), why });
        }
        let params = &mut asked.params;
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
                    let why = format!("the usage \"{other}\" is not known here");
                    return Err(SignError::Refused { signer: signer.name(), why });
                }
            }
        }
        params.use_authority_key_identifier_extension = true;
        validity_of(params, now, life.map_or(LIFE, |life| life.clamp(MIN_LIFE, LIFE)));
        let ca = self.ca.load();
        let issuer = issuer(&self.directory, "ca", &ca.pair())?;
        let certificate = asked.signed_by(&issuer).map_err(unusable)?;
        Ok(pem(&with_subject(certificate.der(), &subject, issuer.key())?) + &ca.chain())
    }

    /// A new key and its certificate, for a user of the API; or, where there are `hosts` (names and addresses), for a server.
    /// It lasts a year at most.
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
        let mut params = CertificateParams::new(hosts).map_err(unusable)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![match hosts {
            [] => ExtendedKeyUsagePurpose::ClientAuth,
            _ => ExtendedKeyUsagePurpose::ServerAuth,
        }];
        params.use_authority_key_identifier_extension = true;
        validity_of(&mut params, now, life.clamp(MIN_LIFE, LIFE));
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
        let certificate = params.signed_by(&key, &issuer).map_err(unusable)?;
        let certificate = pem(&with_subject(certificate.der(), &subject, issuer.key())?) + &ca.chain();
        Ok(Pair { certificate, key: key.serialize_pem() })
    }
}

/// The certificate with `subject` (DER) as it was asked for, signed anew: `rcgen` keeps one attribute of each kind, and a
/// user of several groups has several organizations.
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
