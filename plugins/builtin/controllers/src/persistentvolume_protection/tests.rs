//! Volumes with and without a claim.

use super::*;
use orlop_sdk::controller::serve;
use serde_json::json;

fn finalizers(being_deleted: bool, phase: &str, has: &[&str]) -> Value {
    let deletion = being_deleted.then_some("2026-01-01T00:00:00Z");
    let volume = json!({
        "metadata": {"name": "v", "uid": "u", "resourceVersion": "7", "finalizers": has, "deletionTimestamp": deletion},
        "status": {"phase": phase},
    });
    let request = json!({"now": 0, "items": [{"key": {"name": "v"}, "object": volume}]});
    let answer = serve(&PersistentVolumeProtection, request.to_string().as_bytes()).unwrap();
    let plan = serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone();
    if plan["writes"].is_array() {
        assert_eq!(plan["writes"][0]["resourceVersion"], "7", "a list is replaced as a whole");
    }
    plan["writes"][0]["body"]["metadata"]["finalizers"].clone()
}

#[test]
fn a_bound_volume_stays_until_it_is_released() {
    assert_eq!(finalizers(false, "Available", &["a/b"]), json!(["a/b", FINALIZER]));
    assert_eq!(finalizers(false, "Bound", &[FINALIZER]), Value::Null);
    assert_eq!(finalizers(true, "Bound", &[FINALIZER]), Value::Null);
    assert_eq!(finalizers(true, "Released", &["a/b", FINALIZER]), json!(["a/b"]));
    assert_eq!(finalizers(true, "Bound", &["a/b"]), Value::Null, "whoever is being deleted gets no new one");
}
