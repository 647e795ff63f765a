//! What a pod asks of a node, by Kubernetes' rules.
//!
//! The effective request is, per resource, the higher of (a) the sum over containers and sidecars
//! and (b) the highest init container together with the sidecars that started before it; plus the
//! overhead; or the pod-level request where one is set. While a pod is resized in place it counts with the
//! most of what it wants, what its node has allocated and what it really has; where the node cannot give it
//! what it wants, that does not count. Source: `component-helpers/resource` of Kubernetes v1.36.

use orlop_apimachinery::Quantity;
use serde_json::Value;
use std::collections::BTreeMap;

/// CPU that a container without a request counts as when nodes are scored: milli-CPU.
pub const DEFAULT_MILLI_CPU: i64 = 100;
/// Memory that a container without a request counts as when nodes are scored: bytes.
pub const DEFAULT_MEMORY: i64 = 200 * 1024 * 1024;

/// Amounts by resource name: milli-CPU for `cpu`, else units. Sorted, without zeros that nobody set.
pub type Amounts = BTreeMap<String, i64>;

/// Parses a quantity as integer, rounded up; `cpu` in thousandths.
///
/// Returns `None` for what is no quantity. What does not fit saturates.
#[must_use]
pub fn amount(resource: &str, quantity: &Value) -> Option<i64> {
    let quantity = match quantity {
        Value::String(text) => Quantity::parse(text).ok()?,
        Value::Number(n) => Quantity::parse(&n.to_string()).ok()?,
        _ => return None,
    };
    Some(if resource == "cpu" { quantity.milli_value() } else { quantity.value() })
}

/// What a pod requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    /// As accounted.
    pub exact: Amounts,
    /// Milli-CPU, as scored.
    pub nonzero_cpu: i64,
    /// Bytes, as scored.
    pub nonzero_memory: i64,
}

/// The requests of a Pod object.
#[must_use]
pub fn pod_requests(pod: &Value) -> Requests {
    let exact = effective(pod, &[]);
    let pod_level = pod.get("spec").map(requests_of).unwrap_or_default();
    let is_set = pod_level.keys().any(|name| is_supported_at_pod_level(name));
    // A pod-level request stands for all containers: a default is due only for what nobody requests.
    let lacks = |name: &str| !is_set || exact.get(name).is_none_or(|value| *value == 0);
    let defaults: Vec<(&str, i64)> = [("cpu", DEFAULT_MILLI_CPU), ("memory", DEFAULT_MEMORY)]
        .into_iter()
        .filter(|(name, _)| lacks(name))
        .collect();
    let nonzero = if defaults.is_empty() { exact.clone() } else { effective(pod, &defaults) };
    Requests {
        nonzero_cpu: nonzero.get("cpu").copied().unwrap_or(0),
        nonzero_memory: nonzero.get("memory").copied().unwrap_or(0),
        exact,
    }
}

/// `defaults` are for containers that lack the resource.
fn effective(pod: &Value, defaults: &[(&str, i64)]) -> Amounts {
    let (spec, status) = (pod.get("spec").unwrap_or(&Value::Null), pod.get("status").unwrap_or(&Value::Null));
    let infeasible = is_resize_infeasible(status);
    let container_requests = |container: &Value, statuses: &str| {
        let mut requests = requests_of(container);
        let status = items(status, statuses).find(|s| s.get("name") == container.get("name"));
        if let Some(status) = status.filter(|s| s.get("resources").is_some_and(Value::is_object)) {
            if infeasible {
                requests.clear();
            }
            raise(&mut requests, &requests_of(status));
            raise(&mut requests, &amounts(status.get("allocatedResources")));
        }
        for (name, value) in defaults {
            requests.entry((*name).to_owned()).or_insert(*value);
        }
        requests
    };
    let mut total = Amounts::new();
    for container in items(spec, "containers") {
        add(&mut total, &container_requests(container, "containerStatuses"));
    }
    let mut sidecars = Amounts::new();
    let mut init_peak = Amounts::new();
    for container in items(spec, "initContainers") {
        if container.get("restartPolicy").and_then(Value::as_str) == Some("Always") {
            let requests = container_requests(container, "initContainerStatuses");
            add(&mut total, &requests);
            add(&mut sidecars, &requests);
            raise(&mut init_peak, &sidecars);
        } else {
            // It is not resized.
            let mut requests = container_requests(container, "");
            add(&mut requests, &sidecars);
            raise(&mut init_peak, &requests);
        }
    }
    raise(&mut total, &init_peak);
    let overhead = amounts(spec.get("overhead"));
    for (name, value) in pod_level(spec, status, &overhead, infeasible) {
        if is_supported_at_pod_level(&name) {
            total.insert(name, value);
        }
    }
    add(&mut total, &overhead);
    total
}

