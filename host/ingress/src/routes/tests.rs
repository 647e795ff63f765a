//! From objects to the route that a request takes.

use super::*;
use crate::watches::{CLASSES, GATEWAY_API, GATEWAY_CLASSES, GATEWAYS, HTTP_ROUTES, INGRESSES};
use orlop_apimachinery::Gvr;
use orlop_testkit::{MemoryApi, eventually};
use serde_json::json;

struct Built(Table, Findings);

/// Objects are created in order, so their names sort by age too.
async fn build(objects: Vec<(&Gvr, Value)>) -> Built {
    let api = MemoryApi::new();
    let definitions = Gvr::new("apiextensions.k8s.io", "v1", "customresourcedefinitions");
    let fixed = [
        (&definitions, json!({"metadata": {"name": format!("gatewayclasses.{GATEWAY_API}")}})),
        (&CLASSES, json!({"metadata": {"name": "orlop"}, "spec": {"controller": "orlop.dev/ingress"}})),
        (
            &GATEWAY_CLASSES,
            json!({"metadata": {"name": "orlop"}, "spec": {"controllerName": "orlop.dev/ingress"}}),
        ),
    ];
    for (gvr, object) in fixed.into_iter().chain(objects) {
        api.put(gvr, object).unwrap();
    }
    let watcher = Watcher {
        client: api.client(),
        changed: Arc::default(),
        tasks: Default::default(),
        cancel: Default::default(),
    };
    let mut watches = Watches::new(&watcher);
    let mut known =
        || watches.settle(&watcher, "") && watches.gateway_api.as_ref().is_some_and(|api| api.is_known());
    eventually("the objects are known", &mut known).await.unwrap();
    let none = watcher.watch_with(&Gvr::new("", "v1", "services"), "", "", |_| false);
    let (mut table, mut findings) = (Table::default(), Findings::default());
    Builder {
        watcher: &watcher,
        backends: &mut Backends::new(none.clone(), none),
        certificates: &mut Certificates::default(),
        counts: &mut BTreeMap::new(),
        named: &Mutex::default(),
        addresses: Vec::new(),
        table: &mut table,
        findings: &mut findings,
    }
    .build(&watches);
    Built(table, findings)
}

impl Built {
    /// `namespace/name` of the object that serves a URL on port 80; `403` or `404`.
    fn serves(&self, url: &str) -> String {
        let (host, path) = url.split_at(url.find('/').unwrap());
        match self.0.ports[&80].find(host, path, &http::Request::new(()).into_parts().0) {
            None => "404".to_owned(),
            Some(route) if route.action.closed.is_some() => "403".to_owned(),
            Some(route) => format!("{}/{}", route.source.namespace(), route.source.name()),
        }
    }

    fn events(&self, namespace: &str, reason: &str) -> Vec<&str> {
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
    assert!(built.events("d", "Conflict")[0].contains("older Gateway a/g"));
}

#[tokio::test]
async fn both_namespaces_learn_of_a_shared_host() {
    let mut with_default = ingress("f/site", "site.other", "/app");
    with_default.1["spec"]["defaultBackend"] = json!({});
    let built = build(vec![
        ingress("a/shop", "shop.test", "/"),
        ingress("b/login", "shop.test", "/login"),
        ingress("c/same", "shop.test", "/"),
        ingress("d/all", "*.apps.test", "/"),
        ingress("e/one", "one.apps.test", "/x"),
        with_default,
        ingress("g/hostless", "", "/x"),
    ])
    .await;
    assert_eq!(
        ["shop.test/", "shop.test/login", "site.other/x"].map(|url| built.serves(url)),
        ["a/shop", "b/login", "f/site"]
    );
    assert!(built.events("a", "HostShared").contains(&"requests for shop.test/login go to Ingress b/login"));
    assert_eq!(built.events("b", "HostShared"), ["shop.test/login takes requests from Ingress a/shop"]);
    assert_eq!(built.events("c", "Conflict").len(), 1);
    assert_eq!(built.events("d", "HostShared"), ["requests for one.apps.test/x go to Ingress e/one"]);
    assert!(built.events("f", "HostShared").is_empty());
}

#[tokio::test]
async fn a_closed_path_does_not_fall_through_to_an_open_route() {
    let protected = |id, host, path| {
        let mut it = ingress(id, host, path);
        it.1["metadata"]["annotations"] = json!({"nginx.ingress.kubernetes.io/auth-url": "http://sso"});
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
    assert!(built.events("a", "UnsupportedAccessControl")[0].contains("auth-url"));
}
