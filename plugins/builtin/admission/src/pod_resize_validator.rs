//! PodResizeValidator: rejects a resize that exceeds the allocatable resources of the pod's node.

use orlop_sdk::admission::{AdmissionPlugin, Request, Response};
use orlop_sdk::apimachinery::resources::{ResourceList, list, pod_requests};
use orlop_sdk::apimachinery::status::Cause;
use serde_json::Value;

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct PodResizeValidator;

/// The reason for rejecting a resize.
#[derive(Debug, PartialEq, Eq)]
struct Rejection {
    /// Upstream's name for the cause, or empty for none.
    cause: &'static str,
    why: String,
}

impl AdmissionPlugin for PodResizeValidator {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn validate(&self, request: &Request) -> Response {
        let Err(rejection) = check(&request.object, &request.old_object, request.context(0)) else {
            return Response::allow();
        };
        let mut status = request.forbidden(&rejection.why);
        if !rejection.cause.is_empty() {
            let cause = Cause { reason: rejection.cause.to_owned(), ..Cause::default() };
            status.details.get_or_insert_default().causes.push(cause);
        }
        Response::deny(status)
    }
}

/// Returns the pod-level requests and those of each container.
fn requests(pod: &Value) -> Vec<ResourceList> {
    let containers = |kind: &str| pod.pointer("/spec").and_then(|s| s.get(kind)).and_then(Value::as_array);
    let all = containers("initContainers").into_iter().chain(containers("containers")).flatten();
    let own = list(pod.pointer("/spec/resources/requests"));
    [own].into_iter().chain(all.map(|container| list(container.pointer("/resources/requests")))).collect()
}

fn check(pod: &Value, old: &Value, node: &Value) -> Result<(), Rejection> {
    let name = pod.pointer("/spec/nodeName").and_then(Value::as_str).unwrap_or_default();
    if name.is_empty() || pod == old {
        return Ok(());
    }
    if node.is_null() {
        return Err(Rejection { cause: "", why: format!("node {name:?} not found") });
    }
    let system = node.pointer("/metadata/labels/kubernetes.io~1os").and_then(Value::as_str);
    if let Some(system) = system.filter(|system| *system != "linux") {
        let why = format!("pod resize is only supported on linux nodes, node {name:?} is {system:?}");
        return Err(Rejection { cause: "UnsupportedPlatform", why });
    }
    if requests(pod) == requests(old) {
        return Ok(());
    }
    let wanted = pod_requests(&pod["spec"]);
    let node_allocatable = list(node.pointer("/status/allocatable"));
    let mut lacking = Vec::new();
    for (resource, amount) in [("cpu", "milli"), ("memory", "whole")] {
        let count = |of: &ResourceList| {
            let of = of.get(resource);
            of.map_or(0, |q| if amount == "milli" { q.milli_value() } else { q.value() })
        };
        let (requested, allocatable) = (count(&wanted), count(&node_allocatable));
        if requested > allocatable {
            lacking.push(format!("{resource}, requested: {requested}, allocatable: {allocatable}"));
        }
    }
    if lacking.is_empty() {
        return Ok(());
    }
    let why = format!("node didn't have enough allocatable resources: {}", lacking.join("; "));
    Err(Rejection { cause: "NodeCapacity", why })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(cpu: &str, memory: &str) -> Value {
        let own = json!({"requests": {"cpu": cpu, "memory": memory}});
        json!({"spec": {"nodeName": "n", "overhead": {"cpu": "100m"}, "containers": [{"name": "c", "resources": own}]}})
    }

    fn node(system: &str) -> Value {
        let allocatable = json!({"cpu": "2", "memory": "1Gi"});
        json!({"metadata": {"labels": {"kubernetes.io/os": system}}, "status": {"allocatable": allocatable}})
    }

    #[test]
    fn a_pod_can_grow_up_to_the_nodes_allocatable() {
        let old = pod("1", "1Mi");
        assert_eq!(check(&pod("1900m", "1Gi"), &old, &node("linux")), Ok(()));
        let rejection = check(&pod("2", "2Gi"), &old, &node("linux")).unwrap_err();
        assert_eq!(rejection.cause, "NodeCapacity");
        assert_eq!(
            rejection.why,
            "node didn't have enough allocatable resources: cpu, requested: 2100, allocatable: 2000; \
             memory, requested: 2147483648, allocatable: 1073741824"
        );
    }

    #[test]
    fn an_oversized_pod_allows_other_changes() {
        let old = pod("9", "1Mi");
        let mut new = old.clone();
        new["spec"]["containers"][0]["resources"]["limits"] = json!({"cpu": "10"});
        assert_eq!(check(&new, &old, &node("linux")), Ok(()));
    }

    #[test]
    fn the_node_must_exist_and_run_linux() {
        let (old, new) = (pod("1", "1Mi"), pod("1", "2Mi"));
        assert_eq!(check(&new, &old, &node("windows")).unwrap_err().cause, "UnsupportedPlatform");
        assert_eq!(check(&new, &old, &Value::Null).unwrap_err().why, "node \"n\" not found");
        let mut unbound = new;
        unbound["spec"]["nodeName"] = json!("");
        assert_eq!(check(&unbound, &old, &Value::Null), Ok(()));
    }
}
