//! HorizontalPodAutoscalers, which scale a workload according to metrics.
//!
//! They are stored as `autoscaling/v2`. Source: `pkg/registry/autoscaling/horizontalpodautoscaler`,
//! `pkg/apis/autoscaling/{v1,v2}/defaults.go`.

mod metrics;
mod table;
mod v1;
mod validation;

use crate::json::{number, object, set_default};
use crate::{Column, Context, Strategy, copy_field, keep_only_status};
use orlop_apimachinery::field::{Path, invalid};
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value, json};

/// The strategy of `autoscaling/v2`, the stored form.
#[derive(Debug)]
pub(crate) struct Autoscalers;

/// The strategy of `autoscaling/v1`, which keeps the fields of v2 in annotations.
#[derive(Debug)]
pub(crate) struct AutoscalersV1;

/// The default target CPU utilization, in percent of the request.
const DEFAULT_UTILIZATION: i64 = 80;

impl Strategy for Autoscalers {
    fn default(&self, autoscaler: &mut Value) {
        let Some(spec) = autoscaler.as_object_mut().and_then(|a| object(a, "spec")) else { return };
        set_default(spec, "minReplicas", 1);
        if spec.get("metrics").is_none_or(|m| m.is_null() || m.as_array().is_some_and(Vec::is_empty)) {
            spec.insert("metrics".into(), json!([utilization(DEFAULT_UTILIZATION.into())]));
        }
        if let Some(Value::Object(behavior)) = spec.get_mut("behavior") {
            let percent = json!({"type": "Percent", "value": 100, "periodSeconds": 15});
            let pods = json!({"type": "Pods", "value": 4, "periodSeconds": 15});
            fill_in_rules(behavior, "scaleUp", Some(0), json!([pods, percent]));
            // The controller decides the default scale-down stabilization window.
            fill_in_rules(behavior, "scaleDown", None, json!([percent]));
        }
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, autoscaler: &mut Value) {
        autoscaler["status"] = json!({ "desiredReplicas": 0 });
    }

    fn prepare_for_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        copy_field(new, old, "status");
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_only_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, autoscaler: &Value) -> Vec<Cause> {
        validation::errors(autoscaler, None)
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        validation::errors(new, Some(old))
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, _old: &Value) -> Vec<Cause> {
        let counts = ["currentReplicas", "desiredReplicas"].map(|key| (key, number(new, &["status", key])));
        let negative = counts.into_iter().filter(|(_, count)| *count < 0);
        let path = Path::new("status");
        negative.map(|(key, count)| invalid(&path.child(key), count, validation::NOT_NEGATIVE)).collect()
    }

    fn columns(&self) -> &'static [Column] {
        table::COLUMNS
    }

    fn cells(&self, cx: &Context<'_>, autoscaler: &Value) -> Vec<Value> {
        table::cells(cx, autoscaler)
    }
}

/// Converts to `autoscaling/v2`, because upstream uses one strategy for all versions.
fn converted(autoscaler: &Value) -> Value {
    let mut converted = autoscaler.clone();
    v1::to_v2(&mut converted);
    converted
}

impl Strategy for AutoscalersV1 {
    fn default(&self, autoscaler: &mut Value) {
        let has_metrics = v1::has_other_metrics(autoscaler);
        let Some(spec) = autoscaler.as_object_mut().and_then(|a| object(a, "spec")) else { return };
        set_default(spec, "minReplicas", 1);
        if !has_metrics {
            set_default(spec, "targetCPUUtilizationPercentage", DEFAULT_UTILIZATION);
        }
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, autoscaler: &mut Value) {
        autoscaler["status"] = json!({ "currentReplicas": 0, "desiredReplicas": 0 });
        v1::clear_status(autoscaler);
    }

    fn prepare_for_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        copy_field(new, old, "status");
        v1::keep_status(new, old);
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_only_status(new, old);
        v1::keep_spec(new, old);
    }

    fn validate(&self, cx: &Context<'_>, autoscaler: &Value) -> Vec<Cause> {
        Autoscalers.validate(cx, &converted(autoscaler))
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        Autoscalers.validate_update(cx, &converted(new), &converted(old))
    }

    fn validate_status_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        Autoscalers.validate_status_update(cx, new, old)
    }

    fn columns(&self) -> &'static [Column] {
        table::COLUMNS
    }

    fn cells(&self, cx: &Context<'_>, autoscaler: &Value) -> Vec<Value> {
        table::cells(cx, &converted(autoscaler))
    }

    fn from_storage(&self, autoscaler: &mut Value) {
        v1::from_v2(autoscaler);
    }

    fn to_storage(&self, autoscaler: &mut Value) {
        v1::to_v2(autoscaler);
        // A `behavior` that came from an annotation is defaulted like any other.
        Autoscalers.default(autoscaler);
    }
}

/// Returns the metric for a target CPU utilization.
fn utilization(percent: Value) -> Value {
    json!({"type": "Resource", "resource": {
        "name": "cpu", "target": {"type": "Utilization", "averageUtilization": percent},
    }})
}

fn fill_in_rules(behavior: &mut Map<String, Value>, key: &str, window: Option<i64>, policies: Value) {
    let Some(rules) = object(behavior, key) else { return };
    set_default(rules, "selectPolicy", "Max");
    if let Some(window) = window {
        set_default(rules, "stabilizationWindowSeconds", window);
    }
    set_default(rules, "policies", policies);
}

/// Whether a metric is the one that `autoscaling/v1` has a field for.
fn is_cpu_utilization(metric: &Value) -> bool {
    metric["type"] == "Resource"
        && metric["resource"]["name"] == "cpu"
        && !metric["resource"]["target"]["averageUtilization"].is_null()
}

#[cfg(test)]
mod tests;
