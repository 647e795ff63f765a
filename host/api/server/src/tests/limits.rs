//! No request takes unbounded time or memory, and what is stored beyond a limit can still be managed.

use super::crds::{CRDS, until};
use super::*;
use orlop_admission::target::Target;

const THINGS: &str = "/apis/example.com/v1/namespaces/default/things";
const MERGE: &str = "merge-patch+json";

/// Replaces a stored object without admission or validation, as an earlier version may have written it.
pub(super) async fn store_unchecked(f: &Fixture, (group, resource): (&str, &str), mut object: Value) {
    let server = &f.server;
    let row = server.cache.resources.find(group, "v1", resource).unwrap();
    object["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    let text = |key| orlop_admission::metadata::text(&object, key);
    let target = Target { row: &row, namespace: text("namespace"), name: text("name"), subresource: None };
    loop {
        let revision = server.loopback.rest.reader.get(&target, None).await.unwrap().meta().resource_version;
        if server
            .loopback
            .rest
            .writer
            .transactions
            .put_raw(&target, &object, revision)
            .await
            .unwrap()
            .is_some()
        {
            break;
        }
    }
    server.cache.wait_current().await.unwrap();
}

fn crd(spec: Value) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    json!({"metadata": {"name": "things.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
        "names": {"plural": "things", "kind": "Thing"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}})
}

async fn with_crd(spec: Value) -> Fixture {
    let f = start().await;
    f.post(CRDS, &crd(spec)).await.ok();
    until(&f, THINGS, 200).await;
    f
}

fn thing(spec: Value) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "t", "finalizers": ["a.b/c"]}, "spec": spec})
}

fn strings(count: usize, schema: impl Fn(usize) -> Value) -> Value {
    let string = |n| {
        let mut schema = schema(n);
        schema["type"] = "string".into();
        (format!("p{n}"), schema)
    };
    json!({"type": "object", "properties": (0..count).map(string).collect::<Value>()})
}

#[track_caller]
fn says(answer: TestResponse, code: u16, expected: &str) {
    assert!(answer.text.len() < 1 << 20);
    let message = answer.refused(code);
    assert!(message.contains(expected), "{message}");
}

#[test]
fn only_watches_and_streams_bypass_fairness() {
    run(async {
        let f = start().await;
        until(&f, "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas/global-default", 200).await;
        let has_seat = async |caller, method, path: &str| {
            f.call(caller, method, path, &[], "").await.headers.contains_key("x-kubernetes-pf-flowschema-uid")
        };
        for (method, path) in [
            ("POST", "/api/v1/namespaces/default/configmaps?watch=1"),
            ("POST", "/api/v1/watch/namespaces/default/configmaps"),
            ("DELETE", "/api/v1/namespaces/default/configmaps?watch=1"),
            ("GET", "/api/v1/namespaces/default/configmaps/a?watch=1"),
            ("PUT", "/api/v1/namespaces/default/configmaps/a/proxy"),
            ("POST", "/api/v1/namespaces/default/pods/a/log?follow=1"),
            ("GET", "/version?watch=1"),
        ] {
            for caller in [Caller::Node, Caller::Nobody] {
                assert!(has_seat(caller, method, path).await, "{method} {path}");
            }
        }
        let exec = format!("{PODS}/a/exec");
        assert!(
            has_seat(Caller::Nobody, "POST", &exec).await && !has_seat(Caller::Node, "POST", &exec).await
        );
    });
}

#[test]
fn long_lists_errors_warnings_and_selectors_are_bounded() {
    run(async {
        let f = start().await;
        let with = |spec: Value| json!({"metadata": {"name": "p"}, "spec": spec});
        says(
            f.post(PODS, &with(json!({"containers": vec![json!({}); 5000]}))).await,
            422,
            "at most 1000 items",
        );
        says(f.post(PODS, &with(json!({"containers": vec![json!({}); 1000]}))).await, 422, "more errors]");
        let container = json!({"name": "c", "image": "i", "env": vec![json!({"name": "A"}); 5000]});
        let repeated = f.post(PODS, &with(json!({"containers": [container]}))).await;
        assert!((1..=64).contains(&repeated.headers.get_all("warning").iter().count()));
        // Each change merges the long list again.
        let change = json!({"name": "c", "env": [{"name": "B"}]});
        let patch = json!({"spec": {"containers": vec![change; 1000]}});
        says(f.patch(&format!("{PODS}/p"), "strategic-merge-patch+json", &patch).await, 413, "split it");
        let hard: Value = (0..20_000).map(|n| (format!("count/a{n}.b"), "1")).collect();
        let quota =
            json!({"metadata": {"name": "q"}, "spec": {"hard": hard, "scopes": vec!["Terminating"; 50_000]}});
        f.post("/api/v1/namespaces/default/resourcequotas?dryRun=All", &quota).await.ok();
        let long_key = json!({"k".repeat(100_000): vec![0; 10_000]});
        says(f.post(MAPS, &long_key).await, 400, "use shorter keys");
        let yaml = [("content-type", "application/yaml")];
        says(f.call(Caller::Admin, "POST", MAPS, &yaml, long_key.to_string()).await, 400, "");
        says(f.get(&format!("{PODS}?labelSelector={}", ["a"; 101].join(","))).await, 400, "the limit is 100");
    });
}

