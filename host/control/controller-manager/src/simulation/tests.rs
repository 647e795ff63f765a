use super::*;
use orlop_testkit::MemoryApi;
use serde_json::{Value, json};

fn object(value: &Value) -> Object {
    Object::from_value(value).unwrap()
}

fn gvr(name: &str) -> Gvr {
    let (api_version, resource) = name.rsplit_once('/').unwrap();
    Gvr::from_api_version(api_version, resource)
}

fn served() -> Vec<ApiResource> {
    let resource = |group, resource, kind, namespaced| {
        MemoryApi::describe(&Gvr::new(group, "v1", resource), kind, namespaced)
    };
    vec![
        resource("", "pods", "Pod", true),
        resource("", "namespaces", "Namespace", false),
        resource("apps", "deployments", "Deployment", true),
        resource("apps", "replicasets", "ReplicaSet", true),
    ]
}

/// Returns the enqueued keys as `namespace/name` or `name`.
fn woken(controller: Value, before: &[(&str, Value)], changes: &[(&str, Change)]) -> Vec<String> {
    let mut section = json!({ "name": "c" });
    section.as_object_mut().unwrap().extend(controller.as_object().unwrap().clone());
    let declaration = Declaration::parse(&section).unwrap();
    let before = before.iter().map(|(at, value)| (gvr(at), object(value))).collect();
    let changes = changes.iter().map(|(at, change)| (gvr(at), change.clone())).collect();
    let word = |key: &EnqueuedKey| {
        let place = if key.namespace.is_empty() { String::new() } else { format!("{}/", key.namespace) };
        format!("{place}{}", key.name)
    };
    let words = |keys: Vec<EnqueuedKey>| keys.iter().map(word).collect::<Vec<_>>().join(" ");
    wakes(&declaration, served(), before, changes).unwrap().into_iter().map(words).collect()
}

fn pod(fields: &Value) -> Value {
    let mut pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "p", "namespace": "shop", "uid": "p" } });
    orlop_apimachinery::patch::merge_patch(&mut pod, fields);
    pod
}

fn owned_by(kind: &str, name: &str) -> Value {
    let owner =
        json!({ "apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": true });
    json!({ "metadata": { "ownerReferences": [owner] } })
}

#[test]
fn a_controller_key_can_depend_on_the_owner() {
    let owner = |name: &str, strategy: &str| {
        let metadata = json!({ "name": name, "namespace": "shop", "uid": name });
        ("apps/v1/deployments", json!({ "metadata": metadata, "spec": { "strategy": { "type": strategy } } }))
    };
    let only = json!({ "path": "spec.strategy.type", "is": "Recreate" });
    let rule = json!({ "by": "controller", "group": "apps", "kind": "Deployment", "onlyIf": only });
    let section = json!({
        "primary": { "apiVersion": "apps/v1", "resource": "deployments" },
        "watches": [{ "apiVersion": "v1", "resource": "pods", "keys": [rule] }],
    });
    let changes = ["web", "missing", "db"]
        .map(|name| ("v1/pods", Change::Updated(object(&pod(&owned_by("Deployment", name))))));
    assert_eq!(
        woken(section, &[owner("web", "RollingUpdate"), owner("db", "Recreate")], &changes),
        ["", "", "shop/db"]
    );
}

