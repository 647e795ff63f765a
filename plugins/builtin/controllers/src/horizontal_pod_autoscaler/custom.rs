//! Metrics of the types Pods, Object and External, which adapters such as KEDA and prometheus-adapter report.

use crate::horizontal_pod_autoscaler::calculator::Goal;
use crate::horizontal_pod_autoscaler::metrics::{Measured, MetricError, NO_PODS, Sources};
use crate::horizontal_pod_autoscaler::model::{AdapterResponse, MetricValue, Pod};
use crate::horizontal_pod_autoscaler::usage::Usage;
use orlop_sdk::apimachinery::Quantity;
use orlop_sdk::apimachinery::json::pointer::text;
use orlop_sdk::apimachinery::quantity::Format;
use serde_json::{Value, json};

/// The target of a metric that is not reported per pod, in milli-units.
#[derive(Clone, Copy)]
enum Target {
    /// The value itself.
    Total(i64),
    /// The value divided by the number of replicas.
    PerPod(i64),
}

fn target(source: &Value, field: &str) -> Option<i64> {
    Some(Quantity::parse(source["target"][field].as_str()?).ok()?.milli_value())
}

fn quantity(milli: i64) -> String {
    Quantity::from_milli(milli, Format::DecimalSi).to_string()
}

/// Rounds up; the conversion saturates.
fn replicas(exact: f64) -> i32 {
    (exact.ceil() as i32).max(0)
}

impl AdapterResponse {
    /// The reported values, of which there is at least one. `api` is `custom` or `external`.
    fn values(&self, api: &str) -> Result<&[MetricValue], String> {
        match &self.error {
            Some(error) => Err(format!("unable to fetch metrics from {api} metrics API: {error}")),
            None if self.items.is_empty() => Err(format!("no metrics returned from {api} metrics API")),
            None => Ok(&self.items),
        }
    }
}

