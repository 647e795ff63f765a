//! Restricts a node's updates to its own Node object, so that it cannot attract pods.

use orlop_sdk::admission::{Operation, Request};
use orlop_sdk::apimachinery::json::pointer::text;
use orlop_sdk::apimachinery::node_labels::is_restricted;
use serde_json::Value;
use std::collections::BTreeSet;

/// Returns the changed labels that a node may not change, sorted.
fn forbidden_labels(new: &Value, old: &Value) -> Vec<String> {
    let labels = |node: &Value| {
        let all = node.pointer("/metadata/labels").and_then(Value::as_object).into_iter().flatten();
        all.map(|(key, value)| (key.clone(), value.to_string())).collect::<BTreeSet<_>>()
    };
    let (new, old) = (labels(new), labels(old));
    let changed: BTreeSet<&String> = new.symmetric_difference(&old).map(|(key, _)| key).collect();
    changed.into_iter().filter(|key| is_restricted(key)).cloned().collect()
}

pub(crate) fn check(node: &str, request: &Request) -> Result<(), String> {
    let (new, old) = (&request.object, &request.old_object);
    let name = if request.name.is_empty() { text(new, "/metadata/name") } else { &request.name };
    if name != node {
        return Err(format!("node {node:?} is not allowed to modify node {name:?}"));
    }
    if request.operation == Operation::Delete {
        // The node could register again without the taints and labels that an administrator set.
        return Err(format!("node {node:?} is not allowed to delete its Node"));
    }
    // A missing list is equivalent to an empty one.
    let differs = |pointer: &str| {
        let of = |node: &Value| node.pointer(pointer).and_then(Value::as_array).cloned().unwrap_or_default();
        of(new) != of(old)
    };
    let labels = forbidden_labels(new, old);
    let is_new = request.operation == Operation::Create;
    if is_new && !labels.is_empty() {
        return Err(format!(
            "node {node:?} is not allowed to set the following labels: {}",
            labels.join(", ")
        ));
    }
    if !is_new && differs("/spec/taints") {
        return Err(format!("node {node:?} is not allowed to modify taints"));
    }
    if !is_new && !labels.is_empty() {
        return Err(format!("is not allowed to modify labels: {}", labels.join(", ")));
    }
    if !is_new && differs("/metadata/ownerReferences") {
        return Err(format!("node {node:?} is not allowed to modify ownerReferences"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::apimachinery::Gvr;
    use serde_json::json;

    fn node(labels: Value, taints: Value) -> Value {
        json!({"metadata": {"name": "a", "labels": labels}, "spec": {"taints": taints}})
    }

    fn said(new: Value, old: Option<Value>) -> Result<(), String> {
        let operation = if old.is_some() { Operation::Update } else { Operation::Create };
        let mut request = Request::new(operation, &Gvr::new("", "v1", "nodes"), "Node", "", new);
        request.old_object = old.unwrap_or_default();
        check("a", &request)
    }

    #[test]
    fn a_node_cannot_delete_itself() {
        let mut request =
            Request::new(Operation::Delete, &Gvr::new("", "v1", "nodes"), "Node", "", Value::Null);
        request.name = "a".to_owned();
        assert_eq!(check("a", &request), Err("node \"a\" is not allowed to delete its Node".to_owned()));
    }

    #[test]
    fn a_node_sets_only_labels_that_describe_its_host() {
        let plain =
            json!({"kubernetes.io/os": "linux", "example.com/rack": "7", "x.node.kubernetes.io/y": "z"});
        let taint = json!([{"key": "k", "effect": "NoSchedule"}]);
        assert_eq!(said(node(plain.clone(), taint.clone()), None), Ok(()));
        let role =
            json!({"node-role.kubernetes.io/control-plane": "", "node-restriction.kubernetes.io/vip": "yes"});
        assert_eq!(
            said(node(role.clone(), Value::Null), None),
            Err("node \"a\" is not allowed to set the following labels: node-restriction.kubernetes.io/vip, node-role.kubernetes.io/control-plane".to_owned())
        );
        assert_eq!(
            said(node(role.clone(), Value::Null), Some(node(role.clone(), json!([])))),
            Ok(()),
            "as it was"
        );
        assert_eq!(
            said(node(plain.clone(), Value::Null), Some(node(role, Value::Null))),
            Err("is not allowed to modify labels: node-restriction.kubernetes.io/vip, node-role.kubernetes.io/control-plane".to_owned())
        );
        assert_eq!(
            said(node(plain.clone(), json!([])), Some(node(plain, taint))),
            Err("node \"a\" is not allowed to modify taints".to_owned())
        );
        let mut other = node(Value::Null, Value::Null);
        other["metadata"]["name"] = json!("b");
        assert_eq!(said(other, None), Err("node \"a\" is not allowed to modify node \"b\"".to_owned()));
    }
}
