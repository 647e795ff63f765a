//! The pod fields that workload controllers read, and the creation of pods from templates.

use orlop_sdk::controller::{Meta, OwnerReference, parse_time};
use serde::Deserialize;
use serde_json::{Value, json};

/// A pod. `S` holds the spec fields that its controller reads.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Pod<S = PodSpec> {
    pub metadata: Meta,
    pub spec: S,
    pub status: PodStatus,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodSpec {
    pub node_name: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodStatus {
    pub phase: String,
    pub conditions: Vec<PodCondition>,
    pub container_statuses: Vec<ContainerStatus>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodCondition {
    #[serde(rename = "type")]
    pub kind: String,
    pub status: String,
    pub last_transition_time: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ContainerStatus {
    pub restart_count: i64,
}

impl<S> Pod<S> {
    /// Whether the pod has succeeded or failed.
    pub fn is_over(&self) -> bool {
        matches!(self.status.phase.as_str(), "Succeeded" | "Failed")
    }

    pub fn is_active(&self) -> bool {
        !self.is_over() && !self.metadata.is_being_deleted()
    }

    pub fn ready_condition(&self) -> Option<&PodCondition> {
        self.status.conditions.iter().find(|c| c.kind == "Ready")
    }

    pub fn is_ready(&self) -> bool {
        self.ready_condition().is_some_and(|c| c.status == "True")
    }

    /// Returns when the pod becomes available, in milliseconds since the Unix epoch, or `None` while it is not ready.
    pub fn available_at(&self, min_ready_seconds: i64) -> Option<i64> {
        let ready = self.ready_condition().filter(|c| c.status == "True")?;
        if min_ready_seconds == 0 {
            return Some(0);
        }
        Some(parse_time(ready.last_transition_time.as_deref()?)? + min_ready_seconds * 1000)
    }

    pub fn is_available(&self, min_ready_seconds: i64, now: i64) -> bool {
        self.available_at(min_ready_seconds).is_some_and(|at| at <= now)
    }
}

/// Builds a pod from a template, with a name generated from its owner's.
pub fn from_template(template: &Value, owner: &OwnerReference) -> Value {
    let mut metadata = json!({"generateName": format!("{}-", owner.name), "ownerReferences": [owner]});
    for field in ["labels", "annotations", "finalizers"] {
        if let Some(value) = template.pointer(&format!("/metadata/{field}")) {
            metadata[field] = value.clone();
        }
    }
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]})
}