/// What is requested for the pod as a whole; what the status tells of it contains the overhead.
fn pod_level(spec: &Value, status: &Value, overhead: &Amounts, infeasible: bool) -> Amounts {
    let mut requests = requests_of(spec);
    if !requests.keys().any(|name| is_supported_at_pod_level(name)) {
        return Amounts::new();
    }
    let told = [status.pointer("/resources/requests"), status.get("allocatedResources")];
    if status.get("resources").is_some() || status.get("allocatedResources").is_some() {
        if infeasible {
            requests.clear();
        }
        for list in told {
            let mut list = amounts(list);
            for (name, value) in &mut list {
                *value -= overhead.get(name).copied().unwrap_or(0);
            }
            raise(&mut requests, &list);
        }
    }
    requests
}

/// Whether the pod's node cannot give it what it wants now.
fn is_resize_infeasible(status: &Value) -> bool {
    let text = |condition: &Value, key: &str| condition.get(key).and_then(Value::as_str).map(str::to_owned);
    let pending =
        items(status, "conditions").find(|c| text(c, "type").as_deref() == Some("PodResizePending"));
    pending.is_some_and(|condition| text(condition, "reason").as_deref() == Some("Infeasible"))
}

fn is_supported_at_pod_level(name: &str) -> bool {
    name == "cpu" || name == "memory" || name.starts_with("hugepages-")
}

fn items<'a>(holder: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> {
    holder.get(key).and_then(Value::as_array).into_iter().flatten()
}

/// `resources.requests` of a container, its status or a pod spec.
fn requests_of(holder: &Value) -> Amounts {
    amounts(holder.get("resources").and_then(|r| r.get("requests")))
}

/// The amounts of a resource list; what is no quantity is left out.
#[must_use]
pub fn amounts(list: Option<&Value>) -> Amounts {
    let Some(Value::Object(map)) = list else { return Amounts::new() };
    map.iter().filter_map(|(name, q)| Some((name.clone(), amount(name, q)?))).collect()
}

fn add(to: &mut Amounts, other: &Amounts) {
    for (name, value) in other {
        let slot = to.entry(name.clone()).or_insert(0);
        *slot = slot.saturating_add(*value);
    }
}

