//! Tests which route a request matches for a given set of objects.

mod gateway_api;
mod hosts;
mod restrictions;

use crate::tests::{Built, build};
use orlop_apimachinery::Gvr;
use orlop_apimachinery::json::{items, text};
use orlop_types::resources::{GATEWAYS, HTTP_ROUTES, INGRESS_CLASSES, INGRESSES};
use serde_json::{Value, json};

impl Built {
    /// Returns the `namespace/name` of the object that serves a URL on port 80, or `403` or `404`.
    /// A URL that starts with `https://` is for port 443, and a redirect to there is `308`.
    fn serves(&self, url: &str) -> String {
        let (port, url) = url.strip_prefix("https://").map_or((80, url), |url| (443, url));
        let (host, path) = url.split_at(url.find('/').unwrap());
        match self.0.ports[&port].find(host, path, &http::Request::new(()).into_parts().0).unwrap() {
            None => "404".to_owned(),
            Some(route) if route.action.is_closed => "403".to_owned(),
            Some(route) if route.action.requires_https && port == 80 => "308".to_owned(),
            Some(route) => format!("{}/{}", route.source.namespace(), route.source.name()),
        }
    }

    pub(crate) fn events(&self, namespace: &str, reason: &str) -> Vec<&str> {
        let own =
            self.1.warnings.iter().filter(|(about, why, _)| about.namespace() == namespace && *why == reason);
        own.map(|(.., message)| message.as_str()).collect()
    }
}

fn metadata(id: &str) -> Value {
    let (namespace, name) = id.split_once('/').unwrap();
    json!({"namespace": namespace, "name": name})
}

fn ingress(id: &str, host: &str, path: &str) -> (&'static Gvr, Value) {
    let rule =
        json!({"host": host, "http": {"paths": [{"path": path, "pathType": "ImplementationSpecific"}]}});
    (&INGRESSES, json!({"metadata": metadata(id), "spec": {"rules": [rule]}}))
}

fn gateway(id: &str, listeners: &[(&str, &str)]) -> (&'static Gvr, Value) {
    let listener = |(hostname, from): &(&str, &str)| json!({"name": hostname, "hostname": hostname, "port": 80, "protocol": "HTTP", "allowedRoutes": {"namespaces": {"from": from}}});
    let listeners: Value = listeners.iter().map(listener).collect();
    (
        &GATEWAYS,
        json!({"metadata": metadata(id), "spec": {"gatewayClassName": "orlop", "listeners": listeners}}),
    )
}

fn route(id: &str, gateway: &str, hostnames: &[&str], path: &str) -> (&'static Gvr, Value) {
    let rules = json!([{"matches": [{"path": {"value": path}}]}]);
    let spec = json!({"parentRefs": [metadata(gateway)], "hostnames": hostnames, "rules": rules});
    (&HTTP_ROUTES, json!({"metadata": metadata(id), "spec": spec}))
}

#[tokio::test]
async fn a_listener_keeps_its_hostname() {
    let built = build(vec![
        gateway("a/g", &[("admin.x.test", "Same"), ("*.x.test", "All"), ("*.in.x.test", "Same")]),
        route("a/own", "a/g", &["admin.x.test"], "/app"),
        route("b/named", "a/g", &["admin.x.test", "team.x.test", "db.in.x.test"], "/app/login"),
        route("b/wide", "a/g", &[], "/"),
        gateway("c/g", &[("admin.x.test", "Same")]),
        route("c/copy", "c/g", &[], "/app/login"),
        ingress("d/late", "admin.x.test", "/app/login"),
    ])
    .await;
    for (url, expected) in [
        ("admin.x.test/app/login", "a/own"),
        ("admin.x.test/other", "404"),
        ("db.in.x.test/app/login", "404"),
        ("team.x.test/app/login", "b/named"),
        ("team.x.test/", "b/wide"),
    ] {
        assert_eq!(built.serves(url), expected, "{url}");
    }
    assert!(built.events("d", "HostClaimed")[0].contains("belongs to the namespace a"));
}

#[tokio::test]
async fn a_closed_path_does_not_fall_through_to_an_open_route() {
    let protected = |id, host, path| {
        let mut it = ingress(id, host, path);
        it.1["metadata"]["annotations"] = json!({"nginx.ingress.kubernetes.io/enable-modsecurity": "true"});
        it
    };
    let mut filtered = route("a/guarded", "a/g", &[], "/admin");
    filtered.1["spec"]["rules"][0]["filters"] = json!([{"type": "ExtensionRef"}]);
    let built = build(vec![
        ingress("a/open", "a.test", "/"),
        protected("a/plain", "a.test", "/admin"),
        protected("a/regex", "a.test", "/api(/|$)(.*)"),
        protected("a/glob", "a.test", "/files/*"),
        ingress("a/open-b", "b.test", "/"),
        protected("a/either", "b.test", "/x|/y"),
        gateway("a/g", &[("g.test", "Same")]),
        route("a/all", "a/g", &[], "/"),
        filtered,
    ])
    .await;
    for path in ["/admin", "/admin/x", "//admin", "/ADMIN", "/admin%2Fx", "/admin;a", "/api/v1", "/files/1"] {
        assert_eq!(built.serves(&format!("a.test{path}")), "403", "{path}");
    }
    assert_eq!(
        ["a.test/administrator", "b.test/y", "g.test/admin/x", "g.test/"].map(|url| built.serves(url)),
        ["a/open", "403", "403", "a/all"]
    );
    assert!(built.events("a", "UnsupportedAccessControl")[0].contains("enable-modsecurity"));
}

