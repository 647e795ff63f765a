//! Detects a runtime's version and features. Older versions of containerd reveal most features only through their
//! configuration.

use super::devices::DeviceSupport;
use super::{QUERY_TIMEOUT, error, path_of, wire};
use crate::cri::{
    ContainerConfig, Result, RuntimeError, RuntimeFeatures, SupplementalGroupsPolicy, VersionResponse,
};
use orlop_grpc::{Client, Code};
use serde_json::Value;
use std::path::PathBuf;

/// The runtime's version and features at the time the node started.
pub(super) struct Facts {
    pub(super) version: VersionResponse,
    pub(super) features: RuntimeFeatures,
    pub(super) uses_systemd: bool,
    pub(super) cni_programs: PathBuf,
    pub(super) cni_networks: PathBuf,
    pub(super) sandbox_image: String,
    pub(super) devices: DeviceSupport,
    ignores_selinux: bool,
}

impl Facts {
    pub(super) async fn detect(client: &Client) -> Result<Self> {
        let version = client.call(&path_of("Version"), &(), QUERY_TIMEOUT).await.map_err(|status| match status.code() {
            Code::Unimplemented => RuntimeError::FailedPrecondition(format!(
                "{} does not serve CRI v1: use CRI-O, or containerd 1.6 or newer without \"cri\" in its disabled_plugins",
                client.socket().display()
            )),
            _ => error("Version", &status),
        })?;
        let status =
            client.call(&path_of("Status"), &wire::StatusRequest { verbose: true }, QUERY_TIMEOUT).await;
        let config: wire::RuntimeConfigResponse =
            client.call(&path_of("RuntimeConfig"), &(), QUERY_TIMEOUT).await.unwrap_or_default();
        Ok(Self::new(
            version,
            &status.map_err(|status| error("Status", &status))?,
            config.cgroup_driver.map(|driver| driver.value == 0),
        ))
    }

    fn new(
        version: wire::VersionResponse,
        status: &wire::StatusResponse,
        uses_systemd: Option<bool>,
    ) -> Self {
        let wire::VersionResponse { version, runtime_name, runtime_version, runtime_api_version } = version;
        let config: Value =
            status.info.get("config").and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        let text = |pointer| config.pointer(pointer).and_then(Value::as_str).filter(|text| !text.is_empty());
        let runtimes = &config["containerd"]["runtimes"];
        let named = status
            .runtime_handlers
            .iter()
            .map(|handler| &handler.name)
            .chain(runtimes.as_object().into_iter().flat_map(|all| all.keys()));
        let handlers: std::collections::BTreeSet<String> =
            named.filter(|name| !name.is_empty()).cloned().collect();
        let default = status.runtime_handlers.iter().find(|handler| handler.name.is_empty());
        let default = default.and_then(|handler| handler.features.clone()).unwrap_or_default();
        let options = &runtimes[text("/containerd/defaultRuntimeName").unwrap_or_default()]["options"];
        Self {
            features: RuntimeFeatures {
                handlers: handlers.into_iter().collect(),
                user_namespaces: default.user_namespaces,
                recursive_read_only_mounts: default.recursive_read_only_mounts,
                supplemental_groups_policy: status
                    .features
                    .as_ref()
                    .is_some_and(|f| f.supplemental_groups_policy),
            },
            uses_systemd: uses_systemd.unwrap_or(runtime_name == "cri-o" || options["SystemdCgroup"] == true),
            cni_programs: text("/cni/binDirs/0").or(text("/cni/binDir")).unwrap_or("/opt/cni/bin").into(),
            cni_networks: text("/cni/confDir").unwrap_or("/etc/cni/net.d").into(),
            sandbox_image: text("/sandboxImage").unwrap_or_default().to_owned(),
            devices: DeviceSupport::new(&runtime_name, runtime_version.trim_start_matches('v'), &config),
            ignores_selinux: config["enableSelinux"] == false && crate::kernel::has_selinux(),
            version: VersionResponse {
                version,
                runtime_name,
                runtime_version: runtime_version.trim_start_matches('v').to_owned(),
                runtime_api_version,
            },
        }
    }

    /// Rejects a container that uses a feature which the runtime would silently ignore.
    pub(super) fn check(&self, config: &ContainerConfig) -> Result<()> {
        let VersionResponse { runtime_name: name, runtime_version: version, .. } = &self.version;
        let release: Vec<u32> = version.split('.').take(2).filter_map(|n| n.parse().ok()).collect();
        let since = |containerd: [u32; 2], cri_o| {
            release[..] >= if name == "containerd" { containerd } else { cri_o }[..]
        };
        let (context, mounts) = (&config.security_context, || config.mounts.iter());
        let wanted = [
            ("an image as a volume", mounts().any(|m| m.image.is_some()), since([2, 1], [1, 31])),
            ("subPath in an image", mounts().any(|m| !m.image_sub_path.is_empty()), since([2, 2], [1, 33])),
            (
                "recursiveReadOnly",
                mounts().any(|m| m.recursive_read_only),
                self.features.recursive_read_only_mounts,
            ),
            ("hostUsers false", context.namespace_options.users.is_some(), self.features.user_namespaces),
            (
                "supplementalGroupsPolicy Strict",
                context.supplemental_groups_policy == SupplementalGroupsPolicy::Strict,
                self.features.supplemental_groups_policy,
            ),
            (
                "seLinuxOptions without enable_selinux",
                context.selinux_options.as_ref().is_some_and(|o| o.r#type != "spc_t"),
                !self.ignores_selinux,
            ),
            ("stopSignal", !config.stop_signal.is_empty(), false),
        ];
        match wanted.into_iter().find(|(_, wanted, there)| *wanted && !there) {
            Some((what, ..)) => Err(RuntimeError::InvalidArgument(format!(
                "{what} is not supported with {name} {version}: run the pod on a node with another runtime"
            ))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cri::{ImageSpec, Mount};

    #[test]
    fn rejects_features_that_the_version_lacks() {
        let mount = Mount { image: Some(ImageSpec::new("data")), ..Mount::default() };
        let config = ContainerConfig { mounts: vec![mount], ..ContainerConfig::default() };
        for (name, version, can) in [
            ("containerd", "1.6.20~ds1", false),
            ("containerd", "v2.10.0", true),
            ("cri-o", "1.30.4", false),
            ("cri-o", "1.31.0", true),
            ("other", "", false),
        ] {
            let version = wire::VersionResponse {
                runtime_name: name.into(),
                runtime_version: version.into(),
                ..Default::default()
            };
            let facts = Facts::new(version, &wire::StatusResponse::default(), None);
            assert_eq!(facts.check(&config).is_ok(), can, "{:?}", facts.version);
            facts.check(&ContainerConfig::default()).unwrap();
        }
    }
}
