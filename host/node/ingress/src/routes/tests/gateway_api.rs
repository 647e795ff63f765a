//! Tests HTTPRoutes of other releases of Gateway API, and those that other controllers also serve.

use super::{gateway, route};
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

    assert_eq!(["a.test/", "a.test/admin"].map(|url| built.serves(url)), ["a/good", "403"]);
    assert!(built.events("a", "Unreadable")[0].contains("a/bad-route"));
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
