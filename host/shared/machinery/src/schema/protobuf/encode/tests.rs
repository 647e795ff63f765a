use super::super::envelope;
use super::*;
use crate::schema::tests::{id, set};
use serde_json::{Value, json};

/// Encodes the value and decodes it again.
fn round_trip(name: &str, value: &Value) -> Value {
    let mut raw = Vec::new();
    set().encode_protobuf(id(name), value.to_string().as_bytes(), &mut raw).unwrap();
    let mut read = set().decode_protobuf(id(name), &raw).unwrap();
    set().normalize(id(name), &mut read).unwrap();
    read
}

#[test]
fn a_pod_round_trips() {
    let long = "x".repeat(300);
    let pod = json!({
        "metadata": {"name": "p", "namespace": "d", "uid": "u", "labels": {"app": "w\u{e4}b \"1\"\n", "b": ""},
            "creationTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": 0, "annotations": {"long": long},
            "managedFields": [{"manager": "m", "operation": "Update", "time": "2026-01-01T00:00:01Z",
                "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {"f:a": {}}}}]},
        "spec": {
            "containers": [{"name": "a", "image": "busybox", "command": ["sh", "-c", long],
                "env": [{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}, {"name": "B"}],
                "ports": [{"containerPort": 80, "protocol": "TCP"}],
                "resources": {"limits": {"cpu": "500m", "memory": "1Gi"}},
                "livenessProbe": {"httpGet": {"path": "/", "port": "http"}, "failureThreshold": 3},
                "readinessProbe": {"tcpSocket": {"port": 8080}}}],
            "nodeSelector": {"a": "b"}, "restartPolicy": "Always", "terminationGracePeriodSeconds": 0,
            "tolerations": [{"key": "k", "tolerationSeconds": -1}],
            "securityContext": {"supplementalGroups": [1, 70000]},
            "volumes": [{"name": "e", "emptyDir": {}}, {"name": "s", "secret": {"secretName": "s", "defaultMode": 420}}]},
        "status": {"phase": "Running", "podIPs": [{"ip": "10.0.0.1"}]},
    });
    assert_eq!(round_trip("api.core.v1.Pod", &pod), pod);
}

#[test]
fn fields_of_every_form_are_written() {
    let secret = json!({"data": {"a": "aGk=", "b": "+/8=", "c": "aGkh", "d": ""}, "type": "Opaque"});
    assert_eq!(round_trip("api.core.v1.Secret", &secret), secret);
    let rule = json!({"resourceNames": ["web"], "operations": ["CREATE"], "apiGroups": [""], "resources": ["pods"], "scope": "*"});
    assert_eq!(round_trip("api.admissionregistration.v1.NamedRuleWithOperations", &rule), rule);
    let lease = json!({"spec": {"renewTime": "2026-01-01T00:00:00.123456Z", "leaseDurationSeconds": 15}});
    assert_eq!(round_trip("api.coordination.v1.Lease", &lease), lease);
    let review = json!({"spec": {"user": "u", "extra": {"k": ["a", "b"]}}, "status": {"allowed": true}});
    assert_eq!(round_trip("api.authorization.v1.SubjectAccessReview", &review), review);
    let deployment = json!({"spec": {"replicas": 0, "strategy": {"rollingUpdate": {"maxSurge": "25%", "maxUnavailable": 1}},
        "selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {}, "spec": {"containers": [{"name": "a"}]}}}, "status": {}, "metadata": {}});
    assert_eq!(round_trip("api.apps.v1.Deployment", &deployment)["spec"], deployment["spec"]);
}

#[test]
fn schema_unions_round_trip() {
    let schema = json!({"type": "object", "additionalProperties": {"type": "string"}, "maximum": 1.5,
        "properties": {"a": {"type": "array", "items": {"type": "string", "default": "x"}},
            "b": {"type": "object", "additionalProperties": false}, "c": {"enum": ["x", 1, {"y": null}]}}});
    assert_eq!(
        round_trip("apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps", &schema),
        schema
    );
    let subresources = json!({"status": {}});
    let name = "apiextensions-apiserver.pkg.apis.apiextensions.v1.CustomResourceSubresources";
    assert_eq!(round_trip(name, &subresources), subresources);
}

#[test]
fn a_body_names_its_kind() {
    let gvk = Gvk::new("apps", "v1", "Deployment");
    let (head, tail) = around(&gvk, 3);
    let body = [&head, &b"raw"[..], tail].concat();
    let opened = envelope(&body).unwrap();
    assert_eq!((opened.gvk, opened.raw), (gvk, &b"raw"[..]));
}

#[test]
fn json_of_another_type_is_rejected() {
    for text in ["", "[]", "{\"metadata\":{\"name\":1}}", "{\"spec\":{\"containers\":[{]}}", "{} "] {
        let mut out = vec![7];
        assert!(set().encode_protobuf(id("api.core.v1.Pod"), text.as_bytes(), &mut out).is_err(), "{text}");
    }
}

#[test]
fn durations_are_written_in_nanoseconds() {
    let mut raw = Vec::new();
    let usage = json!({"window": "1m0.5s"}).to_string();
    set()
        .encode_protobuf(id("metrics.pkg.apis.metrics.v1beta1.NodeMetrics"), usage.as_bytes(), &mut raw)
        .unwrap();
    // Field 3, a message of seven bytes with 60,500,000,000 in field 1.
    let wanted = [3 << 3 | 2, 7, 1 << 3, 0x80, 0xfa, 0xd2, 0xb0, 0xe1, 0x01];
    assert_eq!(raw, wanted);
}
