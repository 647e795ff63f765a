//! Validates updates to a pod's spec. An update may change images, shorten the deadline, add tolerations and remove
//! scheduling gates. While the pod has gates, it may also narrow the choice of nodes.
//!
//! Source of the rules and messages: `ValidatePodUpdate` in `pkg/apis/core/validation/validation.go`.

use super::{at, copy_field, items, number, text};
use orlop_apimachinery::field::{Path, forbidden, invalid};
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};
use std::collections::HashSet;

const OTHERS: &str = "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// Validates the change from the spec `old` to `new`.
pub(crate) fn errors(new: &Value, old: &Value) -> Vec<Cause> {
    let path = Path::new("spec");
    let mut errors = Vec::new();
    // Revert the mutable fields in a copy. It equals `old` if nothing else changed.
    let mut rest = new.clone();
    for list in ["containers", "initContainers"] {
        let before = items(old, &[list]);
        let after = rest.get_mut(list).and_then(Value::as_array_mut);
        if before.len() != after.as_ref().map_or(0, |a| a.len()) {
            errors.push(forbidden(&path.child(list), "pod updates may not add or remove containers"));
            return errors;
        }
        for (after, before) in after.into_iter().flatten().zip(before) {
            copy_field(after, before, "image");
            // The default pull policy follows the image's tag.
            copy_field(after, before, "imagePullPolicy");
        }
    }
    deadline(new, old, &path.child("activeDeadlineSeconds"), &mut errors);
    tolerations(new, old, &path.child("tolerations"), &mut errors);
    let gates: HashSet<&Value> = items(old, &["schedulingGates"]).iter().collect();
    for (i, gate) in items(new, &["schedulingGates"]).iter().enumerate().filter(|(_, g)| !gates.contains(g)) {
        let name = text(gate, &["name"]);
        let detail = format!("only deletion is allowed, but found new scheduling gate '{name}'");
        errors.push(forbidden(&path.child("schedulingGates").index(i).child("name"), &detail));
    }
    for field in ["activeDeadlineSeconds", "tolerations", "schedulingGates"] {
        copy_field(&mut rest, old, field);
    }
    if !gates.is_empty() {
        node_selector(new, old, &path.child("nodeSelector"), &mut errors);
        copy_field(&mut rest, old, "nodeSelector");
        node_affinity(new, old, &path.child("affinity").child("nodeAffinity"), &mut errors);
        let mut affinity =
            at(&rest, &["affinity"]).filter(|a| a.is_object()).cloned().unwrap_or_else(|| json!({}));
        copy_field(&mut affinity, at(old, &["affinity"]).unwrap_or(&Value::Null), "nodeAffinity");
        if affinity != json!({}) || at(old, &["affinity"]).is_some() {
            rest["affinity"] = affinity;
        } else if let Some(rest) = rest.as_object_mut() {
            rest.remove("affinity");
        }
    }
    if number(old, &["terminationGracePeriodSeconds"]) < 0
        && number(new, &["terminationGracePeriodSeconds"]) == 1
    {
        copy_field(&mut rest, old, "terminationGracePeriodSeconds");
    }
    if rest != *old {
        errors.push(forbidden(&path, OTHERS));
    }
    errors
}

fn deadline(new: &Value, old: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let seconds = |spec: &Value| spec.get("activeDeadlineSeconds").and_then(Value::as_i64);
    match (seconds(new), seconds(old)) {
        (Some(new), Some(old)) if old < new => {
            errors.push(invalid(path, new, "must be less than or equal to previous value"));
        }
        (None, Some(_)) => {
            errors.push(invalid(path, Value::Null, "must not update from a positive integer to nil value"));
        }
        _ => {}
    }
}

/// Allows only added tolerations and changes to `tolerationSeconds`.
fn tolerations(new: &Value, old: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let lasting = |toleration: &Value| {
        let mut toleration = toleration.clone();
        toleration.as_object_mut().map(|t| t.remove("tolerationSeconds"));
        toleration
    };
    let after: HashSet<Value> = items(new, &["tolerations"]).iter().map(lasting).collect();
    if !items(old, &["tolerations"]).iter().all(|before| after.contains(&lasting(before))) {
        let detail = "existing toleration can not be modified except its tolerationSeconds";
        errors.push(forbidden(path, detail));
    }
}

fn node_selector(new: &Value, old: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let chosen =
        |spec: &'_ Value| spec.get("nodeSelector").and_then(Value::as_object).cloned().unwrap_or_default();
    let (new, old) = (chosen(new), chosen(old));
    if !old.iter().all(|(key, value)| new.get(key) == Some(value)) {
        let detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        errors.push(invalid(path, Value::Object(new), detail));
    }
}

