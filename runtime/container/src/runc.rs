//! The embedded driver, which runs pods with runc or crun and needs no daemon.
//!
//! Each pod has a shim (`orlop-shim`) that holds its namespaces, launches its containers and outlives this process.
//! [`RuncRuntime::open`] adopts the pods that a previous host process left running. The disk and the shims are the
//! source of truth. This process keeps a copy in memory, which one task per pod updates from the shim's messages.
//! Nothing polls.

mod adopt;
mod apparmor;
mod cleanup;
mod container;
mod declared_volumes;
mod devices;
mod exec;
mod facts;
mod handlers;
mod mounts;
mod pty;
mod records;
mod sandbox;
mod selinux;
mod service;
mod shim;
mod stats;
mod users;
mod volumes;

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orlop_apimachinery::ErrorChain;
use parking_lot::Mutex;
use tokio::sync::{broadcast, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cgroups::Cgroups;
use crate::cri::{ContainerEvent, ContainerEventType, PodNetwork};
use crate::error::RuntimeError;
use crate::image::pull::Puller;
use crate::image::registries::Registries;
use crate::image::space::Reserve;
use crate::image::store::{ImageStore, Lease};
use records::{ContainerRecord, Directories, SandboxRecord};

pub use cleanup::{cleanup_all, cleanup_except_imported, cleanup_pods, kill_pods, release_pods};

/// The number of events that a subscriber may lag behind before its stream ends.
const EVENT_BUFFER: usize = 4096;

/// The file that records the parent cgroup of the pods, for `cleanup_all`.
const CGROUP_ROOT: &str = "cgroup-parent";

/// The driver's configuration.
#[derive(Clone)]
pub struct RuncConfig {
    /// The directory for images, containers and records. Its file system must support overlayfs.
    pub root: PathBuf,
    /// The directory for sockets and pinned namespaces, on a tmpfs. Each cluster has its own (`/run/orlop/<id>`).
    pub run: PathBuf,
    /// The `orlop-shim` binary.
    pub shim: PathBuf,
    /// The path or name of the runc or crun binary. If `None`, runc is looked up in `PATH`, and then crun.
    pub runc: Option<PathBuf>,
    /// The parent of the pods' cgroups if the node does not specify one.
    pub cgroup_root: String,
    /// The pod network. If `None`, pods have only a loopback interface.
    pub network: Option<Arc<dyn PodNetwork>>,
    /// How images are pulled.
    pub registries: Registries,
    /// What an image must leave free on its disk.
    pub reserve: Reserve,
    /// Other runc-compatible binaries, by RuntimeClass handler name.
    pub handlers: BTreeMap<String, PathBuf>,
    /// The directories of CDI specifications, in order of increasing priority.
    pub cdi_spec_dirs: Vec<PathBuf>,
    /// Every task of the driver is tracked here.
    pub tracker: TaskTracker,
    /// Stops the driver's tasks. Containers keep running.
    pub cancel: CancellationToken,
}

/// Whether the runtime name in a [`crate::cri::VersionResponse`] is one that this driver reports.
pub fn is_embedded(runtime_name: &str) -> bool {
    facts::is_oci_runtime(runtime_name)
}

impl RuncConfig {
    /// Defaults: cgroups under `/orlop`, runc from `PATH`, no pod network.
    pub fn new(root: impl Into<PathBuf>, run: impl Into<PathBuf>, shim: impl Into<PathBuf>) -> Self {
        Self {
            root: root.into(),
            run: run.into(),
            shim: shim.into(),
            runc: None,
            cgroup_root: "/orlop".to_owned(),
            network: None,
            registries: Registries::default(),
            reserve: Reserve::default(),
            handlers: BTreeMap::new(),
            cdi_spec_dirs: crate::cdi::SPEC_DIRS.map(PathBuf::from).into(),
            tracker: TaskTracker::new(),
            cancel: CancellationToken::new(),
        }
    }
}

/// The embedded runc driver. Clones share all state.
#[derive(Clone)]
pub struct RuncRuntime {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) config: RuncConfig,
    pub(crate) directories: Directories,
    pub(crate) store: Arc<ImageStore>,
    pub(crate) puller: Puller,
    pub(crate) cgroups: Cgroups,
    pub(crate) sandboxes: Mutex<HashMap<String, Arc<Sandbox>>>,
    pub(crate) containers: Mutex<HashMap<String, Arc<Container>>>,
    pub(crate) events: broadcast::Sender<ContainerEvent>,
    /// The default OCI runtime, once found.
    pub(crate) runc: Mutex<Option<facts::OciRuntime>>,
    apparmor: apparmor::Profiles,
    /// Whether a root filesystem has been mounted under the root directory.
    has_overlay: Mutex<bool>,
    pub(crate) writable: Mutex<HashMap<String, crate::cri::FilesystemUsage>>,
    /// Ensures that only one driver uses the root directory at a time.
    _lock: std::fs::File,
}

