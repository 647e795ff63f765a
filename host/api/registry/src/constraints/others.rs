//! Constraints on workloads, conditions, namespaces, nodes and CRDs.

use super::Rule::{AtMost, Between, Format, NotNegative, OneOf, Required, Unique, With};
use super::{LABEL, QUALIFIED, Table, each, unless};
use crate::json::{items, number, text};
use orlop_apimachinery::field::{Path, forbidden, invalid};
use orlop_apimachinery::names;
use orlop_apimachinery::resources::{is_hugepages, is_native};
use orlop_apimachinery::status::Cause;
use serde_json::Value;

pub(super) const TABLE: Table = &[
    (
        "ReplicationControllerStatus apps.ReplicaSetStatus apps.DeploymentStatus",
        "",
        &[With(counts), With(replicas)],
    ),
    ("apps.DaemonSetStatus apps.StatefulSetStatus", "", &[With(counts)]),
    (
        "apps.StatefulSetSpec",
        "serviceName",
        &[Format(|name| if name.is_empty() { Vec::new() } else { names::dns1123_label(name) })],
    ),
    ("apps.StatefulSetSpec", "volumeClaimTemplates[]", &[With(named_as_a_volume)]),
    ("policy.PodDisruptionBudgetStatus resource.AllocatedDeviceStatus", "conditions", &[With(conditions)]),
    ("admissionregistration.ValidatingAdmissionPolicyStatus", "conditions", &[With(conditions)]),
    ("Namespace", "", &[With(phase)]),
    ("NamespaceSpec", "finalizers[]", &[QUALIFIED, Format(finalizer)]),
    ("NodeStatus", "allocatable capacity", &[With(amounts)]),
    ("LimitRangeItem", "", &[With(limited)]),
    ("events.EventSeries", "count", &[Required, Between(2, i32::MAX as i64)]),
    ("events.EventSeries", "lastObservedTime", &[Required]),
    (
        "apiextensions.CustomResourceColumnDefinition",
        "format",
        &[OneOf(&["byte", "date", "date-time", "double", "float", "int32", "int64", "password"])],
    ),
    ("apiextensions.CustomResourceDefinitionVersion", "", &[With(version)]),
    ("apiextensions.CustomResourceDefinitionVersion", "selectableFields", &[Unique(Some("jsonPath"))]),
];

fn counts(status: &Value, path: &Path, errors: &mut Vec<Cause>) {
    status
        .as_object()
        .into_iter()
        .flatten()
        .for_each(|(key, count)| NotNegative.check(count, &path.child(key), errors));
}

fn replicas(status: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let parts = ["updatedReplicas", "fullyLabeledReplicas", "readyReplicas", "availableReplicas"];
    for (part, whole) in parts
        .map(|part| (part, "status.replicas"))
        .into_iter()
        .chain([("availableReplicas", "readyReplicas")])
    {
        let count = number(status, &[part]);
        if count > number(status, &[whole.trim_start_matches("status.")]) {
            errors.push(invalid(&path.child(part), count, &format!("cannot be greater than {whole}")));
        }
    }
}

fn named_as_a_volume(claim: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let name = &claim["metadata"]["name"];
    let rule = if name.is_null() { Required } else { LABEL };
    rule.check(name, &path.child("metadata.name"), errors);
}

/// Validates conditions. This is attached per field, because other types use the same struct without validating it.
fn conditions(list: &Value, path: &Path, errors: &mut Vec<Cause>) {
    Unique(Some("type")).check(list, path, errors);
    let rules = [
        ("type", Required),
        ("type", QUALIFIED),
        ("status", Required),
        ("status", OneOf(&["False", "True", "Unknown"])),
        ("observedGeneration", NotNegative),
        ("lastTransitionTime", Required),
        ("reason", Required),
        ("reason", Format(reason)),
        ("reason", AtMost(1024)),
        ("message", AtMost(32 << 10)),
    ];
    for (i, condition) in items(list, &[]).iter().enumerate() {
        rules.iter().for_each(|(key, rule)| rule.check(&condition[key], &path.index(i).child(key), errors));
    }
}

fn reason(word: &str) -> Vec<String> {
    let is_one = !word.starts_with(|c: char| !c.is_ascii_alphabetic())
        && !word.ends_with([',', ':'])
        && word.chars().all(|c| c.is_ascii_alphanumeric() || "_,:".contains(c));
    let reason = "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric \
               characters or '_,:', and must end with an alphanumeric character or '_'";
    unless(is_one, reason)
}

fn phase(namespace: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let (due, when) = match namespace["metadata"]["deletionTimestamp"] {
        Value::Null => ("Active", "empty"),
        _ => ("Terminating", "not empty"),
    };
    if let Some(other) = namespace["status"]["phase"].as_str().filter(|phase| !["", due].contains(phase)) {
        errors.push(invalid(
            &path.child("status.Phase"),
            other,
            &format!("may only be '{due}' if `deletionTimestamp` is {when}"),
        ));
    }
}

fn finalizer(name: &str) -> Vec<String> {
    let is_known = name.contains('/') || ["kubernetes", "orphan", "foregroundDeletion"].contains(&name);
    unless(is_known, "name is neither a standard finalizer name nor is it fully qualified")
}

fn amounts(list: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for (name, amount) in list.as_object().into_iter().flatten() {
        let amount = text(amount, &[]);
        let is_counted = name == "pods" || !is_native(name);
        if amount.starts_with('-') {
            errors.push(invalid(&path.child(name), amount, "must be greater than or equal to 0"));
        } else if is_counted && amount.ends_with(['m', 'u', 'n']) {
            errors.push(invalid(&path.child(name), amount, "must be an integer"));
        }
    }
}

fn limited(item: &Value, path: &Path, errors: &mut Vec<Cause>) {
    match text(item, &["type"]) {
        "Pod" | "Container" => {}
        other if other == "PersistentVolumeClaim" || other.contains('/') => return,
        other => {
            return errors.push(invalid(
                &path.child("type"),
                other,
                "must be a standard limit type or fully qualified",
            ));
        }
    }
    let is_known = |name: &str| {
        name.contains('/') || is_hugepages(name) || ["cpu", "memory", "ephemeral-storage"].contains(&name)
    };
    for (bound, amounts) in item.as_object().into_iter().flatten() {
        for (name, _) in amounts.as_object().into_iter().flatten().filter(|(name, _)| !is_known(name)) {
            errors.push(invalid(
                &path.child(bound).key(name),
                name.as_str(),
                "must be a standard resource for containers",
            ));
        }
    }
}

fn version(version: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if let Some(warning) = version.get("deprecationWarning").filter(|_| version["deprecated"] != true) {
        errors.push(invalid(
            &path.child("deprecationWarning"),
            warning.clone(),
            "can only be set for deprecated versions",
        ));
    }
    let root = &version["schema"]["openAPIV3Schema"];
    if root["nullable"] == true {
        errors.push(forbidden(
            &path.child("schema.openAPIV3Schema.nullable"),
            "nullable cannot be true at the root",
        ));
    }
    for (field, path) in each(version, "selectableFields", path) {
        let steps = text(field, &["jsonPath"]);
        let found = steps
            .split('.')
            .skip(1)
            .fold(root, |at, step| at["properties"].get(step).unwrap_or(&at["additionalProperties"]));
        if found.is_null() {
            errors.push(invalid(
                &path.child("jsonPath"),
                steps,
                "is an invalid path: does not refer to a valid field",
            ));
        }
    }
}
