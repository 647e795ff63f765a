//! Checks a pod against the node and its other pods: resources, labels, node name, host ports and taints.
//!
//! Source: `pkg/kubelet/lifecycle/predicate.go` and the scheduler plugins that it calls.

use crate::dra::references::spec_without_dra_resources;
use crate::pod::model::spec_of;
use crate::qos::{request_of, requests_of};
use crate::quantity::{Resources, bytes_of, cpu_millis};
use orlop_apimachinery::selector::NodeSelector;
use orlop_apimachinery::{resources, toleration};
use orlop_client::ingress_status::{self, IngressStatus};
use orlop_types::core::v1::{Node, Pod, PodSpec, Taint, Toleration};
use std::collections::{BTreeMap, BTreeSet};

/// The node as the predicates see it.
#[derive(Clone, Copy)]
pub(super) struct Host<'a> {
    pub(super) name: &'a str,
    /// The allocatable resources that the agent itself reports.
    pub(super) allocatable: &'a Resources,
    /// The Node object, if known. It has the labels, taints and extended resources.
    pub(super) node: Option<&'a Node>,
}

/// Why a pod does not fit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AdmissionFailure {
    /// The node has too little of a resource.
    InsufficientResource { resource: Box<str>, requested: i64, used: i64, capacity: i64 },
    /// A predicate other than the resource check failed.
    Predicate { name: &'static str, why: &'static str },
}

impl AdmissionFailure {
    /// `status.reason`
    pub(super) fn reason(&self) -> Box<str> {
        match self {
            Self::InsufficientResource { resource, .. } => format!("OutOf{resource}").into(),
            Self::Predicate { name, .. } => (*name).into(),
        }
    }

    pub(super) fn message(&self) -> String {
        match self {
            Self::InsufficientResource { resource, requested, used, capacity } => format!(
                "Node didn't have enough resource: {resource}, requested: {requested}, used: {used}, capacity: {capacity}"
            ),
            Self::Predicate { name, why } => format!("Predicate {name} failed: {why}"),
        }
    }
}

/// Returns a pod's request of a resource: in thousandths for `cpu`, in whole units otherwise.
pub(super) fn request(spec: &PodSpec, resource: &str) -> i64 {
    match resource {
        "pods" => 1,
        "cpu" => requests_of(spec).cpu_millis,
        "memory" => requests_of(spec).memory,
        _ => request_of(spec, resource),
    }
}

/// Returns all reasons why the pod cannot run next to `others`. The first one is reported.
pub(super) fn admission_failures(
    pod: &Pod,
    is_static: bool,
    host: Host<'_>,
    others: &[&Pod],
) -> Vec<AdmissionFailure> {
    let spec = spec_of(pod);
    let mut found = shortages(pod, host, others);
    let mut fails = |name, why| found.push(AdmissionFailure::Predicate { name, why });
    if host.node.is_some_and(|node| !matches_node(spec, host.name, node)) {
        fails("NodeAffinity", "node(s) didn't match Pod's node affinity/selector");
    }
    if spec.node_name.as_ref().is_some_and(|name| !name.is_empty() && name != host.name) {
        fails("NodeName", "node(s) didn't match the requested node name");
    }
    let mut taken = others.iter().flat_map(|other| host_ports(spec_of(other))).collect::<Vec<_>>();
    // A pod that is admitted again after a restart had its ports first.
    if pod.status.as_ref().is_none_or(|status| status.start_time.is_none()) {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let reserved = host.node.and_then(ingress_of).into_iter().flat_map(|it| it.closed_to(namespace));
        taken.extend(reserved.map(|port| HostPort { address: "", protocol: "TCP", port: port.into() }));
    }
    if host_ports(spec).any(|port| taken.iter().any(|other| port.conflicts(other))) {
        fails("NodePorts", "node(s) didn't have free ports for the requested pod ports");
    }
    let taints = host.node.and_then(|n| n.spec.as_ref()?.taints.as_ref());
    let ends = |taint: &Taint| {
        taint.effect == "NoExecute" && !spec.tolerations.iter().flatten().any(|t| tolerates(t, taint))
    };
    // Static pods ignore taints.
    if !is_static && taints.into_iter().flatten().any(ends) {
        fails("TaintToleration", "node(s) had taints that the pod didn't tolerate");
    }
    found
}

