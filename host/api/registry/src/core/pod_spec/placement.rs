//! Validates a pod's placement: affinity, topology spread constraints and their selectors.
//!
//! Source of the rules and messages: `ValidateNodeSelector`, `validateAffinity`, `validateTopologySpreadConstraints`,
//! `ValidateLabelSelector`.

use crate::at;
use crate::json::{items, number, text};
use orlop_apimachinery::field::{Path, duplicate, forbidden, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::BTreeSet;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const IN: &str = "must be specified when `operator` is 'In' or 'NotIn'";
const EXISTS: &str = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";

/// Validates `spec.affinity` and `spec.topologySpreadConstraints`.
pub(crate) fn placement(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if let Some(affinity) = spec.get("affinity") {
        let path = path.child("affinity");
        if let Some(node) = affinity.get("nodeAffinity") {
            node_affinity(node, &path.child("nodeAffinity"), errors);
        }
        for kind in ["podAffinity", "podAntiAffinity"] {
            if let Some(pods) = affinity.get(kind) {
                pod_affinity(pods, &path.child(kind), errors);
            }
        }
    }
    spread(spec, path, errors);
}

fn node_affinity(affinity: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if let Some(selector) = affinity.get(REQUIRED) {
        node_selector(selector, &path.child(REQUIRED), errors);
    }
    for (i, preferred) in items(affinity, &[PREFERRED]).iter().enumerate() {
        let path = path.child(PREFERRED).index(i);
        weight(preferred, &path, errors);
        let empty = Value::Null;
        let term = preferred.get("preference").unwrap_or(&empty);
        // In a preferred term, an invalid label value is only a warning.
        node_selector_term(term, false, &path.child("preference"), errors);
    }
}

/// Validates a `v1.NodeSelector`.
pub(crate) fn node_selector(selector: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let path = path.child("nodeSelectorTerms");
    let terms = items(selector, &["nodeSelectorTerms"]);
    if terms.is_empty() {
        errors.push(required(&path, "must have at least one node selector term"));
    }
    for (i, term) in terms.iter().enumerate() {
        node_selector_term(term, true, &path.index(i), errors);
    }
}

fn weight(preferred: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let weight = number(preferred, &["weight"]);
    if !(1..=100).contains(&weight) {
        errors.push(invalid(&path.child("weight"), weight, "must be in the range 1-100"));
    }
}

fn node_selector_term(term: &Value, checks_values: bool, path: &Path, errors: &mut Vec<Cause>) {
    for (i, one) in items(term, &["matchExpressions"]).iter().enumerate() {
        let path = path.child("matchExpressions").index(i);
        let values = items(one, &["values"]);
        match text(one, &["operator"]) {
            "In" | "NotIn" if values.is_empty() => errors.push(required(&path.child("values"), IN)),
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                errors.push(forbidden(&path.child("values"), EXISTS))
            }
            "Gt" | "Lt" if values.len() != 1 => errors.push(required(
                &path.child("values"),
                "must be specified single value when `operator` is 'Lt' or 'Gt'",
            )),
            "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
            other => errors.push(invalid(&path.child("operator"), other, "not a valid selector operator")),
        }
        names::check_label_name(text(one, &["key"]), &path.child("key"), errors);
        for (j, value) in values.iter().filter_map(Value::as_str).enumerate().filter(|_| checks_values) {
            for reason in names::label_value(value) {
                errors.push(invalid(&path.child("values").index(j), value, &reason));
            }
        }
    }
    for (i, one) in items(term, &["matchFields"]).iter().enumerate() {
        let path = path.child("matchFields").index(i);
        match text(one, &["operator"]) {
            "In" | "NotIn" => {
                if items(one, &["values"]).len() != 1 {
                    let detail =
                        "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
                    errors.push(required(&path.child("values"), detail));
                }
            }
            other => errors.push(invalid(&path.child("operator"), other, "not a valid selector operator")),
        }
        let key = text(one, &["key"]);
        if key != "metadata.name" {
            errors.push(invalid(&path.child("key"), key, "not a valid field selector key"));
        }
    }
}

fn pod_affinity(affinity: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for (i, term) in items(affinity, &[REQUIRED]).iter().enumerate() {
        pod_affinity_term(term, &path.child(REQUIRED).index(i), errors);
    }
    for (i, preferred) in items(affinity, &[PREFERRED]).iter().enumerate() {
        let path = path.child(PREFERRED).index(i);
        weight(preferred, &path, errors);
        let empty = Value::Null;
        let term = preferred.get("podAffinityTerm").unwrap_or(&empty);
        pod_affinity_term(term, &path.child("podAffinityTerm"), errors);
    }
}

fn pod_affinity_term(term: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for key in ["labelSelector", "namespaceSelector"] {
        if let Some(selector) = term.get(key) {
            label_selector(selector, &path.child(key), errors);
        }
    }
    for (i, name) in items(term, &["namespaces"]).iter().filter_map(Value::as_str).enumerate() {
        for reason in names::dns1123_label(name) {
            errors.push(invalid(&path.child("namespaces").index(i), name, &reason));
        }
    }
    let topology = text(term, &["topologyKey"]);
    if topology.is_empty() {
        errors.push(required(&path.child("topologyKey"), "can not be empty"));
    }
    names::check_label_name(topology, &path.child("topologyKey"), errors);
    // Upstream reports a key that is also in the selector at the term's own path.
    label_keys(term, path, path, errors);
}

