//! Tests that the restrictions of other controllers take effect, or close their routes.

use super::{annotated, gateway, ingress, route};
use crate::nginx_config::{ANNOTATION, ConfigMaps};
use crate::tests::build;
use crate::watches::Watcher;
use orlop_apimachinery::{Gvr, Object};
use orlop_testkit::{MemoryApi, eventually};
use orlop_types::resources::{CLUSTER_ROLE_BINDINGS, CONFIG_MAPS, INGRESS_CLASSES};
use serde_json::{Value, json};
use std::sync::Arc;

fn traefik(id: &str, url: &str, annotations: &[(&str, &str)]) -> (&'static Gvr, Value) {
    let (host, path) = url.split_at(url.find('/').unwrap());
    let mut it = ingress(id, host, path);
    for (name, value) in annotations {
        it.1["metadata"]["annotations"][format!("traefik.ingress.kubernetes.io/router.{name}")] =
            (*value).into();
    }
    it
}

fn class(name: &str, annotations: &Value) -> (&'static Gvr, Value) {
    let metadata = json!({"name": name, "annotations": annotations});
    (&INGRESS_CLASSES, json!({"metadata": metadata, "spec": {"controller": "orlop.dev/ingress"}}))
}

#[tokio::test]
async fn an_ingress_is_served_only_on_its_entry_points() {
    let (web, websecure) = (("entrypoints", "web"), ("entrypoints", "websecure"));
    let mut gce = ingress("a/gce", "gce.test", "/");
    gce.1["metadata"]["annotations"] = json!({"kubernetes.io/ingress.allow-http": "false"});
    let built = build(vec![
        traefik("a/admin", "site.test/admin", &[websecure]),
        traefik("a/both", "site.test/", &[("entrypoints", "web, websecure")]),
        gce,
        traefik("a/guarded", "site.test/old", &[web, ("middlewares", "auth")]),
        traefik("a/pair-a", "pair.test/", &[websecure]),
        traefik("a/pair-b", "pair.test/", &[web]),
        traefik("a/plain", "plain.test/", &[web]),
        traefik("a/shop-http", "shop.test/", &[web, ("middlewares", "redirect")]),
        traefik("a/shop-https", "shop.test/", &[websecure]),
        traefik("a/tls", "tls.test/", &[("tls", "true")]),
        traefik("b/private", "private.test/", &[("entrypoints", "vpn")]),
    ])
    .await;

    for (url, http, https) in [
        ("site.test/admin", "308", "a/admin"),
        ("site.test/", "a/both", "a/both"),
        ("site.test/old", "403", "403"),
        ("gce.test/", "308", "a/gce"),
        ("pair.test/", "a/pair-b", "a/pair-a"),
        ("plain.test/", "a/plain", "404"),
        ("shop.test/", "403", "a/shop-https"),
        ("tls.test/", "308", "a/tls"),
        ("private.test/", "403", "403"),
    ] {
        assert_eq!([built.serves(url), built.serves(&format!("https://{url}"))], [http, https], "{url}");
    }
    assert!(built.events("a", "Conflict").is_empty() && built.events("a", "InvalidAnnotation").is_empty());
    assert!(built.events("b", "InvalidAnnotation")[0].contains("router.entrypoints"));
}

#[tokio::test]
async fn a_restriction_of_a_host_closes_its_other_ingresses() {
    let built = build(vec![
        annotated("a/mutual", "a.test", "/api", "auth-tls-secret=a/ca"),
        ingress("a/site", "a.test", "/"),
        ingress("b/site", "b.test", "/"),
        ingress("b/hostless", "", "/b"),
        annotated("c/stranger", "b.test", "/", "server-snippet=deny all;"),
        annotated("c/hostless", "", "/c", "server-snippet=deny all;"),
    ])
    .await;

    assert_eq!(
        ["a.test/", "b.test/", "x.test/b"].map(|url| built.serves(url)),
        ["403", "b/site", "b/hostless"]
    );
    assert!(built.events("a", "UnsupportedAccessControl")[1].contains("a/mutual"));
}

