//! Builds the patch that updates the API object's status to the computed one.
//!
//! It is a strategic merge patch on `/status`. Conditions of other writers (readiness gates, the scheduler) are kept,
//! obsolete fields are set to null, and obsolete addresses, which merge by key, are deleted explicitly. The pod's UID
//! is a precondition, so that a status never reaches another pod with the same name.

use orlop_types::core::v1::{PodCondition, PodStatus};
use serde_json::{Map, Value, json};

/// Fields of `status` that the node owns besides conditions and the lists of addresses.
const OWNED_FIELDS: [&str; 13] = [
    "phase",
    "reason",
    "message",
    "hostIP",
    "podIP",
    "startTime",
    "qosClass",
    "initContainerStatuses",
    "containerStatuses",
    "ephemeralContainerStatuses",
    "observedGeneration",
    "resources",
    "allocatedResources",
];

/// The node's conditions that are deleted when they no longer apply.
const TRANSIENT_CONDITIONS: [&str; 2] = ["PodResizePending", "PodResizeInProgress"];

/// Returns the body of the patch, or `None` if `current` is already up to date.
pub(crate) fn status_patch(uid: &str, current: &PodStatus, wanted: &PodStatus) -> Option<Value> {
    let old = json!(current);
    let new = json!(wanted);
    let changed = OWNED_FIELDS.into_iter().filter(|field| !equal(old.get(field), new.get(field)));
    let mut status: Map<_, _> =
        changed.map(|field| (field.to_owned(), new.get(field).cloned().into())).collect();

    if current.pod_ips != wanted.pod_ips {
        let [old, new] =
            [current, wanted].map(|it| it.pod_ips.iter().flatten().map(|it| it.ip.as_str()).collect());
        status.insert("podIPs".to_owned(), merged_ips(old, new));
    }
    if current.host_ips != wanted.host_ips {
        let [old, new] =
            [current, wanted].map(|it| it.host_ips.iter().flatten().map(|it| it.ip.as_str()).collect());
        status.insert("hostIPs".to_owned(), merged_ips(old, new));
    }

    let [old, new] = [current, wanted].map(|it| it.conditions.as_deref().unwrap_or_default());
    let conditions = merged_conditions(old, new);
    if !conditions.is_empty() {
        status.insert("conditions".to_owned(), Value::Array(conditions));
    }

    (!status.is_empty()).then(|| json!({"metadata": {"uid": uid}, "status": status}))
}

fn merged_conditions(old: &[PodCondition], new: &[PodCondition]) -> Vec<Value> {
    let changed = new.iter().filter(|new| !old.iter().any(|old| conditions_equal(old, new))).map(|new| {
        // Conditions merge by key, so fields that are now absent must be cleared.
        let mut new = json!(new);
        if let Some(fields) = new.as_object_mut() {
            for field in ["reason", "message"] {
                fields.entry(field).or_insert(Value::Null);
            }
        }
        new
    });

    let has = |conditions: &[PodCondition], type_: &str| conditions.iter().any(|it| it.type_ == type_);
    let over = TRANSIENT_CONDITIONS.into_iter().filter(|type_| has(old, type_) && !has(new, type_));
    changed.chain(over.map(|type_| json!({"type": type_, "$patch": "delete"}))).collect()
}

fn equal(old: Option<&Value>, new: Option<&Value>) -> bool {
    match (old, new) {
        (None | Some(Value::Null), None | Some(Value::Null)) => true,
        (Some(old), Some(new)) => without_empty(old) == without_empty(new),
        _ => false,
    }
}

/// Drops nulls and empty maps, which the server may or may not store.
fn without_empty(value: &Value) -> Value {
    match value {
        Value::Object(map) => Value::Object(
            map.iter()
                .map(|(k, v)| (k.clone(), without_empty(v)))
                .filter(|(_, v)| !v.is_null() && v.as_object().is_none_or(|m| !m.is_empty()))
                .collect(),
        ),
        Value::Array(list) => Value::Array(list.iter().map(without_empty).collect()),
        other => other.clone(),
    }
}

fn conditions_equal(old: &PodCondition, new: &PodCondition) -> bool {
    old.type_ == new.type_
        && old.status == new.status
        && old.reason == new.reason
        && old.message == new.message
        && old.observed_generation == new.observed_generation
}

fn merged_ips(old: Vec<&str>, new: Vec<&str>) -> Value {
    let gone = old.into_iter().filter(|ip| !new.contains(ip)).map(|ip| json!({"ip": ip, "$patch": "delete"}));
    new.iter().map(|ip| json!({"ip": ip})).chain(gone).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(value: Value) -> PodStatus {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn an_unchanged_status_needs_no_patch() {
        let s = json!({"phase": "Running", "podIPs": [{"ip": "10.0.0.1"}], "conditions": [
            {"type": "Ready", "status": "True"}, {"type": "example.com/gate", "status": "True"}
        ]});
        assert_eq!(status_patch("u", &status(s.clone()), &status(s)), None);
    }

    #[test]
    fn obsolete_values_are_removed() {
        let old = json!({"phase": "Running", "podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}], "conditions": [
            {"type": "Ready", "status": "False", "reason": "ContainersNotReady", "message": "x"}
        ]});
        let new = status(json!({"phase": "Running", "podIP": "10.0.0.2", "podIPs": [{"ip": "10.0.0.2"}],
            "conditions": [{"type": "Ready", "status": "True"}]}));
        let patch = status_patch("u", &status(old), &new).unwrap();
        assert_eq!(
            patch,
            json!({"metadata": {"uid": "u"}, "status": {
                "podIP": "10.0.0.2",
                "podIPs": [{"ip": "10.0.0.2"}, {"ip": "10.0.0.1", "$patch": "delete"}],
                "conditions": [{"type": "Ready", "status": "True", "reason": null, "message": null}]
            }})
        );
    }
}
