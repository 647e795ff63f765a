//! Decides which pods run with NVIDIA's runtime, and which containers may select GPUs with its variable.

use crate::dra::references::{has_claims, spec_without_dra_resources};
use crate::pod::ephemeral::all_containers;
use crate::pod::model::spec_of;
use crate::quantity::whole;
use orlop_container::cri::{ContainerConfig, KeyValue};
use orlop_container::nvidia::{GpuAccess, HANDLER, VISIBLE_DEVICES, VOID, cdi_names};
use orlop_types::core::v1::{Container, Pod};
use std::path::Path;

pub(crate) const NOT_REQUESTED: &str = "The container gets no GPU, because it requested none: add nvidia.com/gpu to \
                                        resources.limits, or use a ResourceClaim";

fn requests_gpus(container: &Container) -> bool {
    let mut limits = container.resources.iter().flat_map(|resources| &resources.limits).flatten();
    limits.any(|(name, amount)| name.starts_with("nvidia.com/") && whole(&amount.0) > Some(0))
}

/// Whether the container is a device plugin or a metrics exporter. These request no GPU, but need all of them.
fn manages_devices(pod: &Pod, container: &Container, kubelet_dir: &Path) -> bool {
    let is_mounted = |name: &str| container.volume_mounts.iter().flatten().any(|mount| mount.name == name);
    spec_of(pod).volumes.iter().flatten().any(|volume| {
        let path =
            volume.host_path.as_ref().and_then(|host| Path::new(&host.path).strip_prefix(kubelet_dir).ok());
        path.is_some_and(|path| path.starts_with("device-plugins") || path.starts_with("pod-resources"))
            && is_mounted(&volume.name)
    })
}

/// Whether a pod without a RuntimeClass gets NVIDIA's runtime, if the node has it.
pub(crate) fn wants_runtime(pod: &Pod, kubelet_dir: &Path) -> bool {
    spec_of(pod).runtime_class_name.as_ref().is_none_or(String::is_empty)
        && all_containers(&spec_without_dra_resources(pod))
            .any(|container| requests_gpus(&container) || manages_devices(pod, &container, kubelet_dir))
}

fn set_variable(config: &mut ContainerConfig, value: &str) {
    config.envs.retain(|env| env.key != VISIBLE_DEVICES);
    config.envs.push(KeyValue { key: VISIBLE_DEVICES.to_owned(), value: value.to_owned() });
}

/// Applies a device plugin's value of the variable, which the pod cannot override.
pub(crate) fn allocate(value: &str, has_cdi_devices: bool, config: &mut ContainerConfig) {
    // A container can request several of the plugin's resources.
    let earlier = config
        .envs
        .iter()
        .find(|env| env.key == VISIBLE_DEVICES && config.gpu_access == GpuAccess::Allocated);
    let all = earlier.map_or_else(|| value.to_owned(), |env| format!("{},{value}", env.value));
    set_variable(config, &all);
    if !has_cdi_devices && !cdi_names(value).is_empty() {
        config.gpu_access = GpuAccess::Allocated;
    }
}

/// Sets the access of a container to which no plugin allocated GPUs. Returns whether it seems to expect one anyway.
pub(crate) fn restrict(
    pod: &Pod,
    container: &Container,
    kubelet_dir: &Path,
    config: &mut ContainerConfig,
) -> bool {
    if config.gpu_access == GpuAccess::Allocated {
        return false;
    }
    if config.security_context.privileged || manages_devices(pod, container, kubelet_dir) {
        config.gpu_access = GpuAccess::Management;
        return false;
    }
    let sets_variable =
        config.envs.iter().any(|env| env.key == VISIBLE_DEVICES && !cdi_names(&env.value).is_empty());
    if wants_runtime(pod, kubelet_dir) {
        set_variable(config, VOID);
    }
    let only_names_runtime = spec_of(pod).runtime_class_name.as_deref() == Some(HANDLER)
        && !has_claims(pod)
        && !all_containers(spec_of(pod)).any(|other| requests_gpus(&other));
    config.cdi_devices.is_empty() && (sets_variable || only_names_runtime)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_sidecar_gets_no_gpu_and_a_device_plugin_gets_all() {
        let pod: Pod = serde_json::from_value(json!({"spec": {
            "volumes": [{"name": "v", "hostPath": {"path": "/kubelet/device-plugins"}}],
            "containers": [{"name": "sidecar"}, {"name": "plugin", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
        }})).unwrap();
        assert!(!wants_runtime(&pod, Path::new("/other")));
        let start = |index: usize, allocated: &[&str]| {
            let mut config = ContainerConfig::default();
            set_variable(&mut config, "all");
            allocated.iter().for_each(|gpu| allocate(gpu, false, &mut config));
            let warns = restrict(&pod, &spec_of(&pod).containers[index], Path::new("/kubelet"), &mut config);
            (config.gpu_access, config.envs.remove(0).value, warns)
        };
        assert_eq!(start(0, &[]), (GpuAccess::Denied, "void".into(), true));
        assert_eq!(start(0, &["GPU-1", "MIG-2"]), (GpuAccess::Allocated, "GPU-1,MIG-2".into(), false));
        assert_eq!(start(1, &[]), (GpuAccess::Management, "all".into(), false));
    }
}