/// Validates `matchLabelKeys` and `mismatchLabelKeys`. `both` is the error path for a key that the selector also has.
///
/// The pod's own values have already been merged into the selector, so a key that the selector had before now occurs
/// twice.
fn label_keys(term: &Value, path: &Path, both: &Path, errors: &mut Vec<Cause>) {
    let keys = |field| items(term, &[field]).iter().filter_map(Value::as_str).enumerate();
    let selector = at(term, &["labelSelector"]).filter(|selector| !selector.is_null());
    for field in ["matchLabelKeys", "mismatchLabelKeys"] {
        let path = path.child(field);
        if selector.is_none() && keys(field).next().is_some() {
            errors.push(forbidden(&path, "must not be specified when labelSelector is not set"));
            continue;
        }
        for (i, key) in keys(field) {
            names::check_label_name(key, &path.index(i), errors);
        }
    }
    let selector = selector.unwrap_or(&Value::Null);
    let labels = selector.get("matchLabels").and_then(Value::as_object).into_iter().flatten();
    let mut known: BTreeSet<&str> = labels.map(|(key, _)| key.as_str()).collect();
    for one in items(selector, &["matchExpressions"]) {
        let key = text(one, &["key"]);
        if !known.insert(key)
            && let Some((i, _)) = keys("matchLabelKeys").find(|(_, k)| *k == key)
        {
            errors.push(invalid(&both.index(i), key, "exists in both matchLabelKeys and labelSelector"));
        }
    }
    for (i, key) in
        keys("matchLabelKeys").filter(|(_, key)| keys("mismatchLabelKeys").any(|(_, k)| k == *key))
    {
        let path = path.child("matchLabelKeys").index(i);
        errors.push(invalid(&path, key, "exists in both matchLabelKeys and mismatchLabelKeys"));
    }
}

/// Validates a `meta/v1.LabelSelector`.
pub(crate) fn label_selector(selector: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if let Some(labels) = selector.get("matchLabels").and_then(Value::as_object) {
        names::check_labels(labels, &path.child("matchLabels"), errors);
    }
    for (i, one) in items(selector, &["matchExpressions"]).iter().enumerate() {
        let path = path.child("matchExpressions").index(i);
        let values = items(one, &["values"]);
        match text(one, &["operator"]) {
            "In" | "NotIn" if values.is_empty() => errors.push(required(&path.child("values"), IN)),
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                errors.push(forbidden(&path.child("values"), EXISTS))
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            other => errors.push(invalid(&path.child("operator"), other, "not a valid selector operator")),
        }
        names::check_label_name(text(one, &["key"]), &path.child("key"), errors);
        for (j, value) in values.iter().filter_map(Value::as_str).enumerate() {
            for reason in names::label_value(value) {
                errors.push(invalid(&path.child("values").index(j), value, &reason));
            }
        }
    }
}

fn spread(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    const WHEN: [&str; 2] = ["DoNotSchedule", "ScheduleAnyway"];
    let mut known = BTreeSet::new();
    for (i, one) in items(spec, &["topologySpreadConstraints"]).iter().enumerate() {
        let path = path.child("topologySpreadConstraints").index(i);
        let skew = number(one, &["maxSkew"]);
        if skew <= 0 {
            errors.push(invalid(&path.child("maxSkew"), skew, "must be greater than zero"));
        }
        let (key, when) = (text(one, &["topologyKey"]), text(one, &["whenUnsatisfiable"]));
        if key.is_empty() {
            errors.push(required(&path.child("topologyKey"), "can not be empty"));
        }
        if !WHEN.contains(&when) {
            errors.push(not_supported(&path.child("whenUnsatisfiable"), when, &WHEN));
        }
        if !known.insert((key, when)) {
            let at = path.child("{topologyKey, whenUnsatisfiable}");
            errors.push(duplicate(&at, format!("{{{key}, {when}}}")));
        }
        if let Some(minimum) = one.get("minDomains").and_then(Value::as_i64) {
            if minimum <= 0 {
                errors.push(invalid(&path.child("minDomains"), minimum, "must be greater than zero"));
            }
            if when != "DoNotSchedule" {
                let detail =
                    format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {when}");
                errors.push(invalid(&path.child("minDomains"), minimum, &detail));
            }
        }
        for key in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            let policy = text(one, &[key]);
            if !policy.is_empty() && !["Honor", "Ignore"].contains(&policy) {
                errors.push(not_supported(&path.child(key), policy, &["Honor", "Ignore"]));
            }
        }
        if let Some(selector) = at(one, &["labelSelector"]) {
            label_selector(selector, &path.child("labelSelector"), errors);
        }
        label_keys(one, &path, &path.child("matchLabelKeys"), errors);
    }
}
