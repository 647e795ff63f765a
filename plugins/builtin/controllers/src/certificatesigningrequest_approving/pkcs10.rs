//! Parses the parts of a PKCS#10 request that the approver needs.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::der::{Decode, DecodePem, Tag, Tagged};
use x509_cert::ext::pkix::name::{GeneralName, GeneralNames};
use x509_cert::request::{CertReq, ExtensionReq};

/// The maximum size of a request in base64. A request with a 16,384-bit key has 6 KiB.
const MAX_REQUEST_BYTES: usize = 64 << 10;
const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
const ORGANIZATION: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.10");
const EXTENSION_REQUEST: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.14");
const SUBJECT_ALT_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.17");

/// Subject and alternative names.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) common_names: Vec<String>,
    pub(crate) organizations: Vec<String>,
    pub(crate) dns_names: Vec<String>,
    pub(crate) addresses: Vec<IpAddr>,
    /// Whether there are names of other kinds, such as URIs and mail addresses.
    pub(crate) has_others: bool,
}

/// Parses `spec.request`, which is base64-encoded PEM. Returns `None` unless the whole request is understood.
pub(crate) fn parse(request: &str) -> Option<Request> {
    if request.len() > MAX_REQUEST_BYTES {
        return None;
    }
    let info = CertReq::from_pem(STANDARD.decode(request).ok()?).ok()?.info;
    let mut found = Request::default();
    for part in info.subject.iter() {
        match part.oid {
            COMMON_NAME => found.common_names.push(text(part)?),
            ORGANIZATION => found.organizations.push(text(part)?),
            _ => {}
        }
    }
    for attribute in info.attributes.iter().filter(|a| a.oid == EXTENSION_REQUEST) {
        for value in attribute.values.iter() {
            let extensions: ExtensionReq = value.decode_as().ok()?;
            for extension in extensions.0.iter().filter(|e| e.extn_id == SUBJECT_ALT_NAME) {
                let names = GeneralNames::from_der(extension.extn_value.as_bytes()).ok()?;
                names.into_iter().try_for_each(|name| found.add(name))?;
            }
        }
    }
    Some(found)
}

impl Request {
    fn add(&mut self, name: GeneralName) -> Option<()> {
        match name {
            GeneralName::DnsName(name) => self.dns_names.push(name.to_string()),
            GeneralName::IpAddress(address) => self.addresses.push(ip(address.as_bytes())?),
            _ => self.has_others = true,
        }
        Some(())
    }
}

fn ip(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = || <[u8; 4]>::try_from(bytes).ok().map(|b| Ipv4Addr::from(b).into());
    let v6 = || <[u8; 16]>::try_from(bytes).ok().map(|b| Ipv6Addr::from(b).into());
    v4().or_else(v6)
}

fn text(part: &AttributeTypeAndValue) -> Option<String> {
    matches!(part.value.tag(), Tag::Utf8String | Tag::PrintableString | Tag::Ia5String)
        .then(|| String::from_utf8(part.value.value().to_vec()).ok())
        .flatten()
}
