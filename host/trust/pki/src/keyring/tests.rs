use super::*;
use crate::token::{KubernetesClaim, SecretToken};
use crate::{Clients, Names, Pki, describe, tls};
use rustls::pki_types::UnixTime;
use std::net::IpAddr;

fn master(directory: &std::path::Path) -> Pki {
    let local = IpAddr::from([127, 0, 0, 1]);
    let (node_name, cluster_domain) = ("m".into(), "cluster.local".into());
    Pki::load_or_create(
        directory,
        &Names { aliases: Vec::new(), node_name, cluster_domain, addresses: vec![local], service_ip: local },
    )
    .unwrap()
}

fn change<T>(pki: &mut Pki, how: impl FnOnce(&mut Keyring) -> T) -> T {
    let mut keyring = pki.keyring().clone();
    let result = how(&mut keyring);
    pki.adopt(keyring, SystemTime::now()).unwrap();
    result
}

fn rotate(pki: &mut Pki, kind: Kind, given: Option<Key>) {
    let now = SystemTime::now();
    change(pki, |keyring| keyring.rotate(kind, given, now)).unwrap();
    assert!(!change(pki, |keyring| keyring.advance(false, now)).unwrap(), "a master lacks the key");
    assert!(change(pki, |keyring| keyring.advance(true, now)).unwrap());
}

fn knows(clients: &Clients, pem: &str) -> bool {
    clients.identify(&tls::certificates(pem).unwrap(), UnixTime::now()).user(UnixTime::now()).is_some()
}

#[test]
fn clients_that_trust_only_a_previous_ca_accept_its_successors() {
    let dir = tempfile::tempdir().unwrap();
    let mut pki = master(dir.path());
    let (first, old_admin) =
        (Clients::new(&pki.clients().ca()).unwrap(), pki.leaves.admin.certificate.clone());
    let open = pki.clients().identify(&tls::certificates(&old_admin).unwrap(), UnixTime::now());
    for _ in 0..2 {
        rotate(&mut pki, Kind::Ca, None);
        assert!(knows(&first, &pki.leaves.admin.certificate));
        assert!(knows(&pki.clients(), &old_admin) && open.user(UnixTime::now()).is_some());
    }
    assert_eq!(change(&mut pki, |keyring| keyring.retire(Kind::Ca)), 2);
    assert!(!knows(&pki.clients(), &old_admin) && open.user(UnixTime::now()).is_none());
    assert!(knows(&pki.clients(), &pki.leaves.admin.certificate));
    let again = master(dir.path());
    assert_eq!((again.keyring(), again.listing()), (pki.keyring(), pki.listing()));
    assert!(authorities_ever(dir.path()).unwrap().contains(&first.ca()));
    // Keep only the files that an earlier release reads.
    std::fs::remove_file(dir.path().join(FILE)).unwrap();
    assert_eq!(master(dir.path()).listing(), pki.listing());
}

#[test]
fn revoking_a_user_ends_only_the_earlier_certificates_of_that_name() {
    let dir = tempfile::tempdir().unwrap();
    let mut pki = master(dir.path());
    let second = Duration::from_secs(1);
    let then = SystemTime::now() - 2 * second;
    let signing = pki.signing();
    let issue = |name: &str, life, at| signing.issue(name, &[], &[], life, at).unwrap().certificate;

    for time in [seconds(then) - 5, seconds(then), seconds(then) - 9] {
        change(&mut pki, |keyring| keyring.revoke_user("bob", time)).unwrap();
    }
    assert_eq!(pki.keyring().revoked.len(), 1);

    for life in [3600 * second, 100 * DAY, LEAF_LIFETIME] {
        assert!(!knows(&pki.clients(), &issue("bob", life, then)));
        assert!(knows(&pki.clients(), &issue("bob", life, then + second)));
        assert!(knows(&pki.clients(), &issue("bob@example.org", life, then)));
    }
    assert!(matches!(pki.keyring().clone().revoke_user("kubernetes-admin", 0), Err(ChangeError::OwnUser(_))));
}

#[test]
fn a_revoked_key_is_refused_and_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let mut pki = master(dir.path());
    let (leaked, other) = (pki.leaves.admin.certificate.clone(), pki.leaves.node_client.certificate.clone());
    change(&mut pki, |keyring| keyring.revoke(describe(&leaked).unwrap().into())).unwrap();
    for pki in [&pki, &master(dir.path())] {
        assert!(!knows(&pki.clients(), &leaked) && knows(&pki.clients(), &pki.leaves.admin.certificate));
        assert_eq!(pki.leaves.node_client.certificate, other);
    }
    let ca = describe(&pki.ca.certificate).unwrap();
    assert!(matches!(pki.keyring().clone().revoke(ca.into()), Err(ChangeError::Authority)));
    change(&mut pki, Keyring::renew);
    assert_ne!(pki.leaves.node_client.certificate, other);
    assert!(!pki.renew(SystemTime::now()).unwrap());
}

