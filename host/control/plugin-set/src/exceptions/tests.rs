//! Which requests an exception covers.

use super::*;
use orlop_apimachinery::{Gvk, Gvr, UserInfo};
use orlop_client::admission::Operation;
use serde_json::{Value, json};

const EXPIRES: &str = "2030-01-01T00:00:00Z";

fn now() -> Timestamp {
    "2029-01-01T00:00:00Z".parse().unwrap()
}

fn exception(name: &str, patch: &Value) -> Arc<Object> {
    let spec = json!({ "policies": ["door"], "reason": "migration", "expires": EXPIRES });
    let mut object = json!({ "metadata": { "name": name }, "spec": spec });
    json_patch::merge(&mut object, patch);
    Arc::new(Object::from_value(&object).unwrap())
}

fn covers(spec: &Value, request: &AdmissionRequest) -> bool {
    let exceptions = Exceptions::new(&[exception("one", &json!({ "spec": spec }))], now());
    exceptions.for_plugin("door").find_at(request, now()).is_some()
}

fn names(kind: &str, name: &str) -> Value {
    json!({ "objects": [{ "kind": kind, "name": name }] })
}

fn create(group: &str, kind: &str, namespace: &str, name: &str) -> AdmissionRequest {
    AdmissionRequest {
        uid: String::new(),
        operation: Operation::Create,
        gvr: Gvr::from_api_version(
            format!("{group}/v1").trim_start_matches('/'),
            &format!("{}s", kind.to_lowercase()),
        ),
        gvk: Gvk { group: group.to_owned().into(), kind: kind.to_owned().into(), ..Gvk::new("", "v1", "") },
        subresource: String::new(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        object: Some(json!({ "metadata": { "name": name } })),
        old_object: None,
        user: UserInfo::master("admin"),
        options: json!({}),
        dry_run: false,
    }
}

/// Returns the creation of an object whose controller is `API_VERSION KIND NAME`.
fn made_by(kind: &str, controller: &str) -> AdmissionRequest {
    let [api_version, owner, name] = Vec::from_iter(controller.split(' '))[..] else { unreachable!() };
    let owner =
        json!({ "apiVersion": api_version, "kind": owner, "name": name, "uid": "1", "controller": true });
    let metadata = json!({ "labels": { "pod-template-hash": "5d4f" }, "ownerReferences": [owner] });
    AdmissionRequest { object: Some(json!({ "metadata": metadata })), ..create("", kind, "shop", "made") }
}

#[test]
fn both_the_namespace_and_the_object_must_match() {
    let pod = create("", "Pod", "team-a", "web-1");
    for (spec, expected) in [
        (json!({}), false),
        (json!({ "namespaces": ["shop", "team-*"] }), true),
        (json!({ "namespaces": ["team"] }), false),
        (names("Pod", "web-1"), true),
        (names("Pod", "*e*-*"), true),
        (names("Pod", "web-1*1"), false),
        (names("Pod", "*-*e*"), false),
        (names("Service", "web-1"), false),
        (json!({ "namespaces": ["shop"], "objects": [{ "kind": "Pod", "name": "*" }] }), false),
        (json!({ "namespaces": ["*"], "policies": ["window"] }), false),
    ] {
        assert_eq!(covers(&spec, &pod), expected, "{spec}");
    }

    let everywhere = json!({ "namespaces": ["*"] });
    assert!(covers(&everywhere, &create("", "Namespace", "", "shop")));
    assert!(!covers(&everywhere, &create("", "Node", "", "shop")));
}

#[test]
fn a_workload_covers_only_what_its_controller_makes() {
    for (excepted, kind, controller, expected) in [
        ("Deployment", "ReplicaSet", "apps/v1 Deployment web", true),
        ("Deployment", "Pod", "apps/v1 ReplicaSet web-5d4f", true),
        ("Deployment", "Pod", "apps/v1 ReplicaSet web-admin", false),
        ("Deployment", "Pod", "apps/v1 ReplicaSet web-admin-5d4f", false),
        ("Deployment", "Secret", "apps/v1 Deployment web", false),
        ("StatefulSet", "Pod", "apps/v1 StatefulSet web", true),
        ("StatefulSet", "Pod", "example.org/v1 StatefulSet web", false),
        ("DaemonSet", "Pod", "apps/v1 DaemonSet web", true),
        ("Job", "Pod", "batch/v1 Job web", true),
        ("CronJob", "Job", "batch/v1 CronJob web", true),
        ("CronJob", "Pod", "batch/v1 Job web-29993760", true),
        ("CronJob", "Pod", "batch/v1 Job web-2", false),
        ("ConfigMap", "Pod", "v1 ConfigMap web", false),
    ] {
        assert_eq!(
            covers(&names(excepted, "web"), &made_by(kind, controller)),
            expected,
            "{kind} of {controller}"
        );
    }
}

#[test]
fn an_update_cannot_claim_an_exception_by_adding_an_owner() {
    let owned = made_by("Pod", "batch/v1 Job web");
    let orphan = create("", "Pod", "shop", "made");
    let update = |old: &AdmissionRequest, new: &AdmissionRequest| AdmissionRequest {
        operation: Operation::Update,
        old_object: Some(Arc::new(Object::from_value(old.object.as_ref().unwrap()).unwrap())),
        ..new.clone()
    };

    assert!(!covers(&names("Job", "web"), &update(&orphan, &owned)));
    assert!(covers(&names("Job", "web"), &update(&owned, &orphan)));
}

#[test]
fn subresources_belong_to_their_object() {
    for (group, kind) in [("apps", "Deployment"), ("example.org", "Widget")] {
        let scale = AdmissionRequest {
            subresource: "scale".to_owned(),
            gvk: Gvk::new("autoscaling", "v1", "Scale"),
            ..create(group, kind, "shop", "web")
        };
        assert!(covers(&names(kind, "web"), &scale));
        assert!(!covers(&names("Scale", "web"), &scale));
    }
}

#[test]
fn a_name_that_is_not_generated_yet_needs_an_open_pattern() {
    let object = Some(json!({ "metadata": { "generateName": "web-" } }));
    let pod = AdmissionRequest { object, ..create("", "Pod", "shop", "") };

    assert!(covers(&names("Pod", "web-*"), &pod));
    assert!(!covers(&names("Pod", "web-"), &pod));
}

#[test]
fn expired_deleted_and_undecodable_exceptions_cover_nothing() {
    let all = [
        exception("a", &json!({ "spec": { "namespaces": ["*"], "expires": "2028-01-01T00:00:00Z" } })),
        exception(
            "b",
            &json!({ "spec": { "namespaces": ["*"] }, "metadata": { "deletionTimestamp": EXPIRES } }),
        ),
        exception("c", &json!({ "spec": { "namespaces": ["*"], "expires": null } })),
        exception("d", &json!({ "spec": { "namespaces": ["*"], "objects": [{ "kind": "Pod" }] } })),
        exception("valid", &json!({ "spec": { "namespaces": ["*"] } })),
    ];
    let exceptions = Exceptions::new(&all, now());
    let expiry = exceptions.next_expiry().unwrap();
    assert_eq!(expiry.to_string(), EXPIRES);

    let pod = create("", "Pod", "shop", "web");
    let of_door = exceptions.for_plugin("door");
    assert_eq!(of_door.find_at(&pod, now()).unwrap().name, "valid");
    assert_eq!(of_door.find_at(&pod, expiry), None);
}
