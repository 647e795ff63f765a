//! Converts between `autoscaling/v1` and `autoscaling/v2`. v1 keeps the additional fields in annotations.
//!
//! Source: `pkg/apis/autoscaling/v1/conversion.go`.

use super::{is_cpu_utilization, utilization};
use crate::json::{items, object};
use crate::{at, at_dotted, set_dotted};
use serde_json::{Map, Value, json};

const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";
const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";
const ALL: [&str; 4] = [METRICS, BEHAVIOR, CURRENT_METRICS, CONDITIONS];

/// Path in `autoscaling/v2`, name in `autoscaling/v1`.
type Fields = &'static [(&'static str, &'static str)];

/// The spec and status fields of each metric type.
const SOURCES: [(&str, Fields, Fields); 5] = [
    (
        "resource",
        &[
            ("name", "name"),
            ("target.averageUtilization", "targetAverageUtilization"),
            ("target.averageValue", "targetAverageValue"),
        ],
        &[
            ("name", "name"),
            ("current.averageUtilization", "currentAverageUtilization"),
            ("current.averageValue", "currentAverageValue"),
        ],
    ),
    (
        "containerResource",
        &[
            ("name", "name"),
            ("container", "container"),
            ("target.averageUtilization", "targetAverageUtilization"),
            ("target.averageValue", "targetAverageValue"),
        ],
        &[
            ("name", "name"),
            ("container", "container"),
            ("current.averageUtilization", "currentAverageUtilization"),
            ("current.averageValue", "currentAverageValue"),
        ],
    ),
    (
        "pods",
        &[
            ("metric.name", "metricName"),
            ("metric.selector", "selector"),
            ("target.averageValue", "targetAverageValue"),
        ],
        &[
            ("metric.name", "metricName"),
            ("metric.selector", "selector"),
            ("current.averageValue", "currentAverageValue"),
        ],
    ),
    (
        "object",
        &[
            ("describedObject", "target"),
            ("metric.name", "metricName"),
            ("metric.selector", "selector"),
            ("target.value", "targetValue"),
            ("target.averageValue", "averageValue"),
        ],
        &[
            ("describedObject", "target"),
            ("metric.name", "metricName"),
            ("metric.selector", "selector"),
            ("current.value", "currentValue"),
            ("current.averageValue", "averageValue"),
        ],
    ),
    (
        "external",
        &[
            ("metric.name", "metricName"),
            ("metric.selector", "metricSelector"),
            ("target.value", "targetValue"),
            ("target.averageValue", "targetAverageValue"),
        ],
        &[
            ("metric.name", "metricName"),
            ("metric.selector", "metricSelector"),
            ("current.value", "currentValue"),
            ("current.averageValue", "currentAverageValue"),
        ],
    ),
];

/// Quantities that are mandatory in `autoscaling/v1`, where 0 means unset.
const NOT_OPTIONAL: [(&str, &str); 5] = [
    ("pods", "targetAverageValue"),
    ("object", "targetValue"),
    ("object", "currentValue"),
    ("external", "currentValue"),
    ("", "currentAverageValue"),
];

fn must_be_there(source: &str, name: &str) -> bool {
    NOT_OPTIONAL.iter().any(|(of, field)| *field == name && (*of == source || of.is_empty()))
        && (source, name) != ("external", "currentAverageValue")
}

fn old_metric(metric: &Value, is_status: bool) -> Value {
    let mut old = json!({"type": metric["type"]});
    for (key, spec, status) in SOURCES {
        let Some(source) = metric.get(key).filter(|source| source.is_object()) else { continue };
        let mut fields = Map::new();
        for (path, name) in if is_status { status } else { spec } {
            match at_dotted(source, path).filter(|value| !value.is_null()) {
                Some(value) => fields.insert((*name).to_owned(), value.clone()),
                None if must_be_there(key, name) => fields.insert((*name).to_owned(), "0".into()),
                None => None,
            };
        }
        old[key] = fields.into();
    }
    old
}

