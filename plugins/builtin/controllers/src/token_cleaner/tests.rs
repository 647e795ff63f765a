//! Tests tokens with and without an expiration.

use super::*;
use orlop_sdk::controller::serve;
use serde_json::{Value, json};

fn ask(kind: &str, expiration: Option<&str>) -> Value {
    let secret = json!({"metadata": {"name": "t", "namespace": "kube-system", "uid": "u"}, "type": kind,
        "data": expiration.map(|text| json!({"expiration": STANDARD.encode(text), "token-id": "YWJjZGVm"}))});
    let now = parse_time("2026-01-01T00:00:00Z").unwrap();
    let request =
        json!({"now": now, "items": [{"key": {"namespace": "kube-system", "name": "t"}, "object": secret}]});
    let answer = serve(&TokenCleaner, request.to_string().as_bytes()).unwrap();
    serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone()
}

#[test]
fn tokens_are_deleted_when_they_expire() {
    let token = "bootstrap.kubernetes.io/token";
    let deletes = |plan: &Value| plan["writes"][0]["op"] == "delete" && plan["writes"][0]["uid"] == "u";
    assert!(deletes(&ask(token, Some("2025-12-31T23:59:59Z"))));
    assert!(deletes(&ask(token, Some("2026-01-01T02:00:00+02:00"))));
    assert!(deletes(&ask(token, Some("tomorrow"))));
    assert_eq!(ask(token, Some("2026-01-01T00:01:00Z")), json!({"afterMilliseconds": 60_000}));
    assert_eq!(ask(token, None), json!({}));
    assert_eq!(ask(token, Some("")), json!({}));
    assert_eq!(ask("Opaque", Some("2025-12-31T23:59:59Z")), json!({}));
}
