//! The node's interface to the container runtime, modeled on CRI v1 (`runtime.v1`).
//!
//! The object-safe [`Runtime`] trait has two implementations: this crate's embedded runc driver, and a client for a CRI
//! socket. Field and method names follow CRI. Streaming calls, which take two round trips in CRI (get a URL, then
//! connect to it), are a single call that returns the streams.
//!
//! Every implementation must guarantee the following:
//! - Methods are idempotent as in CRI: stopping or removing something that is already stopped or gone is `Ok`.
//! - Containers and sandboxes outlive the implementation. After a crash, a new instance lists the same ones.
//! - Changes are pushed through [`Runtime::get_container_events`], so callers do not need to poll.
//! - All methods may be called concurrently, even for the same ID.
//!
//! Times are nanoseconds since the Unix epoch; 0 means "not yet".

mod pods;
mod streams;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};

use crate::image::reference::ImageName;

pub use crate::cgroups::CgroupStats;
pub use crate::error::RuntimeError;
pub use pods::*;
pub use streams::*;

/// Result of every runtime call.
pub type Result<T, E = RuntimeError> = std::result::Result<T, E>;

/// The number of output bytes kept from a probe or hook, the same as in the kubelet.
pub const MAX_PROBE_OUTPUT: usize = 10 * 1024;

// === the traits ===

/// CRI's RuntimeService, and through its supertrait the image service.
#[async_trait]
pub trait Runtime: ImageService {
    /// Name and versions of the runtime.
    async fn version(&self) -> Result<VersionResponse>;

    /// Returns the `RuntimeReady` and `NetworkReady` conditions. A false condition includes advice for fixing it.
    async fn status(&self) -> Result<RuntimeStatus>;

    /// Creates and starts a pod sandbox: its namespaces, its cgroup, its network. On return it is ready.
    /// On error nothing is left behind. Returns the sandbox's id.
    async fn run_pod_sandbox(&self, config: PodSandboxConfig) -> Result<String>;

    /// Kills every container of the sandbox and tears down its network. Idempotent.
    async fn stop_pod_sandbox(&self, sandbox_id: &str) -> Result<()>;

    /// Removes the sandbox and all its containers, killing any that are running. Idempotent.
    async fn remove_pod_sandbox(&self, sandbox_id: &str) -> Result<()>;

    /// `NotFound` when there is no such sandbox.
    async fn pod_sandbox_status(&self, sandbox_id: &str) -> Result<PodSandboxStatus>;

    /// Sandboxes that match every field set in `filter`, in no particular order.
    async fn list_pod_sandbox(&self, filter: PodSandboxFilter) -> Result<Vec<PodSandbox>>;

    /// Resizes the pod's own cgroup.
    async fn update_pod_sandbox_resources(
        &self,
        sandbox_id: &str,
        resources: LinuxContainerResources,
    ) -> Result<()>;

    /// Creates a container without starting it, and returns its ID. The image must be present.
    async fn create_container(&self, sandbox_id: &str, config: ContainerConfig) -> Result<String>;

    /// Starts a created container. On error the container is `Exited` with code 128 and a reason, as
    /// with containerd, and must be removed by the caller.
    async fn start_container(&self, container_id: &str) -> Result<()>;

    /// Sends the stop signal, waits up to `timeout`, then kills. Zero kills at once. Returns when the
    /// container has exited. Idempotent; a container that does not exist is `Ok`.
    async fn stop_container(&self, container_id: &str, timeout: Duration) -> Result<()>;

    /// Removes a container, killing it if it is running. Its log file is kept. Idempotent.
    async fn remove_container(&self, container_id: &str) -> Result<()>;

    /// Containers that match every field set in `filter`, in no particular order.
    async fn list_containers(&self, filter: ContainerFilter) -> Result<Vec<Container>>;

    /// `NotFound` when there is no such container.
    async fn container_status(&self, container_id: &str) -> Result<ContainerStatus>;

    /// Changes the limits of a container without restarting it. Zero fields stay as they are.
    async fn update_container_resources(
        &self,
        container_id: &str,
        resources: LinuxContainerResources,
    ) -> Result<()>;

    /// Reopens the log file after the node has renamed it. On return new lines go to the new file.
    async fn reopen_container_log(&self, container_id: &str) -> Result<()>;

    /// Runs a command and collects up to 16 MiB of each output stream. A zero `timeout` means no timeout. When the
    /// timeout expires, the command is killed and the result is `DeadlineExceeded`.
    async fn exec_sync(
        &self,
        container_id: &str,
        cmd: Vec<String>,
        timeout: Duration,
    ) -> Result<ExecSyncResponse>;

    /// Like [`Self::exec_sync`], but for probes and hooks, many of which run at once. Output beyond
    /// [`MAX_PROBE_OUTPUT`] bytes per stream may be discarded.
    async fn exec_probe(
        &self,
        container_id: &str,
        cmd: Vec<String>,
        timeout: Duration,
    ) -> Result<ExecSyncResponse> {
        self.exec_sync(container_id, cmd, timeout).await
    }

    /// Runs a command with its streams. Dropping the session ends the command.
    async fn exec(&self, request: ExecRequest) -> Result<ExecSession>;

    /// Attaches to the streams of the container's main process. Dropping the session does not affect the container.
    async fn attach(&self, request: AttachRequest) -> Result<ExecSession>;

    /// Connects to a TCP port on the loopback of the sandbox's network namespace. One call, one connection.
    async fn port_forward(&self, sandbox_id: &str, port: u16) -> Result<Box<dyn Connection>>;

    /// Usage of one container.
    async fn container_stats(&self, container_id: &str) -> Result<ContainerStats>;