fn new_metric(metric: &Value, is_status: bool) -> Value {
    let mut new = json!({"type": metric["type"]});
    for (key, spec, status) in SOURCES {
        let Some(fields) = metric.get(key).filter(|fields| fields.is_object()) else { continue };
        let mut source = json!({});
        for (path, name) in if is_status { status } else { spec } {
            let value = fields.get(*name).filter(|value| !value.is_null());
            if let Some(value) = value.filter(|value| !(must_be_there(key, name) && **value == "0")) {
                set_dotted(&mut source, path, value.clone());
            }
        }
        if !is_status {
            let has = |path: &str| at_dotted(&source, path).is_some();
            let kind = match key {
                _ if has("target.averageUtilization") => "Utilization",
                "object" if !has("target.averageValue") => "Value",
                "external" if has("target.value") => "Value",
                _ => "AverageValue",
            };
            set_dotted(&mut source, "target.type", kind.into());
        } else if source.get("current").is_none() {
            source["current"] = json!({});
        }
        new[key] = source;
    }
    new
}

/// Parses an annotation as JSON. As upstream, an invalid annotation counts as missing.
fn annotation(autoscaler: &Value, name: &str) -> Option<Value> {
    let text = at(autoscaler, &["metadata", "annotations", name])?.as_str()?;
    serde_json::from_str(text).ok()
}

fn metrics_of(autoscaler: &Value, name: &str, is_status: bool) -> Option<Vec<Value>> {
    let metrics = annotation(autoscaler, name)?;
    Some(metrics.as_array()?.iter().map(|metric| new_metric(metric, is_status)).collect())
}

/// Returns whether a v1 object has metrics other than the target CPU utilization.
pub(super) fn has_other_metrics(autoscaler: &Value) -> bool {
    metrics_of(autoscaler, METRICS, false).is_some_and(|metrics| !metrics.is_empty())
}

/// Changes the case of field names, because the annotation uses the field names of an internal Go type.
fn recased(value: &Value, change: fn(char) -> char) -> Value {
    match value {
        Value::Object(map) => {
            let renamed = |name: &str| {
                let mut letters = name.chars();
                letters.next().map(change).into_iter().chain(letters).collect::<String>()
            };
            let fields = map.iter().filter(|(_, value)| !value.is_null());
            Value::Object(fields.map(|(name, value)| (renamed(name), recased(value, change))).collect())
        }
        Value::Array(items) => items.iter().map(|item| recased(item, change)).collect(),
        other => other.clone(),
    }
}

fn set_annotation(autoscaler: &mut Value, name: &str, value: Option<Value>) {
    let Some(metadata) = autoscaler.as_object_mut().and_then(|a| object(a, "metadata")) else { return };
    match value {
        Some(value) => {
            if let Some(annotations) = object(metadata, "annotations") {
                annotations.insert(name.to_owned(), value);
            }
        }
        None => {
            let Some(Value::Object(annotations)) = metadata.get_mut("annotations") else { return };
            annotations.remove(name);
            if annotations.is_empty() {
                metadata.remove("annotations");
            }
        }
    }
}

fn raw_annotation(autoscaler: &Value, name: &str) -> Option<Value> {
    at(autoscaler, &["metadata", "annotations", name]).cloned()
}

/// Removes the status annotations, because a new object has no status.
pub(super) fn clear_status(autoscaler: &mut Value) {
    for name in [CURRENT_METRICS, CONDITIONS] {
        set_annotation(autoscaler, name, None);
    }
}

/// Copies the status annotations from `old`.
pub(super) fn keep_status(new: &mut Value, old: &Value) {
    for name in [CURRENT_METRICS, CONDITIONS] {
        set_annotation(new, name, raw_annotation(old, name));
    }
}

/// Copies the spec annotations from `old`.
pub(super) fn keep_spec(new: &mut Value, old: &Value) {
    for name in [METRICS, BEHAVIOR] {
        set_annotation(new, name, raw_annotation(old, name));
    }
}

