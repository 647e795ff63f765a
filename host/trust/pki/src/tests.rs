use super::*;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;
use x509_parser::prelude::{FromDer, X509Certificate};

const DAY: Duration = Duration::from_secs(86_400);
const OLD_CA: &str = include_str!("../testdata/version1-ca.crt");
/// The user `jane` in the groups `devs` and `ops`, created with `openssl x509 -req`.
const OLD: (&str, &str) =
    (include_str!("../testdata/version1.crt"), include_str!("../testdata/version1.key"));

fn names(address: [u8; 4]) -> Names {
    Names {
        aliases: Vec::new(),
        node_name: "box".to_owned(),
        cluster_domain: "cluster.local".into(),
        addresses: vec![IpAddr::from(address)],
        service_ip: IpAddr::from([10, 96, 0, 1]),
    }
}

fn der(pem: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
}

fn unix(time: SystemTime) -> UnixTime {
    UnixTime::since_unix_epoch(time.duration_since(SystemTime::UNIX_EPOCH).unwrap())
}

fn user(shown: &ClientIdentity) -> Option<(String, Vec<String>)> {
    match shown {
        ClientIdentity::User { user, .. } => Some((user.name.clone(), user.groups.clone())),
        _ => None,
    }
}

#[test]
fn certificates_are_reused_until_they_no_longer_match() {
    let dir = tempfile::tempdir().unwrap();
    let directory = dir.path().join("pki");
    let first = Pki::load_or_create(&directory, &names([192, 0, 2, 1])).unwrap();
    let second = Pki::load_or_create(&directory, &names([192, 0, 2, 1])).unwrap();
    assert_eq!(first.leaves.certificates(), second.leaves.certificates());
    assert_eq!(first.keyring, second.keyring);
    let moved = Pki::load_or_create(&directory, &names([192, 0, 2, 2])).unwrap();
    assert_ne!(first.leaves.apiserver.certificate, moved.leaves.apiserver.certificate);
    assert_eq!(first.ca.certificate, moved.ca.certificate);
    assert_eq!(first.leaves.admin.certificate, moved.leaves.admin.certificate);
    for file in std::fs::read_dir(&directory).unwrap() {
        let mode = file.unwrap().metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}

#[test]
fn incomplete_pairs_and_damaged_files_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let load = || Pki::load_or_create(dir.path(), &names([192, 0, 2, 1]));
    load().unwrap();
    std::fs::remove_file(dir.path().join("ca.key")).unwrap();
    assert!(matches!(load(), Err(PkiError::Half { .. })));
    std::fs::write(dir.path().join("ca.key"), "x").unwrap();
    assert!(matches!(load(), Err(PkiError::Damaged { .. })));
}

#[test]
fn a_key_that_does_not_match_its_certificate_is_not_used() {
    let dir = tempfile::tempdir().unwrap();
    let load = || Pki::load_or_create(dir.path(), &names([192, 0, 2, 1])).unwrap();
    let first = load();
    // As if the process had died between the two files of a renewal.
    std::fs::write(dir.path().join("apiserver.key"), &first.leaves.admin.key).unwrap();
    let second = load();
    assert_ne!(first.leaves.apiserver.certificate, second.leaves.apiserver.certificate);
    assert_eq!(first.leaves.admin.certificate, second.leaves.admin.certificate);
}

#[test]
fn certificates_issued_with_a_wrong_clock_are_valid_later() {
    let now = SystemTime::now();
    for wrong in [SystemTime::UNIX_EPOCH + DAY, now + 3000 * DAY] {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::at(dir.path(), &names([192, 0, 2, 1]), wrong).unwrap();
        let name = |pki: &Pki, at| {
            user(&pki.clients().identify(&[der(&pki.leaves.admin.certificate)], unix(at))).unwrap().0
        };
        assert_eq!(name(&pki, wrong), "kubernetes-admin");
        let authority = der(&pki.ca.certificate);
        let (_, authority) = X509Certificate::from_der(&authority).unwrap();
        assert!(authority.validity().is_valid());
        let again = Pki::at(dir.path(), &names([192, 0, 2, 1]), now).unwrap();
        assert_eq!(name(&again, now), "kubernetes-admin");
    }
}

