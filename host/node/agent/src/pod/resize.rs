//! In-place resize of a running pod's CPU and memory: `pods/resize`.
//!
//! The model's pod has the resources that the node has granted. A request that does not fit is kept separately as a
//! [`PendingResize`].
//!
//! Source of conditions and reasons: `pkg/kubelet/allocation` and `pkg/kubelet/status`.

use super::model::spec_of;
use crate::qos::{milli_request_of, requests_of};
use crate::quantity::{bytes_of, cpu_millis};
use jiff::Timestamp;
use orlop_apimachinery::quantity::{self, Format};
use orlop_container::cri::LinuxContainerResources;
use orlop_types::QuantityText as Quantity;
use orlop_types::core::v1::{Container, Pod, PodSpec, PodStatus, ResourceRequirements};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A resize that does not fit on the node yet, or never will.
#[derive(Clone, Debug)]
pub(crate) struct PendingResize {
    pub(crate) pod: Arc<Pod>,
    /// `Deferred` or `Infeasible`.
    pub(crate) reason: &'static str,
    pub(crate) message: Box<str>,
    pub(crate) retry_at: Timestamp,
}

/// A granted resize that is being applied to the containers.
#[derive(Clone, Debug)]
pub(crate) struct Resizing {
    /// The pod with its previous resources.
    pub(crate) before: Arc<Pod>,
    pub(crate) busy: bool,
    /// The spec changed again after this resize started.
    pub(crate) again: bool,
    /// Why the last try failed.
    pub(crate) error: Option<Box<str>>,
    pub(crate) retry_at: Timestamp,
}

/// Parses the requests and limits of CPU and memory.
fn sizes(resources: Option<&ResourceRequirements>) -> [Option<i64>; 4] {
    let requests = resources.and_then(|r| r.requests.as_ref());
    let limits = resources.and_then(|r| r.limits.as_ref());
    [cpu_millis(requests), bytes_of(requests, "memory"), cpu_millis(limits), bytes_of(limits, "memory")]
}

/// Returns pod limits that accommodate both `a` and `b`. Zero means unlimited and leaves a limit unchanged.
pub(crate) fn wider(a: &LinuxContainerResources, b: &LinuxContainerResources) -> LinuxContainerResources {
    let limit = |a: i64, b: i64| if a == 0 || b == 0 { 0 } else { a.max(b) };
    LinuxContainerResources {
        cpu_quota: limit(a.cpu_quota, b.cpu_quota),
        memory_limit_in_bytes: limit(a.memory_limit_in_bytes, b.memory_limit_in_bytes),
        ..b.clone()
    }
}

/// Returns whether a container's resources change.
fn differs(new: &Container, old: &Container) -> bool {
    sizes(new.resources.as_ref()) != sizes(old.resources.as_ref())
}

/// Returns whether the container's `resizePolicy` requires a restart for this change.
pub(crate) fn needs_restart(new: &Container, old: &Container) -> bool {
    let (now, before) = (sizes(new.resources.as_ref()), sizes(old.resources.as_ref()));
    let changed = |name: &str| match name {
        "cpu" => (now[0], now[2]) != (before[0], before[2]),
        "memory" => (now[1], now[3]) != (before[1], before[3]),
        _ => false,
    };
    let policies = new.resize_policy.iter().flatten();
    policies.filter(|p| p.restart_policy == "RestartContainer").any(|p| changed(&p.resource_name))
}

fn resizable(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.containers.iter().chain(spec.init_containers.iter().flatten())
}

/// Returns whether the resources of the pod or of any container change.
pub(crate) fn changes(new: &Pod, old: &Pod) -> bool {
    let (new, old) = (spec_of(new), spec_of(old));
    sizes(new.resources.as_ref()) != sizes(old.resources.as_ref())
        || resizable(new).zip(resizable(old)).any(|(new, old)| differs(new, old))
}

/// Returns `container` with the pod's limits filled in for those that it does not set.
pub(crate) fn with_pod_limits(container: &Container, pod: &PodSpec) -> Container {
    let mut container = container.clone();
    for (name, limit) in pod.resources.iter().filter_map(|own| own.limits.as_ref()).flatten() {
        let limits = container.resources.get_or_insert_default().limits.get_or_insert_default();
        limits.entry(name.clone()).or_insert_with(|| limit.clone());
    }
    container
}

/// `status.allocatedResources`: the CPU and memory that the node has granted to the pod.
pub(crate) fn allocated(pod: &PodSpec) -> Option<BTreeMap<String, Quantity>> {
    // Use the API server's canonical form, or the stored status would never compare equal.
    let list = [("cpu", Format::DecimalSi), ("memory", Format::BinarySi)].into_iter().filter_map(
        |(name, format)| {
            let millis = milli_request_of(pod, name);
            let format = if millis % 1000 == 0 { format } else { Format::DecimalSi };
            let amount =
                quantity::Quantity::parse(&quantity::Quantity::from_milli(millis, format).to_string())
                    .ok()?;
            (millis > 0).then(|| (name.to_owned(), Quantity(amount.to_string())))
        },
    );
    Some(list.collect::<BTreeMap<_, _>>()).filter(|list| !list.is_empty())
}

/// Returns whether a pod's requests increase. Only then does it need more capacity.
pub(crate) fn grows(new: &Pod, old: &Pod) -> bool {
    let (new, old) = (requests_of(spec_of(new)), requests_of(spec_of(old)));
    new.cpu_millis > old.cpu_millis || new.memory > old.memory
}