/// From `autoscaling/v1` to `autoscaling/v2`.
pub(super) fn to_v2(autoscaler: &mut Value) {
    autoscaler["apiVersion"] = "autoscaling/v2".into();
    let behavior = annotation(autoscaler, BEHAVIOR).map(|b| recased(&b, |c| c.to_ascii_lowercase()));
    let mut metrics = metrics_of(autoscaler, METRICS, false).unwrap_or_default();
    let current = metrics_of(autoscaler, CURRENT_METRICS, true);
    let conditions = annotation(autoscaler, CONDITIONS).filter(Value::is_array);
    if let Some(Value::Object(spec)) = autoscaler.get_mut("spec") {
        if let Some(percent) = spec.remove("targetCPUUtilizationPercentage").filter(|p| !p.is_null()) {
            metrics.push(utilization(percent));
        }
        if metrics.is_empty() {
            metrics.push(utilization(super::DEFAULT_UTILIZATION.into()));
        }
        spec.insert("metrics".into(), metrics.into());
        if let Some(behavior) = behavior.filter(|b| b.as_object().is_some_and(|b| !b.is_empty())) {
            spec.insert("behavior".into(), behavior);
        }
    }
    if let Some(Value::Object(status)) = autoscaler.get_mut("status") {
        let percent = status.remove("currentCPUUtilizationPercentage").filter(|p| !p.is_null());
        let cpu = |percent| {
            let current = json!({"averageUtilization": percent});
            vec![json!({"type": "Resource", "resource": {"name": "cpu", "current": current}})]
        };
        if let Some(current) = current.or_else(|| percent.map(cpu)) {
            status.insert("currentMetrics".into(), current.into());
        }
        if let Some(conditions) = conditions {
            status.insert("conditions".into(), conditions);
        }
    }
    for name in ALL {
        set_annotation(autoscaler, name, None);
    }
}

/// From `autoscaling/v2` to `autoscaling/v1`.
pub(super) fn from_v2(autoscaler: &mut Value) {
    autoscaler["apiVersion"] = "autoscaling/v1".into();
    let metrics = items(autoscaler, &["spec", "metrics"]);
    let percent = metrics.iter().find(|metric| is_cpu_utilization(metric));
    let percent = percent.map(|metric| metric["resource"]["target"]["averageUtilization"].clone());
    let others: Vec<Value> =
        metrics.iter().filter(|m| !is_cpu_utilization(m)).map(|m| old_metric(m, false)).collect();
    let current = items(autoscaler, &["status", "currentMetrics"]);
    let is_cpu = |m: &&Value| m["type"] == "Resource" && m["resource"]["name"] == "cpu";
    let used = current.iter().rfind(is_cpu).map(|m| m["resource"]["current"]["averageUtilization"].clone());
    let current: Vec<Value> = current.iter().map(|m| old_metric(m, true)).collect();
    for name in ALL {
        set_annotation(autoscaler, name, None);
    }
    let text = |list: Vec<Value>| (!list.is_empty()).then(|| Value::from(Value::Array(list).to_string()));
    let mut notes = vec![(METRICS, text(others)), (CURRENT_METRICS, text(current))];
    if let Some(Value::Object(spec)) = autoscaler.get_mut("spec") {
        spec.remove("metrics");
        let behavior = spec.remove("behavior").filter(Value::is_object);
        let behavior = behavior.map(|b| recased(&b, |c| c.to_ascii_uppercase()).to_string().into());
        notes.push((BEHAVIOR, behavior));
        if let Some(percent) = percent {
            spec.insert("targetCPUUtilizationPercentage".into(), percent);
        }
    }
    let conditions = items(autoscaler, &["status", "conditions"]).to_vec();
    notes.push((CONDITIONS, text(conditions)));
    if let Some(Value::Object(status)) = autoscaler.get_mut("status") {
        status.remove("currentMetrics");
        status.remove("conditions");
        status.entry("currentReplicas").or_insert_with(|| 0.into());
        if let Some(used) = used.filter(|used| !used.is_null()) {
            status.insert("currentCPUUtilizationPercentage".into(), used);
        }
    }
    for (name, value) in notes {
        if value.is_some() {
            set_annotation(autoscaler, name, value);
        }
    }
}