/// Performs a handshake and returns the certificates that each side received.
async fn handshake(
    server: Arc<rustls::ServerConfig>,
    ca: &str,
    client: Option<(&str, &str)>,
    version: &'static rustls::SupportedProtocolVersion,
) -> Result<(CertificateDer<'static>, Vec<CertificateDer<'static>>), std::io::Error> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(der(ca)).unwrap();
    let config = rustls::ClientConfig::builder_with_provider(Arc::new(crate::crypto_provider()))
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots);
    let config = match client {
        None => config.with_no_client_auth(),
        Some((certificate, key)) => {
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
            let key = rustls::crypto::ring::sign::any_supported_type(&key).unwrap();
            let shown = rustls::sign::CertifiedKey::new(vec![der(certificate)], key);
            config.with_client_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(shown)))
        }
    };
    let (near, far) = tokio::io::duplex(64 * 1024);
    let connect = tokio_rustls::TlsConnector::from(Arc::new(config))
        .connect(ServerName::try_from("localhost").unwrap(), near);
    let accept = tokio_rustls::TlsAcceptor::from(server).accept(far);
    let (client, server) = tokio::join!(connect, accept);
    let (server, client) = (server?, client?);
    let seen = client.get_ref().1.peer_certificates().unwrap()[0].clone();
    Ok((seen, server.get_ref().1.peer_certificates().unwrap_or_default().to_vec()))
}

#[tokio::test]
async fn certificates_are_renewed_while_they_are_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let now = SystemTime::now();
    let mut pki = Pki::at(dir.path(), &names([192, 0, 2, 1]), now - 200 * DAY).unwrap();
    let (api, node) = (pki.server_config().unwrap(), pki.node_server_config().unwrap());
    let (ca, old) = (pki.ca.certificate.clone(), pki.leaves.clone());
    let kubeconfig = dir.path().join("kubeconfig");
    pki.write_kubeconfig(&kubeconfig, "https://192.0.2.1:6443").unwrap();
    let copied = std::fs::read_to_string(&kubeconfig).unwrap();

    assert!(!pki.renew(now - 190 * DAY).unwrap(), "there is time");
    let version = &rustls::version::TLS13;
    let (seen, _) = handshake(api.clone(), &ca, None, version).await.unwrap();
    assert_eq!(seen, der(&old.apiserver.certificate));

    assert!(pki.renew(now).unwrap());
    assert!(!pki.renew(now).unwrap());
    assert_eq!(pki.ca.certificate, ca);
    for (old, new) in old.certificates().iter().zip(pki.leaves.certificates()) {
        assert_ne!(*old, new);
    }
    let (seen, _) = handshake(api.clone(), &ca, None, version).await.unwrap();
    assert_eq!(seen, der(&pki.leaves.apiserver.certificate));
    let (seen, _) = handshake(node, &ca, None, version).await.unwrap();
    assert_eq!(seen, der(&pki.leaves.node_serving.certificate));

    pki.write_kubeconfig(&kubeconfig, "https://192.0.2.1:6443").unwrap();
    assert_ne!(std::fs::read_to_string(&kubeconfig).unwrap(), copied);
    let admin = (old.admin.certificate.as_str(), old.admin.key.as_str());
    let (_, shown) = handshake(api, &ca, Some(admin), version).await.unwrap();
    let shown = pki.clients().identify(&shown, unix(now));
    assert!(shown.user(unix(now)).is_some(), "a copy goes on working");
    assert!(shown.user(unix(now + 170 * DAY)).is_none(), "until it expires");
}

#[tokio::test]
async fn an_untrusted_client_certificate_does_not_fail_the_handshake() {
    let (own, foreign) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let own = Pki::load_or_create(own.path(), &names([192, 0, 2, 1])).unwrap();
    let foreign = Pki::load_or_create(foreign.path(), &names([192, 0, 2, 1])).unwrap();
    let now = UnixTime::now();
    fn parts(pair: &Pair) -> (&str, &str) {
        (&pair.certificate, &pair.key)
    }
    let (admin, stranger) = (parts(&own.leaves.admin), parts(&foreign.leaves.admin));
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let shake = async |client| {
            let config = own.server_config().unwrap();
            handshake(config, &own.ca.certificate, client, version).await.map(|(_, shown)| shown)
        };
        let seen = own.clients().identify(&shake(Some(admin)).await.unwrap(), now);
        assert_eq!(user(&seen).unwrap().0, "kubernetes-admin");
        assert!(matches!(own.clients().identify(&shake(None).await.unwrap(), now), ClientIdentity::Nothing));
        for unknown in [stranger, OLD] {
            let shown = shake(Some(unknown)).await.unwrap();
            assert!(matches!(own.clients().identify(&shown, now), ClientIdentity::Unknown));
        }
        for stolen in [(admin.0, stranger.1), (OLD.0, stranger.1)] {
            assert!(shake(Some(stolen)).await.is_err(), "a certificate is useless without its key");
        }
    }
    // A serving certificate does not authenticate a client.
    let serving = der(&own.leaves.apiserver.certificate);
    assert!(matches!(own.clients().identify(&[serving], now), ClientIdentity::Unknown));
}

