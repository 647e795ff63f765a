//! Creates and starts a container with its environment, mounts and managed files.

use super::containers::Containers;
use super::environment::EnvironmentResolver;
use crate::allocations::Allocations;
use crate::annotations::{self, MOUNT_CLIENT};
use crate::client_files::ClientFiles;
use crate::config::NodeConfig;
use crate::container::config::{Inputs, container_config, message_file, message_path, verify_non_root};
use crate::container::{admit, files, nvidia};
use crate::dra::Dra;
use crate::events::{Recorder, Severity};
use crate::images::{self, ImagePuller};
use crate::node_facts::NodeFacts;
use crate::pod::model::{Instance, Role, spec_at, spec_of};
use crate::volumes::VolumeSet;
use crate::volumes::mounted::Mounted;
use orlop_apimachinery::ErrorChain;
use orlop_container::cri::{Mount, NamespaceMode};
use orlop_container::{Runtime, RuntimeError};
use orlop_types::core::v1::{Container, Pod, PodSpec};
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Why a container did not start: its waiting reason and message.
pub(crate) struct StartError {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// The container, if the runtime created it.
    pub(crate) instance: Option<Instance>,
}

impl StartError {
    fn new(reason: &'static str, error: &dyn std::error::Error) -> Self {
        Self { reason, message: ErrorChain(error).to_string(), instance: None }
    }

    fn config(error: impl std::error::Error) -> Self {
        Self::new("CreateContainerConfigError", &error)
    }
}

/// Causes of `CreateContainerConfigError` that the starter itself detects.
#[derive(Debug, thiserror::Error)]
enum ConfigError {
    #[error("the container is not in the pod's spec")]
    NotInSpec,
    #[error("cannot verify runAsNonRoot")]
    InspectImage(#[source] RuntimeError),
    #[error("cannot verify runAsNonRoot: the image is no longer on the node")]
    ImageRemoved,
    #[error("failed to prepare the container's files")]
    Files(#[source] std::io::Error),
    #[error("unable to find target container {name}")]
    TargetNotRunning { name: Box<str> },
    #[error("the node is stopping")]
    Stopping,
}

/// The container whose PID namespace an ephemeral container joins.
pub(crate) struct TargetContainer {
    pub(crate) name: Box<str>,
    /// `None` if it is not running.
    pub(crate) id: Option<Box<str>>,
}

/// The parts of the model that starting a container needs.
pub(crate) struct StartInputs {
    pub(crate) role: Role,
    pub(crate) index: usize,
    pub(crate) attempt: u32,
    pub(crate) epoch: u32,
    pub(crate) image_ref: Box<str>,
    pub(crate) sandbox_id: Box<str>,
    pub(crate) ips: Vec<IpAddr>,
    pub(crate) mounted: Arc<Mounted>,
    pub(crate) is_static: bool,
    /// Limits how many containers of the pod are prepared at a time.
    pub(crate) permits: Arc<Semaphore>,
    pub(crate) target: Option<TargetContainer>,
}

/// Configures, creates and starts containers.
pub(crate) struct ContainerStarter {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) facts: Arc<NodeFacts>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) recorder: Recorder,
    pub(crate) environment: EnvironmentResolver,
    pub(crate) images: Arc<ImagePuller>,
    pub(crate) volumes: Arc<VolumeSet>,
    pub(crate) dra: Arc<Dra>,
    pub(crate) allocations: Arc<Allocations>,
    pub(crate) client_files: ClientFiles,
    pub(crate) containers: Arc<Containers>,
    /// Limits how many sandboxes and containers the node creates at a time.
    pub(crate) starts: Arc<Semaphore>,
}

