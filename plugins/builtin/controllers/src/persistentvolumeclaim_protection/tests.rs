//! Claims with and without pods.

use super::*;
use orlop_sdk::controller::{parse_time, serve};

fn ask(claim: &Value, pods: &Value, memo: &Value) -> Value {
    let now = parse_time("2026-01-01T00:00:20Z").unwrap();
    let item = json!({"key": {"namespace": "n", "name": "c"}, "object": claim, "inputs": {"pods": pods}, "memo": memo});
    let request = json!({"now": now, "items": [item]});
    let answer = serve(&PersistentVolumeClaimProtection, request.to_string().as_bytes()).unwrap();
    serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone()
}

fn claim(being_deleted: bool, finalizers: &[&str]) -> Value {
    json!({"metadata": {
        "namespace": "n", "name": "c", "uid": "u", "resourceVersion": "7", "finalizers": finalizers,
        "deletionTimestamp": being_deleted.then_some("2026-01-01T00:00:00Z"),
        "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "p1", "controller": true}],
    }})
}

fn pod(node: &str, volume: Value) -> Value {
    json!({"metadata": {"name": "p", "uid": "p1"}, "spec": {"nodeName": node, "volumes": [{"name": "x"}, volume]}})
}

#[test]
fn every_claim_is_protected() {
    let plan = ask(&claim(false, &["a/b"]), &json!([]), &Value::Null);
    assert_eq!(plan["writes"][0]["body"]["metadata"]["finalizers"], json!(["a/b", FINALIZER]));
    assert_eq!(plan["writes"][0]["resourceVersion"], "7");
    assert_eq!(ask(&claim(false, &[FINALIZER]), &json!([]), &Value::Null), json!({}));
    assert_eq!(ask(&claim(true, &["a/b"]), &json!([]), &Value::Null), json!({}));
    assert_eq!(ask(&Value::Null, &json!([]), &Value::Null), json!({}));
}

#[test]
fn a_deleted_claim_waits_for_its_pods() {
    let deleted = claim(true, &[FINALIZER]);
    let unused = json!({"unused": true});
    let mounts = json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}});
    let used = ask(&deleted, &json!([pod("node", mounts.clone())]), &unused);
    assert_eq!(used, json!({}));
    let first = ask(&deleted, &json!([pod("", mounts)]), &Value::Null);
    assert_eq!(
        first,
        json!({"afterMilliseconds": 500, "memo": unused}),
        "a pod without a node does not count"
    );
    let second = ask(&deleted, &json!([]), &unused);
    assert_eq!(second["writes"][0]["body"]["metadata"]["finalizers"], json!([]));
}

#[test]
fn an_ephemeral_claim_is_deleted_with_its_pod() {
    let mut deleted = claim(true, &[FINALIZER]);
    deleted["metadata"]["name"] = json!("p-v");
    let mut pod = pod("node", json!({"name": "v", "ephemeral": {}}));
    let is_kept = |pod: &Value| ask(&deleted, &json!([pod]), &json!({"unused": true}))["writes"].is_null();
    assert!(is_kept(&pod));
    pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    pod["metadata"]["deletionGracePeriodSeconds"] = json!(30);
    assert!(is_kept(&pod));
    pod["metadata"]["deletionGracePeriodSeconds"] = json!(0);
    assert!(!is_kept(&pod));
    pod["metadata"] = json!({"name": "p", "uid": "another"});
    assert!(!is_kept(&pod));
}
