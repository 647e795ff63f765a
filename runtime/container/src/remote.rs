//! The driver for a remote CRI v1 runtime, such as containerd or CRI-O.
//!
//! The driver keeps no state on disk. Annotations hold the data that CRI needs to be sent again or does not return. A
//! label marks the owner of each pod, so the pods of a kubelet or of another node on the same socket are ignored.

mod cni;
mod decode;
mod devices;
mod encode;
mod events;
mod facts;
mod images;
mod pod_cgroups;
mod service;
mod stats;
mod streams;
mod wire;

use crate::cri::{PodNetwork, PodSandboxConfig, PodSandboxFilter, Result, Runtime, RuntimeError};
use crate::image::registries::Registries;
use crate::image::space::Reserve;
use facts::Facts;
use orlop_grpc::{Client, Code, Status};
use parking_lot::Mutex;
use pod_cgroups::PodCgroups;
use prost::Message;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Label: [`RemoteConfig::owner`].
const OWNER: &str = "orlop.dev/owner";
/// Annotation of a sandbox: its configuration.
const CONFIG: &str = "orlop.dev/config";
/// Annotation of a container: the id of its sandbox.
const SANDBOX: &str = "orlop.dev/sandbox";
/// Annotation of a container: its image as the pod names it.
const IMAGE: &str = "orlop.dev/image";
/// Annotation of a container: the id of its image.
const IMAGE_ID: &str = "orlop.dev/image-id";
/// How long a call may take: the kubelet's `runtimeRequestTimeout`.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout for queries about the runtime itself.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for calls that should have no limit.
const UNLIMITED_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The driver's configuration.
#[derive(Clone, Default)]
pub struct RemoteConfig {
    /// Where the runtime listens.
    pub socket: PathBuf,
    /// Distinguishes this node's pods from others. A short alphanumeric string that is stable across restarts.
    pub owner: String,
    /// Only the credentials are used, because the runtime has its own mirrors and CAs.
    pub registries: Registries,
    /// What a pull must leave free on the runtime's disk.
    pub reserve: Reserve,
    /// Every task of the driver is tracked here.
    pub tracker: TaskTracker,
    /// Stops the driver's tasks. Containers keep running.
    pub cancel: CancellationToken,
}

/// A [`Runtime`](crate::cri::Runtime) that forwards calls to a CRI socket.
pub struct RemoteRuntime {
    config: RemoteConfig,
    client: Client,
    facts: Facts,
    cgroups: PodCgroups,
    /// A cache of sandbox configurations, by sandbox ID.
    configs: Mutex<HashMap<String, Arc<PodSandboxConfig>>>,
    events: events::Events,
    /// When each image was first seen or last used, by its id.
    used: Mutex<HashMap<String, i64>>,
}

impl RemoteRuntime {
    /// Queries the runtime's version and features, and starts watching its containers.
    ///
    /// # Errors
    /// `Unavailable` if the runtime is unreachable, or `FailedPrecondition` if it does not serve CRI v1.
    pub async fn open(config: RemoteConfig) -> Result<Arc<Self>> {
        let client = Client::new(&config.socket);
        let facts = Facts::detect(&client).await?;
        let cgroups = PodCgroups::new(facts.uses_systemd)?;
        let (tracker, cancel) = (config.tracker.clone(), config.cancel.clone());
        let this = Arc::new(Self {
            config,
            client,
            facts,
            cgroups,
            configs: Mutex::default(),
            events: events::Events::new(),
            used: Mutex::default(),
        });
        tracker.spawn(cancel.run_until_cancelled_owned(this.clone().follow()));
        Ok(this)
    }

    /// Whether a runtime serves CRI v1 at this socket. The containerd bundled with Docker does not.
    pub async fn serves_cri(socket: &Path) -> bool {
        Facts::detect(&Client::new(socket)).await.is_ok()
    }

    /// Returns the runtime's existing CNI configuration file, if it has one that is not ours.
    pub fn own_network(&self) -> Option<PathBuf> {
        self.cni().foreign()
    }