/// Allows existing required terms only to gain requirements. Preferred terms may change freely.
fn node_affinity(new: &Value, old: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let terms =
        |spec: &'_ Value| items(spec, &["affinity", "nodeAffinity", REQUIRED, "nodeSelectorTerms"]).to_vec();
    let (new, old) = (terms(new), terms(old));
    let path = path.child(REQUIRED).child("nodeSelectorTerms");
    if !old.is_empty() && old.len() != new.len() {
        let detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        errors.push(invalid(&path, Value::Array(new), detail));
        return;
    }
    for (i, (before, after)) in old.iter().zip(new).enumerate() {
        let fields = ["matchExpressions", "matchFields"];
        // An empty term selects nothing, and with a requirement it would select something.
        let was_empty = fields.iter().all(|field| items(before, &[field]).is_empty());
        let is_narrower =
            fields.iter().all(|field| items(&after, &[field]).starts_with(items(before, &[field])));
        if !is_narrower || was_empty && *before != after {
            errors.push(invalid(
                &path.index(i),
                after,
                "only additions are allowed (no mutations or deletions)",
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(old: Value, new: Value, expected: &[&str]) {
        let found = errors(&new, &old);
        let found: Vec<String> = found.iter().map(|f| format!("{}: {}", f.field, f.message)).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn a_deadline_can_only_be_shortened() {
        let spec = |seconds: Option<i64>| match seconds {
            Some(seconds) => json!({ "activeDeadlineSeconds": seconds }),
            None => json!({}),
        };
        check(spec(None), spec(Some(9)), &[]);
        check(spec(Some(9)), spec(Some(8)), &[]);
        let later =
            "spec.activeDeadlineSeconds: Invalid value: 9: must be less than or equal to previous value";
        check(spec(Some(8)), spec(Some(9)), &[later]);
        let gone = "spec.activeDeadlineSeconds: Invalid value: null: must not update from a positive integer to nil value";
        check(spec(Some(8)), spec(None), &[gone]);
    }

    #[test]
    fn tolerations_are_added_and_last_longer() {
        let spec =
            |key: &str, seconds: i64| json!({"tolerations": [{"key": key, "tolerationSeconds": seconds}]});
        check(spec("a", 1), spec("a", 2), &[]);
        check(json!({}), spec("a", 1), &[]);
        let changed = "spec.tolerations: Forbidden: existing toleration can not be modified except its tolerationSeconds";
        check(spec("a", 1), spec("b", 1), &[changed]);
    }

    #[test]
    fn gates_can_only_be_removed() {
        let spec = |names: &[&str]| json!({"schedulingGates": names.iter().map(|n| json!({"name": n})).collect::<Vec<_>>()});
        check(spec(&["a", "b"]), spec(&["b"]), &[]);
        check(spec(&["a"]), json!({}), &[]);
        let added = "spec.schedulingGates[1].name: Forbidden: only deletion is allowed, but found new scheduling gate 'c'";
        check(spec(&["a", "b"]), spec(&["a", "c"]), &[added]);
    }

    #[test]
    fn a_gated_pod_can_narrow_its_choice_of_nodes() {
        let gates = json!([{"name": "a"}]);
        let with = |field: &str, value: Value| json!({"schedulingGates": gates, field: value});
        check(
            with("nodeSelector", json!({"a": "1"})),
            with("nodeSelector", json!({"a": "1", "b": "2"})),
            &[],
        );
        check(
            with("nodeSelector", json!({"a": "1"})),
            with("nodeSelector", json!({"b": "2"})),
            &[
                "spec.nodeSelector: Invalid value: {\"b\":\"2\"}: only additions to spec.nodeSelector are allowed (no mutations or deletions)",
            ],
        );
        let affinity = |terms: Value| {
            with("affinity", json!({"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": terms}}}))
        };
        let (a, b) = (json!({"key": "a", "operator": "Exists"}), json!({"key": "b", "operator": "Exists"}));
        let at =
            "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms";
        check(json!({"schedulingGates": gates}), affinity(json!([{"matchExpressions": [a]}])), &[]);
        check(
            affinity(json!([{"matchExpressions": [a]}])),
            affinity(json!([{"matchExpressions": [a, b]}])),
            &[],
        );
        let changed = format!(
            "{at}[0]: Invalid value: {}: only additions are allowed (no mutations or deletions)",
            json!({"matchExpressions": [b]})
        );
        check(
            affinity(json!([{"matchExpressions": [a]}])),
            affinity(json!([{"matchExpressions": [b]}])),
            &[&changed],
        );
        let removed = format!(
            "{at}: Invalid value: []: no additions/deletions to non-empty NodeSelectorTerms list are allowed"
        );
        check(affinity(json!([{"matchExpressions": [a]}])), affinity(json!([])), &[&removed]);
        let pods = with("affinity", json!({"podAffinity": {}}));
        check(json!({"schedulingGates": gates}), pods, &[&format!("spec: Forbidden: {OTHERS}")]);
        // Without gates, none of these fields may change.
        let (one, two) = (json!({"nodeSelector": {"a": "1"}}), json!({"nodeSelector": {"a": "1", "b": "2"}}));
        check(one, two, &[&format!("spec: Forbidden: {OTHERS}")]);
    }
}
