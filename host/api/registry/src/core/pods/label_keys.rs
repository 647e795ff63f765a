//! Merges a new pod's values for `matchLabelKeys` and `mismatchLabelKeys` into the adjacent selectors, so that readers
//! of the pod need to handle only the selectors.
//!
//! Source: `pkg/registry/core/pod/strategy.go`.

use super::at;
use serde_json::{Value, json};

const WHEN: [(&str, &str); 2] = [
    ("requiredDuringSchedulingIgnoredDuringExecution", ""),
    ("preferredDuringSchedulingIgnoredDuringExecution", "/podAffinityTerm"),
];

/// Extends the selectors of a new pod's affinity terms and spread constraints.
pub(crate) fn merge_into_spec(pod: &mut Value) {
    if ["affinity", "topologySpreadConstraints"].iter().all(|field| at(pod, &["spec", field]).is_none()) {
        return;
    }
    let labels = at(pod, &["metadata", "labels"]).cloned().unwrap_or_default();
    let Some(spec) = pod.get_mut("spec") else { return };
    for kind in ["podAffinity", "podAntiAffinity"] {
        for (when, below) in WHEN {
            let terms = spec.pointer_mut(&format!("/affinity/{kind}/{when}")).and_then(Value::as_array_mut);
            let terms = terms.into_iter().flatten().filter_map(|term| term.pointer_mut(below));
            terms.for_each(|term| extend(term, &labels));
        }
    }
    let constraints = spec.get_mut("topologySpreadConstraints").and_then(Value::as_array_mut);
    constraints.into_iter().flatten().for_each(|constraint| extend(constraint, &labels));
}

/// Extends one selector. A missing selector stays missing, so it still selects nothing.
fn extend(term: &mut Value, labels: &Value) {
    let mut added = Vec::new();
    for (field, operator) in [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")] {
        let keys = term.get(field).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        let known = keys.filter_map(|key| Some((key, labels.get(key)?)));
        added.extend(known.map(|(key, value)| json!({"key": key, "operator": operator, "values": [value]})));
    }
    let Some(selector) = term.get_mut("labelSelector").and_then(Value::as_object_mut) else { return };
    if added.is_empty() {
        return;
    }
    if let Value::Array(expressions) = selector.entry("matchExpressions").or_insert_with(|| json!([])) {
        expressions.extend(added);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pods_own_values_join_the_selectors() {
        let term = |selector: Value| {
            json!({"topologyKey": "zone", "labelSelector": selector, "matchLabelKeys": ["hash", "absent"],
                   "mismatchLabelKeys": ["tenant"]})
        };
        let mut pod = json!({
            "metadata": {"labels": {"hash": "1", "tenant": "a"}},
            "spec": {
                "affinity": {
                    "podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term(json!({}))]},
                    "podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
                        {"weight": 1, "podAffinityTerm": term(json!({"matchExpressions": [{"key": "x", "operator": "Exists"}]}))},
                    ]},
                },
                "topologySpreadConstraints": [
                    {"labelSelector": {"matchLabels": {"x": "y"}}, "matchLabelKeys": ["hash"]},
                    {"matchLabelKeys": ["hash"]},
                ],
            },
        });
        merge_into_spec(&mut pod);
        let hash = json!({"key": "hash", "operator": "In", "values": ["1"]});
        let tenant = json!({"key": "tenant", "operator": "NotIn", "values": ["a"]});
        let at = |path: &str| pod.pointer(path).cloned();
        let required = "/spec/affinity/podAffinity/requiredDuringSchedulingIgnoredDuringExecution/0";
        let preferred = "/spec/affinity/podAntiAffinity/preferredDuringSchedulingIgnoredDuringExecution/0";
        assert_eq!(at(&format!("{required}/labelSelector/matchExpressions")), Some(json!([hash, tenant])));
        let expected = json!([{"key": "x", "operator": "Exists"}, hash, tenant]);
        assert_eq!(
            at(&format!("{preferred}/podAffinityTerm/labelSelector/matchExpressions")),
            Some(expected)
        );
        let spread = "/spec/topologySpreadConstraints";
        let expected = json!({"matchLabels": {"x": "y"}, "matchExpressions": [hash]});
        assert_eq!(at(&format!("{spread}/0/labelSelector")), Some(expected));
        assert_eq!(at(&format!("{spread}/1")), Some(json!({"matchLabelKeys": ["hash"]})));
    }
}
