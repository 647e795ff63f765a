//! A pod's effective resource requests, as integers.
//!
//! The containers are aggregated by [`aggregate`]. A pod-level request replaces the result, and the overhead is added.
//! During an in-place resize, a pod counts with the maximum of its desired, allocated and actual resources; the desired
//! ones are ignored if the resize is infeasible. Source: `component-helpers/resource` of Kubernetes v1.36.

pub use crate::amounts::{AmountList, Amounts, amount};

use crate::pod_view::{Container, ContainerStatus, PodView};
use orlop_apimachinery::resources::{Amount, CPU, MEMORY, aggregate, is_pod_level};
use serde::Deserialize;
use serde_json::Value;

/// The milli-CPU that scoring assumes for a container without a request.
pub const DEFAULT_MILLI_CPU: i64 = 100;
/// The bytes of memory that scoring assumes for a container without a request.
pub const DEFAULT_MEMORY: i64 = 200 * 1024 * 1024;

/// What a pod requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    /// The amounts used for accounting.
    pub exact: Amounts,
    /// Milli-CPU, as scored.
    pub nonzero_cpu: i64,
    /// Bytes, as scored.
    pub nonzero_memory: i64,
}

/// Returns the requests of a Pod object.
///
/// # Errors
/// If a field has the wrong type.
pub fn pod_requests(pod: &Value) -> Result<Requests, serde_json::Error> {
    PodView::deserialize(pod).map(|pod| Requests::of(&pod))
}

impl Requests {
    pub(crate) fn of(pod: &PodView<'_>) -> Self {
        let exact = effective(pod, &[]);

        // A pod-level request covers all containers, so defaults apply only to resources that nothing requests.
        let is_set = has_pod_level_requests(pod);
        let lacks = |name: &str| !is_set || exact.get(name).is_none_or(|value| *value == 0);
        let defaults: Vec<(&str, i64)> = [(CPU, DEFAULT_MILLI_CPU), (MEMORY, DEFAULT_MEMORY)]
            .into_iter()
            .filter(|(name, _)| lacks(name))
            .collect();
        let nonzero = if defaults.is_empty() { exact.clone() } else { effective(pod, &defaults) };

        Self {
            nonzero_cpu: nonzero.get(CPU).copied().unwrap_or(0),
            nonzero_memory: nonzero.get(MEMORY).copied().unwrap_or(0),
            exact,
        }
    }
}

/// `defaults` are for containers that lack the resource.
fn effective(pod: &PodView<'_>, defaults: &[(&str, i64)]) -> Amounts {
    let PodView { spec, status, .. } = pod;
    let infeasible = status.condition("PodResizePending").is_some_and(|it| it.reason == "Infeasible");

    let container_requests = |container: &Container<'_>, statuses: &[ContainerStatus<'_>]| {
        let mut requests = container.resources.requests.0.clone();
        if let Some(status) = statuses.iter().find(|status| status.name == container.name)
            && let Some(actual) = &status.resources
        {
            if infeasible {
                requests.clear();
            }
            requests.raise(&actual.requests.0);
            requests.raise(&status.allocated_resources.0);
        }
        for (name, value) in defaults {
            requests.entry((*name).to_owned()).or_insert(*value);
        }
        requests
    };
    let mut total = aggregate(
        spec.containers.iter().map(|container| container_requests(container, &status.container_statuses)),
        spec.init_containers.iter().map(|container| {
            // Only sidecars can be resized, so the status of other init containers is ignored.
            let statuses = if container.is_sidecar() { &status.init_container_statuses[..] } else { &[] };
            (container_requests(container, statuses), container.is_sidecar())
        }),
    );

    if has_pod_level_requests(pod) {
        total.extend(pod_level(pod, infeasible).into_iter().filter(|(name, _)| is_pod_level(name)));
    }
    total.accumulate(&spec.overhead.0);
    total
}

