//! What a kubelet reports about its Node, as a pure function.

use super::draft::{NodeDraft, Resources, Status};
use crate::annotations;
use crate::time::{self, Time};
use orlop_apimachinery::local_path::{FOLDER, PROVISIONER};
use orlop_types::core::v1::{NodeAddress, NodeCondition};
use std::net::Ipv4Addr;

const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// Those of Orlop's real nodes, so that the same pods are accepted.
const DECLARED_FEATURES: [&str; 3] = [
    "InPlacePodLevelResourcesVerticalScaling",
    "InPlacePodVerticalScalingInitContainers",
    "RestartAllContainersOnContainerExits",
];

/// The type, status, reason and message of a healthy node's conditions.
const HEALTHY: [[&str; 4]; 4] = [
    ["MemoryPressure", "False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"],
    ["DiskPressure", "False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"],
    ["PIDPressure", "False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"],
    ["Ready", "True", "KubeletReady", "kubelet is posting ready status"],
];

pub(crate) fn default_resources() -> Resources {
    let all = [("cpu", "32"), ("memory", "128Gi"), ("ephemeral-storage", "1Ti"), ("pods", "110")];
    all.into_iter().map(|(name, amount)| (name.to_owned(), amount.into())).collect()
}

/// Sets a field if it is empty, and returns its value.
fn or_set(field: &mut String, default: &str) -> String {
    if field.is_empty() {
        default.clone_into(field);
    }
    field.clone()
}

/// Sets the addresses and conditions. Labels, resources and system information are only added where they are missing.
pub(crate) fn report(NodeDraft { metadata, status, .. }: &mut NodeDraft, address: Ipv4Addr, now: Time) {
    let has_failed = metadata.annotations.get(annotations::READY).is_some_and(|ready| ready == "false");
    or_set(metadata.annotations.entry(FOLDER.to_owned()).or_default(), "/simulated");

    let mut label =
        |key: &str, default: &str| or_set(metadata.labels.entry(key.to_owned()).or_default(), default);
    label("kubernetes.io/hostname", &metadata.name);
    label(PROVISIONER, "true");
    let os = label("kubernetes.io/os", "linux");
    let architecture = label("kubernetes.io/arch", ARCHITECTURE);
    label("beta.kubernetes.io/os", &os);
    label("beta.kubernetes.io/arch", &architecture);

    let info = &mut status.node_info;
    or_set(&mut info.architecture, &architecture);
    or_set(&mut info.operating_system, &os);
    or_set(&mut info.os_image, "Simulated");
    or_set(&mut info.container_runtime_version, concat!("simulated://", env!("CARGO_PKG_VERSION")));
    info.kubelet_version = concat!("v1.36.0+orlop.", env!("CARGO_PKG_VERSION")).to_owned();

    status.declared_features = DECLARED_FEATURES.map(str::to_owned).into();
    status.addresses = vec![
        NodeAddress { type_: "InternalIP".to_owned(), address: address.to_string() },
        NodeAddress { type_: "Hostname".to_owned(), address: metadata.name.clone() },
    ];

    add_missing(&mut status.capacity, &status.allocatable);
    add_missing(&mut status.capacity, &default_resources());
    add_missing(&mut status.allocatable, &status.capacity);
    set_conditions(status, has_failed, now);
}

/// A failed node gets at once what the node lifecycle controller would write after its grace period.
fn set_conditions(status: &mut Status, has_failed: bool, now: Time) {
    for [kind, healthy @ ..] in HEALTHY {
        let unknown = ["Unknown", "NodeStatusUnknown", "Kubelet stopped posting node status."];
        let [value, reason, message] = if has_failed { unknown } else { healthy };

        let condition = NodeCondition {
            type_: kind.to_owned(),
            status: value.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            last_heartbeat_time: Some(time::to_field(now)),
            last_transition_time: Some(time::to_field(now)),
        };
        match status.conditions.iter_mut().find(|old| old.type_ == kind) {
            Some(old) if old.status == value => {}
            Some(old) => *old = condition,
            None => status.conditions.push(condition),
        }
    }
}

fn add_missing(resources: &mut Resources, defaults: &Resources) {
    for (name, amount) in defaults {
        resources.entry(name.clone()).or_insert_with(|| amount.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_types::prelude::*;
    use serde_json::{Value, json};

    fn reported(node: Value, now: Time) -> Value {
        let mut node = NodeDraft::from_manifest(&node).unwrap();
        report(&mut node, Ipv4Addr::new(239, 64, 0, 1), now);
        json!(node)
    }

    #[test]
    fn a_users_node_is_completed_once() {
        let metadata = json!({"name": "n", "labels": {"kubernetes.io/arch": "riscv64"}});
        let status =
            json!({"capacity": {"cpu": "2"}, "addresses": [{"type": "ExternalIP", "address": "10.0.0.1"}]});
        let node = reported(json!({"metadata": metadata, "status": status}), 0);

        assert_eq!(node["status"]["nodeInfo"]["architecture"], "riscv64");
        assert_eq!(node["status"]["allocatable"]["cpu"], "2");
        assert_eq!(node["status"]["allocatable"]["pods"], "110");
        assert!(!node.to_string().contains("10.0.0.1"));
        assert_eq!(reported(node.clone(), 1000), node);
    }

    #[test]
    fn a_node_fails_and_recovers() {
        let mut node = json!({"metadata": {"name": "n"}});
        for (annotation, expected) in [("true", "True"), ("false", "Unknown"), ("true", "True")] {
            node["metadata"]["annotations"]["simulation.orlop.dev/ready"] = annotation.into();
            node = reported(node, 0);
            let conditions = NodeDraft::from_manifest(&node).unwrap().status.conditions;
            assert_eq!(conditions.condition("Ready").unwrap().status, expected);
        }
    }
}