impl Sources<'_> {
    pub(crate) fn pods_metric(
        &self,
        source: &Value,
        answer: &AdapterResponse,
    ) -> Result<Measured, MetricError> {
        let name = text(source, "/metric/name");
        let metric_error = |why: String| {
            let error = format!("failed to get pods metric value: {why}");
            MetricError::new("FailedGetPodsMetric", why, error)
        };
        let goal = target(source, "averageValue").ok_or_else(|| {
            metric_error("invalid pods metric source: no average value target was set".to_owned())
        })?;
        let values = answer
            .values("custom")
            .map_err(|why| metric_error(format!("unable to get metric {name}: {why}")))?;
        let usages = values.iter().map(|v| (v.name.clone(), Usage::assumed(v.value.milli_value())));
        let found =
            self.propose_from(usages.collect(), "", |_| Ok(Goal::Average(goal))).map_err(metric_error)?;
        let current = json!({"averageValue": quantity(found.average)});
        Ok(Measured {
            replicas: found.replicas.max(0),
            name: format!("pods metric {name}"),
            status: json!({"type": "Pods", "pods": {"metric": source["metric"], "current": current}}),
        })
    }

    pub(crate) fn object_metric(
        &self,
        source: &Value,
        answer: &AdapterResponse,
    ) -> Result<Measured, MetricError> {
        let (name, kind) = (text(source, "/metric/name"), text(source, "/describedObject/kind"));
        let metric_error = |why: String, context: &str| {
            let error = format!("failed to get object metric value: {context}{why}");
            MetricError::new("FailedGetObjectMetric", why, error)
        };
        let goal = match text(source, "/target/type") {
            "Value" => target(source, "value").map(Target::Total),
            "AverageValue" => target(source, "averageValue").map(Target::PerPod),
            _ => None,
        };
        let (goal, context, shown) = match goal {
            Some(goal @ Target::Total(_)) => (goal, String::new(), format!("{kind} metric {name}")),
            Some(goal) => (goal, format!("failed to get {name} object metric: "), external_name(source)),
            None => return Err(metric_error(no_target("object"), "")),
        };
        let value = answer.values("custom").and_then(|values| match values {
            [one] => Ok(one.value.milli_value()),
            _ => Err(format!("the custom metrics API returned {} values for one object", values.len())),
        });
        let object = text(source, "/describedObject/name");
        let (replicas, current) = value
            .map_err(|why| {
                format!("unable to get metric {name}: {kind} on {} {object}/{why}", self.namespace)
            })
            .and_then(|value| self.compare(value, goal))
            .map_err(|why| metric_error(why, &context))?;
        let status = json!({
            "metric": source["metric"], "describedObject": source["describedObject"], "current": current,
        });
        Ok(Measured { replicas, name: shown, status: json!({"type": "Object", "object": status}) })
    }

    pub(crate) fn external_metric(
        &self,
        source: &Value,
        answer: &AdapterResponse,
    ) -> Result<Measured, MetricError> {
        let name = text(source, "/metric/name");
        let metric_error = |why: String, context: &str| {
            let error = format!("failed to get {name} external metric value: {context}{why}");
            MetricError::new("FailedGetExternalMetric", why, error)
        };
        let (goal, context) = match (target(source, "averageValue"), target(source, "value")) {
            (Some(each), _) => (Target::PerPod(each), format!("failed to get {name} external metric: ")),
            (None, Some(all)) => (Target::Total(all), format!("failed to get external metric {name}: ")),
            (None, None) => return Err(metric_error(no_target("external"), "")),
        };
        let sum = |values: &[MetricValue]| {
            values.iter().fold(0, |sum: i64, one| sum.saturating_add(one.value.milli_value()))
        };
        let (replicas, current) = answer
            .values("external")
            .map_err(|why| {
                let selector = selector(&source["metric"]["selector"]);
                format!("unable to get external metric {}/{name}/{selector}: {why}", self.namespace)
            })
            .and_then(|values| self.compare(sum(values), goal))
            .map_err(|why| metric_error(why, &context))?;
        let status =
            json!({"type": "External", "external": {"metric": source["metric"], "current": current}});
        Ok(Measured { replicas, name: external_name(source), status })
    }

    /// The replicas that bring `value` to its target, and the metric's `current` for the status.
    fn compare(&self, value: i64, target: Target) -> Result<(i32, Value), String> {
        match target {
            Target::PerPod(each) => {
                let (needed, observed) = (value as f64 / each as f64, f64::from(self.observed_replicas));
                let is_within = self.tolerances.cover(value as f64 / (each as f64 * observed));
                let average = (value as f64 / observed.max(1.0)).ceil() as i64;
                let wanted = if is_within { self.observed_replicas } else { replicas(needed) };
                Ok((wanted, json!({"averageValue": quantity(average)})))
            }
            Target::Total(all) => {
                let ratio = value as f64 / all as f64;
                let wanted = if self.replicas == 0 {
                    replicas(ratio)
                } else if self.tolerances.cover(ratio) {
                    self.replicas
                } else if self.pods.is_empty() {
                    return Err(format!("unable to calculate ready pods: {NO_PODS}"));
                } else {
                    replicas(ratio * self.pods.iter().filter(|pod| is_ready(pod)).count() as f64)
                };
                Ok((wanted, json!({"value": quantity(value)})))
            }
        }
    }
}

fn is_ready(pod: &Pod) -> bool {
    pod.status.phase == "Running"
        && pod.status.conditions.iter().any(|c| c.kind == "Ready" && c.status == "True")
}

fn no_target(kind: &str) -> String {
    format!("invalid {kind} metric source: neither a value target nor an average value target was set")
}

/// Upstream also uses this name for an Object metric with an average target.
fn external_name(source: &Value) -> String {
    format!("external metric {}({})", text(source, "/metric/name"), selector(&source["metric"]["selector"]))
}

/// Formats a selector as Go prints it.
fn selector(selector: &Value) -> String {
    if selector.is_null() {
        return "nil".to_owned();
    }
    let labels = selector.get("matchLabels").and_then(Value::as_object).into_iter().flatten();
    let labels: String = labels.map(|(k, v)| format!("{k}: {},", v.as_str().unwrap_or_default())).collect();
    let expressions = selector.get("matchExpressions").and_then(Value::as_array).into_iter().flatten();
    let expression = |e: &Value| {
        let values = e.get("values").and_then(Value::as_array).into_iter().flatten();
        let values: Vec<&str> = values.filter_map(Value::as_str).collect();
        let (key, operator) = (text(e, "/key"), text(e, "/operator"));
        format!("LabelSelectorRequirement{{Key:{key},Operator:{operator},Values:[{}],}},", values.join(" "))
    };
    let expressions: String = expressions.map(expression).collect();
    format!(
        "&LabelSelector{{MatchLabels:map[string]string{{{labels}}},MatchExpressions:[]LabelSelectorRequirement{{{expressions}}},}}"
    )
}
