//! What a kubelet reports about its Node, as a pure function.

use crate::annotations;
use crate::conditions::{self, Time, format_time};
use orlop_apimachinery::local_path::{FOLDER, PROVISIONER};
use serde_json::{Value, json};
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

pub(crate) fn default_resources() -> Value {
    json!({"cpu": "32", "memory": "128Gi", "ephemeral-storage": "1Ti", "pods": "110"})
}

/// Sets the addresses and conditions. Labels, resources and system information are only added where they are missing.
pub(crate) fn report(node: &mut Value, address: Ipv4Addr, now: Time) {
    let metadata = &mut node["metadata"];
    let name = metadata["name"].clone();
    let has_failed = annotations::has_failed(&metadata["annotations"]);
    add_missing(&mut metadata["annotations"], json!({FOLDER: "/simulated"}));

    let labels = &mut metadata["labels"];
    add_missing(labels, json!({"kubernetes.io/hostname": name, PROVISIONER: "true"}));
    add_missing(labels, json!({"kubernetes.io/os": "linux", "kubernetes.io/arch": ARCHITECTURE}));
    let os = labels["kubernetes.io/os"].clone();
    let architecture = labels["kubernetes.io/arch"].clone();
    add_missing(labels, json!({"beta.kubernetes.io/os": os, "beta.kubernetes.io/arch": architecture}));

    let status = &mut node["status"];
    let info = json!({
        "architecture": architecture,
        "operatingSystem": os,
        "osImage": "Simulated",
        "containerRuntimeVersion": concat!("simulated://", env!("CARGO_PKG_VERSION")),
    });
    add_missing(&mut status["nodeInfo"], info);
    status["nodeInfo"]["kubeletVersion"] = concat!("v1.36.0+orlop.", env!("CARGO_PKG_VERSION")).into();
    status["declaredFeatures"] = json!(DECLARED_FEATURES);
    status["addresses"] =
        json!([{"type": "InternalIP", "address": address}, {"type": "Hostname", "address": name}]);

    set_resources(status);
    set_conditions(status, has_failed, now);
}

fn set_resources(status: &mut Value) {
    let allocatable = status["allocatable"].clone();
    add_missing(&mut status["capacity"], allocatable);
    add_missing(&mut status["capacity"], default_resources());

    let capacity = status["capacity"].clone();
    add_missing(&mut status["allocatable"], capacity);
}

/// A failed node gets at once what the node lifecycle controller would write after its grace period.
fn set_conditions(status: &mut Value, has_failed: bool, now: Time) {
    for [kind, healthy @ ..] in HEALTHY {
        let unknown = ["Unknown", "NodeStatusUnknown", "Kubelet stopped posting node status."];
        let [value, reason, message] = if has_failed { unknown } else { healthy };

        if conditions::find(status, kind)["status"] != value {
            let mut condition = json!({"type": kind, "status": value, "reason": reason, "message": message});
            condition["lastHeartbeatTime"] = format_time(now);
            conditions::set(status, condition, now);
        }
    }
}

fn add_missing(object: &mut Value, defaults: Value) {
    let Value::Object(defaults) = defaults else { return };
    for (key, value) in defaults {
        if object.get(&key).is_none_or(|old| old == "") {
            object[key] = value;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported(mut node: Value, now: Time) -> Value {
        report(&mut node, Ipv4Addr::new(239, 64, 0, 1), now);
        node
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
            assert_eq!(conditions::find(&node["status"], "Ready")["status"], expected);
        }
    }
}
