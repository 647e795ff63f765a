//! Pod annotations that change how a pod is treated, and are therefore validated or immutable.
//!
//! Source: `ValidatePodSpecificAnnotations` and `ValidatePodSpecificAnnotationUpdates`.

use super::{app_armor, at, text};
use orlop_apimachinery::field::{Path, forbidden, invalid};
use orlop_apimachinery::status::Cause;
use serde_json::Value;

const MIRROR: &str = "kubernetes.io/config.mirror";
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

fn annotation<'p>(pod: &'p Value, key: &str) -> Option<&'p str> {
    at(pod, &["metadata", "annotations", key])?.as_str()
}

fn path(key: &str) -> Path {
    Path::new("metadata").child("annotations").key(key)
}

/// Errors in the annotations of a new pod.
pub(super) fn errors(pod: &Value) -> Vec<Cause> {
    let mut errors = Vec::from_iter(deletion_cost(pod));
    if let Some(value) = annotation(pod, MIRROR).filter(|_| text(pod, &["spec", "nodeName"]).is_empty()) {
        errors.push(invalid(&path(MIRROR), value, "must set spec.nodeName if mirror pod annotation is set"));
    }
    errors
}

/// Errors in a change of the annotations, through the pod or its status.
pub(super) fn update_errors(new: &Value, old: &Value) -> Vec<Cause> {
    let mut errors = Vec::new();
    for (pod, is_old) in [(old, true), (new, false)] {
        let annotations = at(pod, &["metadata", "annotations"]).and_then(Value::as_object);
        for key in annotations.into_iter().flat_map(|annotations| annotations.keys()) {
            let what = match key.as_str() {
                MIRROR => "mirror pod annotation",
                key if key.starts_with(app_armor::PREFIX) => "AppArmor annotations",
                _ => continue,
            };
            let before = annotation(old, key);
            if is_old && annotation(new, key) != before {
                errors.push(forbidden(&path(key), &format!("may not remove or update {what}")));
            } else if !is_old && before.is_none() {
                errors.push(forbidden(&path(key), &format!("may not add {what}")));
            }
        }
    }
    if annotation(new, DELETION_COST) != annotation(old, DELETION_COST) {
        errors.extend(deletion_cost(new));
    }
    errors
}

fn deletion_cost(pod: &Value) -> Option<Cause> {
    let cost = annotation(pod, DELETION_COST)?;
    let is_valid = cost.parse::<i32>().is_ok() && (cost == "0" || !cost.starts_with(['+', '0']));
    (!is_valid).then(|| invalid(&path(DELETION_COST), cost, "must be a 32bit integer"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(key: &str, value: Option<&str>) -> Value {
        json!({"metadata": {"annotations": value.map_or_else(|| json!({}), |value| json!({key: value}))}})
    }

    #[test]
    fn apparmor_and_mirror_annotations_are_immutable() {
        for (key, is_immutable) in
            [(MIRROR, true), (&format!("{}c", app_armor::PREFIX), true), ("other", false)]
        {
            for (old, new) in [(None, Some("")), (Some("a"), Some("b")), (Some("a"), None)] {
                assert_eq!(
                    update_errors(&pod(key, new), &pod(key, old)).len(),
                    usize::from(is_immutable),
                    "{key}"
                );
            }
            assert!(update_errors(&pod(key, Some("a")), &pod(key, Some("a"))).is_empty());
        }
    }

    #[test]
    fn values_are_validated() {
        assert_eq!(errors(&pod(MIRROR, Some("x"))).len(), 1, "a mirror pod needs a node");
        for (cost, count) in [("0", 0), ("-7", 0), ("+7", 1), ("07", 1), ("", 1), ("2147483648", 1)] {
            assert_eq!(errors(&pod(DELETION_COST, Some(cost))).len(), count, "{cost}");
        }
    }
}
