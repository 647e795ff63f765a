//! Evaluates an autoscaler's metrics: the current value of each, and the replica count that it proposes.

use crate::horizontal_pod_autoscaler::calculator::{Goal, Proposal, Tolerances, propose};
use crate::horizontal_pod_autoscaler::model::{AdapterResponse, MetricsResponse, Pod};
use crate::horizontal_pod_autoscaler::requests::requests;
use crate::horizontal_pod_autoscaler::usage::{Usages, group, usages};
use orlop_sdk::apimachinery::Quantity;
use orlop_sdk::apimachinery::quantity::Format;
use serde_json::{Value, json};

pub(crate) const NO_PODS: &str = "no pods returned by selector while calculating replica count";

/// The reason that a metric could not be evaluated.
#[derive(Clone, Debug)]
pub(crate) struct MetricError {
    /// The reason for the event and the condition.
    pub(crate) reason: &'static str,
    /// The error message.
    pub(crate) why: String,
    /// The error message, prefixed with the metric that failed.
    pub(crate) error: String,
}

impl MetricError {
    pub(crate) fn new(reason: &'static str, why: String, error: String) -> Self {
        Self { reason, why, error }
    }
}

/// A successfully evaluated metric.
pub(crate) struct Measured {
    pub(crate) replicas: i32,
    /// The metric's description, for events.
    pub(crate) name: String,
    /// The entry of `status.currentMetrics`.
    pub(crate) status: Value,
}

/// The inputs for evaluating metrics.
pub(crate) struct Sources<'a> {
    pub(crate) namespace: &'a str,
    /// `spec.replicas` of the scale.
    pub(crate) replicas: i32,
    /// `status.replicas` of the scale.
    pub(crate) observed_replicas: i32,
    pub(crate) pods: &'a [Pod],
    pub(crate) metrics: &'a MetricsResponse,
    pub(crate) tolerances: Tolerances,
    pub(crate) now: i64,
}

impl Sources<'_> {
    pub(crate) fn measure(&self, metric: &Value, answer: &AdapterResponse) -> Result<Measured, MetricError> {
        let part = |key: &str| metric.get(key).unwrap_or(&Value::Null);
        match metric["type"].as_str().unwrap_or_default() {
            "Resource" => {
                let source = part("resource");
                let name = source["name"].as_str().unwrap_or_default();
                self.resource(source, None).map_err(|why| {
                    let error = format!("failed to get {name} resource metric value: {why}");
                    MetricError::new("FailedGetResourceMetric", why, error)
                })
            }
            "ContainerResource" => {
                let source = part("containerResource");
                let container = source["container"].as_str().unwrap_or_default();
                self.resource(source, Some(container)).map_err(|why| {
                    let error = format!("failed to get {container} container metric value: {why}");
                    MetricError::new("FailedGetContainerResourceMetric", why, error)
                })
            }
            "Pods" => self.pods_metric(part("pods"), answer),
            "Object" => self.object_metric(part("object"), answer),
            "External" => self.external_metric(part("external"), answer),
            other => {
                let why = format!("unknown metric source type {other:?}");
                Err(MetricError::new("InvalidMetricSourceType", why.clone(), why))
            }
        }
    }

    fn resource(&self, source: &Value, container: Option<&str>) -> Result<Measured, String> {
        let name = source["name"].as_str().unwrap_or_default();
        let target = &source["target"];
        let average = target["averageValue"].as_str().and_then(|text| Quantity::parse(text).ok());
        let percent = target["averageUtilization"].as_i64().and_then(|percent| i32::try_from(percent).ok());
        let (found, kind) = match (average, percent) {
            (Some(average), _) => {
                let found = self.propose(name, container, |_| Ok(Goal::Average(average.milli_value())));
                (
                    found.map_err(|why| format!("failed to get {name} usage: {why}"))?,
                    format!("{name} resource"),
                )
            }
            (None, Some(percent)) => {
                let goal = |pods: &[Pod]| Ok(Goal::Utilization(percent, requests(pods, name, container)?));
                let found = self.propose(name, container, goal);
                let of = if container.is_some() { "container resource" } else { "resource" };
                let kind = format!("{name} {of} utilization (percentage of request)");
                (found.map_err(|why| format!("failed to get {name} utilization: {why}"))?, kind)
            }
            (None, None) => {
                return Err("invalid resource metric source: neither an average utilization target nor an average value (usage) target was set".to_owned());
            }
        };
        let format = if name == "memory" { Format::BinarySi } else { Format::DecimalSi };
        let mut current = json!({"averageValue": Quantity::from_milli(found.average, format).to_string()});
        if let Some(percent) = found.utilization {
            current["averageUtilization"] = percent.into();
        }
        let status = match container {
            None => json!({"type": "Resource", "resource": {"name": name, "current": current}}),
            Some(container) => json!({"type": "ContainerResource",
                "containerResource": {"name": name, "container": container, "current": current}}),
        };
        Ok(Measured { replicas: found.replicas, name: kind, status })
    }

    fn propose(
        &self,
        resource: &str,
        container: Option<&str>,
        goal: impl Fn(&[Pod]) -> Result<Goal, String>,
    ) -> Result<Proposal, String> {
        let unknown = |why: &str| format!("unable to get metrics for resource {resource}: {why}");
        if let Some(error) = &self.metrics.error {
            return Err(unknown(&format!("unable to fetch metrics from resource metrics API: {error}")));
        }
        if self.metrics.items.is_empty() {
            return Err(unknown("no metrics returned from resource metrics API"));
        }
        self.propose_from(usages(&self.metrics.items, resource, container), resource, goal)
    }

    /// The proposal for a metric of each pod. `resource` is empty for a custom metric.
    pub(crate) fn propose_from(
        &self,
        mut usages: Usages,
        resource: &str,
        goal: impl Fn(&[Pod]) -> Result<Goal, String>,
    ) -> Result<Proposal, String> {
        if self.pods.is_empty() {
            return Err(NO_PODS.to_owned());
        }
        let groups = group(self.pods, &mut usages, resource, self.now);
        if usages.is_empty() {
            return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
        }
        propose(self.replicas, &goal(self.pods)?, usages, &groups, self.tolerances)
    }
}
