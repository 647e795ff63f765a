//! The fields that are read from a StatefulSet, its pods and their PVCs.

use orlop_sdk::controller::{Meta, Object};
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Spec {
    pub(crate) replicas: Option<i64>,
    pub(crate) selector: Value,
    pub(crate) template: Value,
    pub(crate) volume_claim_templates: Option<Vec<Value>>,
    pub(crate) service_name: String,
    pub(crate) pod_management_policy: String,
    pub(crate) update_strategy: UpdateStrategy,
    pub(crate) revision_history_limit: Option<i64>,
    pub(crate) min_ready_seconds: i64,
    pub(crate) ordinals: Option<Ordinals>,
    pub(crate) persistent_volume_claim_retention_policy: Option<Retention>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct UpdateStrategy {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) rolling_update: Option<RollingUpdate>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct RollingUpdate {
    pub(crate) partition: Option<i64>,
    pub(crate) max_unavailable: Option<Value>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Ordinals {
    pub(crate) start: i64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Retention {
    pub(crate) when_deleted: String,
    pub(crate) when_scaled: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Status {
    pub(crate) observed_generation: i64,
    pub(crate) replicas: i64,
    pub(crate) ready_replicas: i64,
    pub(crate) current_replicas: i64,
    pub(crate) updated_replicas: i64,
    pub(crate) available_replicas: i64,
    pub(crate) current_revision: String,
    pub(crate) update_revision: String,
    pub(crate) collision_count: Option<i64>,
}

pub(crate) type StatefulSet = Object<Spec, Status>;

pub(crate) type Pod = orlop_replicas::Pod<PodSpec>;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct PodSpec {
    pub(crate) volumes: Option<Vec<Value>>,
}

/// A PersistentVolumeClaim.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Claim {
    pub(crate) metadata: Meta,
}

impl Spec {
    /// Returns the ordinals that should have a pod.
    pub(crate) fn ordinals(&self) -> std::ops::Range<i64> {
        let start = self.ordinals.as_ref().map_or(0, |o| o.start);
        start..start.saturating_add(self.replicas.unwrap_or(1))
    }

    /// Whether pods are managed one at a time, in order.
    pub(crate) fn is_ordered(&self) -> bool {
        self.pod_management_policy != "Parallel"
    }

    /// Number of the first pods that keep the current revision in a rolling update.
    pub(crate) fn partition(&self) -> i64 {
        self.update_strategy.rolling_update.as_ref().and_then(|r| r.partition).unwrap_or(0)
    }
}