fn raise(to: &mut Amounts, other: &Amounts) {
    for (name, value) in other {
        let slot = to.entry(name.clone()).or_insert(*value);
        *slot = (*slot).max(*value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn quantities() {
        assert_eq!(amount("cpu", &json!("1.5")), Some(1500));
        assert_eq!(amount("memory", &json!("1.5Gi")), Some(1_610_612_736));
        assert_eq!(amount("pods", &json!(110)), Some(110));
        assert_eq!(amount("memory", &json!("1Kx")), None);
    }

    fn requests(spec: &Value) -> Requests {
        pod_requests(&json!({ "spec": spec }))
    }

    #[test]
    fn init_containers_sidecars_and_overhead() {
        let container = |cpu: &str| json!({"resources": {"requests": {"cpu": cpu}}});
        let mut sidecar = container("1");
        sidecar["restartPolicy"] = json!("Always");
        let spec = json!({
            "containers": [container("1"), container("2")],
            // 3 alone; then the sidecar; then 4 beside the sidecar.
            "initContainers": [container("3"), sidecar, container("4")],
            "overhead": {"cpu": "250m"},
        });
        // max(1 + 2 + 1, 4 + 1) + 0.25
        assert_eq!(requests(&spec).exact["cpu"], 5250);
    }

    #[test]
    fn missing_requests_count_when_scored() {
        let spec = json!({"containers": [{}, {"resources": {"requests": {"cpu": "1"}}}]});
        let requests = requests(&spec);
        assert_eq!(requests.exact.get("memory"), None);
        assert_eq!(requests.nonzero_cpu, 1100);
        assert_eq!(requests.nonzero_memory, 2 * DEFAULT_MEMORY);
    }

    #[test]
    fn pod_level_requests_replace_the_sum() {
        let spec = json!({
            "resources": {"requests": {"cpu": "3", "memory": "1Gi"}},
            "containers": [{"resources": {"requests": {"cpu": "1", "example.com/gpu": "2"}}}],
            "overhead": {"cpu": "500m"},
        });
        let requests = requests(&spec);
        assert_eq!(requests.exact["cpu"], 3500);
        assert_eq!(requests.exact["memory"], 1 << 30);
        assert_eq!(requests.exact["example.com/gpu"], 2);
        assert_eq!(requests.nonzero_cpu, 3500);
    }

    #[test]
    fn with_pod_level_requests_defaults_are_for_what_nobody_requests() {
        let containers = json!([{"resources": {"requests": {"memory": "1Gi"}}}, {}]);
        let spec = json!({"resources": {"requests": {"cpu": "3"}}, "containers": containers});
        assert_eq!(requests(&spec).nonzero_memory, 1 << 30);
        assert_eq!(requests(&spec).nonzero_cpu, 3000);
        let spec = json!({"resources": {"requests": {"memory": "1Gi"}}, "containers": containers});
        assert_eq!(requests(&spec).nonzero_cpu, 2 * DEFAULT_MILLI_CPU);
        // What cannot be requested for a pod makes no difference.
        let spec = json!({"resources": {"requests": {"example.com/gpu": "1"}}, "containers": containers});
        assert_eq!(requests(&spec).nonzero_memory, (1 << 30) + DEFAULT_MEMORY);
        assert_eq!(requests(&spec).exact.get("example.com/gpu"), None);
    }

    #[test]
    fn a_resize_counts_with_the_most_of_all_that_is_told() {
        let spec = |cpu: &str| json!({"name": "c", "resources": {"requests": {"cpu": cpu}}});
        let told = |allocated: &str, actual: &str| {
            let actual = json!({"requests": {"cpu": actual}});
            json!([{"name": "c", "allocatedResources": {"cpu": allocated}, "resources": actual}])
        };
        let cpu = |pod: &Value| pod_requests(pod).exact["cpu"];
        for (wanted, allocated, actual) in [("3", "1", "1"), ("1", "3", "2"), ("1", "1", "3")] {
            let statuses = told(allocated, actual);
            let mut pod =
                json!({"spec": {"containers": [spec(wanted)]}, "status": {"containerStatuses": statuses}});
            assert_eq!(cpu(&pod), 3000);
            pod["status"]["conditions"] = json!([{"type": "PodResizePending", "reason": "Deferred"}]);
            assert_eq!(cpu(&pod), 3000);
            pod["status"]["conditions"][0]["reason"] = json!("Infeasible");
            assert_eq!(cpu(&pod), if wanted == "3" { 1000 } else { 3000 });
        }
        // Without the resources in effect the status says nothing.
        let allocated = json!([{"name": "c", "allocatedResources": {"cpu": "5"}}]);
        let pod = json!({"spec": {"containers": [spec("1")]}, "status": {"containerStatuses": allocated}});
        assert_eq!(cpu(&pod), 1000);
        // Sidecars are resized, init containers that end are not.
        let mut sidecar = spec("1");
        let status = json!({"initContainerStatuses": told("2", "2")});
        let pod =
            |init: &Value| json!({"spec": {"containers": [{}], "initContainers": [init]}, "status": status});
        assert_eq!(cpu(&pod(&sidecar)), 1000);
        sidecar["restartPolicy"] = json!("Always");
        assert_eq!(cpu(&pod(&sidecar)), 2000);
    }

    #[test]
    fn a_pod_as_a_whole_is_resized_too() {
        let mut pod = json!({
            "spec": {
                "resources": {"requests": {"cpu": "4"}},
                "containers": [{"resources": {"requests": {"cpu": "1"}}}],
                "overhead": {"cpu": "500m"},
            },
            "status": {"resources": {"requests": {"cpu": "2500m"}}, "allocatedResources": {"cpu": "3500m"}},
        });
        assert_eq!(pod_requests(&pod).exact["cpu"], 4500);
        pod["status"]["conditions"] = json!([{"type": "PodResizePending", "reason": "Infeasible"}]);
        assert_eq!(pod_requests(&pod).exact["cpu"], 3500);
    }
}
