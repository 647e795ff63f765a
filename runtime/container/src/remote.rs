//! The driver for a runtime behind a socket that speaks CRI v1: containerd or CRI-O.
//!
//! It keeps nothing on disk. What CRI wants to be told again or does not give back is in annotations, and a label says whose a pod
//! is: those of a kubelet or of another node on the same socket are never seen.

mod cni;
mod decode;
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
/// The same for a question about the runtime itself.
const BRIEF: Duration = Duration::from_secs(5);
/// The same for what has no limit.
const ENDLESS: Duration = Duration::from_secs(24 * 3600);

/// How to set the driver up.
#[derive(Clone, Default)]
pub struct RemoteConfig {
    /// Where the runtime listens.
    pub socket: PathBuf,
    /// Tells this node's pods from others: a few letters and digits, the same at each start.
    pub owner: String,
    /// Of these only the credentials count: the runtime has its own mirrors and CAs.
    pub registries: Registries,
    /// Every task of the driver is tracked here.
    pub tracker: TaskTracker,
    /// Ends the driver's tasks. Containers run on.
    pub cancel: CancellationToken,
}

/// See the module.
pub struct RemoteRuntime {
    config: RemoteConfig,
    client: Client,
    facts: Facts,
    cgroups: PodCgroups,
    /// Of the sandboxes that were asked about.
    configs: Mutex<HashMap<String, Arc<PodSandboxConfig>>>,
    events: events::Events,
    /// When each image was first seen or last used, by its id.
    used: Mutex<HashMap<String, i64>>,
}

impl RemoteRuntime {
    /// Asks the runtime what it is, and follows its containers from then on.
    ///
    /// # Errors
    /// `Unavailable` where nobody answers, `FailedPrecondition` where it is not in CRI v1.
    pub async fn open(config: RemoteConfig) -> Result<Arc<Self>> {
        let client = Client::new(&config.socket);
        let facts = Facts::ask(&client).await?;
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

    /// Whether a runtime serves CRI v1 there. The containerd that Docker brings does not.
    pub async fn answers(socket: &Path) -> bool {
        Facts::ask(&Client::new(socket)).await.is_ok()
    }

    /// The file of a network that the runtime has without us.
    pub fn own_network(&self) -> Option<PathBuf> {
        self.cni().foreign()
    }

    /// Makes `network` the runtime's: `shim` becomes a CNI plugin, which is served at `socket`.
    ///
    /// # Errors
    /// `Io`; `FailedPrecondition` where another node does that.
    pub fn offer_network(&self, network: Arc<dyn PodNetwork>, shim: &Path, socket: &Path) -> Result<()> {
        let listener = self.cni().install(shim, socket)?;
        self.config
            .tracker
            .spawn(self.config.cancel.clone().run_until_cancelled_owned(cni::serve(listener, network)));
        Ok(())
    }

    /// Takes back what [`Self::offer_network`] wrote. Idempotent.
    ///
    /// # Errors
    /// `Io`
    pub fn withdraw_network(&self) -> Result<()> {
        self.cni().uninstall()
    }

    /// Removes all pods of this node, and its network. Images stay.
    ///
    /// # Errors
    /// What the runtime says.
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
            programs: &self.facts.cni_programs,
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
    async fn about<A: Message + Default>(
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
        self.about(method, id, &wire::Text { text: id.to_owned() }, TIMEOUT).await
    }

    /// What a sandbox was made of.
    async fn config_of(&self, id: &str) -> Result<Arc<PodSandboxConfig>> {
        if let Some(config) = self.configs.lock().get(id) {
            return Ok(config.clone());
        }
        let mut status = self.pod_sandbox_status(id).await?;
        let config = serde_json::from_str(&status.annotations.remove(CONFIG).unwrap_or_default());
        let config = config.map_err(|e| {
            RuntimeError::Internal(format!("the annotation {CONFIG} of sandbox {id} is damaged: {e}"))
        })?;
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