/// A sandbox in memory.
pub(crate) struct Sandbox {
    pub(crate) record: Mutex<SandboxRecord>,
    /// Whether its shim is running.
    pub(crate) alive: watch::Sender<bool>,
    /// Serializes stop and removal.
    pub(crate) operation_lock: tokio::sync::Mutex<()>,
}

impl Sandbox {
    fn new(record: SandboxRecord, alive: bool) -> Arc<Self> {
        Arc::new(Self {
            record: Mutex::new(record),
            alive: watch::Sender::new(alive),
            operation_lock: tokio::sync::Mutex::new(()),
        })
    }

    fn is_ready(&self) -> bool {
        *self.alive.borrow() && !self.record.lock().stopped
    }
}

/// The lifecycle phase of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    Created,
    Running { pid: i32, started_at: i64 },
    Exited { started_at: i64, finished_at: i64, exit_code: i32, reason: String, message: String },
}

/// A container in memory.
pub(crate) struct Container {
    pub(crate) record: Mutex<ContainerRecord>,
    pub(crate) phase: watch::Sender<Phase>,
    /// Serializes start, stop and removal.
    pub(crate) operation_lock: tokio::sync::Mutex<()>,
    /// Keeps its image's layers.
    pub(crate) lease: Mutex<Option<Lease>>,
}

impl Container {
    fn new(record: ContainerRecord, phase: Phase, lease: Lease) -> Arc<Self> {
        Arc::new(Self {
            record: Mutex::new(record),
            phase: watch::Sender::new(phase),
            operation_lock: tokio::sync::Mutex::new(()),
            lease: Mutex::new(Some(lease)),
        })
    }

    fn sandbox_id(&self) -> String {
        self.record.lock().sandbox_id.clone()
    }
}

/// Unix nanoseconds.
pub(crate) fn now() -> i64 {
    i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX)
}

/// Returns 64 random hexadecimal digits, the conventional form of a container ID.
fn new_id() -> Result<String, RuntimeError> {
    use std::io::Read;
    let mut bytes = [0u8; 32];
    std::fs::File::open("/dev/urandom")
        .and_then(|mut file| file.read_exact(&mut bytes))
        .map_err(|e| RuntimeError::io("read /dev/urandom", e))?;
    Ok(hex::encode(bytes))
}

/// Runs `work` on the blocking thread pool.
pub(crate) async fn blocking<T, F>(work: F) -> Result<T, RuntimeError>
where
    T: Send + 'static,
    F: FnOnce() -> Result<T, RuntimeError> + Send + 'static,
{
    tokio::task::spawn_blocking(work).await.map_err(RuntimeError::Task)?
}

impl RuncRuntime {
    /// Opens the driver on its directories and adopts the pods that are running there. This succeeds even without runc,
    /// in which case `status` reports what to install.
    ///
    /// # Errors
    /// `FailedPrecondition` if another process uses `root`; `Unavailable` without cgroups; `Io`; `NewerFormat` if a
    /// later release wrote the records.
    pub async fn open(config: RuncConfig) -> Result<Self, RuntimeError> {
        let directories = Directories { root: config.root.clone(), run: config.run.clone() };
        let (lock, store, cgroups, runc) = blocking({
            let directories = directories.clone();
            let (wanted, cgroup_root) = (config.runc.clone(), config.cgroup_root.clone());
            let reserve = config.reserve.clone();
            move || {
                use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
                for directory in [&directories.root, &directories.run] {
                    std::fs::DirBuilder::new()
                        .recursive(true)
                        .mode(0o711)
                        .create(directory)
                        .map_err(|e| RuntimeError::io(format!("create {}", directory.display()), e))?;
                }
                // Other users must not read the containers' files.
                let _ = std::fs::set_permissions(&directories.run, std::fs::Permissions::from_mode(0o711));
                // A sandbox has the pod's shared memory, and the environment of each exec.
                let sandboxes = directories.run.join("sandboxes");
                std::fs::create_dir_all(&sandboxes)
                    .and_then(|()| {
                        std::fs::set_permissions(&sandboxes, std::fs::Permissions::from_mode(0o700))
                    })
                    .map_err(|e| RuntimeError::io(format!("create {}", sandboxes.display()), e))?;
                for directory in ["sandboxes", "containers"] {
                    let directory = directories.root.join(directory);
                    std::fs::create_dir_all(&directory)
                        .map_err(|e| RuntimeError::io(format!("create {}", directory.display()), e))?;
                }
                let lock = take_lock(&directories.root)?;
                // Pods must be stoppable on a full disk.
                let record = directories.root.join(CGROUP_ROOT);
                if !std::fs::read_to_string(&record).is_ok_and(|recorded| recorded == cgroup_root) {
                    orlop_durable::write_unsynced(record, cgroup_root, orlop_durable::PUBLIC)
                        .map_err(|e| RuntimeError::io("record the cgroup root", e))?;
                }
                let store = ImageStore::open(&directories.root.join("images"))?.with_reserve(reserve);
                let cgroups = Cgroups::detect()?;
                let runc = facts::find_runc(wanted.as_deref()).ok();
                Ok((lock, Arc::new(store), cgroups, runc))
            }
        })
        .await?;
        let puller = Puller::new(store.clone(), config.registries.clone());
        let inner = Arc::new(Inner {
            config,
            directories,
            store,
            puller,
            cgroups,
            sandboxes: Mutex::default(),
            containers: Mutex::default(),
            events: broadcast::Sender::new(EVENT_BUFFER),
            runc: Mutex::new(runc),
            apparmor: apparmor::Profiles::default(),
            has_overlay: Mutex::new(false),
            writable: Mutex::default(),
            _lock: lock,
        });
        adopt::adopt(&inner).await?;
        Ok(Self { inner })
    }

