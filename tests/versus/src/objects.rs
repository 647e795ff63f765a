//! The objects that the workloads create.

use serde_json::{Value, json};

/// Contains the pod CIDRs of all nodes.
pub(crate) const CLUSTER_CIDR: &str = "10.0.0.0/11";
/// The name of a scheduler that does not exist, for pods that must stay pending.
pub(crate) const NO_SCHEDULER: &str = "none";
pub(crate) const REPLICAS: usize = 3;

const ZONE: &str = "topology.kubernetes.io/zone";

pub(crate) fn namespace(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
}

/// A ready node in one of ten zones. It has a pod CIDR, because only Orlop would allocate one by default.
pub(crate) fn node(index: usize) -> Value {
    let name = format!("node-{index:05}");
    let zone = format!("zone-{}", index % 10);
    let cidr = format!("10.{}.{}.0/24", 1 + index / 256, index % 256);
    let capacity = json!({"cpu": "32", "memory": "256Gi", "pods": "110", "ephemeral-storage": "500Gi"});

    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, ZONE: zone, "simulated": "true"}},
        "spec": {"podCIDR": cidr, "podCIDRs": [cidr]},
        "status": {
            "capacity": capacity,
            "allocatable": capacity,
            "conditions": [{"type": "Ready", "status": "True", "reason": "KubeletReady"}],
        },
    })
}

pub(crate) fn identical_pod() -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"generateName": "web-", "labels": {"app": "web"}},
        "spec": {
            "nodeSelector": {"simulated": "true"},
            "terminationGracePeriodSeconds": 0,
            "containers": [{
                "name": "main",
                "image": "example.com/web:1",
                "resources": {"requests": {"cpu": "100m", "memory": "500Mi"}},
            }],
        },
    })
}

/// A pod with its own name, labels, requests, arguments and environment.
pub(crate) fn distinct_pod(index: usize) -> Value {
    let name = format!("job-{index}");
    let user = format!("user-{}", index % 200);
    let mut pod = identical_pod();
    pod["metadata"] = json!({"name": name, "labels": {"app": "jobs", "job": name, "user": user}});

    let container = &mut pod["spec"]["containers"][0];
    container["resources"]["requests"] = json!({
        "cpu": format!("{}m", 50 + index * 7 % 1900),
        "memory": format!("{}Mi", 64 + index * 13 % 4000),
    });
    container["args"] = json!(["--run", index.to_string()]);
    container["env"] = environment(index);
    container["ports"] = json!([{"containerPort": 8080}]);
    container["readinessProbe"] = json!({"httpGet": {"path": "/ready", "port": 8080}});
    pod
}

/// A distinct pod of about 52 KB.
pub(crate) fn large_pod(index: usize) -> Value {
    let variable =
        |n| json!({"name": format!("SETTING_{n:04}"), "value": format!("value-{index:05}-{n:06}")});
    let mut pod = distinct_pod(index);
    *first_container(&mut pod, "env") = (0..970).map(variable).collect();
    pod
}

/// A distinct pod whose image no other pod has.
pub(crate) fn own_image_pod(index: usize) -> Value {
    let mut pod = distinct_pod(index);
    *first_container(&mut pod, "image") = format!("example.com/job-{index}:1").into();
    pod
}

fn first_container<'a>(pod: &'a mut Value, field: &str) -> &'a mut Value {
    &mut pod["spec"]["containers"][0][field]
}

pub(crate) fn spread_pod() -> Value {
    let mut pod = identical_pod();
    pod["spec"]["topologySpreadConstraints"] = json!([{
        "maxSkew": 5,
        "topologyKey": ZONE,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": pod["metadata"]["labels"]},
    }]);
    pod
}

pub(crate) fn affinity_pod() -> Value {
    let mut pod = identical_pod();
    let term = json!({"topologyKey": ZONE, "labelSelector": {"matchLabels": pod["metadata"]["labels"]}});
    pod["spec"]["affinity"]["podAffinity"] =
        json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]});
    pod
}

pub(crate) fn deployment(index: usize) -> Value {
    let name = format!("app-{index}");
    let container =
        json!({"name": "main", "image": format!("example.com/app:{index}"), "env": environment(index)});

    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {
            "replicas": REPLICAS,
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"schedulerName": NO_SCHEDULER, "containers": [container]},
            },
        },
    })
}

/// A Deployment whose pods fit on any node.
pub(crate) fn web_deployment(replicas: usize) -> Value {
    let pod = identical_pod();
    let labels = &pod["metadata"]["labels"];
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web"},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": pod["spec"]["containers"]}},
        },
    })
}

/// A pod for a real node that has imported the busybox image.
pub(crate) fn busybox_pod() -> Value {
    let container =
        json!({"name": "main", "image": "busybox", "imagePullPolicy": "Never", "command": ["sleep", "600"]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "first"}, "spec": {"containers": [container]}})
}

fn environment(index: usize) -> Value {
    (0..12).map(|n| json!({"name": format!("SETTING_{n}"), "value": format!("value-{index}-{n}")})).collect()
}

/// A CRD with a keyed list, whose items have a pattern, a default and a CEL rule.
pub(crate) fn route_definition() -> Value {
    let rules = json!({
        "type": "array",
        "maxItems": 100,
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["name"],
        "items": {
            "type": "object",
            "required": ["name"],
            "properties": {
                "name": {"type": "string", "maxLength": 40, "pattern": "^[a-z0-9]+$"},
                "weight": {"type": "integer"},
                "mode": {"type": "string", "default": "a"},
            },
            "x-kubernetes-validations": [{"rule": "self.weight >= 0"}],
        },
    });
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"rules": rules}}});

    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "routes.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"kind": "Route", "plural": "routes"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    })
}

/// A custom object with 40 rules, all of which change with each generation.
pub(crate) fn route(index: usize, generation: usize) -> Value {
    let rules: Value =
        (0..40).map(|n| json!({"name": format!("n{n}"), "weight": index + generation})).collect();
    json!({
        "apiVersion": "example.com/v1",
        "kind": "Route",
        "metadata": {"name": format!("route-{index}")},
        "rules": rules,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::Size;
    use std::collections::HashSet;

    #[test]
    fn no_two_distinct_pods_have_the_same_requests() {
        let count = Size::scaled(100).pods;
        let requests = |index| distinct_pod(index)["spec"]["containers"][0]["resources"].to_string();
        assert_eq!((0..count).map(requests).collect::<HashSet<_>>().len(), count);
    }
}
