//! Tests tokens that are used, unused or untracked.

use super::*;
use orlop_sdk::controller::serve;
use orlop_sdk::serde_json;

const NOW: &str = "2026-06-15T12:00:00Z";

struct Case {
    created: &'static str,
    labels: Value,
    since: &'static str,
    references: Value,
    pods: Value,
    memo: Value,
}

/// A token that was generated long ago and never used; its pods are known.
fn old() -> Case {
    Case {
        created: "2020-01-01T00:00:00Z",
        labels: json!({}),
        since: "2025-01-01",
        references: json!([{"name": "t"}]),
        pods: json!([]),
        memo: json!({"want": ["pods"]}),
    }
}

fn ask(case: &Case) -> Value {
    let secret = json!({"type": TYPE, "metadata": {
        "namespace": "n", "name": "t", "uid": "s", "resourceVersion": "7", "labels": case.labels,
        "creationTimestamp": case.created, "annotations": {ACCOUNT: "bot", ACCOUNT_UID: "b"}}});
    let inputs = json!({
        "tracking": [
            {"metadata": {"namespace": "n"}, "data": {"since": "1999-01-01"}},
            {"metadata": {"namespace": "kube-system"}, "data": {"since": case.since}},
        ],
        "accounts": [{"metadata": {"name": "bot", "uid": "b"}, "secrets": case.references}],
        "pods": case.pods,
    });
    let item = json!({"key": {"namespace": "n", "name": "t"}, "object": secret, "inputs": inputs, "memo": case.memo});
    let request = json!({"now": parse_time(NOW).unwrap(), "items": [item]});
    let plugin = LegacyTokenCleaner::new(b"{}").unwrap();
    let answer = serve(&plugin, request.to_string().as_bytes()).unwrap();
    serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone()
}

#[test]
fn an_unused_token_is_marked_and_later_deleted() {
    assert_eq!(
        ask(&Case { memo: Value::Null, ..old() }),
        json!({"memo": {"want": ["pods"]}, "afterMilliseconds": 1})
    );
    let marked = ask(&old());
    assert_eq!(marked["writes"][0]["body"]["metadata"]["labels"], json!({INVALID_SINCE: "2026-06-15"}));
    let labels = |text: &str| json!({INVALID_SINCE: text});
    assert_eq!(ask(&Case { labels: labels("2025-06-15"), ..old() }), json!({"afterMilliseconds": DAY}));
    let deleted = ask(&Case { labels: labels("2025-06-14"), ..old() });
    assert_eq!(
        (&deleted["writes"][0]["op"], &deleted["writes"][0]["resourceVersion"]),
        (&json!("delete"), &json!("7"))
    );
    assert_eq!(ask(&Case { labels: labels("long ago"), ..old() })["writes"][0]["op"], "patch");
}

#[test]
fn possibly_used_tokens_are_kept() {
    let mounts = json!([{"metadata": {}, "spec": {"volumes": [{"secret": {"secretName": "t"}}]}}]);
    for (why, case) in [
        ("used", Case { labels: json!({LAST_USED: "2025-06-15"}), ..old() }),
        ("used nobody knows when", Case { labels: json!({LAST_USED: "2025-6-1"}), ..old() }),
        ("young", Case { created: "2026-01-01T00:00:00Z", ..old() }),
        ("not tracked for long", Case { since: "2025-06-15", ..old() }),
        ("not tracked", Case { since: "", ..old() }),
        ("made by hand", Case { references: json!([{"name": "other"}]), ..old() }),
        ("mounted", Case { pods: mounts, ..old() }),
    ] {
        let plan = ask(&case);
        assert!(plan["writes"].is_null() && plan["afterMilliseconds"].as_i64() <= Some(DAY), "{why}: {plan}");
    }
    // The controller waits until the end of the period's last day.
    assert_eq!(ask(&Case { since: "2025-06-15", ..old() })["afterMilliseconds"], DAY / 2);
}

#[test]
fn a_zero_period_is_rejected() {
    assert!(LegacyTokenCleaner::new(br#"{"cleanUpPeriodSeconds": 0}"#).is_err());
    assert!(LegacyTokenCleaner::new(br#"{"cleanUpPeriodSeconds": -1}"#).is_err());
}
