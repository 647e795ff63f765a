//! The configuration of the node agent.
//!
//! Its settings are fixed for the life of the process.

pub(crate) mod cpu_set;
pub(crate) mod manifest_url;
pub(crate) mod numa;
pub(crate) mod shutdown;

use crate::container::sysctls::SysctlAllowlist;
use crate::eviction::thresholds::Eviction;
use crate::huge_pages::HugePages;
use crate::images::collect::ImageCollection;
use crate::logs::rotate::LogRotation;
use crate::volumes::in_use::VolumesInUse;
use cpu_set::CpuSet;
use ipnet::Ipv4Net;
use manifest_url::ManifestUrl;
use numa::Numa;
use orlop_types::core::v1::Taint;
use rustls::pki_types::CertificateDer;
use shutdown::Shutdown;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Configuration of one node agent.
#[derive(Clone)]
pub struct NodeConfig {
    /// Name of the Node object.
    pub node_name: String,
    /// The address at which other nodes and the API server reach this node.
    pub node_ip: IpAddr,
    /// The address at which the node is reachable from outside its network.
    pub external_ip: Option<IpAddr>,
    /// The node accepts no inbound connections.
    pub is_behind_nat: bool,
    /// The agent's own directory: `pods/<uid>/…` for managed files and symlinks to volumes.
    pub root_dir: PathBuf,
    /// This node's entries for the logs of its pods: `<ns>_<name>_<uid>`, usually symlinks into `log_root`.
    pub log_dir: PathBuf,
    /// The absolute path that log shippers know as `/var/log`. It contains `pods` and `containers`.
    pub log_root: PathBuf,
    /// The absolute path of the directory for `local-path` volumes.
    pub local_path_dir: PathBuf,
    /// Where `local_path_dir` was before the data directory was moved. PersistentVolumes still name these paths.
    pub moved_volume_dirs: Vec<PathBuf>,
    /// The other directories in which the node has created volumes.
    pub earlier_volume_dirs: Vec<PathBuf>,
    /// The directory of a master's own backups, which the node removes if they would put its disk under pressure.
    pub backup_dir: Option<PathBuf>,
    /// The file that remembers the mount points of their disks, one on each line. It must last as long as the volumes.
    pub disk_record: PathBuf,
    /// The directory that records who may run each image. It must last as long as the images.
    pub image_pull_dir: PathBuf,
    /// The records of the local volumes that containers write to.
    pub volumes_in_use: VolumesInUse,
    /// The absolute path that CSI drivers, device plugins and backup agents know as `/var/lib/kubelet`.
    pub kubelet_dir: PathBuf,
    /// The directory of static pod manifests; `None` disables static pods.
    pub static_pod_dir: Option<PathBuf>,
    /// Applies the API server's defaults and validation to a static pod.
    pub validate_pod: PodValidator,
    /// An additional source of static pods.
    pub manifest_url: Option<ManifestUrl>,
    /// How often the URL is polled, and the directory is rescanned without an inotify event.
    pub static_pod_rescan: Duration,
    /// The node's pod CIDR, for `spec.podCIDR`; `None` leaves the field to a controller.
    pub pod_cidr: Option<String>,
    /// The addresses that other nodes route to this one, while that is known. A pod with another gets a new sandbox.
    pub routed_pod_cidr: watch::Receiver<Option<Ipv4Net>>,
    /// Set by the agent while its Node is deleted. It does not create the Node again until its next start.
    pub is_node_deleted: watch::Sender<bool>,
    /// Problems of the node's settings, for the annotation that `orlop doctor` reads.
    pub warnings: watch::Sender<std::collections::BTreeSet<String>>,
    /// The addresses of the cluster DNS. If empty, pods use the host's resolvers.
    pub cluster_dns: Vec<IpAddr>,
    /// `cluster.local`
    pub cluster_domain: String,
    /// The host's resolver configuration, read again for each pod. If it lists only systemd-resolved's stub, the
    /// upstream servers are used. An empty path disables DNS lookups in pods.
    pub resolv_conf: PathBuf,
    /// Capacity of `pods`.
    pub max_pods: u32,
    /// Limit of processes and threads in each pod.
    pub pod_max_pids: Option<i64>,
    /// Milli-CPUs that are subtracted from `allocatable`.
    pub reserved_cpu_millis: i64,
    /// Bytes of memory that are subtracted from `allocatable`.
    pub reserved_memory_bytes: i64,
    /// Bytes of ephemeral storage that are subtracted from `allocatable`.
    pub reserved_storage_bytes: i64,
    /// Enables the static CPU policy, with the CPUs that are never allocated exclusively. If the set is empty, it is
    /// derived from `reserved_cpu_millis`.
    pub static_cpus: Option<CpuSet>,
    /// The policies of the topology manager and the memory manager.
    pub numa: Numa,
    /// The huge pages that pods can request.
    pub huge_pages: HugePages,
    /// The thresholds for node-pressure eviction.
    pub eviction: Eviction,
    /// The settings for graceful node shutdown.
    pub shutdown: Shutdown,
    /// Labels set on the Node in addition to the well-known ones.
    pub labels: BTreeMap<String, String>,
    /// Taints set when the Node object is first created.
    pub taints: Vec<Taint>,
    /// How often the node's status is computed: `nodeStatusUpdateFrequency`.
    pub status_update_frequency: Duration,
    /// The duration of the node's Lease: `nodeLeaseDurationSeconds`. The Lease is renewed four times per duration.
    pub lease_duration: Duration,
    /// `nodeInfo.kubeletVersion`
    pub kubelet_version: String,
    /// The sysctls that pods may set.
    pub sysctls: SysctlAllowlist,
    /// First component of every pod's cgroup path, `kubepods` by default.
    pub cgroup_root: String,
    /// The HTTPS server for logs, exec and metrics; `None` disables it.
    pub server: Option<NodeServer>,
    /// How often volumes are refreshed when no watch reports a change.
    pub sync_period: Duration,
    /// When container logs are rotated.
    pub log_rotation: LogRotation,
    /// When unused images are removed.
    pub image_collection: ImageCollection,
}