/// Returns the insufficient resources.
pub(super) fn shortages(pod: &Pod, host: Host<'_>, others: &[&Pod]) -> Vec<AdmissionFailure> {
    let spec = &*spec_without_dra_resources(pod);
    let others: Vec<_> = others.iter().map(|other| spec_without_dra_resources(other)).collect();
    let given = host.node.and_then(|n| n.status.as_ref()?.allocatable.as_ref());
    let capacity = |name: &str| match name {
        "cpu" => cpu_millis(Some(host.allocatable)),
        _ => bytes_of(Some(host.allocatable), name).or_else(|| bytes_of(given, name)),
    };
    let names = [resources::PODS, resources::CPU, resources::MEMORY, resources::EPHEMERAL_STORAGE];
    let more: BTreeSet<&str> = resource_names(spec).filter(|name| !names.contains(name)).collect();
    let lacks = |name: &str| {
        let capacity = match capacity(name) {
            Some(capacity) => capacity,
            // An extended resource that the node does not advertise may be a cluster-level resource.
            None if !resources::is_native(name) => return None,
            None => 0,
        };
        let requested = request(spec, name);
        let used = others.iter().fold(0_i64, |sum, other| sum.saturating_add(request(other, name)));
        (requested > 0 && used.saturating_add(requested) > capacity).then(|| {
            AdmissionFailure::InsufficientResource { resource: name.into(), requested, used, capacity }
        })
    };
    names.into_iter().chain(more).filter_map(lacks).collect()
}

fn resource_names(spec: &PodSpec) -> impl Iterator<Item = &str> {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let requests = containers.filter_map(|c| c.resources.as_ref()?.requests.as_ref());
    let own = spec.resources.iter().flat_map(|resources| &resources.limits);
    requests.chain(&spec.overhead).chain(own).flatten().map(|(name, _)| name.as_str())
}

/// Checks `spec.nodeSelector` and the required node affinity.
fn matches_node(spec: &PodSpec, name: &str, node: &Node) -> bool {
    static NONE: BTreeMap<String, String> = BTreeMap::new();
    let labels = node.metadata.labels.as_ref().unwrap_or(&NONE);
    let affinity = spec.affinity.as_ref().and_then(|a| a.node_affinity.as_ref());
    let required = affinity.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref());
    spec.node_selector.iter().flatten().all(|(key, value)| labels.get(key) == Some(value))
        && required.is_none_or(|required| {
            let selector =
                serde_json::to_value(required).ok().and_then(|v| NodeSelector::from_value(&v).ok());
            selector.is_some_and(|s| s.matches(name, |key| labels.get(key).map(String::as_str)))
        })
}

/// Applies the shared matcher to the API's types.
pub(super) fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let [key, operator, value, effect] =
        [&toleration.key, &toleration.operator, &toleration.value, &toleration.effect]
            .map(|field| field.as_deref().unwrap_or_default());
    let taint = toleration::Taint {
        key: &taint.key,
        value: taint.value.as_deref().unwrap_or_default(),
        effect: &taint.effect,
    };
    toleration::Toleration { key, operator, value, effect }.tolerates(&taint)
}

/// A host port.
struct HostPort<'a> {
    address: &'a str,
    protocol: &'a str,
    port: i32,
}

impl HostPort<'_> {
    fn conflicts(&self, other: &Self) -> bool {
        let everywhere = |address: &str| matches!(address, "" | "0.0.0.0");
        (self.protocol, self.port) == (other.protocol, other.port)
            && (self.address == other.address || everywhere(self.address) || everywhere(other.address))
    }
}

fn ingress_of(node: &Node) -> Option<IngressStatus> {
    let annotation = node.metadata.annotations.as_ref()?.get(ingress_status::ANNOTATION)?;
    let version = &node.status.as_ref()?.node_info.as_ref()?.kubelet_version;
    IngressStatus::parse(Some(annotation), Some(version))
}

