//! Restricts the pods that a node creates to mirror pods, which may not reference API objects.

use orlop_sdk::apimachinery::json::pointer::text;
use serde_json::Value;

const MIRROR: &str = "kubernetes.io/config.mirror";

fn is_empty(value: &Value) -> bool {
    value.is_null() || value.as_array().is_some_and(Vec::is_empty)
}

/// Whether an object below `value` has one of these fields.
fn mentions(value: &Value, fields: &[&str]) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|item| mentions(item, fields)),
        Value::Object(map) => map
            .iter()
            .any(|(key, item)| (fields.contains(&key.as_str()) && !is_empty(item)) || mentions(item, fields)),
        _ => false,
    }
}

fn owner(node: &str, pod: &Value, own: &Value) -> Result<(), String> {
    let owners = pod.pointer("/metadata/ownerReferences").and_then(Value::as_array);
    let owner = match owners.map_or(&[][..], Vec::as_slice) {
        [owner] => owner,
        [] => {
            return Err(format!("node {node:?} can only create pods with an owner reference set to itself"));
        }
        _ => {
            return Err(format!(
                "node {node:?} can only create pods with a single owner reference set to itself"
            ));
        }
    };
    let is_it =
        text(owner, "/apiVersion") == "v1" && text(owner, "/kind") == "Node" && text(owner, "/name") == node;
    if !is_it {
        return Err(format!("node {node:?} can only create pods with an owner reference set to itself"));
    }
    let flag = |key: &str| owner.get(key).and_then(Value::as_bool) == Some(true);
    if !flag("controller") {
        return Err(format!(
            "node {node:?} can only create pods with a controller owner reference set to itself"
        ));
    }
    if flag("blockOwnerDeletion") {
        return Err(format!("node {node:?} must not set blockOwnerDeletion on an owner reference"));
    }
    let (expected, got) = (text(own, "/metadata/uid"), text(owner, "/uid"));
    if own.is_null() {
        return Err(format!("node {node:?} does not exist"));
    }
    if expected != got {
        return Err(format!("node {node} UID mismatch: expected {expected} got {got}"));
    }
    Ok(())
}

/// Checks a pod that a node creates. `own` is the Node, or null if it does not exist.
pub(crate) fn check(node: &str, pod: &Value, own: &Value) -> Result<(), String> {
    let annotations = pod.pointer("/metadata/annotations");
    if annotations.and_then(|all| all.get(MIRROR)).is_none() {
        return Err(format!(
            "pod does not have {MIRROR:?} annotation, node {node:?} can only create mirror pods"
        ));
    }
    if text(pod, "/spec/nodeName") != node {
        return Err(format!("node {node:?} can only create pods with spec.nodeName set to itself"));
    }
    owner(node, pod, own)?;
    let spec = pod.get("spec").unwrap_or(&Value::Null);
    if !text(spec, "/serviceAccountName").is_empty() {
        return Err(format!("node {node:?} can not create pods that reference a service account"));
    }
    for (fields, what) in [
        (
            &[
                "secretRef",
                "secretKeyRef",
                "secret",
                "secretName",
                "nodePublishSecretRef",
                "imagePullSecrets",
            ][..],
            "secrets",
        ),
        (&["configMapRef", "configMapKeyRef", "configMap"], "configmaps"),
        (&["persistentVolumeClaim", "volumeClaimTemplate"], "persistentvolumeclaims"),
        (&["clusterTrustBundle"], "clustertrustbundles"),
        (&["podCertificate"], "podcertificates"),
        (&["resourceClaims"], "resourceclaims"),
    ] {
        if mentions(spec, fields) {
            return Err(format!("node {node:?} can not create pods that reference {what}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn mirror() -> Value {
        json!({
            "metadata": {"annotations": {MIRROR: "hash"}, "ownerReferences":
                [{"apiVersion": "v1", "kind": "Node", "name": "a", "uid": "1", "controller": true}]},
            "spec": {"nodeName": "a", "containers": [{"name": "c"}], "volumes": [{"name": "v", "hostPath": {"path": "/"}}]}})
    }

    #[test]
    fn only_mirrors_of_static_pods_pass() {
        let node = json!({"metadata": {"name": "a", "uid": "1"}});
        assert_eq!(check("a", &mirror(), &node), Ok(()));
        let changed = |pointer: &str, value: Value| {
            let mut pod = mirror();
            *pod.pointer_mut(pointer).unwrap() = value;
            check("a", &pod, &node).unwrap_err()
        };
        assert_eq!(
            changed("/metadata/annotations", json!({})),
            "pod does not have \"kubernetes.io/config.mirror\" annotation, node \"a\" can only create mirror pods"
        );
        assert_eq!(
            changed("/spec/nodeName", json!("b")),
            "node \"a\" can only create pods with spec.nodeName set to itself"
        );
        assert_eq!(
            changed("/metadata/ownerReferences", json!([])),
            "node \"a\" can only create pods with an owner reference set to itself"
        );
        assert_eq!(
            changed("/metadata/ownerReferences/0/uid", json!("2")),
            "node a UID mismatch: expected 1 got 2"
        );
        assert_eq!(
            changed(
                "/spec/volumes/0",
                json!({"name": "v", "projected": {"sources": [{"secret": {"name": "s"}}]}})
            ),
            "node \"a\" can not create pods that reference secrets"
        );
        for source in [
            json!({"azureFile": {"secretName": "s"}}),
            json!({"csi": {"nodePublishSecretRef": {"name": "s"}}}),
            json!({"ephemeral": {"volumeClaimTemplate": {"spec": {}}}}),
        ] {
            assert!(changed("/spec/volumes/0", source).contains("can not create pods that reference"));
        }
        assert_eq!(
            changed("/spec/containers/0", json!({"envFrom": [{"configMapRef": {"name": "s"}}]})),
            "node \"a\" can not create pods that reference configmaps"
        );
    }
}