impl ContainerStarter {
    pub(crate) async fn start(
        &self,
        pod: &Pod,
        uid: &str,
        inputs: StartInputs,
    ) -> Result<Instance, StartError> {
        let _pod_permit = inputs.permits.acquire().await;
        let Some(spec) = spec_at(spec_of(pod), inputs.role, inputs.index) else {
            return Err(StartError::config(ConfigError::NotInSpec));
        };
        let spec = spec.as_ref();
        if inputs.role == Role::Ephemeral
            && let Err(why) = admit::check_ephemeral(spec)
        {
            return Err(StartError::config(why));
        }
        let ips = if inputs.ips.is_empty() { vec![self.config.node_ip] } else { inputs.ips.clone() };
        let env = self
            .environment
            .resolve(pod, uid, spec, inputs.attempt, inputs.is_static, &ips)
            .await
            .map_err(StartError::config)?;
        if spec_of(pod).security_context.as_ref().is_some_and(|s| s.run_as_non_root == Some(true))
            || spec.security_context.as_ref().is_some_and(|s| s.run_as_non_root == Some(true))
        {
            let image = images::spec_of_image(&inputs.image_ref, spec);
            let image = self.runtime.image_status(&image).await;
            let image = image.map_err(|e| StartError::config(ConfigError::InspectImage(e)))?;
            let image = image.ok_or_else(|| StartError::config(ConfigError::ImageRemoved))?;
            verify_non_root(pod, uid, spec, &image).map_err(StartError::config)?;
        }
        let volumes = self.images.ensure_volumes(pod, uid, inputs.role, spec).await.map_err(|failure| {
            StartError { reason: failure.reason, message: failure.message, instance: None }
        })?;
        let mut mounts = self
            .volumes
            .container_mounts(pod, uid, spec, &inputs.mounted, &volumes, |text| {
                env.expand("subPathExpr", text)
            })
            .await
            .map_err(StartError::config)?;
        for (mount, wanted) in mounts.iter_mut().zip(spec.volume_mounts.iter().flatten()) {
            if wanted.recursive_read_only.as_deref() == Some("IfPossible") {
                mount.recursive_read_only &= self.facts.features.recursive_read_only_mounts;
            }
            // Files that belong to the host or to a file server keep their SELinux labels.
            mount.selinux_relabel =
                inputs.mounted.path(&wanted.name).is_some_and(|path| self.volumes.has_made(uid, path));
        }
        mounts.extend(
            managed_files(&self.config, pod, uid, spec, &inputs, &ips)
                .await
                .map_err(|e| StartError::config(ConfigError::Files(e)))?,
        );
        mounts.extend(self.client_mount(pod, uid, (inputs.role, &spec.name), &mounts).await);
        let mut config = container_config(
            pod,
            uid,
            spec,
            Inputs {
                attempt: inputs.attempt,
                image_ref: &inputs.image_ref,
                env,
                mounts,
                memory_capacity: self.facts.memory_capacity,
            },
        )
        .map_err(StartError::config)?;
        if inputs.epoch > 0 {
            config.annotations.insert(crate::pod::restart_all::EPOCH.to_owned(), inputs.epoch.to_string());
        }
        config.devices = inputs.mounted.devices(spec).map_err(StartError::config)?;
        config.cdi_devices = self.dra.cdi_devices(pod, uid, spec).map_err(StartError::config)?;
        self.allocations
            .apply_to_container(uid, pod, &spec.name, &mut config)
            .await
            .map_err(StartError::config)?;
        config.resources.hugepage_limits = self.config.huge_pages.container_limits(spec_of(pod), spec);
        if nvidia::restrict(pod, spec, &self.config.kubelet_dir, &mut config)
            && orlop_container::runc::is_embedded(&self.facts.runtime_name)
        {
            let about = Some((inputs.role, spec.name.as_str()));
            self.recorder.pod_event(
                pod,
                uid,
                about,
                Severity::Warning,
                "GPUNotRequested",
                nvidia::NOT_REQUESTED,
            );
        }
        if let Some(target) = &inputs.target {
            let missing = || StartError::config(ConfigError::TargetNotRunning { name: target.name.clone() });
            let id = target.id.as_ref().ok_or_else(missing)?;
            let namespaces = &mut config.security_context.namespace_options;
            (namespaces.pid, namespaces.target_id) = (NamespaceMode::Target, id.to_string());
        }
        let Ok(_permit) = self.starts.acquire().await else {
            return Err(StartError::config(ConfigError::Stopping));
        };
        let about = Some((inputs.role, spec.name.as_str()));
        let id = self
            .runtime
            .create_container(&inputs.sandbox_id, config)
            .await
            .map_err(|e| StartError::new("CreateContainerError", &e))?;
        self.recorder.pod_event(pod, uid, about, Severity::Normal, "Created", "Container created");
        let started = self.runtime.start_container(&id).await;
        let status = self.runtime.container_status(&id).await;
        if let Some(link) = status.as_ref().ok().and_then(|status| self.containers.log_link(uid, status)) {
            link.create();
        }
        let instance = match status {
            Ok(status) => Some(self.containers.instance_of(uid, status).await),
            Err(_) => None,
        };
        match (started, instance) {
            (Ok(()), Some(mut instance)) => {
                self.recorder.pod_event(pod, uid, about, Severity::Normal, "Started", "Container started");
                instance.hook_done = spec.lifecycle.as_ref().is_none_or(|l| l.post_start.is_none());
                Ok(instance)
            }
            (Ok(()), None) => Err(StartError {
                reason: "RunContainerError",
                message: "the container disappeared after its start".to_owned(),
                instance: None,
            }),
            (Err(e), instance) => Err(StartError { instance, ..StartError::new("RunContainerError", &e) }),
        }
    }

