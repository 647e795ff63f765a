//! Creates every part of the agent, gives it its dependencies and spawns its tasks.
//!
//! This is the only module that knows all parts.

use super::{Node, NodeError};
use crate::admission::{Admitter, ResizeAdmitter};
use crate::allocations::Allocations;
use crate::allocations::usable_cpus::UsableCpus;
use crate::client_files::{ClientFiles, OWN_BINARY};
use crate::config::NodeConfig;
use crate::csi::Csi;
use crate::device_health::DeviceHealth;
use crate::devices::Devices;
use crate::dra::Dra;
use crate::dra::drivers::Drivers;
use crate::dra::slices::SliceWiper;
use crate::events::Recorder;
use crate::eviction::holds::Holds;
use crate::eviction::{EvictionCounts, Evictor};
use crate::health::Health;
use crate::images::ImagePuller;
use crate::images::access::ImageAccess;
use crate::images::collect::Collector;
use crate::node_facts::NodeFacts;
use crate::node_status::allocatable;
use crate::node_status::report::Reporter;
use crate::objects::Objects;
use crate::pod::actions::containers::Containers;
use crate::pod::actions::environment::EnvironmentResolver;
use crate::pod::actions::sandboxes::Sandboxes;
use crate::pod::actions::start::ContainerStarter;
use crate::pod::probe::Prober;
use crate::pod::worker::WorkerDeps;
use crate::pod_resources::PodResourcesServer;
use crate::pods::runtime_events::RuntimeWatcher;
use crate::pods::{Pods, Queue, SyncState};
use crate::qos_cgroups::QosCgroups;
use crate::quantity::cpu_millis;
use crate::registration::PluginWatcher;
use crate::registry::Registry;
use crate::server::{Access, Server, Transfers};
use crate::shutdown::ShutdownManager;
use crate::static_pods::url::UrlPoller;
use crate::usage::{self, Usage};
use crate::volumes::in_use::monitor::Monitor;
use crate::volumes::{VolumeSet, in_use, local_path};
use crate::{host_facts, last_known, logs, static_pods};
use backon::{BackoffBuilder, ExponentialBuilder};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{Informer, ListOptions};
use orlop_types::resources::{NODES, PODS, SERVICES};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How often a failed listing of the runtime is retried at startup.
const MAX_RECOVERY_RETRIES: usize = 5;