#[test]
fn objects_of_any_stored_depth_can_be_changed() {
    run(async {
        let f = with_crd(json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})).await;
        let nested = |depth, key: &str| (0..depth).fold(json!(1), |inner, _| json!({key: inner}));
        says(f.post(THINGS, &thing(nested(100, "a"))).await, 422, "101 levels of nesting; the limit is 100");
        let mut stored = f.post(THINGS, &thing(nested(99, "a"))).await.ok();
        let (path, label) = (format!("{THINGS}/t"), json!({"metadata": {"labels": {"a": "b"}}}));
        f.patch(&path, MERGE, &label).await.ok();
        assert!(f.get(THINGS).await.ok().is_object());
        f.patch(&path, MERGE, &json!({"spec": nested(100, "b")})).await.refused(422);

        // As version 0.1.0 stored it, with `managedFields` deeper than the parser's limit.
        stored["spec"] = nested(124, "a");
        stored["metadata"]["managedFields"][0]["fieldsV1"] = json!({"f:spec": nested(124, "f:a")});
        store_unchecked(&f, ("example.com", "things"), stored).await;
        assert_eq!(f.patch(&path, MERGE, &label).await.ok()["spec"], nested(124, "a"));
        f.delete(&path, None).await.ok();
        f.get(&path).await.ok();
        f.patch(&path, MERGE, &json!({"metadata": {"finalizers": null}})).await.ok();
        until(&f, &path, 404).await;
    });
}

#[test]
fn a_crd_compiles_a_limited_number_of_patterns_and_rules() {
    run(async {
        let f = with_crd(strings(3000, |_| json!({"pattern": r"^\w{1,63}$"}))).await;
        says(f.post(THINGS, &thing(json!({"p7": "\u{e9}"}))).await, 422, "should match");
        let dry = format!("{CRDS}?dryRun=All");
        let distinct = |suffix: &str| crd(strings(1001, |n| json!({"pattern": format!("{n}{suffix}")})));
        says(f.post(&dry, &distinct("")).await, 422, "more than 1000 distinct patterns");
        let large = crd(strings(20, |n| json!({"pattern": format!("{n}(a{{1000}}){{1000}}")})));
        says(f.post(&dry, &large).await, 422, "bytes of compiled patterns");
        let rules = crd(strings(5001, |_| json!({"x-kubernetes-validations": [{"rule": "true"}]})));
        says(f.post(&dry, &rules).await, 422, "more than 5000 validation rules");

        let path = format!("{CRDS}/things.example.com");
        let mut stored = f.get(&path).await.ok();
        stored["spec"]["versions"] = distinct("")["spec"]["versions"].clone();
        store_unchecked(&f, ("apiextensions.k8s.io", "customresourcedefinitions"), stored).await;
        f.patch(&path, MERGE, &json!({"metadata": {"labels": {"a": "b"}}})).await.ok();
        says(f.patch(&path, MERGE, &json!({"spec": distinct("x")["spec"]})).await, 422, "distinct patterns");
        f.delete(&path, None).await.ok();
        until(&f, &path, 404).await;
    });
}

#[test]
fn a_schema_cannot_multiply_the_work_for_an_object_without_limit() {
    run(async {
        let defaulted = strings(1, |_| json!({"default": "x".repeat(10_000)}));
        let checked = json!({"type": "string", "allOf": vec![json!({"maxLength": 1_000_000}); 1000]});
        let properties = json!({"defaulted": {"type": "array", "items": defaulted}, "checked": checked});
        let f = with_crd(json!({"type": "object", "properties": properties})).await;
        says(f.post(THINGS, &thing(json!({"defaulted": vec![json!({}); 50_000]}))).await, 413, "defaults");
        says(f.post(THINGS, &thing(json!({"checked": "x".repeat(500_000)}))).await, 422, "steps");
        f.post(THINGS, &thing(json!({"defaulted": [{}], "checked": "x"}))).await.ok();
    });
}

#[test]
fn the_reserved_key_of_serde_json_is_never_parsed_again() {
    use base64::prelude::*;
    use orlop_apimachinery::raw::RESERVED_KEY;

    let mut nested = "1".to_owned();
    for _ in 0..20 {
        let inner = format!("{}{nested}{}", "[".repeat(120), "]".repeat(120));
        nested =
            format!(r#"{{"{RESERVED_KEY}":"{}"}}"#, inner.replace('\\', r"\u005c").replace('"', r"\u0022"));
    }
    run(async {
        let f = with_crd(json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})).await;
        let token = BASE64_URL_SAFE_NO_PAD.encode(&nested);
        f.get(&format!("{THINGS}?limit=1&continue={token}")).await.refused(400);

        let spec: Value = nested.parse().unwrap();
        says(f.post(THINGS, &thing(spec.clone())).await, 422, RESERVED_KEY);

        let mut stored = f.post(THINGS, &thing(json!({}))).await.ok();
        stored["spec"] = spec.clone();
        store_unchecked(&f, ("example.com", "things"), stored).await;

        let path = format!("{THINGS}/t");
        let mut stored = f.get(&path).await.ok();
        stored["metadata"]["finalizers"] = json!([]);
        assert_eq!(f.put(&path, &stored).await.ok()["spec"], spec);
        f.delete(&path, None).await.ok();
    });
}