    /// Returns the mount of the node's binary, if the pod asks for it. A failure only causes an Event.
    async fn client_mount(
        &self,
        pod: &Pod,
        uid: &str,
        container: (Role, &str),
        others: &[Mount],
    ) -> Option<Mount> {
        if !annotations::is_set(pod, MOUNT_CLIENT) {
            return None;
        }

        let mount = self.client_files.mount(&self.config.pod_dir(uid), others).await;
        if let Err(error) = &mount {
            let message = format!("The container starts without the orlop command: {}", ErrorChain(error));
            self.recorder.pod_event(
                pod,
                uid,
                Some(container),
                Severity::Warning,
                "FailedMountClient",
                message,
            );
        }
        mount.ok()
    }
}

/// Writes `/etc/hosts` and the termination message file, and returns their mounts.
async fn managed_files(
    node: &NodeConfig,
    pod: &Pod,
    uid: &str,
    spec: &Container,
    inputs: &StartInputs,
    ips: &[IpAddr],
) -> std::io::Result<Vec<Mount>> {
    let dir = node.pod_dir(uid);
    let taken =
        |path: &str| spec.volume_mounts.iter().flatten().any(|v| v.mount_path.trim_end_matches('/') == path);
    let hosts_path = (!taken("/etc/hosts")).then(|| dir.join("etc-hosts"));
    let message = message_file(node, uid, &spec.name, inputs.attempt);
    let message_at = message_path(spec).to_owned();
    let with_message = !taken(&message_at);
    let host_network = spec_of(pod).host_network == Some(true);
    let aliases = PodSpec { host_aliases: spec_of(pod).host_aliases.clone(), ..PodSpec::default() };
    let own_hosts = files::hosts(pod, ips, &node.cluster_domain);
    tokio::task::spawn_blocking(move || {
        let mut mounts = Vec::new();
        if let Some(path) = hosts_path {
            let text = if host_network {
                let of_node = std::fs::read("/etc/hosts").unwrap_or_default();
                files::host_network_hosts(&String::from_utf8_lossy(&of_node), &aliases)
            } else {
                own_hosts
            };
            std::fs::create_dir_all(&dir)?;
            if std::fs::read(&path).ok().as_deref() != Some(text.as_bytes()) {
                // Write in place, because other containers have this inode mounted.
                std::fs::write(&path, text)?;
                std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644))?;
            }
            mounts.push(Mount {
                container_path: "/etc/hosts".into(),
                host_path: path,
                selinux_relabel: true,
                ..Mount::default()
            });
        }
        if with_message {
            if let Some(parent) = message.parent() {
                std::fs::create_dir_all(parent)?;
            }
            std::fs::write(&message, b"")?;
            std::fs::set_permissions(&message, std::fs::Permissions::from_mode(0o666))?;
            mounts.push(Mount {
                container_path: message_at,
                host_path: message,
                selinux_relabel: true,
                ..Mount::default()
            });
        }
        Ok(mounts)
    })
    .await
    .map_err(std::io::Error::other)?
}
