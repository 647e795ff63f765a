//! Constraints on a ResourceSlice and its devices.

use super::{capacity, qualified_name};
use crate::constraints::Rule::MaxItems;
use crate::constraints::{LABEL, each, unless};
use crate::json::{items, number};
use orlop_apimachinery::field::{Path, forbidden, invalid, required, too_many};
use orlop_apimachinery::status::Cause;
use serde_json::Value;

const MAX_DEVICES: usize = 128;
/// The limit if a device has taints or consumes counters.
const MAX_ADVANCED_DEVICES: usize = 64;
const MAX_ATTRIBUTES_AND_CAPACITIES: usize = 32;
const MAX_COUNTERS: usize = 32;
const NODE_FIELDS: [&str; 4] = ["nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection"];

fn entries(map: &Value) -> impl Iterator<Item = (&String, &Value)> {
    map.as_object().into_iter().flatten()
}

pub(super) fn spec(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    const OF_SLICE: &str =
        "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    const OF_DEVICE: &str = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when \
        `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
    const NOT_PER_DEVICE: &str = "`nodeName`, `nodeSelector` and `allNodes` can only be set if \
        `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
    let count = number(spec, &["pool", "resourceSliceCount"]);
    if count <= 0 {
        errors.push(invalid(
            &path.child("pool").child("resourceSliceCount"),
            count,
            "must be greater than zero",
        ));
    }
    one_node_selection(spec, OF_SLICE, path, errors);
    let devices = items(spec, &["devices"]);
    if !devices.is_empty() && !items(spec, &["sharedCounters"]).is_empty() {
        errors.push(invalid(path, "", "only one of `sharedCounters` or `devices` is allowed"));
    }
    let is_advanced =
        |device| ["taints", "consumesCounters"].iter().any(|list| !items(device, &[list]).is_empty());
    let limit = if devices.iter().any(is_advanced) { MAX_ADVANCED_DEVICES } else { MAX_DEVICES };
    MaxItems(limit).check(&spec["devices"], &path.child("devices"), errors);
    for (device, path) in each(spec, "devices", path) {
        if spec["perDeviceNodeSelection"] == true {
            one_node_selection(device, OF_DEVICE, &path, errors);
        } else if NODE_FIELDS.iter().any(|field| !device[field].is_null()) {
            errors.push(invalid(&path, Value::Null, NOT_PER_DEVICE));
        }
    }
}

fn one_node_selection(of: &Value, rule: &str, path: &Path, errors: &mut Vec<Cause>) {
    let mut set = Vec::new();
    for field in NODE_FIELDS {
        match &of[field] {
            Value::Null => {}
            Value::Bool(false) => {
                errors.push(invalid(&path.child(field), false, "must be either unset or set to true"))
            }
            _ => set.push(format!("`{field}`")),
        }
    }
    if set.is_empty() {
        errors.push(required(path, rule));
    } else if set.len() > 1 {
        errors.push(invalid(
            path,
            format!("{{{}}}", set.join(", ")),
            &format!("{rule}, but multiple fields are set"),
        ));
    }
}

pub(super) fn one_term(selector: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let terms = items(selector, &["nodeSelectorTerms"]);
    if terms.len() != 1 {
        errors.push(invalid(
            &path.child("nodeSelectorTerms"),
            terms,
            "must have exactly one node selector term",
        ));
    }
}

pub(super) fn device(device: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let count = entries(&device["attributes"]).count() + entries(&device["capacity"]).count();
    if count > MAX_ATTRIBUTES_AND_CAPACITIES {
        let rule = format!(
            "the total number of attributes and capacities must not exceed {MAX_ATTRIBUTES_AND_CAPACITIES}"
        );
        return errors.push(invalid(path, count, &rule));
    }
    for map in ["attributes", "capacity"] {
        let path = path.child(map);
        entries(&device[map]).for_each(|(name, _)| qualified_name(name, &path, errors));
    }
    for (name, capacity) in entries(&device["capacity"]).filter(|(_, it)| !it["requestPolicy"].is_null()) {
        let path = path.child("capacity").key(name).child("requestPolicy");
        if device["allowMultipleAllocations"] == true {
            capacity::request_policy(capacity, &path, errors);
        } else {
            errors.push(forbidden(&path, "allowMultipleAllocations must be true"));
        }
    }
}

pub(super) fn counters(counters: &Value, path: &Path, errors: &mut Vec<Cause>) {
    match entries(counters).count() {
        0 => errors.push(required(path, "")),
        count if count > MAX_COUNTERS => errors.push(too_many(path, count, MAX_COUNTERS)),
        _ => entries(counters).for_each(|(name, _)| LABEL.check(&name.as_str().into(), path, errors)),
    }
}

pub(super) fn one_value(attribute: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if entries(attribute).count() != 1 {
        errors.push(invalid(path, attribute.clone(), "exactly one value must be specified"));
    }
}

pub(super) fn version(version: &str) -> Vec<String> {
    unless(orlop_cel::device::is_version(version), "must be a string compatible with semver.org spec 2.0.0")
}