fn has_pod_level_requests(pod: &PodView<'_>) -> bool {
    pod.spec.resources.requests.0.keys().any(|name| is_pod_level(name))
}

/// Returns the pod-level requests. The values in the status include the overhead, which is subtracted.
fn pod_level(PodView { spec, status, .. }: &PodView<'_>, infeasible: bool) -> Amounts {
    let reported = [status.resources.as_ref().map(|it| &it.requests), status.allocated_resources.as_ref()];
    let mut requests = spec.resources.requests.0.clone();
    if infeasible && reported.iter().any(Option::is_some) {
        requests.clear();
    }

    for AmountList(list) in reported.into_iter().flatten() {
        let mut list = list.clone();
        for (name, value) in &mut list {
            *value -= spec.overhead.0.get(name).copied().unwrap_or(0);
        }
        requests.raise(&list);
    }
    requests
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
        pod_requests(&json!({ "spec": spec })).unwrap()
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
    fn with_pod_level_requests_defaults_apply_only_to_unrequested_resources() {
        let containers = json!([{"resources": {"requests": {"memory": "1Gi"}}}, {}]);
        let spec = json!({"resources": {"requests": {"cpu": "3"}}, "containers": containers});
        assert_eq!(requests(&spec).nonzero_memory, 1 << 30);
        assert_eq!(requests(&spec).nonzero_cpu, 3000);
        let spec = json!({"resources": {"requests": {"memory": "1Gi"}}, "containers": containers});
        assert_eq!(requests(&spec).nonzero_cpu, 2 * DEFAULT_MILLI_CPU);
        // A resource that is not supported at pod level has no effect.
        let spec = json!({"resources": {"requests": {"example.com/gpu": "1"}}, "containers": containers});
        assert_eq!(requests(&spec).nonzero_memory, (1 << 30) + DEFAULT_MEMORY);
        assert_eq!(requests(&spec).exact.get("example.com/gpu"), None);
    }

    #[test]
    fn a_resize_counts_the_maximum_of_spec_and_status() {
        let spec = |cpu: &str| json!({"name": "c", "resources": {"requests": {"cpu": cpu}}});
        let told = |allocated: &str, actual: &str| {
            let actual = json!({"requests": {"cpu": actual}});
            json!([{"name": "c", "allocatedResources": {"cpu": allocated}, "resources": actual}])
        };
        let cpu = |pod: &Value| pod_requests(pod).unwrap().exact["cpu"];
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
        // A status without `resources` is ignored.
        let allocated = json!([{"name": "c", "allocatedResources": {"cpu": "5"}}]);
        let pod = json!({"spec": {"containers": [spec("1")]}, "status": {"containerStatuses": allocated}});
        assert_eq!(cpu(&pod), 1000);
        // Sidecars can be resized; other init containers cannot.
        let mut sidecar = spec("1");
        let status = json!({"initContainerStatuses": told("2", "2")});
        let pod =
            |init: &Value| json!({"spec": {"containers": [{}], "initContainers": [init]}, "status": status});
        assert_eq!(cpu(&pod(&sidecar)), 1000);
        sidecar["restartPolicy"] = json!("Always");
        assert_eq!(cpu(&pod(&sidecar)), 2000);
    }

    #[test]
    fn pod_level_resources_can_be_resized() {
        let mut pod = json!({
            "spec": {
                "resources": {"requests": {"cpu": "4"}},
                "containers": [{"resources": {"requests": {"cpu": "1"}}}],
                "overhead": {"cpu": "500m"},
            },
            "status": {"resources": {"requests": {"cpu": "2500m"}}, "allocatedResources": {"cpu": "3500m"}},
        });
        assert_eq!(pod_requests(&pod).unwrap().exact["cpu"], 4500);
        pod["status"]["conditions"] = json!([{"type": "PodResizePending", "reason": "Infeasible"}]);
        assert_eq!(pod_requests(&pod).unwrap().exact["cpu"], 3500);
    }
}
