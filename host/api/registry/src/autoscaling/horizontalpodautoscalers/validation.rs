//! Validates autoscalers. Source: `pkg/apis/autoscaling/validation`.

use super::metrics::{is_positive, metric, quantity};
use crate::at;
use crate::json::{items, number, text};
use orlop_apimachinery::field::{Path, forbidden, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

pub(super) const NOT_NEGATIVE: &str = "must be greater than or equal to 0";
/// Longest period of a policy, in seconds.
const MAX_PERIOD: i64 = 1800;
/// Longest stabilization window, in seconds.
const MAX_WINDOW: i64 = 3600;

/// Which `apiVersion` a reference may have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ApiVersions {
    /// Only versions with a named group.
    Named,
    /// Also the core group.
    Core,
    /// Any value, because the stored object already has it.
    Any,
}

/// Validates an autoscaler in `autoscaling/v2` form. For an update, `old` is the stored object.
pub(super) fn errors(autoscaler: &Value, old: Option<&Value>) -> Vec<Cause> {
    let (path, mut errors) = (Path::new("spec"), Vec::new());
    let spec = autoscaler.get("spec").unwrap_or(&Value::Null);
    let minimum = |spec: &Value| spec.get("minReplicas").and_then(Value::as_i64);
    let (min, max) = (minimum(spec), number(spec, &["maxReplicas"]));
    // A stored object with 0 was written when that was allowed, and may keep it.
    let bound = i64::from(old.and_then(|old| minimum(&old["spec"])) != Some(0));
    if let Some(min) = min.filter(|min| *min < bound) {
        let detail = format!("must be greater than or equal to {bound}");
        errors.push(invalid(&path.child("minReplicas"), min, &detail));
    }
    let at_max = path.child("maxReplicas");
    match max {
        0 => errors.push(required(&at_max, "must be set and greater than 0")),
        ..0 => errors.push(invalid(&at_max, max, "must be greater than or equal to 1")),
        _ => {}
    }
    if min.is_some_and(|min| max < min) {
        errors.push(invalid(&at_max, max, "must be greater than or equal to `minReplicas`"));
    }
    let target = spec.get("scaleTargetRef").unwrap_or(&Value::Null);
    reference(target, &path.child("scaleTargetRef"), allowed_for_target(target, old), &mut errors);

    let metrics = items(spec, &["metrics"]);
    let described = allowed_for_metrics(old);
    for (i, given) in metrics.iter().enumerate() {
        metric(given, &path.child("metrics").index(i), described, &mut errors);
    }
    let has = |kind: &str| metrics.iter().any(|metric| text(metric, &["type"]) == kind);
    if min == Some(0) && !has("Object") && !has("External") {
        let detail =
            "must specify at least one Object or External metric to support scaling to zero replicas";
        errors.push(forbidden(&path.child("metrics"), detail));
    }
    for key in ["scaleUp", "scaleDown"] {
        if let Some(given) = at(spec, &["behavior", key]).filter(|given| given.is_object()) {
            rules(given, &path.child("behavior").child(key), &mut errors);
        }
    }
    errors
}

fn allowed_for_target(target: &Value, old: Option<&Value>) -> ApiVersions {
    let same = |old: &Value| {
        let old = &old["spec"]["scaleTargetRef"];
        ["apiVersion", "kind"].iter().all(|key| text(old, &[key]) == text(target, &[key]))
    };
    match old {
        Some(old) if same(old) => ApiVersions::Any,
        // This is the only scalable type in the core group.
        _ if text(target, &["kind"]) == "ReplicationController" => ApiVersions::Core,
        _ => ApiVersions::Named,
    }
}

fn allowed_for_metrics(old: Option<&Value>) -> ApiVersions {
    let metrics = old.map_or(&[][..], |old| items(old, &["spec", "metrics"]));
    let is_bad = |metric: &Value| {
        let version = text(metric, &["object", "describedObject", "apiVersion"]);
        api_version_error(version, ApiVersions::Core).is_some()
    };
    if metrics.iter().any(is_bad) { ApiVersions::Any } else { ApiVersions::Core }
}

fn api_version_error(version: &str, allowed: ApiVersions) -> Option<String> {
    let group = version.split_once('/').map_or("", |(group, _)| group);
    match allowed {
        ApiVersions::Any => None,
        _ if version.matches('/').count() > 1 => Some(format!("unexpected GroupVersion string: {version}")),
        ApiVersions::Named if group.is_empty() => Some("apiVersion must specify API group".to_owned()),
        _ => None,
    }
}

/// Validates a `CrossVersionObjectReference`.
pub(super) fn reference(given: &Value, path: &Path, allowed: ApiVersions, errors: &mut Vec<Cause>) {
    for key in ["kind", "name"] {
        let (value, path) = (text(given, &[key]), path.child(key));
        if value.is_empty() {
            errors.push(required(&path, ""));
        }
        errors.extend(names::path_segment(value).iter().map(|reason| invalid(&path, value, reason)));
    }
    let version = text(given, &["apiVersion"]);
    if let Some(reason) = api_version_error(version, allowed) {
        errors.push(invalid(&path.child("apiVersion"), version, &reason));
    }
}

fn rules(given: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let at_window = path.child("stabilizationWindowSeconds");
    match number(given, &["stabilizationWindowSeconds"]) {
        window @ ..0 => errors.push(invalid(&at_window, window, "must be greater than or equal to zero")),
        window if window > MAX_WINDOW => {
            let detail = format!("must be less than or equal to {MAX_WINDOW}");
            errors.push(invalid(&at_window, window, &detail));
        }
        _ => {}
    }
    let select = given.get("selectPolicy").and_then(Value::as_str);
    if let Some(select) = select.filter(|select| !["Disabled", "Max", "Min"].contains(select)) {
        errors.push(not_supported(&path.child("selectPolicy"), select, &["Disabled", "Max", "Min"]));
    }
    let (at, policies) = (path.child("policies"), items(given, &["policies"]));
    if policies.is_empty() {
        errors.push(required(&at, "must specify at least one Policy"));
    }
    for (i, policy) in policies.iter().enumerate() {
        let at = at.index(i);
        let kind = text(policy, &["type"]);
        if !["Percent", "Pods"].contains(&kind) {
            errors.push(not_supported(&at.child("type"), kind, &["Percent", "Pods"]));
        }
        for key in ["value", "periodSeconds"] {
            let value = number(policy, &[key]);
            if value <= 0 {
                errors.push(invalid(&at.child(key), value, "must be greater than zero"));
            }
        }
        let period = number(policy, &["periodSeconds"]);
        if period > MAX_PERIOD {
            let detail = format!("must be less than or equal to {MAX_PERIOD}");
            errors.push(invalid(&at.child("periodSeconds"), period, &detail));
        }
    }
    let tolerance = given.get("tolerance").unwrap_or(&Value::Null);
    if quantity(tolerance).is_some_and(|tolerance| !tolerance.is_zero() && !is_positive(tolerance)) {
        errors.push(invalid(&path.child("tolerance"), tolerance.clone(), NOT_NEGATIVE));
    }
}
