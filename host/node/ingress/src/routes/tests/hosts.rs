//! Tests which namespaces can use a host.

use super::{annotated, gateway, ingress, metadata, route};
use crate::tests::build;
use crate::{RoutingObjects, host_sharing};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::Gvr;
use orlop_types::resources::{INGRESS_CLASSES, NAMESPACES, SECRETS};
use serde_json::{Value, json};

type Stored = (&'static Gvr, Value);

pub(super) fn namespace(name: &str, annotation: &str, value: &str) -> Stored {
    (
        &NAMESPACES,
        json!({"metadata": {"name": name, "annotations": {format!("orlop.dev/{annotation}"): value}}}),
    )
}

fn shared(mut object: Stored, namespaces: &str) -> Stored {
    object.1["metadata"]["annotations"]["orlop.dev/share-hosts-with"] = namespaces.into();
    object
}

fn with_tls(mut ingress: Stored, hosts: &[&str]) -> Stored {
    ingress.1["spec"]["tls"] = json!([{"hosts": hosts, "secretName": "tls"}]);
    ingress
}

fn class_with_default_certificate() -> Stored {
    let metadata = json!({"name": "orlop", "annotations": {"orlop.dev/default-certificate": "z/tls"}});
    (&INGRESS_CLASSES, json!({"metadata": metadata, "spec": {"controller": "orlop.dev/ingress"}}))
}

async fn assert_served(objects: Vec<Stored>, rows: &[(&str, &str)]) {
    let built = build(objects).await;
    for (url, expected) in rows {
        assert_eq!(built.serves(url), *expected, "{url}");
    }
}

#[tokio::test]
async fn a_host_belongs_to_its_first_namespace() {
    let mut fallback = ingress("d/fallback", "", "/x");
    fallback.1["spec"]["defaultBackend"] = json!({});
    let built = build(vec![
        ingress("a/shop", "shop.test", "/app"),
        ingress("b/copy", "shop.test", "/app/login"),
        ingress("b/solver", "shop.test", "/.well-known/acme-challenge/token"),
        annotated("c/alias", "www.shop.test", "/", "from-to-www-redirect=true"),
        fallback,
        ingress("e/wildcard", "*.test", "/"),
    ])
    .await;

    for (url, expected) in [
        ("shop.test/app/login", "a/shop"),
        ("shop.test/.well-known/acme-challenge/token", "404"),
        ("shop.test/x", "404"),
        ("other.test/x", "e/wildcard"),
        ("192.0.2.1/y", "d/fallback"),
    ] {
        assert_eq!(built.serves(url), expected, "{url}");
    }
    assert!(built.events("b", "HostClaimed")[0].contains("shop.test belongs to the namespace a"));
    assert_eq!(built.1.refusals.len(), 3);
}

#[tokio::test]
async fn the_owner_or_an_administrator_shares_a_host() {
    let objects = vec![
        shared(ingress("a/shop", "shop.test", "/"), "b, other"),
        shared(ingress("b/guest", "shop.test", "/b"), "*"),
        ingress("c/stranger", "shop.test", "/c"),
        ingress("d/allowed", "shop.test", "/d"),
        namespace("d", "allowed-hosts", "*.test"),
    ];
    assert_served(
        objects,
        &[("shop.test/b", "b/guest"), ("shop.test/c", "a/shop"), ("shop.test/d", "d/allowed")],
    )
    .await;
}

#[tokio::test]
async fn a_wildcard_has_the_hosts_that_were_free() {
    let objects = vec![
        ingress("a/early", "early.apps.test", "/x"),
        shared(ingress("b/all", "*.apps.test", "/"), "d,e"),
        ingress("c/late", "late.apps.test", "/"),
        ingress("c/deep", "a.b.apps.test", "/"),
        ingress("d/guest", "guest.apps.test", "/"),
        ingress("e/rival", "guest.apps.test", "/x"),
    ];
    let rows = [
        ("early.apps.test/x", "a/early"),
        ("early.apps.test/y", "404"),
        ("late.apps.test/", "b/all"),
        ("a.b.apps.test/", "c/deep"),
        ("guest.apps.test/x", "d/guest"),
    ];
    assert_served(objects, &rows).await;
}

#[tokio::test]
async fn an_older_ingress_that_is_edited_does_not_get_a_recorded_host() {
    let built = build(vec![
        ingress("a/edited", "shop.test", "/"),
        ingress("a/edited-too", "x.apps.test", "/"),
        ingress("a/new", "new.test", "/"),
        ingress("b/shop", "shop.test", "/"),
        ingress("b/wildcard", "*.apps.test", "/"),
        namespace("a", "claimed-hosts", ""),
        namespace("b", "claimed-hosts", "*.apps.test,shop.test"),
        namespace("c", "claimed-hosts", "unused.test"),
    ])
    .await;

    let served = ["shop.test/", "x.apps.test/", "new.test/"].map(|url| built.serves(url));
    assert_eq!(served, ["b/shop", "b/wildcard", "a/new"]);
    let mut records = built.1.claimed_hosts;
    records.sort();
    assert_eq!(
        records,
        [
            ("a".to_owned(), Some("new.test,refused:shop.test,refused:x.apps.test".to_owned())),
            ("c".to_owned(), None)
        ]
    );
}

#[tokio::test]
async fn a_refusal_outlasts_the_owner_until_the_host_is_shared() {
    let waiting = |more: Vec<Stored>| {
        let objects = vec![
            ingress("a/exact", "shop.test", "/"),
            ingress("a/below", "x.apps.test", "/"),
            ingress("a/wildcard", "*.mail.test", "/"),
            ingress("a/own", "own.test", "/"),
            namespace(
                "a",
                "claimed-hosts",
                "own.test,refused:shop.test,refused:x.apps.test,refused:*.mail.test",
            ),
        ];
        build([objects, more].concat())
    };

    let built = waiting(Vec::new()).await;
    assert_eq!(["shop.test/", "x.apps.test/", "y.mail.test/"].map(|url| built.serves(url)), ["404"; 3]);
    assert!(built.events("a", "HostClaimed")[0].contains("is free now"));
    assert!(built.1.claimed_hosts.is_empty());

    let built =
        waiting(vec![ingress("b/back", "shop.test", "/"), ingress("b/all", "*.apps.test", "/")]).await;
    assert_eq!(["shop.test/", "x.apps.test/"].map(|url| built.serves(url)), ["b/back", "b/all"]);

    let built = waiting(vec![shared(ingress("b/back", "shop.test", "/b"), "a")]).await;
    assert_eq!(built.serves("shop.test/"), "a/exact");
}

#[tokio::test]
async fn a_new_ingress_gets_a_host_that_its_owner_has_given_up() {
    let objects = vec![ingress("a/new", "shop.test", "/"), namespace("b", "claimed-hosts", "shop.test")];
    assert_served(objects, &[("shop.test/", "a/new")]).await;
}

#[tokio::test]
async fn a_guest_is_recorded_and_stays_when_the_owner_leaves() {
    let others = |record: &str| {
        vec![
            ingress("b/guest", "shop.test", "/b"),
            ingress("c/stranger", "shop.test", "/c"),
            namespace("a", "claimed-hosts", "shop.test"),
            namespace("b", "claimed-hosts", record),
            namespace("c", "claimed-hosts", "refused:shop.test"),
        ]
    };
    let with_owner = |guests: &str, record: &str| {
        build([vec![shared(ingress("a/shop", "shop.test", "/"), guests)], others(record)].concat())
    };

    let record = "shared:shop.test";
    assert_eq!(with_owner("b", "").await.1.claimed_hosts, [("b".to_owned(), Some(record.to_owned()))]);
    assert_served(others(record), &[("shop.test/b", "b/guest"), ("shop.test/c", "404")]).await;

    let withdrawn = with_owner("", record).await;
    assert_eq!(withdrawn.serves("shop.test/b"), "a/shop");
    assert_eq!(withdrawn.1.claimed_hosts, [("b".to_owned(), Some("refused:shop.test".to_owned()))]);
}

#[tokio::test]
async fn an_ingress_that_is_not_served_keeps_its_host_but_claims_none() {
    let of_another_class = |mut ingress: Stored| {
        ingress.1["spec"]["ingressClassName"] = "other".into();
        ingress
    };
    let built = build(vec![
        of_another_class(ingress("a/foreign", "free.test", "/")),
        ingress("b/waiting", "shop.test", "/"),
        ingress("b/free", "free.test", "/"),
        of_another_class(ingress("c/shop", "shop.test", "/")),
        of_another_class(ingress("d/refused", "shop.test", "/")),
        namespace("c", "claimed-hosts", "shop.test"),
        namespace("d", "claimed-hosts", "refused:shop.test"),
    ])
    .await;

    assert_eq!(["shop.test/", "free.test/"].map(|url| built.serves(url)), ["404", "b/free"]);
    assert!(built.1.claimed_hosts.is_empty());
}

#[tokio::test]
async fn ingresses_and_http_routes_keep_their_hosts_from_each_other() {
    let objects = vec![
        gateway("a/g", &[("*.test", "All"), ("open.test", "All"), ("*.own.example", "Same")]),
        ingress("b/shop", "shop.test", "/"),
        route("c/api", "a/g", &["shop.test", "api.test"], "/v1"),
        ingress("d/late", "api.test", "/v1/login"),
        ingress("d/open", "open.test", "/"),
        ingress("d/closed", "x.y.own.example", "/"),
        route("e/more", "a/g", &["api.test"], "/v2"),
    ];
    let rows = [
        ("shop.test/v1", "b/shop"),
        ("api.test/v1/login", "c/api"),
        ("api.test/v2", "e/more"),
        ("open.test/", "d/open"),
        ("x.y.own.example/", "404"),
    ];
    assert_served(objects, &rows).await;
}

#[tokio::test]
async fn a_refused_http_route_does_not_displace_the_owners() {
    let objects = vec![
        gateway("a/g", &[("*.test", "All")]),
        route("b/refused", "a/g", &["shop.test"], "/"),
        route("c/shop", "a/g", &["shop.test"], "/"),
        namespace("b", "claimed-hosts", "refused:shop.test"),
        namespace("c", "claimed-hosts", "shop.test"),
    ];
    assert_served(objects, &[("shop.test/", "c/shop")]).await;
}

#[tokio::test]
async fn another_namespace_does_not_replace_a_certificate() {
    let mut objects = vec![
        with_tls(ingress("a/other", "a.test", "/"), &["shop.test", "plain.test"]),
        with_tls(ingress("b/shop", "shop.test", "/"), &["*.test"]),
        ingress("c/plain", "plain.test", "/"),
        class_with_default_certificate(),
    ];
    let mut certificates = Vec::new();
    for namespace in ["a", "b", "z"] {
        let made = rcgen::generate_simple_self_signed([format!("{namespace}.test")]).unwrap();
        let data = json!({"tls.crt": STANDARD.encode(made.cert.pem()), "tls.key": STANDARD.encode(made.signing_key.serialize_pem())});
        objects.push((&SECRETS, json!({"metadata": metadata(&format!("{namespace}/tls")), "data": data})));
        certificates.push(made.cert.der().clone());
    }
    let built = build(objects).await;

    let served = |host| built.0.ports[&443].keys(host).next().unwrap().cert[0].clone();
    assert_eq!(served("shop.test"), certificates[1]);
    assert_eq!(served("plain.test"), certificates[2]);
    assert!(built.1.refusals.is_empty());
}

#[tokio::test]
async fn the_computed_settings_keep_hosts_shared() {
    let mut objects = vec![
        ingress("a/shop", "shop.test", "/"),
        ingress("a/wildcard", "*.apps.test", "/"),
        with_tls(ingress("a/certificate", "a.test", "/"), &["*.secure.test"]),
        ingress("b/login", "shop.test", "/login"),
        ingress("c/app", "one.apps.test", "/x"),
        gateway("d/g", &[("reserved.test", "Same")]),
        route("d/all", "d/g", &[], "/"),
        ingress("e/alone", "alone.test", "/"),
        ingress("e/refused", "reserved.test", "/x"),
        ingress("e/secure", "e.secure.test", "/"),
        ingress("f/hostless", "", "/f"),
        class_with_default_certificate(),
    ];
    let settings = async |objects| {
        let api = build(objects).await.3;
        host_sharing(&RoutingObjects::read(api.client().as_ref()).await.unwrap())
    };

    let found = settings(objects.clone()).await;
    assert_eq!(
        found.iter().map(|it| format!("{}: {}", it.namespace, it.value)).collect::<Vec<_>>(),
        ["a: e.secure.test,one.apps.test,shop.test", "b: shop.test", "c: one.apps.test", "f: one.apps.test"]
    );

    objects.extend(found.iter().map(|it| namespace(&it.namespace, "allowed-hosts", &it.value)));
    assert_eq!(settings(objects.clone()).await, []);
    let rows = [
        ("shop.test/login", "b/login"),
        ("one.apps.test/x", "c/app"),
        ("one.apps.test/y", "a/wildcard"),
        ("reserved.test/x", "d/all"),
    ];
    assert_served(objects, &rows).await;
}
