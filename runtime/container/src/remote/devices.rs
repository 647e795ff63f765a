//! Passes CDI devices and NVIDIA GPUs to a CRI runtime, which silently ignores those that it is not configured for.

use super::RemoteRuntime;
use super::facts::Facts;
use crate::cdi::ANNOTATION_PREFIX;
use crate::cri::{ContainerConfig, Result, RuntimeError};
use crate::nvidia::{self, GpuAccess};
use serde_json::Value;

/// How a runtime accepts CDI devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cdi {
    Unsupported,
    Disabled,
    /// The first releases of containerd 1.7 ignore the field of CRI.
    Annotation,
    Field,
}

/// What a runtime does with devices.
pub(super) struct DeviceSupport {
    cdi: Cdi,
    /// The handlers that are known to run plain runc or crun, which ignore NVIDIA's variable.
    plain_handlers: Vec<String>,
}

impl DeviceSupport {
    /// `config` is containerd's configuration, as its verbose status reports it.
    pub(super) fn new(name: &str, version: &str, config: &Value) -> Self {
        let mut numbers = version.split('.').map(|n| n.parse::<u32>().unwrap_or(0));
        let release = numbers.next().zip(numbers.next()).unwrap_or_default();
        let cdi = match (name, release, config["enableCDI"].as_bool()) {
            ("containerd", (2.., _), Some(true) | None) => Cdi::Field,
            ("containerd", (1, 7..), Some(true)) => Cdi::Annotation,
            ("containerd", (2.., _) | (1, 7..), _) => Cdi::Disabled,
            (_, (2.., _) | (1, 28..), _) => Cdi::Field,
            _ => Cdi::Unsupported,
        };
        let mut plain_handlers = Vec::new();
        for (name, runtime) in config["containerd"]["runtimes"].as_object().into_iter().flatten() {
            let binary = runtime["options"]["BinaryName"].as_str().and_then(|path| path.rsplit('/').next());
            if runtime["runtimeType"] == "io.containerd.runc.v2"
                && matches!(binary, None | Some("" | "runc" | "crun"))
            {
                plain_handlers.push(name.clone());
                plain_handlers
                    .extend((config["containerd"]["defaultRuntimeName"] == *name).then(String::new));
            }
        }
        Self { cdi, plain_handlers }
    }

    fn apply(&self, handler: &str, config: &mut ContainerConfig) -> Result<()> {
        let converts_gpus = config.gpu_access == GpuAccess::Allocated
            && self.plain_handlers.iter().any(|name| name == handler);
        if converts_gpus
            && let Some(gpus) = config.envs.iter().rfind(|env| env.key == nvidia::VISIBLE_DEVICES)
        {
            config.cdi_devices.extend(nvidia::cdi_names(&gpus.value));
        }
        let names = config.cdi_devices.join(",");
        let advice = match self.cdi {
            _ if names.is_empty() => return Ok(()),
            Cdi::Field => return Ok(()),
            Cdi::Annotation => {
                config.cdi_devices.clear();
                config.annotations.insert(format!("{ANNOTATION_PREFIX}orlop"), names);
                return Ok(());
            }
            Cdi::Disabled => "set enable_cdi = true in containerd's configuration and restart containerd",
            Cdi::Unsupported => "use containerd 1.7, CRI-O 1.28 or a later release",
        };
        let other =
            if converts_gpus { ", or run `nvidia-ctk runtime configure --runtime=containerd`" } else { "" };
        Err(RuntimeError::FailedPrecondition(format!(
            "the container runtime would ignore the CDI devices {names}: {advice}{other}"
        )))
    }
}

impl RemoteRuntime {
    /// Puts a container's devices in the form that the runtime accepts, or fails.
    pub(super) async fn pass_devices(&self, handler: &str, config: &mut ContainerConfig) -> Result<()> {
        if config.cdi_devices.is_empty() && config.gpu_access != GpuAccess::Allocated {
            return Ok(());
        }
        // The runtime may have been reconfigured since the node started.
        Facts::detect(&self.client).await?.devices.apply(handler, config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cri::KeyValue;
    use serde_json::json;

    #[test]
    fn a_gpu_is_passed_in_a_form_that_containerd_reads_or_not_at_all() {
        for (version, is_enabled, binary, wanted) in [
            ("1.6.20", None, "", None),
            ("1.7.24", Some(false), "", None),
            ("1.7.24", Some(false), "/usr/bin/nvidia-container-runtime", Some((0, 0))),
            ("1.7.0", Some(true), "", Some((0, 1))),
            ("2.1.4", Some(true), "/usr/bin/runc", Some((1, 0))),
            ("2.1.4", Some(false), "", None),
        ] {
            let runtime = json!({"runtimeType": "io.containerd.runc.v2", "options": {"BinaryName": binary}});
            let settings = json!({"enableCDI": is_enabled, "containerd": {"defaultRuntimeName": "r", "runtimes": {"r": runtime}}});
            let envs = vec![KeyValue { key: nvidia::VISIBLE_DEVICES.into(), value: "GPU-1".into() }];
            let mut config = ContainerConfig { envs, gpu_access: GpuAccess::Allocated, ..Default::default() };
            let passed = DeviceSupport::new("containerd", version, &settings).apply("", &mut config).ok();
            assert_eq!(
                passed.map(|()| (config.cdi_devices.len(), config.annotations.len())),
                wanted,
                "{settings}"
            );
        }
    }
}