fn annotated(id: &str, host: &str, path: &str, annotations: &str) -> (&'static Gvr, Value) {
    let mut it = ingress(id, host, path);
    it.1["metadata"]["annotations"] = crate::tests::annotations(annotations);
    it
}

#[tokio::test]
async fn regular_expressions_are_ordered_as_by_ingress_nginx() {
    let built = build(vec![
        ingress("a/short", "a.test", "/foo/bar"),
        ingress("a/slash", "a.test", "/foo/bar/"),
        annotated("a/rest", "a.test", "/foo/bar/(.+)", "rewrite-target=/$1"),
        ingress("a/literal", "b.test", "/foo/bar/bar"),
        annotated("a/three", "b.test", "/foo/bar/[A-Z0-9]{3}", "use-regex=true"),
        ingress("a/cpp", "b.test", "/c("),
        ingress("b/other", "b.test", "/other"),
        hosts::namespace("b", "allowed-hosts", "b.test"),
        annotated("c/invalid", "c.test", "/x(", "use-regex=true"),
    ])
    .await;
    for (url, expected) in [
        ("a.test/foo/bar/1", "a/rest"),
        ("a.test/foo/bar/", "a/slash"),
        ("a.test/FOO//barn", "a/short"),
        ("b.test/foo/bar/bar", "a/three"),
        ("b.test/c(", "a/cpp"),
        // One namespace does not change what the paths of another one mean.
        ("b.test/other/x", "b/other"),
        ("b.test/otherwise", "404"),
        ("c.test/x", "403"),
    ] {
        assert_eq!(built.serves(url), expected, "{url}");
    }
    assert_eq!(built.events("c", "InvalidPath").len(), 1);
}

#[tokio::test]
async fn a_protected_path_does_not_fall_through_to_an_open_route() {
    let built = build(vec![
        ingress("a/open", "a.test", "/"),
        annotated("a/plain", "a.test", "/admin", "whitelist-source-range=10.0.0.1"),
        ingress("a/open-b", "b.test", "/"),
        annotated("a/regex", "b.test", "/admin/", "whitelist-source-range=10.0.0.1 | use-regex=true"),
    ])
    .await;
    for path in ["/admin/", "//admin/x", "/ADMIN/x", "/admin%2Fx", "/admin;a/", "/;/admin/x", "/admin%5Cx"] {
        assert_eq!(
            ["a.test", "b.test"].map(|host| built.serves(&format!("{host}{path}"))),
            ["a/plain", "a/regex"],
            "{path}"
        );
    }
    assert_eq!(built.serves(&format!("b.test/admin/{}", "x".repeat(9000))), "a/regex");
}

#[tokio::test]
async fn access_control_that_is_invalid_or_not_implemented_closes_the_ingress() {
    let cases = [
        "whitelist-source-range=10.0.0.0/33",
        "whitelist-source-range=,",
        "denylist-source-range=office",
        "allowlist-source-range=0.0.0.0/0 | whitelist-source-range=10.0.0.0/8",
        "auth-type=digest | auth-secret=users",
        "auth-type=basic",
        "auth-secret=users",
        "auth-type=basic | auth-secret=other/users",
        "auth-type=basic | auth-secret=a,metadata.name!=b",
        "auth-signin=https://sso.test",
        "auth-url=sso.test",
        "auth-url=http://localhost/",
        "auth-url=http://[::1]/",
        "auth-url=https://sso.test | auth-snippet=return 200;",
        "auth-url=https://sso.test | auth-proxy-set-headers=headers",
        "auth-url=https://sso.test | satisfy=some",
        "proxy-ssl-verify=on",
        "rewrite-target=/$unknown",
    ];
    let objects = cases
        .iter()
        .enumerate()
        .map(|(n, case)| annotated(&format!("n{n}/it"), &format!("{n}.test"), "/", case));
    let built = build(objects.collect()).await;
    for (n, case) in cases.iter().enumerate() {
        assert_eq!(built.serves(&format!("{n}.test/")), "403", "{case}");
        let events = ["InvalidAnnotation", "UnsupportedAccessControl"]
            .map(|reason| built.events(&format!("n{n}"), reason));
        assert!(events.concat().iter().any(|event| event.contains("status 403")), "{case}");
    }
}