fn host_ports(spec: &PodSpec) -> impl Iterator<Item = HostPort<'_>> {
    let sidecars = spec.init_containers.iter().flatten();
    let sidecars = sidecars.filter(|c| c.restart_policy.as_deref() == Some("Always"));
    spec.containers.iter().chain(sidecars).flat_map(|c| c.ports.iter().flatten()).filter_map(|p| {
        Some(HostPort {
            address: p.host_ip.as_deref().unwrap_or_default(),
            protocol: p.protocol.as_deref().filter(|p| !p.is_empty()).unwrap_or("TCP"),
            port: p.host_port.filter(|port| *port > 0)?,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(spec: Value) -> Pod {
        let mut spec = spec;
        if spec["containers"].is_null() {
            spec["containers"] = json!([]);
        }
        serde_json::from_value(json!({"spec": spec})).unwrap()
    }

    /// Returns the reasons and messages on a node with 2 CPUs, 3 pods, a label, a taint and 4 GPUs.
    fn ask(spec: Value, others: &[Value]) -> Vec<(String, String)> {
        let node: Node = serde_json::from_value(json!({
            "metadata": {"name": "n", "labels": {"disk": "ssd"}},
            "spec": {"taints": [
                {"key": "out", "value": "now", "effect": "NoExecute"}, {"key": "full", "effect": "NoSchedule"}
            ]},
            "status": {"allocatable": {"example.com/gpu": "4", "cpu": "64"}}
        }))
        .unwrap();
        let allocatable: Resources = serde_json::from_value(
            json!({"cpu": "2", "memory": "100", "pods": "3", "ephemeral-storage": "10"}),
        )
        .unwrap();
        let host = Host { name: "n", allocatable: &allocatable, node: Some(&node) };
        let mut spec = spec;
        if spec["tolerations"].is_null() {
            spec["tolerations"] = json!([{"key": "out", "value": "now"}]);
        }
        let others: Vec<Pod> = others.iter().cloned().map(pod).collect();
        let found = admission_failures(&pod(spec), false, host, &others.iter().collect::<Vec<_>>());
        found.iter().map(|m| (m.reason().into_string(), m.message())).collect()
    }

    fn reasons(spec: Value, others: &[Value]) -> Vec<String> {
        ask(spec, others).into_iter().map(|(reason, _)| reason).collect()
    }

    fn requests(resources: Value) -> Value {
        json!({"containers": [{"name": "c", "resources": {"requests": resources}}]})
    }

    #[test]
    fn resources_are_counted() {
        let cpu = |n: &str| requests(json!({"cpu": n}));
        assert_eq!(reasons(cpu("1"), &[cpu("1")]), [""; 0]);
        assert_eq!(
            ask(cpu("1"), &[cpu("1500m")]),
            [(
                "OutOfcpu".to_owned(),
                "Node didn't have enough resource: cpu, requested: 1000, used: 1500, capacity: 2000"
                    .to_owned()
            )]
        );
        let none = json!({});
        assert_eq!(reasons(none.clone(), &[cpu("9"), cpu("9")]), [""; 0], "a pod without requests fits");
        assert_eq!(reasons(none.clone(), &[none.clone(), none.clone(), none]), ["OutOfpods"]);
        let storage = requests(json!({"ephemeral-storage": "11", "memory": "101"}));
        assert_eq!(reasons(storage, &[]), ["OutOfmemory", "OutOfephemeral-storage"]);
    }

    #[test]
    fn extended_resources_count_if_the_node_advertises_them() {
        let gpus = |n: &str| requests(json!({"example.com/gpu": n}));
        assert_eq!(reasons(gpus("3"), &[gpus("1")]), [""; 0]);
        assert_eq!(reasons(gpus("3"), &[gpus("2")]), ["OutOfexample.com/gpu"]);
        assert_eq!(reasons(requests(json!({"example.com/other": "1"})), &[]), [""; 0]);
        assert_eq!(reasons(requests(json!({"hugepages-2Mi": "2Mi"})), &[]), ["OutOfhugepages-2Mi"]);
    }

    #[test]
    fn host_ports_conflict() {
        let port = |port: Value| json!({"containers": [{"name": "c", "ports": [port]}]});
        let plain = port(json!({"containerPort": 80, "hostPort": 80}));
        assert_eq!(
            ask(plain.clone(), std::slice::from_ref(&plain)),
            [(
                "NodePorts".to_owned(),
                "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports"
                    .to_owned()
            )]
        );
        let local =
            port(json!({"containerPort": 80, "hostPort": 80, "hostIP": "127.0.0.1", "protocol": "TCP"}));
        assert_eq!(reasons(local.clone(), std::slice::from_ref(&plain)), ["NodePorts"]);
        for free in [
            port(json!({"containerPort": 80})),
            port(json!({"containerPort": 80, "hostPort": 80, "protocol": "UDP"})),
            port(json!({"containerPort": 80, "hostPort": 80, "hostIP": "127.0.0.2"})),
        ] {
            assert_eq!(reasons(free.clone(), std::slice::from_ref(&local)), [""; 0], "{free}");
        }
        let mut sidecar = json!({"initContainers": plain["containers"]});
        assert_eq!(reasons(sidecar.clone(), std::slice::from_ref(&plain)), [""; 0]);
        sidecar["initContainers"][0]["restartPolicy"] = json!("Always");
        assert_eq!(reasons(sidecar, &[plain]), ["NodePorts"]);
    }

    #[test]
    fn node_name_selector_and_taints_are_checked() {
        let affinity = |values: Value| {
            let expressions = json!([{"key": "disk", "operator": "In", "values": values}]);
            let terms = json!([{"matchExpressions": expressions}]);
            json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}})
        };
        for (spec, wanted) in [
            (json!({"nodeSelector": {"disk": "ssd"}, "nodeName": "n"}), None),
            (affinity(json!(["hdd", "ssd"])), None),
            (json!({"nodeSelector": {"disk": "hdd"}}), Some("NodeAffinity")),
            (affinity(json!(["hdd"])), Some("NodeAffinity")),
            (json!({"nodeName": "other"}), Some("NodeName")),
            (json!({"tolerations": []}), Some("TaintToleration")),
            (json!({"tolerations": [{"operator": "Exists"}]}), None),
            (
                json!({"tolerations": [{"key": "out", "value": "now", "effect": "NoSchedule"}]}),
                Some("TaintToleration"),
            ),
            (json!({"tolerations": [{"key": "out", "value": "later"}]}), Some("TaintToleration")),
        ] {
            assert_eq!(reasons(spec.clone(), &[]), wanted.into_iter().collect::<Vec<_>>(), "{spec}");
        }
    }
}