/// Starts the agent. All tasks are spawned on `tasks` and end with `cancel`.
pub(super) async fn start(
    node: &Node,
    tasks: &TaskTracker,
    cancel: &CancellationToken,
) -> Result<(), NodeError> {
    let Node { config, client, runtime, persistence } = node;
    prepare_directories(config).await?;

    // Properties of the node, and state that several parts read.
    let capacity = host_facts::capacity(config.nodefs());
    let facts = Arc::new(NodeFacts {
        name: config.node_name.clone(),
        ip: config.node_ip,
        allocatable: allocatable(config, capacity),
        memory_capacity: capacity.memory,
        features: runtime.status().await.map_err(NodeError::Runtime)?.features,
        runtime_name: runtime.version().await.map_or_else(|_| "runc".to_owned(), |v| v.runtime_name),
    });
    let registry = Arc::new(Registry::default());
    let health = Arc::new(Health::default());
    let usage = Arc::new(Usage::default());
    let evictions = Arc::new(EvictionCounts::default());
    let (pressures_tx, pressures) = watch::channel(Vec::new());
    let (disk_summary_tx, disk_summary) = watch::channel(String::new());
    let (statics_tx, statics) = watch::channel(None);
    let (node_uid_tx, node_uid) = watch::channel(String::new());

    // The first list replaces the saved pods, and lacks those that were deleted meanwhile.
    let saved = persistence.clone();
    let name = config.node_name.clone();
    let saved_pods =
        tokio::task::spawn_blocking(move || last_known::pods(&saved, &name)).await.unwrap_or_default();

    // Events and caches of the API.
    let (recorder, send_events) = Recorder::new(client.clone(), &config.node_name, cancel.clone());
    tasks.spawn(send_events);
    let saving = persistence.saving(client.clone());
    let (services, watch_services) = Informer::new(client.clone(), SERVICES.clone(), ListOptions::default())
        .with_index("namespace", Box::new(|o| vec![o.namespace().to_owned()]))
        .start(cancel.clone());
    tasks.spawn(watch_services);
    let (node_cache, watch_node) =
        Informer::new(saving.clone(), NODES.clone(), last_known::named("", &config.node_name))
            .start(cancel.clone());
    tasks.spawn(watch_node);
    let queue = Arc::new(Queue::default());
    let changed_pods = queue.clone();
    let own_cache = Arc::new(std::sync::OnceLock::new());
    let changed_cache = own_cache.clone();
    let (pod_cache, watch_pods) =
        Informer::new(saving.clone(), PODS.clone(), last_known::pods_of(&config.node_name))
            .with_handler(Box::new(move |delta| changed_pods.push_change(delta, changed_cache.get())))
            .start(cancel.clone());
    own_cache.get_or_init(|| pod_cache.clone());
    let workers = registry.clone();
    let notify_worker = Arc::new(move |uid: &str| {
        if let Some(handle) = workers.get(uid) {
            handle.sources_changed();
        }
    });
    let objects =
        Arc::new(Objects::new(saving, client.clone(), notify_worker, tasks.clone(), cancel.clone()));

    // Volumes, images and devices.
    tasks.spawn(local_path::run(config.clone(), client.clone(), node_cache.clone(), cancel.clone()));
    let csi = Arc::new(Csi::load(config.clone(), client.clone()));
    let volumes = Arc::new(VolumeSet::new(
        config.clone(),
        objects.clone(),
        client.clone(),
        recorder.clone(),
        csi.clone(),
        registry.clone(),
        pod_cache.clone(),
    ));
    let images = Arc::new(ImagePuller {
        access: ImageAccess::new(config.clone(), runtime.clone(), registry.clone()),
        runtime: runtime.clone(),
        objects: objects.clone(),
        recorder: recorder.clone(),
    });
    let devices = Devices::load(&config.root_dir, registry.clone());
    let drivers = Drivers::new(registry.clone());
    let boot_id = host_facts::boot_id();
    let dra = Arc::new(Dra::load(&config.root_dir, boot_id, client.clone(), drivers.clone()));
    let usable_cpus = UsableCpus::detect(runtime.cgroup_path(&format!("/{}", config.cgroup_root)));
    let allocations = Arc::new(Allocations::load(config, registry.clone(), devices.clone(), usable_cpus));

    // Pod workers, and the loop that starts them.
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let starts = Arc::new(Semaphore::new(cores * 4));
    let containers =
        Arc::new(Containers { config: config.clone(), runtime: runtime.clone(), recorder: recorder.clone() });
    let sandboxes = Sandboxes {
        config: config.clone(),
        runtime: runtime.clone(),
        client: client.clone(),
        recorder: recorder.clone(),
        allocations: allocations.clone(),
        starts: starts.clone(),
    };
    let starter = ContainerStarter {
        config: config.clone(),
        facts: facts.clone(),
        runtime: runtime.clone(),
        recorder: recorder.clone(),
        environment: EnvironmentResolver {
            services,
            objects,
            persistence: persistence.clone(),
            facts: facts.clone(),
        },
        images: images.clone(),
        volumes: volumes.clone(),
        dra: dra.clone(),
        allocations: allocations.clone(),
        client_files: ClientFiles::new(OWN_BINARY.as_ref(), &config.root_dir),
        containers: containers.clone(),
        starts,
    };
    let worker_deps = Arc::new(WorkerDeps {
        facts: facts.clone(),
        client: client.clone(),
        recorder: recorder.clone(),
        volumes,
        dra: dra.clone(),
        device_health: DeviceHealth {
            dra: dra.clone(),
            devices: devices.clone(),
            allocations: allocations.clone(),
        },
        images: images.clone(),
        sandboxes,
        starter,
        containers: containers.clone(),
        prober: Prober { runtime: runtime.clone() },
        resize_admitter: ResizeAdmitter {
            registry: registry.clone(),
            facts: facts.clone(),
            has_static_cpu_policy: config.static_cpus.is_some(),
            has_static_memory_policy: config.numa.static_memory.is_some(),
        },
        volume_sync_period: config.sync_period,
        routed_pod_cidr: config.routed_pod_cidr.clone(),
    });
    let imagefs = runtime.image_directory().await.unwrap_or_else(|| config.root_dir.clone());
    let holds = Arc::new(Holds::load(config.clone(), runtime.clone(), recorder.clone(), imagefs.clone()));
    let volume_monitor = Monitor {
        config: config.clone(),
        client: client.clone(),
        recorder: recorder.clone(),
        node: node_cache.clone(),
    };
    let admitter = Admitter {
        config: config.clone(),
        facts: facts.clone(),
        client: client.clone(),
        registry: registry.clone(),
        devices: devices.clone(),
        node: node_cache,
        pressures: pressures.clone(),
        holds: holds.clone(),
    };
    let mut pods = Pods {
        config: config.clone(),
        client: client.clone(),
        runtime: runtime.clone(),
        containers,
        dra: dra.clone(),
        admitter,
        health: health.clone(),
        worker_deps,
        registry: registry.clone(),
        queue,
        cache: pod_cache,
        statics,
        node_uid,
        tasks: tasks.clone(),
        cancel: cancel.clone(),
        state: SyncState::default(),
    };
    recover(&mut pods, &saved_pods, cancel).await?;
    if let Err(error) = images.access.adopt(&saved_pods).await {
        tracing::warn!(error = %ErrorChain(&error), "cannot list the images in use; pods may have to pull them again");
    }
    in_use::adopt::run(config, runtime.as_ref(), &saved_pods).await;

    // The node's API.
    let mut port = None;
    if let Some(settings) = &config.server {
        let address = settings.listen;
        let listener = tokio::net::TcpListener::bind(address)
            .await
            .map_err(|source| NodeError::Listen { address, source })?;
        port = Some(listener.local_addr().unwrap_or(address).port());
        let server = Server {
            config: config.clone(),
            runtime: runtime.clone(),
            registry: registry.clone(),
            access: Arc::new(Access::new(client.clone(), &config.node_name, settings.certificates.clone())),
            health,
            usage: usage.clone(),
            transfers: Arc::new(Transfers::new(config, client.clone())),
            evictions: evictions.clone(),
            memory_capacity: capacity.memory,
            tasks: tasks.clone(),
            cancel: cancel.clone(),
        };
        tasks.spawn(server.run(listener, settings.tls.clone()));
    }

    // Background maintenance.
    let collector = Collector {
        runtime: runtime.clone(),
        registry: registry.clone(),
        recorder: recorder.clone(),
        node_name: config.node_name.clone(),
        path: imagefs,
        limits: config.image_collection,
    };
    let evictor = Evictor {
        config: config.clone(),
        runtime: runtime.clone(),
        registry: registry.clone(),
        recorder: recorder.clone(),
        memory_capacity: capacity.memory,
        holds,
        pressures: pressures_tx,
        disk_summary: disk_summary_tx,
        evictions,
        images: collector.clone(),
    };
    let plugins = PluginWatcher {
        directory: config.kubelet_dir.join("plugins_registry"),
        csi: csi.clone(),
        devices: devices.clone(),
        dra: drivers.clone(),
        registry: registry.clone(),
    };
    let qos_cgroups = QosCgroups {
        runtime: runtime.clone(),
        registry: registry.clone(),
        cgroup_root: config.cgroup_root.clone(),
        allocatable_cpu_millis: cpu_millis(Some(&facts.allocatable)).unwrap_or(0),
    };
    let shutdown = ShutdownManager { shutdown: config.shutdown.clone(), registry: registry.clone() };
    let manifests = UrlPoller { config: config.clone(), recorder: recorder.clone() };
    let slices = SliceWiper {
        node_name: config.node_name.clone(),
        client: client.clone(),
        drivers,
        recorder: recorder.clone(),
    };
    let pod_resources = PodResourcesServer {
        registry: registry.clone(),
        allocations: allocations.clone(),
        devices: devices.clone(),
        dra,
    };
    let pod_resources = pod_resources.serve(config.kubelet_dir.join("pod-resources/kubelet.sock"));
    let cpusets = allocations.reconcile_cpusets(runtime.clone());
    tasks.spawn(cancel.clone().run_until_cancelled_owned(async move {
        tokio::join!(
            evictor.run(),
            plugins.run(),
            slices.run(),
            pod_resources,
            shutdown.run(),
            csi.retry_releases(),
            cpusets,
            qos_cgroups.run(),
            manifests.run(),
        );
    }));
    tasks.spawn(cancel.clone().run_until_cancelled_owned(volume_monitor.run()));
    tasks.spawn(usage::follow(usage, runtime.clone(), cancel.clone()));
    tasks.spawn(logs::rotate::run(runtime.clone(), config.log_rotation, cancel.clone()));
    tasks.spawn(devices.clone().serve(config.kubelet_dir.join("device-plugins"), cancel.clone()));
    tasks.spawn(collector.run(cancel.clone()));

    // The sources of pods, and the node's status. Runtime events since the recovery are caught by a relist.
    tasks.spawn(static_pods::follow(config.clone(), recorder.clone(), statics_tx, cancel.clone()));
    tasks.spawn(RuntimeWatcher { runtime: runtime.clone(), registry }.run(cancel.clone()));
    tasks.spawn(pods.run());
    tasks.spawn(watch_pods);
    let reporter = Reporter {
        config: config.clone(),
        client: client.clone(),
        runtime: runtime.clone(),
        recorder,
        capacity,
        port,
        uid: node_uid_tx,
        pressures,
        disk_summary,
        devices,
    };
    tasks.spawn(reporter.run(cancel.clone()));
    Ok(())
}

