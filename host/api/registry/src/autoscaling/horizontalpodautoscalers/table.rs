//! The table columns of autoscalers. Source: `printHorizontalPodAutoscaler`.

use crate::json::{items, number, text};
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, age_cell, at, name_cell};
use serde_json::Value;

/// Maximum number of metrics shown in a cell.
const SHOWN: usize = 2;

pub(super) const COLUMNS: &[Column] = &[
    NAME_COLUMN,
    Column::new(
        "Reference",
        "scaleTargetRef points to the target resource to scale, and is used to the pods for which metrics should be collected, as well as to actually change the replica count.",
    ),
    Column::new(
        "Targets",
        "metrics contains the specifications for which to use to calculate the desired replica count (the maximum replica count across all metrics will be used).  The desired replica count is calculated multiplying the ratio between the target value and the current value by the current number of pods.  Ergo, metrics used must decrease as the pod count is increased, and vice-versa.  See the individual metric source types for more information about how each type of metric must respond.",
    ),
    Column::new(
        "MinPods",
        "minReplicas is the lower limit for the number of replicas to which the autoscaler can scale down.  It defaults to 1 pod.  minReplicas is allowed to be 0 if the alpha feature gate HPAScaleToZero is enabled and at least one Object or External metric is configured.  Scaling is active as long as at least one metric value is available.",
    ),
    Column::new(
        "MaxPods",
        "maxReplicas is the upper limit for the number of replicas to which the autoscaler can scale up. It cannot be less that minReplicas.",
    ),
    Column::new(
        "Replicas",
        "currentReplicas is current number of replicas of pods managed by this autoscaler, as last seen by the autoscaler.",
    ),
    AGE_COLUMN,
];

pub(super) fn cells(cx: &Context<'_>, autoscaler: &Value) -> Vec<Value> {
    let target = |key: &str| text(autoscaler, &["spec", "scaleTargetRef", key]);
    let minimum = at(autoscaler, &["spec", "minReplicas"]).and_then(Value::as_i64);
    vec![
        name_cell(autoscaler),
        format!("{}/{}", target("kind"), target("name")).into(),
        targets(items(autoscaler, &["spec", "metrics"]), items(autoscaler, &["status", "currentMetrics"]))
            .into(),
        minimum.map_or_else(|| "<unset>".to_owned(), |minimum| minimum.to_string()).into(),
        number(autoscaler, &["spec", "maxReplicas"]).into(),
        number(autoscaler, &["status", "currentReplicas"]).into(),
        age_cell(cx, autoscaler),
    ]
}

fn targets(metrics: &[Value], current: &[Value]) -> String {
    if metrics.is_empty() {
        return "<none>".to_owned();
    }
    let shown = metrics.iter().take(SHOWN).enumerate();
    let shown: Vec<String> =
        shown.map(|(i, metric)| target(metric, current.get(i).unwrap_or(&Value::Null))).collect();
    let shown = shown.join(", ");
    match metrics.len().saturating_sub(SHOWN) {
        0 => shown,
        more => format!("{shown} + {more} more..."),
    }
}

/// `cpu: 12%/80%`
fn target(metric: &Value, current: &Value) -> String {
    let (key, is_resource) = match text(metric, &["type"]) {
        "Resource" => ("resource", true),
        "ContainerResource" => ("containerResource", true),
        "Pods" => ("pods", false),
        "Object" => ("object", false),
        "External" => ("external", false),
        _ => return "<unknown type>".to_owned(),
    };
    let now = |value: &str| match at(current, &[key, "current", value]) {
        Some(Value::String(quantity)) => quantity.clone(),
        Some(Value::Number(percent)) => format!("{percent}%"),
        _ => "<unknown>".to_owned(),
    };
    let validate_target = |value: &str| at(metric, &[key, "target", value]).filter(|v| !v.is_null());
    let name = text(metric, &[key, "name"]);
    match (validate_target("averageValue").and_then(Value::as_str), is_resource) {
        (Some(validate_target), true) => format!("{name}: {}/{validate_target}", now("averageValue")),
        (Some(validate_target), false) if key == "pods" => {
            format!("{}/{validate_target}", now("averageValue"))
        }
        (Some(validate_target), false) => format!("{}/{validate_target} (avg)", now("averageValue")),
        (None, true) => {
            let percent = validate_target("averageUtilization").and_then(Value::as_i64);
            let validate_target =
                percent.map_or_else(|| "<auto>".to_owned(), |percent| format!("{percent}%"));
            format!("{name}: {}/{validate_target}", now("averageUtilization"))
        }
        (None, false) => {
            format!(
                "{}/{}",
                now("value"),
                validate_target("value").and_then(Value::as_str).unwrap_or_default()
            )
        }
    }
}