#[tokio::test]
async fn annotations_without_effect_are_reported() {
    let quiet = "proxy-buffering=off | proxy-buffer-size=16k | ssl-redirect=false | enable-cors=false | auth-type= | proxy-body-size=0";
    let built = build(vec![
        annotated("a/it", "a.test", "/", quiet),
        annotated(
            "b/it",
            "b.test",
            "/",
            "limit-rps=5 | proxy-buffering=on | proxy-body-size=8Mi | cors-max-age=5",
        ),
    ])
    .await;
    assert_eq!(
        (built.events("a", "InvalidAnnotation").len(), built.events("b", "InvalidAnnotation").len()),
        (0, 4)
    );
    assert_eq!(["a.test/", "b.test/"].map(|url| built.serves(url)), ["a/it", "b/it"]);
}

#[tokio::test]
async fn the_class_nginx_is_served_on_request() {
    let (mut named, mut legacy) = (ingress("a/named", "a.test", "/app"), ingress("b/legacy", "b.test", "/"));
    named.1["spec"]["ingressClassName"] = "nginx".into();
    legacy.1["metadata"]["annotations"] = json!({"kubernetes.io/ingress.class": "nginx"});
    let built = build(vec![named.clone(), legacy.clone()]).await;
    assert!(built.0.ports.is_empty());
    assert!(
        ["a", "b"]
            .iter()
            .all(|namespace| built.events(namespace, "UnknownClass")[0].contains("orlop.dev/ingress"))
    );
    let class = json!({"metadata": {"name": "nginx"}, "spec": {"controller": "orlop.dev/ingress"}});
    let built = build(vec![named, legacy, (&INGRESS_CLASSES, class)]).await;
    assert_eq!(["a.test/apple", "b.test/"].map(|url| built.serves(url)), ["a/named", "b/legacy"]);
}

#[tokio::test]
async fn listeners_that_are_not_distinct_are_conflicted() {
    let mut mixed = gateway("c/g", &[("c.test", "Same"), ("d.test", "Same"), ("e.test", "Same")]);
    let listeners = &mut mixed.1["spec"]["listeners"];
    (listeners[0]["port"], listeners[1]["port"], listeners[1]["protocol"]) =
        (81.into(), 81.into(), "HTTPS".into());
    let built =
        build(vec![gateway("a/g", &[("a.test", "Same")]), gateway("b/g", &[("a.test", "Same")]), mixed])
            .await;
    let listeners = built.1.statuses.iter().flat_map(|(.., status)| items(&status["listeners"]));
    let conditions =
        listeners.flat_map(|it| items(&it["conditions"])).filter(|it| it["type"] == "Conflicted");
    let found: Vec<String> =
        conditions.map(|it| format!("{} {}", text(&it["status"]), text(&it["reason"]))).collect();
    let (none, protocol) = ("False NoConflicts", "True ProtocolConflict");
    assert_eq!(found, [none, "True HostnameConflict", protocol, protocol, none]);
    assert!(!built.0.ports.contains_key(&81));
}

#[tokio::test]
async fn thousands_of_rules_on_another_namespaces_host_cause_few_events() {
    let mut large = ingress("b/large", "shop.test", "/");
    large.1["spec"]["rules"][0]["http"]["paths"] =
        (0..20_000).map(|n| json!({"path": format!("/p{n}"), "pathType": "Prefix"})).collect();
    let built = build(vec![ingress("a/shop", "shop.test", "/"), large]).await;

    assert_eq!(built.serves("shop.test/p19999/x"), "a/shop");
    assert_eq!(built.events("b", "HostClaimed").len(), 1);
}

#[tokio::test]
async fn a_long_upstream_host_is_not_copied_for_each_rule() {
    let mut long = ingress("a/long", "shop.test", "/");
    long.1["metadata"]["annotations"] =
        json!({"nginx.ingress.kubernetes.io/upstream-vhost": "a".repeat(301)});
    let built = build(vec![long]).await;

    assert!(built.1.warnings.iter().any(|(.., message)| message.contains("upstream-vhost is ignored")));
}

#[tokio::test]
async fn a_neighbour_is_served_beside_many_hosts_and_tls_entries() {
    let mut large = ingress("a/large", "a.test", "/");
    large.1["spec"]["rules"] = (0..10_000).map(|n| json!({"host": format!("h{n}.test")})).collect();
    large.1["spec"]["tls"] = vec![json!({}); 10_000].into();

    assert_neighbour_is_served(large).await;
}

async fn assert_neighbour_is_served(large: (&'static Gvr, Value)) {
    let built = build(vec![large, ingress("b/shop", "shop.test", "/")]).await;

    assert_eq!(built.serves("shop.test/"), "b/shop");
}

#[tokio::test]
async fn a_neighbour_is_served_beside_many_rules_with_a_long_annotation() {
    let mut large = ingress("a/large", "a.test", "/");
    large.1["metadata"]["annotations"] =
        json!({"nginx.ingress.kubernetes.io/use-regex": " ".repeat(1 << 20)});
    large.1["spec"]["rules"][0]["http"]["paths"] =
        (0..5000).map(|n| json!({"path": format!("/p{n}")})).collect();

    assert_neighbour_is_served(large).await;
}