/// Defaults and validates a pod in place. Returns warnings, or the error with which the API server would reject it.
pub type PodValidator =
    fn(&mut serde_json::Value) -> Result<Vec<String>, Box<dyn std::error::Error + Send + Sync>>;

/// The node's HTTPS endpoint.
#[derive(Clone)]
pub struct NodeServer {
    /// The listen address. Port 0 picks a free port, which is reported in `daemonEndpoints`.
    pub listen: SocketAddr,
    /// The TLS configuration. Client certificates are requested but optional. Changes in its resolver and verifier take
    /// effect for new connections.
    pub tls: Arc<rustls::ServerConfig>,
    /// Authenticates client certificates.
    pub certificates: CertificateUser,
    /// Returns the metrics that other components add to `/metrics`.
    pub metrics: Arc<dyn Fn() -> String + Send + Sync>,
    /// The shim's binary, from which `/probe-image` builds an image.
    pub shim: PathBuf,
}

/// Returns the user of a connection's client certificates, or `None` if the cluster trusts none of them.
pub type CertificateUser = Arc<dyn Fn(&[CertificateDer<'static>]) -> Option<User> + Send + Sync>;

/// An authenticated user, in the API server's terms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct User {
    /// Name; never empty.
    pub name: String,
    /// Empty if unknown.
    pub uid: String,
    /// Groups.
    pub groups: Vec<String>,
    /// Additional attributes from the authenticator.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl NodeConfig {
    /// Adds one of [`Self::warnings`], and logs it once.
    pub fn warn(&self, warning: &str) {
        if self.warnings.send_if_modified(|all| all.insert(warning.to_owned())) {
            tracing::warn!("{warning}");
        }
    }

    /// Warns that `directory`, which is not [`Self::local_path_dir`], has volumes that are in use.
    pub fn warn_of_volumes_in(&self, directory: &std::path::Path) {
        self.warn(&format!(
            "{} still holds volumes that pods use there; do not delete it",
            directory.display()
        ));
    }

    /// Returns the default configuration of a node named `node_name` that stores its files in `root_dir`.
    #[must_use]
    pub fn new(node_name: impl Into<String>, node_ip: IpAddr, root_dir: impl Into<PathBuf>) -> Self {
        let root_dir = root_dir.into();
        Self {
            node_name: node_name.into(),
            node_ip,
            external_ip: None,
            is_behind_nat: false,
            local_path_dir: root_dir.join("volumes"),
            moved_volume_dirs: Vec::new(),
            earlier_volume_dirs: Vec::new(),
            backup_dir: None,
            disk_record: root_dir.join("local-path-disk"),
            image_pull_dir: root_dir.join("image-pulls"),
            volumes_in_use: VolumesInUse::new(&root_dir, &root_dir),
            log_dir: root_dir.join("logs"),
            log_root: root_dir.join("var-log"),
            kubelet_dir: root_dir.join("kubelet"),
            root_dir,
            static_pod_dir: None,
            validate_pod: |_| Ok(Vec::new()),
            manifest_url: None,
            static_pod_rescan: Duration::from_secs(20),
            pod_cidr: None,
            routed_pod_cidr: watch::channel(None).1,
            is_node_deleted: watch::Sender::new(false),
            warnings: watch::Sender::default(),
            cluster_dns: Vec::new(),
            cluster_domain: "cluster.local".to_owned(),
            resolv_conf: PathBuf::from("/etc/resolv.conf"),
            max_pods: 110,
            pod_max_pids: None,
            reserved_cpu_millis: 0,
            reserved_memory_bytes: 0,
            reserved_storage_bytes: 0,
            static_cpus: None,
            numa: Numa::default(),
            huge_pages: HugePages::default(),
            eviction: Eviction::default(),
            shutdown: Shutdown::default(),
            labels: BTreeMap::new(),
            taints: Vec::new(),
            status_update_frequency: Duration::from_secs(10),
            lease_duration: Duration::from_secs(40),
            kubelet_version: concat!("v1.36.0+orlop-", env!("CARGO_PKG_VERSION")).to_owned(),
            sysctls: SysctlAllowlist::default(),
            cgroup_root: "kubepods".to_owned(),
            server: None,
            sync_period: Duration::from_secs(60),
            log_rotation: LogRotation::default(),
            image_collection: ImageCollection::default(),
        }
    }

    /// A directory on `nodefs`, the file system of `emptyDir` volumes.
    pub(crate) fn nodefs(&self) -> &Path {
        if self.kubelet_dir.is_dir() { &self.kubelet_dir } else { &self.root_dir }
    }

    /// Returns the directory of a pod's files.
    #[must_use]
    pub fn pod_dir(&self, uid: &str) -> PathBuf {
        self.root_dir.join("pods").join(uid)
    }

    /// Returns the directory of a pod's logs.
    #[must_use]
    pub fn pod_log_dir(&self, namespace: &str, name: &str, uid: &str) -> PathBuf {
        self.log_dir.join(format!("{namespace}_{name}_{uid}"))
    }
}