    /// Returns the image store, for operations that CRI lacks.
    pub fn images(&self) -> &Arc<ImageStore> {
        &self.inner.store
    }

    /// Returns the host's cgroups, which the node uses to create and limit its QoS cgroups.
    pub fn cgroups(&self) -> &Cgroups {
        &self.inner.cgroups
    }
}

fn take_lock(root: &Path) -> Result<std::fs::File, RuntimeError> {
    let path = root.join("lock");
    let file =
        std::fs::File::create(&path).map_err(|e| RuntimeError::io(format!("open {}", path.display()), e))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::WouldBlock) => Err(RuntimeError::FailedPrecondition(format!(
            "{} is in use by another process: stop it, or use another data directory",
            root.display()
        ))),
        Err(std::fs::TryLockError::Error(e)) => Err(RuntimeError::io(format!("lock {}", path.display()), e)),
    }
}

impl Inner {
    pub(crate) fn sandbox(&self, id: &str) -> Result<Arc<Sandbox>, RuntimeError> {
        let found = self.sandboxes.lock().get(id).cloned();
        found.ok_or_else(|| RuntimeError::NotFound { kind: "sandbox", id: id.to_owned() })
    }

    pub(crate) fn container(&self, id: &str) -> Result<Arc<Container>, RuntimeError> {
        let found = self.containers.lock().get(id).cloned();
        found.ok_or_else(|| RuntimeError::NotFound { kind: "container", id: id.to_owned() })
    }

    /// The containers of a sandbox.
    pub(crate) fn containers_of(&self, sandbox_id: &str) -> Vec<Arc<Container>> {
        let all: Vec<_> = self.containers.lock().values().cloned().collect();
        all.into_iter().filter(|c| c.record.lock().sandbox_id == sandbox_id).collect()
    }

    /// Publishes an event to subscribers. For a sandbox event, `container_id` is the sandbox's ID.
    pub(crate) fn publish(&self, sandbox_id: &str, container_id: &str, kind: ContainerEventType) {
        let Ok(sandbox) = self.sandbox(sandbox_id) else { return };
        let pod = sandbox.record.lock().config.metadata.clone();
        // Having no subscribers is not an error.
        let _ = self.events.send(ContainerEvent {
            container_id: container_id.to_owned(),
            container_event_type: kind,
            created_at: now(),
            pod_sandbox_id: sandbox_id.to_owned(),
            pod,
        });
    }

    /// Checks that the root directory can hold root filesystems, until that has succeeded once. Blocks.
    ///
    /// # Errors
    /// `Unavailable`, with what to do.
    pub(crate) fn check_overlay(&self) -> Result<(), RuntimeError> {
        let mut has_overlay = self.has_overlay.lock();
        if *has_overlay {
            return Ok(());
        }

        match mounts::try_overlay(&self.directories.root.join("overlay-test")) {
            Ok(()) => *has_overlay = true,
            Err(error @ RuntimeError::Unavailable(_)) => return Err(error),
            // A full disk is reported as DiskPressure. Were the node not Ready, its Services would lose their pods.
            Err(error) => tracing::debug!(error = %ErrorChain(&error), "cannot test overlayfs"),
        }
        Ok(())
    }

    /// The default OCI runtime.
    ///
    /// # Errors
    /// `Unavailable`, with what to install.
    pub(crate) fn runc(&self) -> Result<facts::OciRuntime, RuntimeError> {
        if let Some(found) = self.runc.lock().clone() {
            return Ok(found);
        }
        let found = facts::find_runc(self.config.runc.as_deref())?;
        *self.runc.lock() = Some(found.clone());
        Ok(found)
    }
}
