//! Jobs that finished, or did not, and their time to live.

use super::*;
use orlop_sdk::controller::serve;
use serde_json::{Value, json};

fn ask(ttl: Option<i64>, condition: &str, more: Value) -> Value {
    let mut metadata = json!({"name": "pi", "namespace": "default", "uid": "u", "resourceVersion": "7"});
    metadata.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let conditions =
        json!([{"type": condition, "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
    let job = json!({"metadata": metadata, "spec": {"ttlSecondsAfterFinished": ttl}, "status": {"conditions": conditions}});
    let now = parse_time("2026-01-01T00:01:00Z").unwrap();
    let item = json!({"key": {"namespace": "default", "name": "pi"}, "object": job});
    let answer =
        serve(&TtlAfterFinished, json!({"now": now, "items": [item]}).to_string().as_bytes()).unwrap();
    serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone()
}

#[test]
fn a_job_is_deleted_when_its_ttl_expires() {
    let gone = ask(Some(60), "Complete", json!({}));
    let write = &gone["writes"][0];
    assert_eq!((&write["op"], &write["propagation"]), (&json!("delete"), &json!("Foreground")));
    assert_eq!((&write["uid"], &write["resourceVersion"]), (&json!("u"), &json!("7")));
    assert_eq!(ask(Some(0), "Failed", json!({})), gone);
    assert_eq!(ask(Some(90), "Complete", json!({})), json!({"afterMilliseconds": 30_000}));
    assert_eq!(ask(None, "Complete", json!({})), json!({}));
    assert_eq!(ask(Some(0), "FailureTarget", json!({})), json!({}), "it is not at its end yet");
    assert_eq!(ask(Some(0), "Complete", json!({"deletionTimestamp": "2026-01-01T00:00:30Z"})), json!({}));
}
