//! Tests HTTPRoutes of other releases of Gateway API, and those that other controllers also serve.

use super::{gateway, ingress, route};
use crate::tests::{Built, build};
use serde_json::{Value, json};

fn status<'a>(built: &'a Built, name: &str) -> Option<&'a Value> {
    built.1.statuses.iter().find(|(_, object, _)| object.name() == name).map(|(.., status)| status)
}

#[tokio::test]
async fn an_unknown_filter_or_field_rejects_its_route() {
    for (field, value, message) in [
        ("filters", json!([{"type": "CORS", "cors": {"maxAge": 5}}]), "the filter CORS is not supported"),
        ("retry", json!({"attempts": 2}), "retry is not supported"),
    ] {
        let mut newer = route("a/newer", "a/g", &[], "/");
        newer.1["spec"]["rules"][0][field] = value;
        let built = build(vec![gateway("a/g", &[("a.test", "Same")]), newer]).await;

        let accepted = &status(&built, "newer").unwrap()["parents"][0]["conditions"][0];
        assert_eq!(accepted["reason"], "UnsupportedValue");
        assert_eq!(accepted["message"], message);
        assert_eq!(built.serves("a.test/"), "404");
    }
}

#[tokio::test]
async fn an_unreadable_route_does_not_affect_the_others() {
    let mut bad_rule = route("a/bad-rule", "a/g", &[], "/admin");
    bad_rule.1["spec"]["rules"][0]["filters"] = "auth".into();
    let mut bad_route = route("a/bad-route", "a/g", &[], "/other");
    bad_route.1["spec"]["hostnames"] = 7.into();
    let good = route("a/good", "a/g", &[], "/");
    let built = build(vec![gateway("a/g", &[("a.test", "Same")]), bad_route, bad_rule, good]).await;

    let urls = ["a.test/", "a.test/admin", "a.test/other"];
    assert_eq!(urls.map(|url| built.serves(url)), ["a/good", "403", "403"]);
    assert!(built.events("a", "Unreadable")[0].contains("invalid type: integer `7`"));
    assert_eq!(status(&built, "bad-route").unwrap()["parents"][0]["conditions"][0]["status"], "False");
}

#[tokio::test]
async fn an_unreadable_gateway_keeps_its_hostname() {
    let mut bad = gateway("a/g", &[("a.test", "Same")]);
    bad.1["spec"]["listeners"][0]["tls"] = "strict".into();
    let own = route("a/own", "a/g", &[], "/");
    let wide = [gateway("b/g", &[("*.test", "Same")]), route("b/wide", "b/g", &[], "/")];
    let late = ingress("c/late", "a.test", "/");
    let built = build([bad, own].into_iter().chain(wide).chain([late]).collect()).await;

    assert_eq!(["a.test/", "b.test/"].map(|url| built.serves(url)), ["404", "b/wide"]);
    assert_eq!(built.events("a", "Unreadable").len(), 1);
    assert!(built.events("c", "HostClaimed")[0].contains("belongs to the namespace a"));
}

#[tokio::test]
async fn an_unreadable_status_has_no_effect() {
    let mut objects = vec![gateway("a/g", &[("a.test", "Same")]), route("a/own", "a/g", &[], "/")];
    for (_, object) in &mut objects {
        object["status"] = json!({"conditions": [{"status": true, "observedGeneration": "1"}], "parents": 7});
    }

    assert_eq!(build(objects).await.serves("a.test/"), "a/own");
}

#[tokio::test]
async fn a_status_keeps_the_entries_of_other_controllers_and_is_written_once() {
    let foreign = json!({"controllerName": "example.com/other", "conditions": [{"status": true}], "new": 1});
    let mut shared = route("a/shared", "a/g", &[], "/");
    shared.1["spec"]["parentRefs"][0]["new"] = "field".into();
    shared.1["status"] = json!({"parents": [foreign]});
    let built = build(vec![gateway("a/g", &[("a.test", "Same")]), shared.clone()]).await;

    let written = status(&built, "shared").unwrap();
    assert_eq!(written["parents"][0], foreign);
    assert_eq!(written["parents"][1]["parentRef"], shared.1["spec"]["parentRefs"][0]);

    shared.1["status"] = json!({"parents": [written["parents"][1], foreign]});
    let built = build(vec![gateway("a/g", &[("a.test", "Same")]), shared]).await;
    assert_eq!(status(&built, "shared"), None);
}