    /// Installs `network` as the runtime's pod network. `shim` is installed as a CNI plugin that calls `socket`.
    ///
    /// # Errors
    /// `Io`, or `FailedPrecondition` if another node already provides the network.
    pub fn offer_network(&self, network: Arc<dyn PodNetwork>, shim: &Path, socket: &Path) -> Result<()> {
        let listener = self.cni().install(shim, socket)?;
        self.config
            .tracker
            .spawn(self.config.cancel.clone().run_until_cancelled_owned(cni::serve(listener, network)));
        Ok(())
    }

    /// Removes the files that [`Self::offer_network`] wrote. Idempotent.
    ///
    /// # Errors
    /// `Io`
    pub fn withdraw_network(&self) -> Result<()> {
        self.cni().uninstall()
    }

    /// Removes all pods of this node and its network. Images are kept.
    ///
    /// # Errors
    /// The runtime's error.
    pub async fn cleanup_all(&self) -> Result<()> {
        for some in self.list_pod_sandbox(PodSandboxFilter::default()).await?.chunks(8) {
            futures::future::try_join_all(some.iter().map(|sandbox| self.remove_pod_sandbox(&sandbox.id)))
                .await?;
        }
        self.cgroups.remove_unused_slices("/kubepods").await?;
        self.withdraw_network()
    }

    fn cni(&self) -> cni::Directories<'_> {
        cni::Directories {
            bin_dir: &self.facts.cni_programs,
            networks: &self.facts.cni_networks,
            owner: &self.config.owner,
        }
    }

    async fn call<A: Message + Default>(&self, method: &'static str, request: &impl Message) -> Result<A> {
        self.call_within(method, request, TIMEOUT).await
    }

    async fn call_within<A: Message + Default>(
        &self,
        method: &'static str,
        request: &impl Message,
        limit: Duration,
    ) -> Result<A> {
        self.client.call(&path_of(method), request, limit).await.map_err(|status| error(method, &status))
    }

    /// A call about one sandbox or container, which may be gone.
    async fn call_about<A: Message + Default>(
        &self,
        method: &'static str,
        id: &str,
        request: &impl Message,
        limit: Duration,
    ) -> Result<A> {
        let kind = if method.contains("Sandbox") { "sandbox" } else { "container" };
        self.client.call(&path_of(method), request, limit).await.map_err(|status| match status.code() {
            Code::NotFound => RuntimeError::NotFound { kind, id: id.to_owned() },
            _ => error(method, &status),
        })
    }

    async fn by_id<A: Message + Default>(&self, method: &'static str, id: &str) -> Result<A> {
        self.call_about(method, id, &wire::Text { text: id.to_owned() }, TIMEOUT).await
    }

    /// Returns the configuration that a sandbox was created with.
    async fn config_of(&self, id: &str) -> Result<Arc<PodSandboxConfig>> {
        if let Some(config) = self.configs.lock().get(id) {
            return Ok(config.clone());
        }
        let mut status = self.pod_sandbox_status(id).await?;
        let config = serde_json::from_str(&status.annotations.remove(CONFIG).unwrap_or_default());
        let config = config
            .map_err(|e| RuntimeError::json(format!("parse the annotation {CONFIG} of sandbox {id}"), e))?;
        let config =
            Arc::new(PodSandboxConfig { labels: status.labels, annotations: status.annotations, ..config });
        self.configs.lock().insert(id.to_owned(), config.clone());
        Ok(config)
    }

    fn owned(&self, mut labels: orlop_grpc::Map) -> orlop_grpc::Map {
        labels.insert(OWNER.to_owned(), self.config.owner.clone());
        labels
    }
}

fn path_of(method: &str) -> String {
    format!("/runtime.v1.{}Service/{method}", if method.contains("Image") { "Image" } else { "Runtime" })
}

fn error(method: &'static str, status: &Status) -> RuntimeError {
    let message = status.message().to_owned();
    match status.code() {
        Code::Unavailable if message.starts_with("cannot reach") => {
            RuntimeError::Unavailable(format!("{message}; start the container runtime"))
        }
        Code::Unavailable => RuntimeError::Unavailable(message),
        Code::InvalidArgument => RuntimeError::InvalidArgument(message),
        Code::FailedPrecondition => RuntimeError::FailedPrecondition(message),
        Code::DeadlineExceeded => RuntimeError::DeadlineExceeded(message),
        Code::Unimplemented => RuntimeError::Unimplemented(method),
        _ => RuntimeError::Internal(message),
    }
}
