//! The objects that nodes and users write, at realistic sizes.

use serde_json::{Value, json};
use std::net::Ipv4Addr;

/// The addresses of simulated nodes. All of them are local in the master's network namespace.
pub(crate) const ADDRESSES: &str = "198.18.0.0/16";
pub(crate) const REPLICAS: u32 = 100;
pub(crate) const CONTAINERS: [&str; 2] = ["app", "sidecar"];

pub(crate) fn now() -> String {
    jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

pub(crate) fn node_name(number: u32) -> String {
    format!("size-{number:05}")
}

fn address(number: u32) -> String {
    Ipv4Addr::from_bits(Ipv4Addr::new(198, 18, 0, 1).to_bits() + number).to_string()
}

fn digest() -> String {
    format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>())
}

const CONDITIONS: [(&str, &str, &str); 4] = [
    ("MemoryPressure", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
    ("DiskPressure", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
    ("PIDPressure", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
    ("Ready", "KubeletReady", "kubelet is posting ready status"),
];

/// The status that a node reports every five minutes.
pub(crate) fn heartbeat() -> Value {
    let conditions = CONDITIONS.map(|(kind, reason, message)| {
        json!({
            "type": kind, "status": if kind == "Ready" { "True" } else { "False" }, "reason": reason,
            "message": message, "lastHeartbeatTime": now(), "lastTransitionTime": "2026-01-01T00:00:00Z",
        })
    });
    json!({"status": {"conditions": conditions}})
}

pub(crate) fn node(number: u32) -> Value {
    let name = node_name(number);
    let room =
        json!({"cpu": "32", "memory": "256Gi", "pods": REPLICAS.to_string(), "ephemeral-storage": "500Gi"});
    let image = |i| {
        let names =
            [format!("registry.example/base-{i}@sha256:{:064x}", i), format!("registry.example/base-{i}:1")];
        json!({"names": names, "sizeBytes": 100_000_000})
    };
    json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": name, "labels": {
            "kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64",
            "topology.kubernetes.io/zone": format!("zone-{}", number % 10), "size": "1",
        }},
        "status": {
            "capacity": room, "allocatable": room, "conditions": heartbeat().pointer("/status/conditions"),
            "addresses": [{"type": "InternalIP", "address": address(number)}, {"type": "Hostname", "address": name}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": 10251}},
            "images": (0..10).map(image).collect::<Vec<_>>(),
            "nodeInfo": {
                "machineID": digest(), "systemUUID": digest(), "bootID": digest(), "kernelVersion": "6.1.0",
                "osImage": "Debian", "containerRuntimeVersion": "runc://1.1", "kubeletVersion": "v1.36.0",
                "kubeProxyVersion": "", "operatingSystem": "linux", "architecture": "amd64",
            },
        },
    })
}

pub(crate) fn lease(name: &str) -> Value {
    let time = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string();
    json!({
        "metadata": {"name": name},
        "spec": {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": time},
    })
}

/// A Deployment of two-container pods with the usual service account token. They are evicted as soon as their node
/// counts as lost.
pub(crate) fn deployment(name: &str, replicas: u32) -> Value {
    let containers = CONTAINERS.map(|container| {
        json!({
            "name": container, "image": format!("registry.example/{container}:1"),
            "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
        })
    });
    let lost = json!({"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0});
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": {
            "metadata": {"labels": {"app": name}},
            "spec": {"nodeSelector": {"size": "1"}, "tolerations": [lost], "containers": containers},
        }},
    })
}

pub(crate) fn service(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"selector": {"app": name}, "ports": [{"port": 80}]}})
}

/// The lifecycle stage of a pod.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Creating,
    Running,
    /// Its containers have crashed and will be restarted.
    Crashed,
    Failed,
    Stopped,
}

pub(crate) fn status(node: u32, ip: Ipv4Addr, stage: Stage, restarts: u32) -> Value {
    let (time, runs) = (now(), stage == Stage::Running);
    let ended =
        |code, reason| json!({"exitCode": code, "reason": reason, "startedAt": time, "finishedAt": time});
    let (phase, state) = match stage {
        Stage::Creating => ("Pending", json!({"waiting": {"reason": "ContainerCreating"}})),
        Stage::Running => ("Running", json!({"running": {"startedAt": time}})),
        Stage::Crashed => ("Running", json!({"terminated": ended(1, "Error")})),
        Stage::Failed => ("Failed", json!({"terminated": ended(137, "OOMKilled")})),
        Stage::Stopped => ("Succeeded", json!({"terminated": ended(0, "Completed")})),
    };
    let containers = CONTAINERS.map(|name| {
        json!({
            "name": name, "image": format!("registry.example/{name}:1"), "ready": runs, "started": runs,
            "imageID": format!("registry.example/{name}@sha256:{:064x}", 1), "restartCount": restarts,
            "containerID": format!("runc://{}", digest()), "state": state,
        })
    });
    let conditions = [("PodReadyToStartContainers", runs), ("Initialized", true), ("Ready", runs), ("ContainersReady", runs)]
        .map(|(kind, is)| json!({"type": kind, "status": if is { "True" } else { "False" }, "lastTransitionTime": time}));
    let (host, ip) = (address(node), ip.to_string());
    json!({"status": {
        "phase": phase, "conditions": conditions, "containerStatuses": containers, "startTime": time,
        "hostIP": host, "hostIPs": [{"ip": host}], "podIP": ip, "podIPs": [{"ip": ip}],
    }})
}

pub(crate) fn event(node: &str, reason: &str, (namespace, pod, uid): (&str, &str, &str)) -> Value {
    let kind = if reason == "BackOff" { "Warning" } else { "Normal" };
    json!({
        "metadata": {"generateName": format!("{pod}.")}, "type": kind, "reason": reason, "count": 1,
        "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": namespace, "name": pod, "uid": uid},
        "message": format!("{reason} container app"), "source": {"component": "kubelet", "host": node},
        "firstTimestamp": now(), "lastTimestamp": now(),
    })
}
