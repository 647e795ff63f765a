//! Tests when requests in each state are deleted.

use super::*;
use orlop_handlers::sdk::controller::now_text;
use serde_json::{Value, json};

const HOUR: i64 = 3_600_000;

/// Returns the hours until a request created at the start of 2026 is deleted, or `None` if it is kept.
fn deleted_after(status: Value) -> Option<i64> {
    let made = parse_time("2026-01-01T00:00:00Z").unwrap();
    let csr =
        json!({"metadata": {"name": "c", "uid": "u", "creationTimestamp": now_text(made)}, "status": status});
    Some((end(&serde_json::from_value(csr).unwrap())? - made) / HOUR)
}

/// Returns the status field for a certificate that expires on this day of 2026.
fn certificate(day: u8) -> String {
    let mut params = rcgen::CertificateParams::default();
    params.not_before = rcgen::date_time_ymd(2025, 1, 1);
    params.not_after = rcgen::date_time_ymd(2026, 1, day);
    let key = rcgen::KeyPair::generate().unwrap();
    STANDARD.encode(params.self_signed(&key).unwrap().pem())
}

#[test]
fn each_state_has_its_own_deadline() {
    let decided = |kind: &str, at: &str| json!([{"type": kind, "status": "True", "lastUpdateTime": at}]);
    let early = "2026-01-01T02:00:00Z";
    assert_eq!(deleted_after(json!({})), Some(24));
    assert_eq!(deleted_after(json!({"conditions": decided("Denied", early)})), Some(3));
    assert_eq!(deleted_after(json!({"conditions": decided("Failed", early)})), Some(3));
    assert_eq!(deleted_after(json!({"conditions": decided("Approved", early)})), Some(26));
    assert_eq!(
        deleted_after(json!({"conditions": decided("Approved", early), "certificate": certificate(9)})),
        Some(3)
    );
    let late = decided("Approved", "2026-01-02T23:30:00Z");
    assert_eq!(
        deleted_after(json!({"conditions": late, "certificate": certificate(3)})),
        Some(48),
        "it expires"
    );
    assert_eq!(deleted_after(json!({"conditions": decided("Other", early)})), None);
}
