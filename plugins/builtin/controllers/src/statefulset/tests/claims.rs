//! Tests the PVCs of a StatefulSet.

use super::{World, owner, pod};
use orlop_sdk::serde_json::{Value, json};

fn with_claims(retention: (&str, &str), pods: &[Value], claims: &[Value]) -> World {
    let mut world = World::new(pods);
    world.set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data", "labels": {"a": "b"}},
        "spec": {"accessModes": ["ReadWriteOnce"]}, "status": {"phase": "Pending"}}]);
    world.set["spec"]["persistentVolumeClaimRetentionPolicy"] =
        json!({"whenDeleted": retention.0, "whenScaled": retention.1});
    world.inputs["claims"] = json!(claims);
    world
}

fn claim(ordinal: i64, owners: Value) -> Value {
    json!({"metadata": {"name": format!("data-db-{ordinal}"), "namespace": "d", "uid": "c", "ownerReferences": owners}})
}

fn mounted(ordinal: i64) -> Value {
    let mut pod = pod(ordinal, "new");
    let claim = format!("data-db-{ordinal}");
    pod["spec"] = json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]});
    pod
}

const RETAIN: (&str, &str) = ("Retain", "Retain");

#[test]
fn claims_are_created_before_their_pods() {
    let mut world = with_claims(RETAIN, &[], &[]);
    world.set["spec"]["template"]["spec"]["volumes"] =
        json!([{"name": "data", "emptyDir": {}}, {"name": "tmp", "emptyDir": {}}]);
    assert_eq!(world.steps(), ["+data-db-0", "+db-0"]);
    let plan = world.plan();
    let find = |resource: &str| {
        plan["writes"].as_array().unwrap().iter().find(|w| w["resource"] == resource).unwrap()
    };
    let claim = find("persistentvolumeclaims");
    assert_eq!(
        claim["body"],
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": {"accessModes": ["ReadWriteOnce"]},
            "metadata": {"name": "data-db-0", "namespace": "d", "labels": {"a": "b", "app": "db"}}})
    );
    assert_eq!(claim["event"]["message"], "create Claim data-db-0 Pod db-0 in StatefulSet db success");
    assert_eq!(claim["parallel"], Value::Null, "the pod waits for it");
    assert_eq!(
        find("pods")["body"]["spec"]["volumes"],
        json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data-db-0"}}, {"name": "tmp", "emptyDir": {}}])
    );
    // A pod whose PVC exists does not wait for the PVCs of other pods.
    let world = with_claims(RETAIN, &[], &[claim_of(1)]).parallel();
    assert_eq!(world.steps(), ["+db-1", "+data-db-0", "+data-db-2", "+db-0", "+db-2"]);
}

fn claim_of(ordinal: i64) -> Value {
    claim(ordinal, json!([]))
}

#[test]
fn a_deleted_claim_of_a_pending_pod_is_recreated() {
    let mut pending = mounted(0);
    pending["status"] = json!({"phase": "Pending"});
    assert_eq!(with_claims(RETAIN, std::slice::from_ref(&pending), &[]).steps(), ["+data-db-0"]);

    // The deletion triggers no event.
    assert_eq!(with_claims(RETAIN, &[pending], &[claim_of(0)]).plan()["afterMilliseconds"], 10_000);
}

#[test]
fn claim_owners_follow_the_retention_policy() {
    let pods: Vec<Value> = (0..4).map(mounted).collect();
    let owners = |retention, owners: &Value| {
        let claims: Vec<Value> = (0..4).map(|o| claim(o, owners.clone())).collect();
        let plan = with_claims(retention, &pods, &claims).plan();
        let writes = plan["writes"].as_array().unwrap().iter();
        let patched = writes.filter(|w| w["resource"] == "persistentvolumeclaims");
        patched
            .map(|w| (w["name"].clone(), w["body"]["metadata"]["ownerReferences"][0]["uid"].clone()))
            .collect::<Vec<_>>()
    };
    let name = |o: i64| json!(format!("data-db-{o}"));
    let none = json!([]);
    assert_eq!(owners(RETAIN, &none), []);
    assert_eq!(owners(RETAIN, &owner()), [0, 1, 2, 3].map(|o| (name(o), Value::Null)));
    assert_eq!(owners(("Delete", "Retain"), &none), [0, 1, 2, 3].map(|o| (name(o), json!("set"))));
    assert_eq!(owners(("Delete", "Retain"), &owner()), []);
    // The fourth pod is removed by the scale-down.
    assert_eq!(owners(("Retain", "Delete"), &none), [(name(3), json!("db-3"))]);
    assert_eq!(owners(("Delete", "Delete"), &owner()), [(name(3), json!("db-3"))]);
    let foreign = json!([{"apiVersion": "v1", "kind": "Other", "name": "x", "uid": "x", "controller": true}]);
    assert_eq!(owners(("Delete", "Delete"), &foreign), []);
}

#[test]
fn a_pod_waits_until_a_stale_claim_is_deleted() {
    let earlier =
        json!([{"apiVersion": "v1", "kind": "Pod", "name": "db-0", "uid": "earlier", "controller": true}]);
    let world = with_claims(("Retain", "Delete"), &[], &[claim(0, earlier)]);
    assert_eq!((world.steps(), &world.plan()["afterMilliseconds"]), (Vec::new(), &json!(2000)));
    let mut ending = claim_of(0);
    ending["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:10:00Z");
    let world = with_claims(RETAIN, &[], &[ending]);
    assert_eq!(world.steps(), [""; 0]);
    let plan = world.plan();
    let events = plan["writes"].as_array().unwrap().iter().filter(|w| w["op"] == "event");
    let messages: Vec<&Value> = events.map(|w| &w["event"]["message"]).collect();
    assert_eq!(messages, ["create Pod db-0 in StatefulSet db failed error: pvc data-db-0 is being deleted"]);
}
