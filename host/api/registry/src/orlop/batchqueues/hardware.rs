//! Validates a queue's GPU types and node features.

use crate::json::text;
use orlop_apimachinery::field::{Path, invalid, required, too_many};
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{names, resources};
use serde_json::Value;

/// The most GPU types of a queue, and the most features.
const MAX_NAMES: usize = 128;
const MAX_LABELS: usize = 16;

pub(super) fn check(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for (name, gpu_type) in entries(&spec["gpuTypes"], &path.child("gpuTypes"), MAX_NAMES, errors) {
        let at = path.child("gpuTypes").key(name);
        check_name(name, &at, errors);
        if name.parse::<u64>().is_ok() {
            errors.push(invalid(&at, name.as_str(), "must not be a number, which --gres takes for a count"));
        }
        check_gpu_type(gpu_type, &at, errors);
    }

    for (name, feature) in entries(&spec["features"], &path.child("features"), MAX_NAMES, errors) {
        let at = path.child("features").key(name);
        check_name(name, &at, errors);
        check_selector(feature, &at, errors);
        if !has_selector(feature) {
            errors.push(required(&at.child("nodeSelector"), "the labels of the nodes that have the feature"));
        }
    }
}

/// Validates the GPU type that a limit names. The scheduler checks one that the queue inherits.
pub(super) fn check_limited_type(spec: &Value, name: &str, path: &Path, errors: &mut Vec<Cause>) {
    let gpu_type = &spec["gpuTypes"][name];
    if gpu_type.is_null() && text(spec, &["parent"]).is_empty() {
        errors.push(invalid(path, name, "must be one of the queue's gpuTypes"));
    } else if gpu_type["deviceClass"].is_string() {
        let reason = "a type with a deviceClass cannot be limited, because another class can select the same devices; \
                      limit the resource of each class instead";
        errors.push(invalid(path, name, reason));
    } else {
        check_name(name, path, errors);
    }
}

/// Returns the entries of a map, or none if it has too many.
fn entries<'v>(
    map: &'v Value,
    path: &Path,
    max: usize,
    errors: &mut Vec<Cause>,
) -> Vec<(&'v String, &'v Value)> {
    let entries: Vec<_> = map.as_object().into_iter().flatten().collect();
    if entries.len() > max {
        errors.push(too_many(path, entries.len(), max));
        return Vec::new();
    }
    entries
}

/// The syntax of a label's value has none of the separators of `--gres` and `--constraint`.
fn check_name(name: &str, path: &Path, errors: &mut Vec<Cause>) {
    if name.is_empty() || !names::label_value(name).is_empty() {
        let reason =
            "must have up to 63 letters, digits, '-', '_' or '.', and begin and end with a letter or digit";
        errors.push(invalid(path, name, reason));
    }
}

fn check_gpu_type(gpu_type: &Value, path: &Path, errors: &mut Vec<Cause>) {
    check_selector(gpu_type, path, errors);

    match (gpu_type["resource"].as_str(), gpu_type["deviceClass"].as_str()) {
        (None, None) if !has_selector(gpu_type) => {
            errors.push(required(path, "must set nodeSelector, resource or deviceClass"));
        }
        (Some(_), Some(class)) => {
            errors.push(invalid(&path.child("deviceClass"), class, "must not be set together with resource"));
        }
        (Some(name), None) if !resources::is_extended(name) || !names::qualified_name(name).is_empty() => {
            let reason = "must be an extended resource, such as nvidia.com/gpu";
            errors.push(invalid(&path.child("resource"), name, reason));
        }
        (None, Some(class)) if !names::dns1123_subdomain(class).is_empty() => {
            errors.push(invalid(&path.child("deviceClass"), class, "must be the name of a DeviceClass"));
        }
        _ => {}
    }
}

fn has_selector(owner: &Value) -> bool {
    owner["nodeSelector"].as_object().is_some_and(|labels| !labels.is_empty())
}

fn check_selector(owner: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let path = path.child("nodeSelector");
    for (key, value) in entries(&owner["nodeSelector"], &path, MAX_LABELS, errors) {
        let reasons = names::qualified_name(key).into_iter().chain(names::label_value(text(value, &[])));
        errors.extend(reasons.take(1).map(|reason| invalid(&path.key(key), value.clone(), &reason)));
    }
}