/// An object that stops matching or is deleted enqueues the keys that it matched.
#[test]
fn every_rule_enqueues_on_unmatch_and_on_deletion() {
    let deployment = json!({
        "metadata": { "name": "web", "namespace": "shop", "uid": "web" },
        "spec": { "selector": { "matchLabels": { "app": "web" } }, "pod": "p" },
    });
    let set = json!({ "metadata": { "name": "set", "namespace": "shop", "uid": "set", "ownerReferences": [
        { "apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "web", "controller": true },
    ] } });
    let there = [("apps/v1/deployments", deployment), ("apps/v1/replicasets", set)];
    let then = json!({ "apiVersion": "apps/v1", "resource": "replicasets", "kind": "Deployment" });
    let labelled = json!({ "metadata": { "labels": { "app": "web" } } });
    let failed = json!({ "status": { "phase": "Failed" } });
    for (rule, fields, key) in [
        (json!({ "by": "self", "having": ["status.phase"] }), &failed, "shop/p"),
        (
            json!({ "by": "controller", "group": "apps", "kind": "ReplicaSet" }),
            &owned_by("ReplicaSet", "set"),
            "shop/set",
        ),
        (
            json!({ "by": "controller", "group": "apps", "kind": "ReplicaSet", "then": then }),
            &owned_by("ReplicaSet", "set"),
            "shop/web",
        ),
        (json!({ "by": "selectors", "path": "spec.selector" }), &labelled, "shop/web"),
        (json!({ "by": "selectors", "path": "spec.selector", "orphansOnly": true }), &labelled, "shop/web"),
        (json!({ "by": "label", "key": "app" }), &labelled, "shop/web"),
        (
            json!({ "by": "fixed", "name": "bad", "path": "status.phase", "values": ["Failed", "Unknown"] }),
            &failed,
            "bad",
        ),
    ] {
        let section = json!({
            "primary": { "apiVersion": "apps/v1", "resource": "deployments" },
            "watches": [{ "apiVersion": "v1", "resource": "pods", "keys": [rule] }],
        });
        let (plain, matching) = (pod(&json!({})), pod(fields));
        let changes = [
            ("v1/pods", Change::Updated(object(&matching))),
            ("v1/pods", Change::Updated(object(&plain))),
            ("v1/pods", Change::Updated(object(&pod(&json!({ "spec": { "a": 1 } }))))),
            ("v1/pods", Change::Updated(object(&matching))),
            ("v1/pods", Change::Removed(object(&matching))),
        ];
        assert_eq!(woken(section, &there, &changes), [key, key, "", key, key], "{rule}");
    }
    // Rules without a condition on the object itself.
    for (rule, key) in [
        (json!({ "by": "self" }), "shop/p"),
        (json!({ "by": "namespace" }), "shop"),
        (json!({ "by": "namespace", "name": "p" }), "shop"),
        (json!({ "by": "namespace", "name": "q" }), ""),
        (json!({ "by": "sameName" }), "shop/p"),
        (json!({ "by": "sameName", "cluster": true }), "p"),
        (json!({ "by": "references", "path": "spec.pod" }), "shop/web"),
        (json!({ "by": "fixed", "name": "all" }), "all"),
    ] {
        let section = json!({
            "primary": { "apiVersion": "apps/v1", "resource": "deployments" },
            "watches": [{ "apiVersion": "v1", "resource": "pods", "keys": [rule] }],
        });
        let gone = Change::Removed(object(&pod(&json!({}))));
        let changes = [("v1/pods", Change::Updated(object(&pod(&json!({}))))), ("v1/pods", gone)];
        assert_eq!(woken(section, &there, &changes), [key, key], "{rule}");
    }
}

#[test]
fn a_dependent_deleted_after_its_owner_still_reaches_the_top_owner() {
    let section = json!({
        "primary": { "apiVersion": "apps/v1", "resource": "deployments" },
        "watches": [{ "apiVersion": "v1", "resource": "pods", "keys": [{
            "by": "controller", "group": "apps", "kind": "ReplicaSet",
            "then": { "apiVersion": "apps/v1", "resource": "replicasets", "kind": "Deployment" },
        }] }],
    });
    let mut set = owned_by("Deployment", "web");
    set["metadata"]["name"] = json!("set");
    set["metadata"]["namespace"] = json!("shop");
    set["metadata"]["uid"] = json!("set");
    let pod = pod(&owned_by("ReplicaSet", "set"));
    let before = [("apps/v1/replicasets", set.clone()), ("v1/pods", pod.clone())];
    let changes =
        [("apps/v1/replicasets", Change::Removed(object(&set))), ("v1/pods", Change::Removed(object(&pod)))];
    assert_eq!(woken(section, &before, &changes), ["", "shop/web"]);
}

#[test]
fn dependents_of_a_deleted_owner_are_enqueued_with_their_resource() {
    let section = json!({ "watches": [{ "keys": [{ "by": "ownership" }] }] });
    let declaration = Declaration::parse(&json!({ "name": "c", "watches": section["watches"] })).unwrap();
    assert_eq!(named_resources(&declaration), None);
    let owner = json!({ "apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": { "name": "set", "namespace": "shop", "uid": "set" } });
    let pods = gvr("v1/pods");
    let before = vec![
        (gvr("apps/v1/replicasets"), object(&owner)),
        (pods.clone(), object(&pod(&owned_by("ReplicaSet", "set")))),
    ];
    let changes = vec![(gvr("apps/v1/replicasets"), Change::Removed(object(&owner)))];
    let woken = wakes(&declaration, served(), before, changes).unwrap();
    assert_eq!(woken, [[EnqueuedKey { resource: Some(pods), namespace: "shop".into(), name: "p".into() }]]);
}

#[test]
fn an_ignored_change_enqueues_nothing() {
    let section = json!({
        "watches": [{ "apiVersion": "v1", "resource": "pods", "changed": ["spec"], "keys": [{ "by": "self" }] }],
    });
    let is = |fields: Value| ("v1/pods", Change::Updated(object(&pod(&fields))));
    let changes =
        [is(json!({ "status": { "phase": "Failed" } })), is(json!({ "spec": { "nodeName": "n" } }))];
    assert_eq!(woken(section, &[("v1/pods", pod(&json!({})))], &changes), ["", "shop/p"]);
}
