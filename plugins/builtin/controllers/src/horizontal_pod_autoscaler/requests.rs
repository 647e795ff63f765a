//! Computes the resource requests of pods, which utilization is relative to.

use crate::horizontal_pod_autoscaler::model::{Container, Pod};
use orlop_sdk::apimachinery::resources::{aggregate, is_pod_level};
use std::collections::BTreeMap;

/// Returns the request of one container or of the whole pod, in milli-units, by pod name.
pub(crate) fn requests(
    pods: &[Pod],
    resource: &str,
    container: Option<&str>,
) -> Result<BTreeMap<String, i64>, String> {
    let request = |pod: &Pod| {
        let request = match container {
            None if has_own_requests(pod) => of_pod(pod, resource),
            _ => of_containers(pod, resource, container),
        };
        Ok((pod.metadata.name.clone(), request?))
    };
    pods.iter().map(request).collect()
}

/// Whether the pod has pod-level requests.
fn has_own_requests(pod: &Pod) -> bool {
    pod.spec.resources.requests.keys().any(|name| is_pod_level(name))
}

fn milli(container: &Container, resource: &str) -> Option<i64> {
    container.resources.requests.get(resource).map(|request| request.milli_value())
}

fn is_sidecar(container: &&Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

fn of_pod(pod: &Pod, resource: &str) -> Result<i64, String> {
    let spec = &pod.spec;
    let own = spec.resources.requests.get(resource).map(|request| request.milli_value());
    let is_requested =
        spec.containers.iter().chain(&spec.init_containers).any(|c| milli(c, resource).is_some());
    let amount = |container: &Container| milli(container, resource).unwrap_or(0);
    let init_containers = spec.init_containers.iter().map(|c| (amount(c), is_sidecar(&c)));
    let request =
        own.or_else(|| is_requested.then(|| aggregate(spec.containers.iter().map(amount), init_containers)));
    let overhead = spec.overhead.get(resource).map_or(0, |overhead| overhead.milli_value());
    let name = &pod.metadata.name;
    request
        .map(|r| r + overhead)
        .ok_or_else(|| format!("missing pod-level request for {resource} in Pod {name}"))
}

fn of_containers(pod: &Pod, resource: &str, only: Option<&str>) -> Result<i64, String> {
    let spec = &pod.spec;
    let name = &pod.metadata.name;
    let mut containers = spec.containers.iter().chain(spec.init_containers.iter().filter(is_sidecar));
    let request = |c: &Container| {
        milli(c, resource)
            .ok_or_else(|| format!("missing request for {resource} in container {} of Pod {name}", c.name))
    };
    match only {
        None => containers.map(request).sum(),
        Some(only) => match containers.find(|c| c.name == only) {
            Some(container) => request(container),
            None => Err(format!("container {only} not found in Pod {name}")),
        },
    }
}