#[test]
fn tokens_are_valid_until_their_key_is_retired() {
    let dir = tempfile::tempdir().unwrap();
    let mut pki = master(dir.path());
    let issuer = pki.token_issuer("https://issuer", &["api".to_owned()]).unwrap();
    let issue = || issuer.issue(KubernetesClaim::default(), &[], seconds(SystemTime::now()), 600).unwrap();
    let said = SecretToken {
        namespace: "n".into(),
        secret: "s".into(),
        account: "a".into(),
        account_uid: "u".into(),
    };
    let (old, kept) = (issue(), issuer.issue_for_secret(said).unwrap());
    rotate(&mut pki, Kind::TokenKey, None);
    let new = issue();
    assert!(issuer.verify(&old, &[]).is_some() && issuer.verify(&new, &[]).is_some());
    assert_eq!(issuer.jwks()["keys"].as_array().unwrap().len(), 2);
    change(&mut pki, |keyring| keyring.retire(Kind::TokenKey));
    assert!(issuer.verify(&old, &[]).is_none() && issuer.verify(&new, &[]).is_some());
    assert!(issuer.verify_for_secret(&kept, &[]).is_some());
}

#[test]
fn no_key_comes_close_to_expiry_in_thirty_years() {
    let dir = tempfile::tempdir().unwrap();
    let mut keyring = master(dir.path()).keyring().clone();
    for month in 0..360 {
        let now = SystemTime::now() + DAY * 30 * month;
        while keyring.advance(true, now).unwrap() {}
        for slot in Kind::ALL.map(|kind| keyring.slot(kind)) {
            assert!(
                slot.signing.until > seconds(now + LEAF_LIFETIME) && slot.former.len() <= 1,
                "month {month}"
            );
            assert!(slot.former.iter().all(|former| former.key.secret.is_empty()));
        }
    }
    assert!((6..20).contains(&keyring.generation), "{}", keyring.generation);
}

#[test]
fn an_external_root_issues_intermediates_and_can_stay_offline() {
    let (dir, now) = (tempfile::tempdir().unwrap(), SystemTime::now());
    let mut pki = master(&dir.path().join("master"));
    let first = Clients::new(&pki.clients().ca()).unwrap();
    let root = Root::load_or_create(&dir.path().join("root"), now).unwrap();
    rotate(&mut pki, Kind::Ca, Some(root.issue_intermediate(now).unwrap()));
    let (lent, admin) = (pki.keyring().slot(Kind::Ca).signing.clone(), pki.leaves.admin.certificate.clone());
    let id = describe(lent.anchor()).unwrap().id;
    assert!(
        !root.is_wanted(Some(&id), lent.until, now) && root.is_wanted(Some(&id), lent.until, now + DAY * 400)
    );
    rotate(&mut pki, Kind::Ca, Some(root.issue_intermediate(now).unwrap()));
    assert!(knows(&first, &pki.leaves.admin.certificate) && knows(&pki.clients(), &admin));
    // The root stays trusted, but the retired intermediate does not.
    change(&mut pki, |keyring| keyring.retire(Kind::Ca));
    assert_eq!(pki.clients().ca(), lent.anchor());
    assert!(!knows(&pki.clients(), &admin) && knows(&pki.clients(), &pki.leaves.admin.certificate));

    let mut keyring = pki.keyring().clone();
    while keyring.advance(true, now + DAY * 750).unwrap() {}
    assert!(keyring.slot(Kind::Ca).signing.root.is_none());

    let stranger = Key { secret: lent.secret.clone(), ..root.issue_intermediate(now).unwrap() };
    let rootless = Key { root: None, ..root.issue_intermediate(now).unwrap() };
    for wrong in [stranger, rootless, lent, Key::of(pki.leaves.admin.clone())] {
        assert!(matches!(
            pki.keyring().clone().rotate(Kind::Ca, Some(wrong), now),
            Err(ChangeError::Unusable(_))
        ));
    }
}

#[test]
fn tokens_verify_with_a_jwt_library_and_tampering_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let issuer = master(dir.path()).token_issuer("https://issuer", &["api".to_owned()]).unwrap();
    let issue = |at, life| {
        issuer.issue(KubernetesClaim::default(), &[], seconds(SystemTime::now()) + at, life).unwrap()
    };
    let token = issue(0, 600);
    let keys: jsonwebtoken::jwk::JwkSet = serde_json::from_value(issuer.jwks()).unwrap();
    let mut validation = jsonwebtoken::Validation::new(jsonwebtoken::Algorithm::ES256);
    validation.set_audience(&["api"]);
    let key = jsonwebtoken::DecodingKey::from_jwk(&keys.keys[0]).unwrap();
    crate::jwt::decode::<serde_json::Value>(&token, &key, &validation).unwrap();
    assert!(issuer.verify(&token, &[]).is_some() && issuer.verify(&token, &["vault".to_owned()]).is_none());
    assert!(
        issuer.verify(&issue(-700, 600), &[]).is_none() && issuer.verify(&issue(100, 600), &[]).is_none()
    );
    proptest::proptest!(|(at in 0..token.len(), put in "\\PC{0,3}")| {
        let changed = format!("{}{put}{}", &token[..at], &token[at + 1..]);
        assert_eq!(issuer.verify(&changed, &[]).is_some(), changed == token);
    });
}