    /// Usage of all matching containers.
    async fn list_container_stats(&self, filter: ContainerFilter) -> Result<Vec<ContainerStats>>;

    /// Usage of one pod: its cgroup, its network, its containers.
    async fn pod_sandbox_stats(&self, sandbox_id: &str) -> Result<PodSandboxStats>;

    /// Usage of all matching pods.
    async fn list_pod_sandbox_stats(&self, filter: PodSandboxFilter) -> Result<Vec<PodSandboxStats>>;

    /// Removes the files that exited containers have written, and keeps their statuses and logs. CRI has no such call.
    async fn remove_exited_layers(&self) -> Result<()> {
        Ok(())
    }

    /// Sets the limits of a parent cgroup of pods, creating it if necessary. This is not a CRI call, but its
    /// implementation depends on the runtime.
    async fn limit_cgroup(&self, _path: &str, _resources: LinuxContainerResources) -> Result<()> {
        Ok(())
    }

    /// Returns the path in the cgroup hierarchy that corresponds to the node's name for a cgroup.
    fn cgroup_path(&self, name: &str) -> String {
        name.to_owned()
    }

    /// Returns the usage of all processes under a parent cgroup of pods.
    fn cgroup_stats(&self, _path: &str) -> Option<CgroupStats> {
        None
    }

    /// Subscribes to future events, which include at least every exit. The stream ends if the consumer falls too far
    /// behind or the runtime goes away. The consumer must then subscribe again and relist, in that order.
    fn get_container_events(&self) -> BoxStream<'static, ContainerEvent>;
}

/// CRI's ImageService.
#[async_trait]
pub trait ImageService: Send + Sync + 'static {
    /// Images present, or only the one that `filter` names.
    async fn list_images(&self, filter: Option<ImageSpec>) -> Result<Vec<Image>>;

    /// `None` when the image is not present. Accepts a tag, a digest reference or an image id.
    async fn image_status(&self, image: &ImageSpec) -> Result<Option<Image>>;

    /// Whether `image` got the tag in `name` from an archive, so that no registry may know that tag. The same image can
    /// have other tags from a pull. CRI has no such call.
    fn is_imported_as(&self, image: &Image, _name: &ImageName) -> bool {
        image.is_imported
    }

    /// Pulls an image and returns its reference by ID, to be used as `image_ref`. Without `auth`, the host's
    /// credentials are used.
    async fn pull_image(&self, image: &ImageSpec, auth: Option<AuthConfig>) -> Result<String>;

    /// Checks that the repository of `image` really has the image with this ID, after a pull that found the image on
    /// the node. The default is for a runtime whose pulls prove that. CRI has no such call.
    async fn verify_source(&self, _image: &ImageSpec, _id: &str, _auth: Option<AuthConfig>) -> Result<()> {
        Ok(())
    }

    /// Returns the progress of a running pull, if the runtime reports it.
    fn pull_progress(&self, _image: &ImageSpec) -> Option<PullProgress> {
        None
    }

    /// Returns a directory on the image file system, if that may differ from the node's file system.
    async fn image_directory(&self) -> Option<PathBuf> {
        None
    }

    /// Imports an OCI layout or `docker save` archive, either uncompressed or compressed with gzip or zstd. Returns the
    /// imported references, or `Unimplemented` if the runtime cannot import.
    async fn import_image(&self, archive: PathBuf) -> Result<Vec<String>>;

    /// Removes the image and all its tags. Idempotent. Running containers keep their files.
    async fn remove_image(&self, image: &ImageSpec) -> Result<()>;

    /// Disk usage of the image store and of the containers' writable layers.
    async fn image_fs_info(&self) -> Result<ImageFsInfo>;
}

/// Connects pods to the pod network. This crate defines the trait as its consumer; the implementation uses
/// `host/node/network`.
#[async_trait]
pub trait PodNetwork: Send + Sync + 'static {
    /// Gives the namespace at `netns` its interfaces and addresses (loopback is already up) and the
    /// pod's host ports. Idempotent for the same pod and namespace. Never called for host-network pods.
    async fn attach(
        &self,
        pod: &PodKey,
        netns: &std::path::Path,
        ports: &[PortMapping],
    ) -> Result<Vec<IpAddr>, NetworkError>;

    /// Like [`Self::attach`], for a network that needs more of the sandbox's configuration than its ports.
    async fn attach_sandbox(
        &self,
        pod: &PodKey,
        netns: &std::path::Path,
        config: &PodSandboxConfig,
    ) -> Result<Vec<IpAddr>, NetworkError> {
        self.attach(pod, netns, &config.port_mappings).await
    }

    /// Releases everything that `attach` allocated. The namespace may already be gone. Idempotent.
    async fn detach(&self, pod: &PodKey, netns: &std::path::Path) -> Result<(), NetworkError>;

    /// Returns an error with advice if pods cannot be attached now. It is reported as `NetworkReady`.
    async fn ready(&self) -> Result<(), NetworkError> {
        Ok(())
    }
}

/// An error from a [`PodNetwork`] implementation.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct NetworkError {
    /// What happened and what to do.
    pub message: String,
    /// Cause.
    #[source]
    pub source: Option<Box<dyn std::error::Error + Send + Sync>>,
}

impl NetworkError {
    /// An error without a further cause.
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), source: None }
    }
}

/// Identifies the pod and sandbox of a network attachment.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PodKey {
    /// Pod namespace.
    pub namespace: String,
    /// Pod name.
    pub name: String,
    /// Pod UID.
    pub uid: String,
    /// Sandbox id: unique per sandbox, so that a rebuilt sandbox does not clash with the old one.
    pub sandbox_id: String,
}
