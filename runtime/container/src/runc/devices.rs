//! Adds a container's CDI devices and NVIDIA GPUs to its OCI specification.

use crate::cdi::Registry;
use crate::cri::{ContainerConfig, Result, RuntimeError};
use crate::nvidia::{self, GpuAccess, VISIBLE_DEVICES};
use crate::spec::{set_variable, variable};
use serde_json::Value;
use std::cell::LazyCell;
use std::path::PathBuf;

/// Reads no file for a container without devices. Blocks.
pub(super) fn inject(
    directories: &[PathBuf],
    has_nvidia_runtime: bool,
    config: &ContainerConfig,
    oci: &mut Value,
) -> Result<()> {
    let registry = LazyCell::new(|| Registry::load(directories));
    if has_nvidia_runtime && config.gpu_access == GpuAccess::Denied {
        set_variable(oci, VISIBLE_DEVICES, nvidia::VOID);
    }
    if !config.cdi_devices.is_empty() {
        registry.inject(&config.cdi_devices, oci).map_err(RuntimeError::Cdi)?;
    }
    let gpus = nvidia::cdi_names(variable(oci, VISIBLE_DEVICES).unwrap_or_default());
    match config.gpu_access {
        _ if has_nvidia_runtime || gpus.is_empty() => Ok(()),
        GpuAccess::Denied => Ok(()),
        GpuAccess::Management if !registry.has_kind(nvidia::CDI_KIND) => Ok(()),
        _ => registry.inject(&gpus, oci).map_err(RuntimeError::Nvidia),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_entitled_containers_get_the_gpus_that_their_variable_names() {
        let dir = tempfile::tempdir().unwrap();
        let run = |gpu_access, has_runtime| {
            let mut oci = json!({"process": {"env": ["NVIDIA_VISIBLE_DEVICES=all"]}});
            let config = ContainerConfig { gpu_access, ..ContainerConfig::default() };
            inject(&[dir.path().to_owned()], has_runtime, &config, &mut oci).ok()?;
            Some((variable(&oci, VISIBLE_DEVICES)? == "all", variable(&oci, "GPU").is_some()))
        };
        assert_eq!(run(GpuAccess::Allocated, false), None);
        assert_eq!(run(GpuAccess::Management, false), Some((true, false)));
        let spec = "{cdiVersion: 0.5.0, kind: nvidia.com/gpu, devices: [{name: all, containerEdits: {env: [GPU=1]}}]}";
        std::fs::write(dir.path().join("nvidia.yaml"), spec).unwrap();
        for access in [GpuAccess::Allocated, GpuAccess::Management] {
            assert_eq!([run(access, false), run(access, true)], [Some((true, true)), Some((true, false))]);
        }
        assert_eq!(run(GpuAccess::Denied, false), Some((true, false)));
        assert_eq!(run(GpuAccess::Denied, true), Some((false, false)));
    }
}
