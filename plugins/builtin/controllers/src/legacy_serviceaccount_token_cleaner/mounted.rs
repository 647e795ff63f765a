//! Finds the Secrets that a pod references.
//!
//! Source: `VisitPodSecretNames` in `k8s.io/kubernetes/pkg/api/v1/pod`.

use orlop_sdk::serde_json::Value;

/// The fields that reference a Secret through a nested `name`.
const REFERENCES: [&str; 4] = ["nodePublishSecretRef", "secret", "secretKeyRef", "secretRef"];

/// Whether a pod's spec, or a part of it, names a Secret.
pub(crate) fn names(part: &Value, secret: &str) -> bool {
    match part {
        Value::Object(fields) => fields.iter().any(|(key, value)| {
            let is_named = match key.as_str() {
                "secretName" => value == secret,
                "imagePullSecrets" => value.as_array().into_iter().flatten().any(|s| s["name"] == secret),
                key => REFERENCES.contains(&key) && value["name"] == secret,
            };
            is_named || names(value, secret)
        }),
        Value::Array(items) => items.iter().any(|item| names(item, secret)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::serde_json::json;

    #[test]
    fn secrets_are_found_wherever_they_are_needed() {
        for spec in [
            json!({"imagePullSecrets": [{"name": "s"}]}),
            json!({"containers": [{"env": [{"valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}]}]}),
            json!({"initContainers": [{"envFrom": [{"secretRef": {"name": "s"}}]}]}),
            json!({"volumes": [{"projected": {"sources": [{"secret": {"name": "s"}}]}}]}),
            json!({"volumes": [{"csi": {"nodePublishSecretRef": {"name": "s"}}}]}),
            json!({"volumes": [{"secret": {"secretName": "s"}}]}),
        ] {
            assert!(names(&spec, "s"), "{spec}");
            assert!(!names(&spec, "other"), "{spec}");
        }
        assert!(!names(
            &json!({"containers": [{"name": "s", "envFrom": [{"configMapRef": {"name": "s"}}]}]}),
            "s"
        ));
    }
}
