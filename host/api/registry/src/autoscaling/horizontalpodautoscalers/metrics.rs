//! Validates the metrics of an autoscaler. Source: `pkg/apis/autoscaling/validation`.

use super::validation::{ApiVersions, reference};
use crate::json::text;
use orlop_apimachinery::field::{Path, forbidden, invalid, not_supported, required};
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{Quantity, names};
use serde_json::Value;

/// Type of a metric, and the field that describes it. In upstream's order.
const SOURCES: [(&str, &str); 5] = [
    ("Object", "object"),
    ("External", "external"),
    ("Pods", "pods"),
    ("Resource", "resource"),
    ("ContainerResource", "containerResource"),
];
const TYPES: [&str; 5] = ["ContainerResource", "External", "Object", "Pods", "Resource"];

pub(super) fn quantity(value: &Value) -> Option<Quantity> {
    value.as_str().and_then(|text| Quantity::parse(text).ok())
}

pub(super) fn is_positive(quantity: Quantity) -> bool {
    quantity.signum() > 0
}

fn given<'v>(value: &'v Value, key: &str) -> Option<&'v Value> {
    value.get(key).filter(|value| !value.is_null())
}

pub(super) fn metric(metric: &Value, path: &Path, described: ApiVersions, errors: &mut Vec<Cause>) {
    let kind = text(metric, &["type"]);
    if kind.is_empty() {
        errors.push(required(&path.child("type"), "must specify a metric source type"));
    }
    if !TYPES.contains(&kind) {
        errors.push(not_supported(&path.child("type"), kind, &TYPES));
    }
    let present: Vec<(&str, &Value)> =
        SOURCES.iter().filter_map(|(_, key)| Some((*key, given(metric, key)?))).collect();
    // If several sources are set, only the first is validated.
    if let Some((key, source)) = present.first() {
        let path = path.child(key);
        match *key {
            "object" => {
                let of = source.get("describedObject").unwrap_or(&Value::Null);
                reference(of, &path.child("describedObject"), described, errors);
                identified(source, &path, errors);
            }
            "external" | "pods" => identified(source, &path, errors),
            _ => resource(source, &path, *key == "containerResource", errors),
        }
        let target = source.get("target").unwrap_or(&Value::Null);
        validate_target(target, &path.child("target"), errors);
        completeness(key, target, &path.child("target"), errors);
    }
    let expected = SOURCES.iter().find(|(name, _)| *name == kind).map(|(_, key)| *key);
    if let Some(expected) = expected.filter(|expected| given(metric, expected).is_none()) {
        let detail = "must populate information for the given metric source";
        errors.push(required(&path.child(expected), detail));
    }
    if present.len() != 1 {
        let others = present.iter().filter(|(key, _)| Some(*key) != expected);
        let detail = "must populate the given metric source only";
        errors.extend(others.map(|(key, _)| forbidden(&path.child(key), detail)));
    }
}

fn identified(source: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let (name, path) = (text(source, &["metric", "name"]), path.child("metric").child("name"));
    if name.is_empty() {
        errors.push(required(&path, "must specify a metric name"));
    }
    errors.extend(names::path_segment(name).iter().map(|reason| invalid(&path, name, reason)));
}

fn resource(source: &Value, path: &Path, of_container: bool, errors: &mut Vec<Cause>) {
    let (name, at) = (text(source, &["name"]), path.child("name"));
    if name.is_empty() {
        errors.push(required(&at, "must specify a resource name"));
    }
    if !of_container {
        return;
    }
    if !name.is_empty() {
        errors.extend(names::qualified_name(name).iter().map(|reason| invalid(&at, name, reason)));
        let standard = ["cpu", "memory", "ephemeral-storage"];
        if !name.contains('/') && !standard.contains(&name) && !name.starts_with("hugepages-") {
            errors.push(invalid(&at, name, "must be a standard resource for containers"));
        }
    }
    let (container, at) = (text(source, &["container"]), path.child("container"));
    if container.is_empty() {
        errors.push(required(&at, "must specify a container"));
    } else {
        errors.extend(names::dns1123_label(container).iter().map(|reason| invalid(&at, container, reason)));
    }
}

/// Validates a metric target.
fn validate_target(target: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let kind = text(target, &["type"]);
    if kind.is_empty() {
        errors.push(required(&path.child("type"), "must specify a metric target type"));
    }
    if !["Utilization", "Value", "AverageValue"].contains(&kind) {
        errors.push(invalid(&path.child("type"), kind, "must be either Utilization, Value, or AverageValue"));
    }
    for key in ["value", "averageValue"] {
        if let Some(value) = given(target, key)
            && !quantity(value).is_some_and(is_positive)
        {
            errors.push(invalid(&path.child(key), value.clone(), "must be positive"));
        }
    }
    if let Some(percent) = target["averageUtilization"].as_i64().filter(|percent| *percent < 1) {
        errors.push(invalid(&path.child("averageUtilization"), percent, "must be greater than 0"));
    }
}

/// Validates the combination of fields in a metric target.
fn completeness(source: &str, target: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let has = |key: &str| given(target, key).is_some();
    let average = path.child("averageValue");
    match source {
        "object" if !has("value") && !has("averageValue") => {
            errors.push(required(&average, "must set either a target value or averageValue"));
        }
        "external" if !has("value") && !has("averageValue") => {
            errors.push(required(&average, "must set either a target value for metric or a per-pod target"));
        }
        "external" if has("value") && has("averageValue") => {
            let detail = "may not set both a target value for metric and a per-pod target";
            errors.push(forbidden(&path.child("value"), detail));
        }
        "pods" if !has("averageValue") => {
            errors.push(required(&average, "must specify a positive target averageValue"));
        }
        "resource" | "containerResource" => match (has("averageUtilization"), has("averageValue")) {
            (false, false) => {
                let detail = "must set either a target raw value or a target utilization";
                errors.push(required(&path.child("averageUtilization"), detail));
            }
            (true, true) => {
                errors.push(forbidden(
                    &average,
                    "may not set both a target raw value and a target utilization",
                ));
            }
            _ => {}
        },
        _ => {}
    }
}