#[test]
fn version_1_certificates_authenticate_users() {
    let clients = Clients::new(OLD_CA).unwrap();
    let at = |year: u64| UnixTime::since_unix_epoch(DAY * 365 * u32::try_from(year - 1970).unwrap());
    let shown = clients.identify(&[der(OLD.0)], at(2030));
    let groups = ["devs", "ops", "system:authenticated"].map(str::to_owned).to_vec();
    assert_eq!(user(&shown), Some(("jane".to_owned(), groups)));
    assert!(matches!(clients.identify(&[der(OLD.0)], at(2020)), ClientIdentity::Unknown));
    assert!(matches!(clients.identify(&[der(OLD.0)], at(2200)), ClientIdentity::Unknown));
    // Flip one bit of the signature, which is at the end.
    let mut forged = der(OLD.0).to_vec();
    *forged.last_mut().unwrap() ^= 1;
    assert!(matches!(clients.identify(&[forged.into()], at(2030)), ClientIdentity::Unknown));
}

#[test]
fn a_damaged_certificate_never_authenticates_another_user() {
    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::load_or_create(dir.path(), &names([192, 0, 2, 1])).unwrap();
    let own = (pki.clients(), der(&pki.leaves.admin.certificate), "kubernetes-admin");
    let old = (Arc::new(Clients::new(OLD_CA).unwrap()), der(OLD.0), "jane");
    for (clients, good, name) in [own, old] {
        for at in 0..good.len() {
            for mask in [0x01, 0x80, 0xff] {
                let mut bad = good.to_vec();
                bad[at] ^= mask;
                let shown = clients.identify(&[bad.into()], UnixTime::now());
                assert!(user(&shown).is_none_or(|(user, _)| user == name), "byte {at}");
            }
            let short = good.get(..at).unwrap().to_vec();
            assert!(matches!(clients.identify(&[short.into()], UnixTime::now()), ClientIdentity::Unknown));
        }
    }
}

#[test]
fn a_damaged_or_keyless_certificate_of_a_master_is_issued_again() {
    let dir = tempfile::tempdir().unwrap();
    let load = || Pki::load_or_create(dir.path(), &names([192, 0, 2, 1])).unwrap();
    let first = load();
    std::fs::remove_file(dir.path().join("admin.key")).unwrap();
    std::fs::write(dir.path().join("apiserver.crt"), b"\xff\0").unwrap();
    std::fs::write(dir.path().join("master.key"), "").unwrap();
    let second = load();
    assert_eq!(first.keyring, second.keyring);
    assert!(
        [&second.leaves.admin, &second.leaves.apiserver, &second.leaves.master]
            .into_iter()
            .all(issue::is_matching)
    );
}

#[test]
fn a_worker_survives_an_interrupted_renewal_and_damaged_files() {
    use orlop_record::Record;
    let (master, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let pki = Pki::load_or_create(master.path(), &names([192, 0, 2, 1])).unwrap();
    let (ca, address) = (pki.clients().ca(), |last| [IpAddr::from([192, 0, 2, last])]);
    let keys = NodeKeys::create(dir.path(), &ca).unwrap();
    keys.follow(Trust { authorities: ca.clone(), ..Trust::default() }).unwrap();
    files::write_pair(dir.path(), "node-serving", &pki.leaves.node_serving).unwrap();
    assert!(
        keys.serves("box", &address(1)) && !keys.serves("box", &address(2)) && !keys.serves("b", &address(1))
    );

    // The power failed between the new key and the new certificate.
    let (old, new) = (&pki.leaves.admin, &pki.leaves.node_client);
    new.write_file(&dir.path().join("node-client.pending.json")).unwrap();
    let mixed = Pair { certificate: old.certificate.clone(), key: new.key.clone() };
    files::write_pair(dir.path(), "node-client", &mixed).unwrap();
    for file in ["ca.crt", "node-serving.key"] {
        std::fs::write(dir.path().join(file), "").unwrap();
    }
    let keys = NodeKeys::open(dir.path()).unwrap().unwrap();
    assert_eq!(keys.listing(), [("node-client", describe(&new.certificate).unwrap())]);
    assert_eq!(std::fs::read_to_string(dir.path().join("ca.crt")).unwrap(), ca);
    assert!(!dir.path().join("node-client.pending.json").exists());
}

#[test]
fn records_of_format_1_are_read_and_newer_ones_rejected() {
    use orlop_record::{Record, RecordError};
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/format-1");
    assert!(Keyring::load(&fixtures).unwrap().unwrap().generation > 0);
    assert!(
        describe(&Trust::read_file(&fixtures.join("trust.json")).unwrap().unwrap().authorities).is_some()
    );
    assert!(
        Pair::read_file(&fixtures.join("node-client.pending.json"))
            .unwrap()
            .is_some_and(|it| issue::is_matching(&it))
    );

    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("keyring.json"), r#"{"format": 2}"#).unwrap();
    assert!(matches!(Keyring::load(dir.path()), Err(PkiError::Record(RecordError::NewerFormat { .. }))));
}
