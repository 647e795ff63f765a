//! Builds the runtime's configuration of a pod's sandbox.

use super::files;
use crate::config::NodeConfig;
use crate::pod::model::spec_of;
use crate::qos::{self, cpu_quota, cpu_shares};
use orlop_container::cri::{
    DnsConfig, LinuxContainerResources, NamespaceMode, NamespaceOption, PodSandboxConfig, PodSandboxMetadata,
    PortMapping, Protocol, SandboxSecurityContext,
};
use orlop_types::core::v1::{Pod, PodSpec};

/// Label: name of the pod.
pub(crate) const POD_NAME: &str = "io.kubernetes.pod.name";
/// Label: namespace of the pod.
pub(crate) const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
/// Label: uid of the pod.
pub(crate) const POD_UID: &str = "io.kubernetes.pod.uid";

/// Namespaces of the pod's containers.
pub(crate) fn namespaces(spec: &PodSpec) -> NamespaceOption {
    let node_if =
        |yes: Option<bool>| if yes == Some(true) { NamespaceMode::Node } else { NamespaceMode::Pod };
    let pid = if spec.host_pid == Some(true) {
        NamespaceMode::Node
    } else if spec.share_process_namespace == Some(true) {
        NamespaceMode::Pod
    } else {
        NamespaceMode::Container
    };
    NamespaceOption {
        network: node_if(spec.host_network),
        pid,
        ipc: node_if(spec.host_ipc),
        target_id: String::new(),
        users: None,
    }
}

/// The limits of the pod as a whole.
pub(crate) fn pod_resources(spec: &PodSpec) -> LinuxContainerResources {
    let limits = qos::limits_of(spec);
    let quota = cpu_quota(limits.cpu_millis);
    LinuxContainerResources {
        cpu_shares: cpu_shares(qos::requests_of(spec).cpu_millis).unsigned_abs(),
        cpu_period: if quota > 0 { qos::CPU_PERIOD.unsigned_abs() } else { 0 },
        cpu_quota: quota,
        memory_limit_in_bytes: limits.memory,
        ..Default::default()
    }
}

fn port_mappings(spec: &PodSpec) -> Vec<PortMapping> {
    if spec.host_network == Some(true) {
        return Vec::new();
    }
    let sidecars =
        spec.init_containers.iter().flatten().filter(|c| c.restart_policy.as_deref() == Some("Always"));
    spec.containers
        .iter()
        .chain(sidecars)
        .flat_map(|c| c.ports.iter().flatten())
        .filter_map(|p| {
            let protocol = match p.protocol.as_deref() {
                Some("UDP") => Protocol::Udp,
                Some("SCTP") => Protocol::Sctp,
                _ => Protocol::Tcp,
            };
            let host_port = u16::try_from(p.host_port?).ok().filter(|p| *p > 0)?;
            let container_port = u16::try_from(p.container_port).ok()?;
            let host_ip = p.host_ip.as_deref().and_then(|ip| ip.parse().ok());
            Some(PortMapping { protocol, container_port, host_port, host_ip })
        })
        .collect()
}

/// Builds the sandbox configuration of a pod.
///
/// # Errors
/// Fails if the pod's host name is too long.
pub(crate) fn config(
    pod: &Pod,
    uid: &str,
    attempt: u32,
    node: &NodeConfig,
    dns: DnsConfig,
) -> Result<PodSandboxConfig, files::HostnameTooLong> {
    let spec = spec_of(pod);
    let name = pod.metadata.name.clone().unwrap_or_default();
    let namespace = pod.metadata.namespace.clone().unwrap_or_default();
    let mut labels = pod.metadata.labels.clone().unwrap_or_default();
    labels.insert(POD_NAME.into(), name.clone());
    labels.insert(POD_NAMESPACE.into(), namespace.clone());
    labels.insert(POD_UID.into(), uid.to_owned());
    let privileged = spec
        .containers
        .iter()
        .chain(spec.init_containers.iter().flatten())
        .any(|c| c.security_context.as_ref().is_some_and(|s| s.privileged == Some(true)));
    let context = spec.security_context.as_ref();
    Ok(PodSandboxConfig {
        hostname: if spec.host_network == Some(true) {
            String::new()
        } else {
            files::uts_name(pod, &node.cluster_domain)?
        },
        log_directory: node.pod_log_dir(&namespace, &name, uid),
        dns_config: Some(dns),
        runtime_handler: String::new(),
        port_mappings: port_mappings(spec),
        annotations: pod.metadata.annotations.clone().unwrap_or_default(),
        labels,
        cgroup_parent: qos::cgroup_parent(&node.cgroup_root, pod, uid),
        resources: LinuxContainerResources {
            hugepage_limits: node.huge_pages.pod_limits(spec),
            pids_limit: node.pod_max_pids.unwrap_or(0),
            ..pod_resources(spec)
        },
        sysctls: context
            .and_then(|c| c.sysctls.as_ref())
            .map(|list| list.iter().map(|s| (s.name.clone(), s.value.clone())).collect())
            .unwrap_or_default(),
        security_context: SandboxSecurityContext {
            namespace_options: namespaces(spec),
            privileged,
            selinux_options: super::confinement::se_linux(spec, None),
        },
        metadata: PodSandboxMetadata { name, uid: uid.to_owned(), namespace, attempt },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn sandbox_of_a_pod() {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": "web", "namespace": "shop", "labels": {"app": "web"}},
            "spec": {"hostPID": true, "containers": [
                {"name": "a", "ports": [{"containerPort": 80, "hostPort": 8080}, {"containerPort": 81}],
                 "resources": {"limits": {"cpu": "500m", "memory": "64Mi"}}},
                {"name": "b", "resources": {"limits": {"memory": "64Mi"}}}]}
        }))
        .unwrap();
        let node = NodeConfig::new("n", "192.0.2.1".parse().unwrap(), "/r");
        let c = config(&pod, "u1", 2, &node, DnsConfig::default()).unwrap();
        assert_eq!(c.hostname, "web");
        assert_eq!(c.cgroup_parent, "/kubepods/burstable/podu1");
        assert_eq!(c.log_directory.to_str(), Some("/r/logs/shop_web_u1"));
        assert_eq!((c.port_mappings.len(), c.port_mappings[0].host_port), (1, 8080));
        assert_eq!(c.security_context.namespace_options.pid, NamespaceMode::Node);
        assert_eq!(c.resources.memory_limit_in_bytes, 128 << 20);
        assert_eq!(c.resources.cpu_quota, 0, "one container has no cpu limit");
        assert_eq!(c.resources.cpu_shares, 512);
        assert_eq!(c.labels["io.kubernetes.pod.uid"], "u1");
        let whole: PodSpec = serde_json::from_value(json!({
            "resources": {"limits": {"cpu": "1", "memory": "96Mi"}}, "containers": [{"name": "a"}]
        }))
        .unwrap();
        let r = pod_resources(&whole);
        assert_eq!((r.cpu_quota, r.cpu_shares, r.memory_limit_in_bytes), (100_000, 1024, 96 << 20));
    }
}