/// Returns `pod` with the pod-level resources `own`, and with the container resources that `of` returns.
fn with(
    pod: &Pod,
    own: Option<&ResourceRequirements>,
    of: impl Fn(&Container) -> Option<ResourceRequirements>,
) -> Pod {
    let mut pod = pod.clone();
    if let Some(spec) = &mut pod.spec {
        spec.resources = own.cloned();
        for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
            if let Some(resources) = of(container) {
                container.resources = Some(resources);
            }
        }
    }
    pod
}

/// `pod` with the resources that it and its containers have in `old`.
pub(crate) fn with_resources_of(pod: &Pod, old: &Pod) -> Pod {
    with(pod, spec_of(old).resources.as_ref(), |container| {
        let old = resizable(spec_of(old)).find(|c| c.name == container.name)?;
        Some(old.resources.clone().unwrap_or_default())
    })
}

/// Returns the pod with the resources in its last status, if they differ from the spec. That happens if the pod was
/// resized while the agent was down.
pub(crate) fn as_reported(pod: &Pod, status: &PodStatus) -> Option<Pod> {
    let statuses = || status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    let own = spec_of(pod).resources.as_ref().map(|own| status.resources.as_ref().unwrap_or(own));
    let reported = with(pod, own, |container| {
        let status = statuses().find(|s| s.name == container.name)?;
        let runs = status.state.as_ref().is_some_and(|s| s.running.is_some());
        status.resources.clone().filter(|_| runs)
    });
    changes(&reported, pod).then_some(reported)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(cpu: &str, memory: &str) -> Pod {
        let policy = json!([{"resourceName": "memory", "restartPolicy": "RestartContainer"}]);
        let resources = json!({"requests": {"cpu": cpu}, "limits": {"memory": memory}});
        serde_json::from_value(json!({"spec": {"containers": [
            {"name": "c", "resources": resources, "resizePolicy": policy}, {"name": "d"}]}}))
        .unwrap()
    }

    #[test]
    fn changes_and_restarts_are_detected() {
        let old = pod("1", "64Mi");
        let both = |new: &Pod| {
            let (new, old) = (&spec_of(new).containers[0], &spec_of(&old).containers[0]);
            (differs(new, old), needs_restart(new, old))
        };
        assert_eq!(both(&pod("1000m", "65536Ki")), (false, false), "amounts count, not their spelling");
        assert_eq!(both(&pod("2", "64Mi")), (true, false));
        assert_eq!(both(&pod("1", "65Mi")), (true, true));
        assert!(grows(&pod("2", "1Mi"), &old) && grows(&pod("500m", "65Mi"), &old));
        assert!(!grows(&pod("500m", "64Mi"), &old));
        let held = with_resources_of(&pod("2", "65Mi"), &old);
        assert!(!changes(&held, &old) && changes(&pod("2", "64Mi"), &old));
    }

    #[test]
    fn pod_level_resources_are_resized_too() {
        let with_own = |memory: &str| {
            let mut pod = pod("1", "64Mi");
            let own = json!({"requests": {"memory": memory}, "limits": {"memory": memory}});
            let spec = pod.spec.as_mut().unwrap();
            spec.resources = Some(serde_json::from_value(own).unwrap());
            spec.containers[1].resize_policy = spec.containers[0].resize_policy.clone();
            pod
        };
        let (old, new) = (with_own("100Mi"), with_own("200Mi"));
        assert!(changes(&new, &old) && grows(&new, &old) && !changes(&with_resources_of(&new, &old), &old));
        assert_eq!(json!(allocated(spec_of(&new))), json!({"cpu": "1", "memory": "200Mi"}));
        assert_eq!(json!(allocated(spec_of(&with_own("10m")))), json!({"cpu": "1", "memory": "10m"}));

        // Only the container without its own limit is affected.
        let container = |pod, at: usize| with_pod_limits(&spec_of(pod).containers[at], spec_of(pod));
        assert_eq!([0, 1].map(|at| needs_restart(&container(&new, at), &container(&old, at))), [false, true]);

        let status = PodStatus { resources: spec_of(&old).resources.clone(), ..PodStatus::default() };
        assert!(!changes(&as_reported(&new, &status).unwrap(), &old));
    }

    #[test]
    fn wider_limits_accommodate_both() {
        let of = |cpu_quota, memory_limit_in_bytes| LinuxContainerResources {
            cpu_quota,
            memory_limit_in_bytes,
            ..LinuxContainerResources::default()
        };
        assert_eq!(wider(&of(5, 9), &of(7, 8)), of(7, 9));
        assert_eq!(wider(&of(0, 9), &of(7, 0)), of(0, 0));
    }

    #[test]
    fn resources_are_restored_from_the_status() {
        let status = |state: Value| -> PodStatus {
            let resources = json!({"requests": {"cpu": "500m"}, "limits": {"memory": "64Mi"}});
            let status = json!({"name": "c", "state": state, "resources": resources,
                "image": "", "imageID": "", "ready": true, "restartCount": 0});
            serde_json::from_value(json!({"containerStatuses": [status]})).unwrap()
        };
        let now = pod("1", "64Mi");
        let before = as_reported(&now, &status(json!({"running": {}}))).unwrap();
        assert!(!changes(&before, &pod("500m", "64Mi")));
        assert!(as_reported(&now, &status(json!({"waiting": {}}))).is_none());
        assert!(as_reported(&pod("500m", "64Mi"), &status(json!({"running": {}}))).is_none());
    }
}
