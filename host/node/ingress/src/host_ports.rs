//! Reads the host ports of pods, and of the templates of workloads.

use orlop_apimachinery::Object;
use orlop_types::core::v1::ContainerPort;
use orlop_types::pods::PodPhase;
use orlop_types::resources::PODS;
use orlop_types::{decode_or_warn, kind, nullable};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::net::IpAddr;

/// A TCP host port of a pod that the node has admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PodPort {
    pub(crate) number: u16,
    /// `None` for all addresses.
    pub(crate) address: Option<IpAddr>,
    pub(crate) namespace: String,
}

/// The ports of a pod, and whether it holds them.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PodView {
    spec: PodSpec,
    status: PodStatus,
}

kind!(PodView, PODS);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodStatus {
    phase: PodPhase,
    start_time: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodSpec {
    host_network: bool,
    #[serde(deserialize_with = "nullable")]
    containers: Vec<Container>,
    #[serde(deserialize_with = "nullable")]
    init_containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    restart_policy: Option<String>,
    #[serde(deserialize_with = "nullable")]
    ports: Vec<ContainerPort>,
}

/// The ports in the template of a DaemonSet, a Deployment or a StatefulSet.
#[derive(Default, Deserialize)]
#[serde(default)]
struct WorkloadView {
    spec: WorkloadSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WorkloadSpec {
    template: PodView,
}

/// Returns the TCP host ports of a pod's or a template's spec that clients can reach, with their addresses.
fn host_ports(spec: &PodSpec) -> Vec<(u16, Option<IpAddr>)> {
    let sidecars = spec.init_containers.iter().filter(|it| it.restart_policy.as_deref() == Some("Always"));
    let declared = spec.containers.iter().chain(sidecars).flat_map(|container| &container.ports);

    let tcp = declared.filter(|port| matches!(port.protocol.as_deref(), None | Some("" | "TCP")));
    let all = tcp.filter_map(|port| {
        // A template lacks the default that its pods get.
        let number = if spec.host_network { port.container_port } else { port.host_port? };
        let address = port.host_ip.as_ref().and_then(|ip| ip.parse::<IpAddr>().ok());
        Some((number.try_into().ok()?, address.filter(|ip| !ip.is_unspecified())))
    });
    all.filter(|(_, address)| !address.is_some_and(|ip| ip.is_loopback())).collect()
}

pub(crate) fn pod_ports(pod: &Object) -> Vec<PodPort> {
    let Some(PodView { spec, status }) = decode_or_warn(pod) else { return Vec::new() };
    if status.start_time.is_none() || status.phase.is_finished() {
        return Vec::new();
    }

    let ports = host_ports(&spec).into_iter();
    ports
        .map(|(number, address)| PodPort { number, address, namespace: pod.namespace().to_owned() })
        .collect()
}

/// An unreadable workload asks for no port, so it keeps no claim.
pub(crate) fn template_ports(workload: &Object) -> Vec<u16> {
    match workload.parse::<WorkloadView>() {
        Ok(view) => host_ports(&view.spec.template.spec).into_iter().map(|(number, _)| number).collect(),
        Err(error) => {
            let namespace = workload.namespace();
            tracing::warn!(namespace, name = workload.name(), %error, "cannot read the host ports of a workload");
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_port_on_loopback_is_no_claim() {
        let ports = json!([
            {"containerPort": 1, "hostPort": 443, "hostIP": "127.0.0.1"},
            {"containerPort": 2, "hostPort": 80, "hostIP": "0.0.0.0"},
            {"containerPort": 3},
        ]);
        let mut spec: PodSpec = serde_json::from_value(json!({"containers": [{"ports": ports}]})).unwrap();
        assert_eq!(host_ports(&spec), [(80, None)]);

        spec.host_network = true;
        assert_eq!(host_ports(&spec), [(2, None), (3, None)]);
    }
}
