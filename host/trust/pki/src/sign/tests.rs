use super::*;
use crate::{ClientIdentity, Names, NodeCertificate, NodeKeys};
use rustls::pki_types::{CertificateDer, UnixTime};
use std::net::IpAddr;

fn pki(dir: &tempfile::TempDir) -> Pki {
    let names = Names {
        aliases: Vec::new(),
        node_name: "box".to_owned(),
        cluster_domain: "cluster.local".into(),
        addresses: vec![IpAddr::from([10, 0, 0, 1])],
        service_ip: IpAddr::from([10, 96, 0, 1]),
    };
    Pki::load_or_create(dir.path(), &names).unwrap()
}

fn usages(which: &str) -> Vec<String> {
    ["digital signature", which].map(str::to_owned).to_vec()
}

#[test]
fn a_node_gets_only_the_certificates_it_is_entitled_to() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(&dir);
    let now = SystemTime::now();
    let client = NodeKeys::request(NodeCertificate::Client, "n7", &[]).unwrap();
    let signed = pki
        .signing()
        .sign(Signer::KubeletClient, &client.request, &usages("client auth"), None, now)
        .unwrap();
    let der = CertificateDer::from_pem_slice(signed.as_bytes()).unwrap();
    let ClientIdentity::User { user, .. } = pki.clients().identify(&[der], UnixTime::now()) else {
        panic!("the CA does not know its own certificate")
    };
    assert_eq!(user.name, "system:node:n7");
    assert!(user.in_group("system:nodes"));

    let keys = tempfile::tempdir().unwrap();
    let node = NodeKeys::create(keys.path(), &pki.ca.certificate).unwrap();
    assert!(node.due(NodeCertificate::Client, 0.0).unwrap().is_none());
    node.accept(&client, &signed).unwrap();
    let due = node.due(NodeCertificate::Client, 0.5).unwrap().unwrap();
    assert!(due > now && due < now + LEAF_LIFETIME);
    assert!(NodeKeys::open(keys.path()).unwrap().is_some());

    // A serving certificate is not a client certificate, and is not issued for the names of other services.
    let refused =
        pki.signing().sign(Signer::KubeletServing, &client.request, &usages("server auth"), None, now);
    assert!(matches!(refused, Err(SignError::Refused { .. })));
    let refused = pki.signing().sign(Signer::KubeletClient, &client.request, &usages("cert sign"), None, now);
    assert!(matches!(refused, Err(SignError::Refused { .. })));
    let serving = NodeKeys::request(NodeCertificate::Serving, "n7", &[IpAddr::from([10, 0, 0, 7])]).unwrap();
    pki.signing().sign(Signer::KubeletServing, &serving.request, &usages("server auth"), None, now).unwrap();
}

/// `openssl req -new -subj /O=devs/O=ops/CN=jane`
const TWO_GROUPS: &str = include_str!("../../testdata/two-groups.csr");

#[test]
fn a_user_keeps_all_groups() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(&dir);
    let signed = pki
        .signing()
        .sign(Signer::ApiClient, TWO_GROUPS, &["client auth".to_owned()], None, SystemTime::now())
        .unwrap();
    let der = CertificateDer::from_pem_slice(signed.as_bytes()).unwrap();
    let ClientIdentity::User { user, .. } = pki.clients().identify(&[der], UnixTime::now()) else {
        panic!("the CA does not know its own certificate")
    };
    assert_eq!(user.name, "jane");
    assert!(user.in_group("devs") && user.in_group("ops"));
}

#[test]
fn damaged_requests_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(&dir);
    let sign = |text: &str| {
        pki.signing().sign(Signer::ApiClient, text, &["client auth".to_owned()], None, SystemTime::now())
    };
    assert!(sign("").is_err() && sign(&"x".repeat(MAX_REQUEST + 1)).is_err());
    let whole = CertificateSigningRequestDer::from_pem_slice(TWO_GROUPS.as_bytes()).unwrap();
    // The signature follows the signed part.
    let signed = X509CertificationRequest::from_der(&whole).unwrap().1.certification_request_info.raw.len();
    for at in 0..signed {
        let mut damaged = whole.to_vec();
        damaged[at] ^= 1;
        let text = pem(&damaged).replace("CERTIFICATE", "CERTIFICATE REQUEST");
        assert!(sign(&text).is_err(), "byte {at}");
    }
}
