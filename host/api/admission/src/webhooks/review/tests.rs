use super::*;
use serde_json::json;

fn reply(response: Value) -> Vec<u8> {
    json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response})
        .to_string()
        .into_bytes()
}

#[track_caller]
fn check(is_mutating: bool, json: &[u8], why: &str) {
    assert_eq!(read(Version::V1, "u", is_mutating, json).unwrap_err().to_string(), why);
}

#[test]
fn invalid_responses_are_rejected_with_upstreams_messages() {
    let invalid = |why: &str| format!("received invalid webhook response: {why}");
    check(true, b"{}", &invalid("webhook response was absent"));
    check(
        true,
        &reply(json!({"uid": "x", "allowed": true})),
        &invalid("expected response.uid=\"u\", got \"x\""),
    );
    check(
        true,
        br#"{"response":{"uid":"u","allowed":true}}"#,
        &invalid("expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got /, Kind="),
    );
    check(
        false,
        &reply(json!({"uid": "u", "allowed": true, "patch": "W10="})),
        &invalid("validating webhook may not return response.patch"),
    );
    check(
        true,
        &reply(json!({"uid": "u", "allowed": true, "patch": "W10="})),
        &invalid("webhook returned response.patch but not response.patchType"),
    );
    check(
        true,
        &reply(json!({"uid": "u", "allowed": true, "patchType": "JSONPatch"})),
        &invalid("webhook returned response.patchType but not response.patch"),
    );
    assert!(
        read(Version::V1, "u", true, b"<html>")
            .unwrap_err()
            .to_string()
            .starts_with("failed to call webhook: ")
    );
    assert!(read(Version::V1, "u", true, &reply(json!({"uid": "u", "allowed": "yes"}))).is_err());
}

#[test]
fn null_fields_are_treated_as_empty() {
    let answer = json!({"uid": "u", "allowed": true, "patch": null, "patchType": null, "warnings": null,
        "auditAnnotations": null, "status": {"metadata": {}, "code": 200}});
    assert!(read(Version::V1, "u", false, &reply(answer)).unwrap().is_allowed);
    // A response without `allowed` is a denial.
    assert!(!read(Version::V1, "u", false, &reply(json!({"uid": "u"}))).unwrap().is_allowed);
}

#[test]
fn v1beta1_responses_need_fewer_fields() {
    let answer = br#"{"response":{"allowed":true,"patch":"W10="}}"#;
    let answer = read(Version::V1beta1, "u", true, answer).unwrap();
    assert_eq!((answer.is_allowed, answer.patch.as_slice()), (true, b"[]".as_slice()));
}

#[test]
fn a_denial_is_a_failure_regardless_of_its_status() {
    let denied = |status: Value| {
        let status = denial("a.b.c", Some(&status));
        (status.code, status.reason, status.message)
    };
    let by = "admission webhook \"a.b.c\" denied the request";
    assert_eq!(
        denied(json!({"code": 403, "reason": "Forbidden", "message": "no"})),
        (403, "Forbidden".into(), format!("{by}: no"))
    );
    assert_eq!(
        denied(json!({"code": 200, "reason": "Because"})),
        (400, "Because".into(), format!("{by}: Because"))
    );
    assert_eq!(denied(json!({})), (400, String::new(), format!("{by} without explanation")));
    assert_eq!(denial("a.b.c", None).status, "Failure");
    let status = denial("a.b.c", Some(&json!({"details": {"name": "x", "causes": null}})));
    assert_eq!(status.details.unwrap().name, "x");
}