async fn prepare_directories(config: &Arc<NodeConfig>) -> Result<(), NodeError> {
    crate::thaw_containers(&config.root_dir);

    for name in ["plugins_registry", "plugins", "pods"] {
        // A node works without drivers. `Devices::serve` reports an unusable kubelet directory.
        let _ = std::fs::create_dir_all(config.kubelet_dir.join(name));
    }
    for path in [config.root_dir.join("pods"), config.log_dir.clone()] {
        std::fs::create_dir_all(&path).map_err(|source| NodeError::Directory { path, source })?;
    }
    let config = config.clone();
    // The task fails only if it panics, and a panic is logged.
    let _ = tokio::task::spawn_blocking(move || logs::layout::publish_all(&config)).await;
    Ok(())
}

/// Loads the pods that the runtime already has, retrying while the runtime starts.
async fn recover(
    pods: &mut Pods,
    saved: &[Arc<Object>],
    cancel: &CancellationToken,
) -> Result<(), NodeError> {
    let pauses = ExponentialBuilder::new().with_min_delay(Duration::from_millis(400));
    let mut pauses = pauses.with_max_times(MAX_RECOVERY_RETRIES).build();
    while let Err(error) = pods.recover(saved).await {
        let Some(pause) = pauses.next().filter(|_| !cancel.is_cancelled()) else {
            return Err(NodeError::Runtime(error));
        };
        tracing::warn!(error = %ErrorChain(&error), "cannot list the runtime's pods yet, retrying");
        tokio::time::sleep(pause).await;
    }
    Ok(())
}
