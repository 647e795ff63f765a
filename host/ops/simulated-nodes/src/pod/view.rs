//! The fields of a pod that a kubelet reads, and those that it writes.

use orlop_types::core::v1::{
    ContainerResizePolicy, ContainerRestartRule, ContainerStatus, HostIP, PodCondition, PodIP,
    PodReadinessGate, ResourceRequirements,
};
use orlop_types::meta::v1::{ObjectMeta, Time};
use orlop_types::pods::PodPhase;
use orlop_types::resources::PODS;
use orlop_types::{kind, nullable, string_enum};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// What a sync needs. Most syncs write nothing, and skip the rest of the pod.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct PodView {
    pub(super) metadata: ObjectMeta,
    pub(super) spec: PodSpec,
    pub(super) status: KubeletStatus,
}

kind!(PodView, PODS, metadata);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PodSpec {
    pub(super) node_name: String,
    pub(super) host_network: bool,
    pub(super) restart_policy: RestartPolicy,
    pub(super) active_deadline_seconds: Option<i64>,
    pub(super) resources: Option<ResourceRequirements>,
    pub(super) readiness_gates: Vec<PodReadinessGate>,
    pub(super) volumes: Vec<Volume>,
    pub(super) init_containers: Vec<ContainerSpec>,
    pub(super) containers: Vec<ContainerSpec>,
    pub(super) ephemeral_containers: Vec<ContainerSpec>,
}

string_enum! {
    #[derive(Default)]
    pub(super) enum RestartPolicy {
        #[default]
        Always,
        OnFailure,
        Never,
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ContainerSpec {
    pub(super) name: String,
    pub(super) image: String,
    pub(super) restart_policy: Option<RestartPolicy>,
    pub(super) restart_policy_rules: Vec<ContainerRestartRule>,
    pub(super) stdin_once: bool,
    pub(super) resources: Option<ResourceRequirements>,
    pub(super) resize_policy: Vec<ContainerResizePolicy>,
    pub(super) env: Vec<EnvVar>,
    pub(super) env_from: Vec<EnvSource>,
    pub(super) volume_mounts: Vec<VolumeMount>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct EnvVar {
    pub(super) value_from: EnvSource,
}

/// An entry of `envFrom`, or the `valueFrom` of a variable.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct EnvSource {
    #[serde(alias = "configMapKeyRef")]
    pub(super) config_map_ref: Option<Selector>,
    #[serde(alias = "secretKeyRef")]
    pub(super) secret_ref: Option<Selector>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct VolumeMount {
    pub(super) name: String,
}

/// A volume, or a source of a projected one.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Volume {
    pub(super) name: String,
    pub(super) config_map: Option<Selector>,
    pub(super) secret: Option<Selector>,
    pub(super) projected: Projected,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Projected {
    #[serde(deserialize_with = "nullable")]
    pub(super) sources: Vec<Volume>,
}

/// Names a ConfigMap or a Secret, and the keys that it must have.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Selector {
    #[serde(alias = "secretName")]
    pub(super) name: Option<String>,
    pub(super) optional: bool,
    pub(super) key: Option<String>,
    pub(super) items: Vec<Item>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Item {
    pub(super) key: String,
}

/// The fields of a pod's status that its kubelet writes.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct KubeletStatus {
    pub(super) phase: PodPhase,
    pub(super) reason: Option<String>,
    pub(super) message: Option<String>,
    pub(super) start_time: Option<Time>,
    pub(super) observed_generation: Option<i64>,
    #[serde(rename = "hostIP")]
    pub(super) host_ip: Option<String>,
    #[serde(rename = "hostIPs")]
    pub(super) host_ips: Option<Vec<HostIP>>,
    #[serde(rename = "podIP")]
    pub(super) pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pub(super) pod_ips: Option<Vec<PodIP>>,
    pub(super) resources: Option<ResourceRequirements>,
    #[serde(deserialize_with = "nullable")]
    pub(super) conditions: Vec<PodCondition>,
    pub(super) init_container_statuses: Option<Vec<ContainerStatus>>,
    pub(super) container_statuses: Option<Vec<ContainerStatus>>,
    pub(super) ephemeral_container_statuses: Option<Vec<ContainerStatus>>,
}

impl KubeletStatus {
    /// Sets these fields in the JSON of a pod. The other fields of its status, such as `qosClass`, stay.
    pub(super) fn write_to(&self, pod: &mut Value) {
        let status = &mut pod["status"];
        let mut fields = if let Value::Object(stored) = status.take() { stored } else { Map::new() };
        if let Value::Object(own) = json!(self) {
            fields.extend(own);
        }

        fields.retain(|_, value| !value.is_null());
        *status = fields.into();
    }
}
