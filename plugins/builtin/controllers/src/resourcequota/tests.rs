//! Tests when usage is recalculated.

use super::*;
use orlop_sdk::controller::serve;

fn ask(spec: Value, status: Value, memo: Value, now: i64) -> Value {
    let quota = json!({"metadata": {"name": "q", "namespace": "n", "uid": "u"}, "spec": {"hard": spec},
        "status": {"hard": status}});
    let key = json!({"namespace": "n", "name": "q"});
    let request = json!({"now": now, "items": [{"key": key, "object": quota, "memo": memo}]});
    let answer = serve(&ResourceQuotas, request.to_string().as_bytes()).unwrap();
    serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone()
}

#[test]
fn new_limits_are_activated_and_counted_twice() {
    let plan = ask(json!({"pods": "1"}), json!({"cpu": "1"}), json!(5_000_000), 1_000);
    let write = &plan["writes"][0];
    assert_eq!(write["body"], json!({"status": {"hard": {"pods": "1", "cpu": null}}}));
    assert_eq!((&write["subresource"], &write["uid"]), (&json!("status"), &json!("u")));
    assert_eq!((&plan["memo"], &plan["afterMilliseconds"]), (&json!(11_000), &json!(10_000)));
    // The status now has the limits. The second recalculation is due soon, and the next after the sync period.
    let limits = json!({"pods": "1"});
    let waiting = ask(limits.clone(), limits.clone(), plan["memo"].clone(), 4_000);
    assert_eq!(waiting, json!({"memo": 11_000, "afterMilliseconds": 7_000}));
    let counted = ask(limits.clone(), limits, waiting["memo"].clone(), 11_000);
    assert_eq!((counted["writes"].as_array().unwrap().len(), &counted["memo"]), (1, &json!(311_000)));
}

#[test]
fn a_quota_without_a_known_count_is_recalculated() {
    let limits = json!({"pods": "1"});
    assert_eq!(ask(limits.clone(), limits, Value::Null, 0)["writes"].as_array().unwrap().len(), 1);
}
