//! The object fields that this controller reads.

use orlop_sdk::apimachinery::Quantity;
use orlop_sdk::controller::{Condition, Meta, Object};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

pub(crate) type Autoscaler = Object<Spec, Status>;
pub(crate) type Pod = Object<PodSpec, PodStatus>;
pub(crate) type Resources = BTreeMap<String, Quantity>;

fn nullable<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(d: D) -> Result<T, D::Error> {
    Ok(Option::<T>::deserialize(d)?.unwrap_or_default())
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Spec {
    pub(crate) scale_target_ref: Target,
    pub(crate) min_replicas: Option<i32>,
    pub(crate) max_replicas: i32,
    #[serde(deserialize_with = "nullable")]
    pub(crate) metrics: Vec<Value>,
    pub(crate) behavior: Option<Behavior>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Target {
    pub(crate) api_version: String,
    pub(crate) kind: String,
    pub(crate) name: String,
}

impl Target {
    /// Whether both refer to the same object, ignoring the API version.
    pub(crate) fn is(&self, other: &Self) -> bool {
        let group = |target: &Self| target.api_version.split_once('/').map(|(group, _)| group.to_owned());
        (group(self), &self.kind, &self.name) == (group(other), &other.kind, &other.name)
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Behavior {
    #[serde(deserialize_with = "nullable")]
    pub(crate) scale_up: Rules,
    #[serde(deserialize_with = "nullable")]
    pub(crate) scale_down: Rules,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Rules {
    pub(crate) stabilization_window_seconds: Option<i64>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) select_policy: String,
    #[serde(deserialize_with = "nullable")]
    pub(crate) policies: Vec<Policy>,
    pub(crate) tolerance: Option<Quantity>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Policy {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) value: i32,
    pub(crate) period_seconds: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Status {
    pub(crate) last_scale_time: Option<String>,
    pub(crate) current_replicas: i32,
    pub(crate) desired_replicas: i32,
    #[serde(deserialize_with = "nullable")]
    pub(crate) current_metrics: Vec<Value>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) conditions: Vec<Condition>,
}

/// The input `scale`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ScaleResponse {
    pub(crate) api_version: String,
    pub(crate) resource: String,
    pub(crate) error: Option<String>,
    pub(crate) scale: Scale,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Scale {
    pub(crate) metadata: Meta,
    pub(crate) spec: ScaleSpec,
    pub(crate) status: ScaleStatus,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ScaleSpec {
    pub(crate) replicas: i32,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ScaleStatus {
    pub(crate) replicas: i32,
    pub(crate) selector: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PodSpec {
    #[serde(deserialize_with = "nullable")]
    pub(crate) containers: Vec<Container>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) init_containers: Vec<Container>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) overhead: Resources,
    #[serde(deserialize_with = "nullable")]
    pub(crate) resources: Requirements,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Container {
    pub(crate) name: String,
    pub(crate) restart_policy: Option<String>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) resources: Requirements,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Requirements {
    #[serde(deserialize_with = "nullable")]
    pub(crate) requests: Resources,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PodStatus {
    pub(crate) phase: String,
    pub(crate) start_time: Option<String>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) conditions: Vec<Condition>,
}

/// The input `metrics`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct MetricsResponse {
    pub(crate) error: Option<String>,
    pub(crate) items: Vec<PodMetrics>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct PodMetrics {
    pub(crate) metadata: Meta,
    pub(crate) timestamp: String,
    pub(crate) window: String,
    pub(crate) containers: Vec<ContainerMetrics>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ContainerMetrics {
    pub(crate) name: String,
    pub(crate) usage: Resources,
}

/// One entry of the input `adapterMetrics`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct AdapterResponse {
    pub(crate) error: Option<String>,
    pub(crate) items: Vec<MetricValue>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct MetricValue {
    /// Name of the described object.
    pub(crate) name: String,
    pub(crate) value: Quantity,
}
