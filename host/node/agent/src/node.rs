//! Puts the parts of the agent together and runs them.

use crate::checkpoint::Checkpoint;
use crate::config::NodeConfig;
use crate::events::Recorder;
use crate::eviction::Evictor;
use crate::host_facts;
use crate::images::collect::Collector;
use crate::logs::rotate;
use crate::node_status::allocatable;
use crate::node_status::report::Reporter;
use crate::objects::Objects;
use crate::pod::actions::Shared;
use crate::pods::{Pods, Queue, Registry, follow_runtime};
use crate::server::{Access, Server};
use crate::usage::{self, Usage};
use crate::volumes::{VolumeSet, local_path};
use crate::{devices, registration, shutdown, static_pods};
use orlop_apimachinery::Gvr;
use orlop_client::{ApiClient, Informer, ListOptions};
use orlop_container::{Runtime, RuntimeError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Why the agent could not start.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A folder of the agent cannot be made: permissions, or a full disk.
    #[error("cannot create {path}")]
    Directory {
        /// Which.
        path: PathBuf,
        /// Cause.
        #[source]
        source: std::io::Error,
    },
    /// The address of the node's server is taken or not of this machine.
    #[error("cannot listen on {address} for the node's API")]
    Listen {
        /// Where.
        address: std::net::SocketAddr,
        /// Cause.
        #[source]
        source: std::io::Error,
    },
    /// The runtime cannot say what it runs; retryable.
    #[error("the container runtime cannot be listed")]
    Runtime(#[source] RuntimeError),
}

/// Removes the logs and volumes that the pods of a stopped node have outside its directory `root_dir`. The data of
/// PersistentVolumes stays. Idempotent; blocks.
///
/// # Errors
/// The first failure, after everything else was tried.
pub fn remove_pod_files(root_dir: &Path) -> io::Result<()> {
    let remove_each = |directory: &str, remove: fn(&Path) -> io::Result<()>| {
        let entries = std::fs::read_dir(root_dir.join(directory)).into_iter().flatten().flatten();
        let results = entries.map(|entry| entry.path()).map(|path| {
            remove(&path)
                .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
        });
        results.collect::<Vec<_>>().into_iter().collect::<io::Result<()>>()
    };
    remove_each("pods", crate::volumes::layout::reset).and(remove_each("logs", crate::logs::layout::remove))
}

/// The agent of one node.
pub struct Node {
    config: Arc<NodeConfig>,
    client: Arc<dyn ApiClient>,
    runtime: Arc<dyn Runtime>,
}

impl Node {
    /// An agent that has not begun yet.
    #[must_use]
    pub fn new(config: NodeConfig, client: Arc<dyn ApiClient>, runtime: Arc<dyn Runtime>) -> Self {
        Self { config: Arc::new(config), client, runtime }
    }

    /// Runs until `cancel`; containers run on after it. Everything that it spawns has ended when
    /// it returns.
    ///
    /// # Errors
    /// [`NodeError`] where it cannot begin; once begun it retries whatever fails.
    pub async fn run(self, cancel: CancellationToken) -> Result<(), NodeError> {
        let tasks = TaskTracker::new();
        let result = self.begin(&tasks, &cancel).await;
        if result.is_ok() {
            cancel.cancelled().await;
        } else {
            cancel.cancel();
        }
        tasks.close();
        tasks.wait().await;
        result
    }

    async fn begin(&self, tasks: &TaskTracker, cancel: &CancellationToken) -> Result<(), NodeError> {
        let config = self.config.clone();
        for name in ["plugins_registry", "plugins", "pods"] {
            // A node can do without drivers; `devices::serve` tells of a folder that cannot be used.
            let _ = std::fs::create_dir_all(config.kubelet_dir.join(name));
        }
        for path in [config.root_dir.join("pods"), config.log_dir.clone()] {
            std::fs::create_dir_all(&path).map_err(|source| NodeError::Directory { path, source })?;
        }
        let of_logs = config.clone();
        // Only a panic ends it with an error, and that is logged.
        let _ = tokio::task::spawn_blocking(move || crate::logs::layout::publish_all(&of_logs)).await;
        let capacity = host_facts::capacity(config.nodefs());
        let (recorder, send_events) = Recorder::new(self.client.clone(), &config.node_name, cancel.clone());
        tasks.spawn(send_events);

        let services =
            Informer::new(self.client.clone(), Gvr::new("", "v1", "services"), ListOptions::default())
                .with_index("namespace", Box::new(|o| vec![o.namespace().to_owned()]));
        let (services, run_services) = services.start(cancel.clone());
        tasks.spawn(run_services);

        let registry: Arc<Registry> = Arc::default();
        let of_objects = registry.clone();
        let objects = Arc::new(Objects::new(
            self.client.clone(),
            Arc::new(move |uid| {
                if let Some(handle) = of_objects.get(uid) {
                    handle.sources_changed();
                }
            }),
            tasks.clone(),
            cancel.clone(),
        ));
        tasks.spawn(local_path::run(config.clone(), self.client.clone(), cancel.clone()));
        let checkpoint = Checkpoint::new(&config);
        tasks.spawn(checkpoint.clone().run(cancel.clone()));
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let shared = Arc::new(Shared {
            volumes: VolumeSet::new(config.clone(), objects.clone(), self.client.clone(), recorder.clone()),
            runtime: self.runtime.clone(),
            client: self.client.clone(),
            recorder: recorder.clone(),
            services,
            checkpoint: checkpoint.clone(),
            allocatable: allocatable(&config, capacity),
            memory_capacity: capacity.memory,
            starts: Semaphore::new((cores * 4).max(4)),
            usage: Usage::default(),
            devices: devices::Devices::load(&config.root_dir),
            pressures: Default::default(),
            evictions: Default::default(),
            allocations: crate::allocations::Allocations::load(&config),
            features: self.runtime.status().await.map_err(NodeError::Runtime)?.features,
            runtime_name: self.runtime.version().await.map_or_else(|_| "runc".to_owned(), |v| v.runtime_name),
            registry: registry.clone(),
            pods_changed: Default::default(),
            objects,
            config: config.clone(),
        });

        let queue: Arc<Queue> = Arc::default();
        let of_pods = queue.clone();
        let options = ListOptions {
            field_selector: format!("spec.nodeName={}", config.node_name),
            ..ListOptions::default()
        };
        let informer = Informer::new(self.client.clone(), crate::api::PODS.clone(), options).with_handler(
            Box::new(move |delta| {
                if let Some(object) = delta.latest() {
                    of_pods.push(object.namespace(), object.name());
                }
            }),
        );
        let (cache, run_informer) = informer.start(cancel.clone());

        let options = ListOptions {
            field_selector: format!("metadata.name={}", config.node_name),
            ..ListOptions::default()
        };
        let (node, run_node) =
            Informer::new(self.client.clone(), crate::api::NODES.clone(), options).start(cancel.clone());
        tasks.spawn(run_node);

        let (statics_tx, statics) = watch::channel(None);
        let (uid_tx, node_uid) = watch::channel(String::new());
        let mut pods = Pods::new(
            shared.clone(),
            registry.clone(),
            queue,
            cache,
            node,
            statics,
            checkpoint,
            node_uid,
            tasks.clone(),
            cancel.clone(),
        );
        // Events from before the list are not lost: the workers are compared with a list later.
        let follow = follow_runtime(shared.clone(), registry.clone(), cancel.clone());
        let mut tries = 0;
        loop {
            match pods.recover().await {
                Ok(()) => break,
                Err(error) if tries < 5 && !cancel.is_cancelled() => {
                    tries += 1;
                    tracing::warn!(%error, "the runtime cannot be listed yet");
                    tokio::time::sleep(Duration::from_millis(200 << tries)).await;
                }
                Err(error) => return Err(NodeError::Runtime(error)),
            }
        }
        let port = match &config.server {
            Some(server) => {
                let listener = tokio::net::TcpListener::bind(server.listen)
                    .await
                    .map_err(|source| NodeError::Listen { address: server.listen, source })?;
                let port = listener.local_addr().map_or(server.listen.port(), |a| a.port());
                let access = Access::new(self.client.clone(), &config.node_name, server.certificates.clone());
                let serve =
                    Server::new(shared.clone(), registry.clone(), access, tasks.clone(), cancel.clone());
                tasks.spawn(serve.run(listener, server.tls.clone()));
                Some(port)
            }
            None => None,
        };
        tasks.spawn(usage::follow(shared.clone(), cancel.clone()));
        tasks.spawn(rotate::run(self.runtime.clone(), config.log_rotation, cancel.clone()));
        let collector = Collector {
            runtime: self.runtime.clone(),
            registry: registry.clone(),
            recorder: recorder.clone(),
            node_name: config.node_name.clone(),
            path: self.runtime.image_directory().await.unwrap_or_else(|| config.root_dir.clone()),
            limits: config.image_collection,
        };
        let (node, evictor) = (shared.clone(), Evictor { node: shared.clone(), images: collector.clone() });
        tasks.spawn(cancel.clone().run_until_cancelled_owned(async move {
            let (plugins, shutdown) = (registration::follow(node.clone()), shutdown::follow(node.clone()));
            let (volumes, cpus) = (node.volumes.csi.keep_releasing(), node.allocations.keep_apart(&node));
            let (weights, manifests) = (crate::qos_cgroups::run(&node), static_pods::url::follow(&node));
            tokio::join!(evictor.run(), plugins, shutdown, volumes, cpus, weights, manifests);
        }));
        tasks.spawn(devices::serve(shared.clone(), cancel.clone()));
        tasks.spawn(collector.run(cancel.clone()));
        tasks.spawn(static_pods::follow(config.clone(), statics_tx, cancel.clone()));
        tasks.spawn(follow);
        tasks.spawn(pods.run());
        tasks.spawn(run_informer);
        let reporter = Reporter {
            config,
            client: self.client.clone(),
            runtime: self.runtime.clone(),
            recorder,
            capacity,
            port,
            uid: uid_tx,
            node: shared,
        };
        tasks.spawn(reporter.run(cancel.clone()));
        Ok(())
    }
}