#[tokio::test]
async fn restrictions_of_classes_listeners_and_http_routes_are_not_dropped() {
    let mut private = class("private", &json!({}));
    private.1["spec"]["parameters"] = json!({"kind": "IngressClassParams", "name": "office"});
    let mut of_class = ingress("a/it", "a.example", "/");
    of_class.1["spec"]["ingressClassName"] = "private".into();
    let mut listeners = gateway("b/g", &[("*.test", "Same"), ("mutual.test", "Same")]);
    listeners.1["spec"]["listeners"][1]["tls"] = json!({"frontendValidation": {"caCertificateRefs": []}});
    let mut with_plugin = route("b/plugin", "b/g", &["b.test"], "/admin");
    with_plugin.1["metadata"]["annotations"] = json!({"konghq.com/plugins": "key-auth"});
    let built = build(vec![private, of_class, listeners, route("b/all", "b/g", &[], "/"), with_plugin]).await;

    let served = ["a.example/", "mutual.test/", "b.test/admin", "b.test/"].map(|url| built.serves(url));
    assert_eq!(served, ["403", "404", "403", "b/all"]);
    assert_eq!(built.1.refusals.len(), 3);
}

#[tokio::test]
async fn a_global_setting_that_is_not_implemented_closes_its_class() {
    let config = json!({"nginx": {"global-auth-url": "true"}, "waf": {"enable-modsecurity": "true"}});
    let of_class = |class: &str, name: &str, annotations| {
        let mut it = annotated(&format!("a/{name}"), &format!("{name}.test"), "/", annotations);
        it.1["spec"]["ingressClassName"] = class.into();
        it
    };
    let built = build(vec![
        class("orlop", &json!({ANNOTATION: config.to_string()})),
        class("nginx", &json!({})),
        class("waf", &json!({})),
        of_class("nginx", "a", ""),
        of_class("nginx", "b", "enable-global-auth=false"),
        of_class("waf", "c", ""),
        of_class("orlop", "d", ""),
    ])
    .await;

    let served = ["a.test/", "b.test/", "c.test/", "d.test/"].map(|url| built.serves(url));
    assert_eq!(served, ["403", "a/b", "403", "a/d"]);
}

#[tokio::test]
async fn the_restrictions_of_an_administrators_config_map_are_copied_and_kept() {
    let api = MemoryApi::new();
    let labels = json!({"app.kubernetes.io/name": "ingress-nginx", "app.kubernetes.io/instance": "office"});
    for (namespace, name, data) in [
        (
            "ingress-nginx",
            "ingress-nginx-controller",
            json!({"whitelist-source-range": "10.0.0.0/8", "use-gzip": "true"}),
        ),
        (
            "edge",
            "office-ingress-nginx-controller",
            json!({"global-auth-url": "https://sso.test/?key=secret"}),
        ),
        ("tenant", "ingress-nginx-controller", json!({"block-cidrs": "0.0.0.0/0"})),
    ] {
        let metadata = json!({"namespace": namespace, "name": name, "labels": labels});
        api.put(&CONFIG_MAPS, json!({"metadata": metadata, "data": data})).unwrap();
    }
    let release = json!({"meta.helm.sh/release-namespace": "edge"});
    let office = json!({"metadata": {"name": "office", "labels": labels, "annotations": release}});
    let classes = [Arc::new(Object::from_value(&office).unwrap())];
    let watcher = Watcher {
        client: api.client(),
        changed: Arc::default(),
        tasks: Default::default(),
        cancel: Default::default(),
    };

    let mut maps = ConfigMaps::default();
    maps.record(&watcher, &classes, None);
    eventually("the ConfigMaps are known", || maps.are_known()).await.unwrap();
    let recorded = maps.record(&watcher, &classes, None);
    let expected =
        json!({"nginx": {"whitelist-source-range": "10.0.0.0/8"}, "office": {"global-auth-url": "true"}});
    assert_eq!(recorded, Some(expected.to_string()));
    assert_eq!(maps.record(&watcher, &[], recorded.clone()), recorded);

    // Without Helm's annotation, the chart's ClusterRoleBinding names the namespace.
    let binding =
        json!({"metadata": {"name": "office", "labels": labels}, "subjects": [{"namespace": "edge"}]});
    api.put(&CLUSTER_ROLE_BINDINGS, binding).unwrap();
    let office = json!({"metadata": {"name": "office", "labels": labels}});
    let classes = [Arc::new(Object::from_value(&office).unwrap())];
    eventually("the same settings", || maps.record(&watcher, &classes, None) == recorded).await.unwrap();
}
