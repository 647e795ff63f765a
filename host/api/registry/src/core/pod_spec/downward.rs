//! Validates the downward API, which exposes a pod's fields to its containers.

use crate::json::text;
use orlop_apimachinery::field::{Path, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

/// Fields of a pod that an environment variable may hold.
pub(super) const ENV_FIELDS: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];

/// Fields of a pod that a file may hold.
pub(super) const FILE_FIELDS: &[&str] =
    &["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];

/// All fields that the downward API knows, whether or not they are allowed in a given place.
const LABELLED: &[&str] = &[
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.restartPolicy",
    "spec.schedulerName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.phase",
    "status.podIP",
    "status.podIPs",
];

/// Validates a `fieldRef`. Source: `validateObjectFieldSelector`.
pub(super) fn field_ref(reference: &Value, allowed: &[&str], path: &Path, errors: &mut Vec<Cause>) {
    if text(reference, &["apiVersion"]).is_empty() {
        errors.push(required(&path.child("apiVersion"), ""));
        return;
    }
    let field = text(reference, &["fieldPath"]);
    let path = path.child("fieldPath");
    if field.is_empty() {
        errors.push(required(&path, ""));
        return;
    }
    if let Some((map, key)) = field.strip_suffix("']").and_then(|f| f.split_once("['")) {
        match map {
            "metadata.labels" => {
                errors.extend(names::qualified_name(key).iter().map(|reason| invalid(&path, field, reason)));
            }
            "metadata.annotations" => {
                let key = key.to_ascii_lowercase();
                errors.extend(names::qualified_name(&key).iter().map(|reason| invalid(&path, field, reason)));
            }
            _ => errors.push(invalid(&path, field, "does not support subscript")),
        }
    } else if !LABELLED.contains(&field) {
        let detail = format!("error converting fieldPath: field label not supported: {field}");
        errors.push(invalid(&path, field, &detail));
    } else if !allowed.contains(&field) {
        errors.push(not_supported(&path, field, allowed));
    }
}

/// Validates a `resourceFieldRef`. Source: `validateContainerResourceFieldSelector`.
pub(super) fn resource_ref(reference: &Value, path: &Path, errors: &mut Vec<Cause>) {
    const RESOURCES: &[&str] = &[
        "limits.cpu",
        "limits.ephemeral-storage",
        "limits.memory",
        "requests.cpu",
        "requests.ephemeral-storage",
        "requests.memory",
    ];
    let resource = text(reference, &["resource"]);
    let pages = ["limits.hugepages-", "requests.hugepages-"].iter().any(|p| resource.starts_with(p));
    if resource.is_empty() {
        errors.push(required(&path.child("resource"), ""));
    } else if !pages && !RESOURCES.contains(&resource) {
        errors.push(not_supported(&path.child("resource"), resource, RESOURCES));
    }
}
