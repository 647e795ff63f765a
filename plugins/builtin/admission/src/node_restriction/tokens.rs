//! Restricts a node's service account token requests to its own pods.

use orlop_sdk::apimachinery::json::pointer::text;
use serde_json::Value;
use std::collections::BTreeSet;

/// Returns the audiences that a pod's volumes request. The empty string is the API server's audience.
fn audiences(pod: &Value) -> BTreeSet<&str> {
    let volumes = pod.pointer("/spec/volumes").and_then(Value::as_array).into_iter().flatten();
    let sources = volumes.filter_map(|volume| volume.pointer("/projected/sources")?.as_array()).flatten();
    let tokens = sources.filter_map(|source| source.get("serviceAccountToken"));
    tokens.map(|token| text(token, "/audience")).collect()
}

/// Checks a token request. `pod` is the pod that the token is bound to, or null if it does not exist.
pub(crate) fn check(node: &str, request: &Value, pod: &Value) -> Result<(), String> {
    let reference = request.pointer("/spec/boundObjectRef").unwrap_or(&Value::Null);
    let is_pod = text(reference, "/apiVersion") == "v1" && text(reference, "/kind") == "Pod";
    let (name, uid) = (text(reference, "/name"), text(reference, "/uid"));
    if !is_pod || name.is_empty() {
        return Err("node requested token not bound to a pod".to_owned());
    }
    if uid.is_empty() {
        return Err("node requested token with a pod binding without a uid".to_owned());
    }
    if pod.is_null() {
        return Err(format!("pod {name:?} not found"));
    }
    if text(pod, "/metadata/uid") != uid {
        return Err(format!(
            "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been deleted and then recreated"
        ));
    }
    if text(pod, "/spec/nodeName") != node {
        return Err("node requested token bound to a pod scheduled on a different node".to_owned());
    }
    let asked = request.pointer("/spec/audiences").and_then(Value::as_array).into_iter().flatten();
    let known = audiences(pod);
    match asked.filter_map(Value::as_str).find(|audience| !known.contains(audience)) {
        Some(audience) => Err(format!(
            "audience {audience:?} not found in pod spec volume, system:node:{node} is not authorized to request tokens for this audience"
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn tokens_must_be_bound_to_a_pod_on_the_node() {
        let source = json!({"serviceAccountToken": {"audience": "vault", "path": "token"}});
        let pod = json!({"metadata": {"uid": "1"}, "spec": {"nodeName": "a", "volumes": [{"projected": {"sources": [source]}}]}});
        let request = |uid: &str, audiences: Value| {
            let reference = json!({"apiVersion": "v1", "kind": "Pod", "name": "web", "uid": uid});
            json!({"spec": {"boundObjectRef": reference, "audiences": audiences}})
        };
        assert_eq!(check("a", &request("1", json!([])), &pod), Ok(()));
        assert_eq!(check("a", &request("1", json!(["vault"])), &pod), Ok(()));
        for (node, request, expected) in [
            ("a", json!({"spec": {}}), "node requested token not bound to a pod"),
            ("a", request("", json!([])), "node requested token with a pod binding without a uid"),
            (
                "b",
                request("1", json!([])),
                "node requested token bound to a pod scheduled on a different node",
            ),
            (
                "a",
                request("1", json!(["other"])),
                "audience \"other\" not found in pod spec volume, system:node:a is not authorized to request tokens for this audience",
            ),
        ] {
            assert_eq!(check(node, &request, &pod), Err(expected.to_owned()));
        }
        assert!(
            check("a", &request("2", json!([])), &pod)
                .unwrap_err()
                .contains("does not match the UID in record")
        );
        assert_eq!(
            check("a", &request("1", json!([])), &Value::Null),
            Err("pod \"web\" not found".to_owned())
        );
    }
}
