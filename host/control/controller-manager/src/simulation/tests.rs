use super::*;
use orlop_apimachinery::json::text;
use orlop_client::{ApiResource, DeleteOptions, ResourceRef};
use orlop_testkit::MemoryApi;
use serde_json::{Value, json};

#[derive(Clone)]
enum Change {
    Updated(Value),
    Removed(Value),
}

/// The API of a test, in whose objects the UID of an owner is its name.
struct World {
    api: MemoryApi,
    uids: BTreeMap<String, String>,
}

impl World {
    async fn change(&mut self, gvr: &Gvr, change: &Change) {
        let (Change::Updated(object) | Change::Removed(object)) = change;
        let name = text(&object["metadata"]["name"]);
        if matches!(change, Change::Removed(_)) {
            let at = ResourceRef::new(gvr, "shop", name);
            return self.api.client().delete(at, &DeleteOptions::default()).await.unwrap();
        }

        let mut object = object.clone();
        if let Some(owner) = object.pointer_mut("/metadata/ownerReferences/0/uid")
            && let Some(uid) = self.uids.get(text(owner))
        {
            *owner = uid.as_str().into();
        }
        let stored =
            self.api.peek(gvr, "shop", name).unwrap_or_else(|| self.api.put(gvr, object.clone()).unwrap());
        object["metadata"]["uid"] = stored.uid().into();
        self.uids.insert(name.to_owned(), stored.uid().to_owned());
        self.api.modify(gvr, "shop", name, |current| *current = object).unwrap();
    }
}

/// Returns the keys that each change enqueues.
#[tokio::main(flavor = "current_thread")]
async fn wakes(
    declaration: Declaration,
    before: &[(&str, Value)],
    changes: &[(&str, Change)],
) -> Vec<Vec<EnqueuedKey>> {
    let mut world = World { api: MemoryApi::new(), uids: BTreeMap::new() };
    world.api.serve(served());
    for (resource, object) in before {
        world.change(&gvr(resource), &Change::Updated(object.clone())).await;
    }

    let watcher = Watcher::start(declaration, world.api.client()).await.unwrap();
    let mut woken = Vec::new();
    for (resource, change) in changes {
        world.change(&gvr(resource), change).await;
        woken.push(watcher.keys_until(&gvr(resource), world.api.revision()).await.unwrap());
    }
    woken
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
    let word = |key: &EnqueuedKey| {
        let place = if key.namespace.is_empty() { String::new() } else { format!("{}/", key.namespace) };
        format!("{place}{}", key.name)
    };
    let words = |keys: Vec<EnqueuedKey>| keys.iter().map(word).collect::<Vec<_>>().join(" ");
    wakes(declaration, before, changes).into_iter().map(words).collect()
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
    let changes =
        ["web", "missing", "db"].map(|name| ("v1/pods", Change::Updated(pod(&owned_by("Deployment", name)))));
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
            ("v1/pods", Change::Updated(matching.clone())),
            ("v1/pods", Change::Updated(plain.clone())),
            ("v1/pods", Change::Updated(pod(&json!({ "spec": { "a": 1 } })))),
            ("v1/pods", Change::Updated(matching.clone())),
            ("v1/pods", Change::Removed(matching.clone())),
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
        let gone = Change::Removed(pod(&json!({})));
        let changes = [("v1/pods", Change::Updated(pod(&json!({})))), ("v1/pods", gone)];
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
    let changes = [("apps/v1/replicasets", Change::Removed(set)), ("v1/pods", Change::Removed(pod))];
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
    let before = [("apps/v1/replicasets", owner.clone()), ("v1/pods", pod(&owned_by("ReplicaSet", "set")))];
    let woken = wakes(declaration, &before, &[("apps/v1/replicasets", Change::Removed(owner))]);
    assert_eq!(woken, [[EnqueuedKey { resource: Some(pods), namespace: "shop".into(), name: "p".into() }]]);
}

#[test]
fn an_ignored_change_enqueues_nothing() {
    let section = json!({
        "watches": [{ "apiVersion": "v1", "resource": "pods", "changed": ["spec"], "keys": [{ "by": "self" }] }],
    });
    let is = |fields: Value| ("v1/pods", Change::Updated(pod(&fields)));
    let changes =
        [is(json!({ "status": { "phase": "Failed" } })), is(json!({ "spec": { "nodeName": "n" } }))];
    assert_eq!(woken(section, &[("v1/pods", pod(&json!({})))], &changes), ["", "shop/p"]);
}
