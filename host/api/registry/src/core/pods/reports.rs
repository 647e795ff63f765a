//! Restricts what a node can change through a pod's status.
//!
//! Source: `plugin/pkg/admission/noderestriction`. The NodeRestriction admission plugin makes the other checks; status
//! updates are too frequent to call a plugin for each.

use crate::at;
use orlop_apimachinery::UserInfo;
use orlop_apimachinery::field::{Path, forbidden};
use orlop_apimachinery::status::Cause;
use serde_json::Value;

/// The fields that a node may not change through a pod's status: the labels that select the pod, and its resource
/// claims.
const PROTECTED_FIELDS: [(&[&str], &str); 3] = [
    (&["metadata", "labels"], "cannot update labels through pod status"),
    (&["status", "resourceClaimStatuses"], "cannot update resource claim statuses"),
    (&["status", "extendedResourceClaimStatus"], "cannot update extended resource claim status"),
];

/// Validates a status update by `user`.
pub(super) fn errors(user: &UserInfo, new: &Value, old: &Value) -> Vec<Cause> {
    if !user.in_group("system:nodes") {
        return Vec::new();
    }
    let node = user.name.strip_prefix("system:node:").unwrap_or(&user.name);
    let is_given = |value: &&Value| match value {
        Value::Object(map) => !map.is_empty(),
        Value::Array(items) => !items.is_empty(),
        other => !other.is_null(),
    };
    let changed = PROTECTED_FIELDS
        .iter()
        .filter(|(path, _)| at(new, path).filter(is_given) != at(old, path).filter(is_given));
    let path = |steps: &[&str]| steps.iter().fold(Path::root(), |path, step| path.child(step));
    changed.map(|(steps, reason)| forbidden(&path(steps), &format!("node {node:?} {reason}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_node_cannot_change_pod_labels() {
        let pod =
            |labels: Value, phase: &str| json!({"metadata": {"labels": labels}, "status": {"phase": phase}});
        let (old, running) = (pod(json!({"app": "web"}), "Pending"), pod(json!({"app": "web"}), "Running"));
        let relabelled = pod(json!({"app": "api"}), "Running");
        let node = UserInfo::new("system:node:a", ["system:nodes"]);
        assert_eq!(errors(&node, &running, &old), []);
        let found = errors(&node, &relabelled, &old);
        assert_eq!(
            found.iter().map(|f| format!("{}: {}", f.field, f.message)).collect::<Vec<_>>(),
            ["metadata.labels: Forbidden: node \"a\" cannot update labels through pod status"]
        );
        assert_eq!(errors(&UserInfo::master("admin"), &relabelled, &old), []);
        assert_eq!(errors(&node, &pod(json!({}), "Running"), &pod(Value::Null, "Pending")), []);
    }
}
