//! What a node is told at start.
//!
//! Everything here is fixed for the life of the process; what changes at run time comes from the
//! API or the runtime.

use crate::container::sysctls::SysctlAllowlist;
use crate::images::collect::ImageCollection;
use crate::logs::rotate::LogRotation;
use crate::{CpuSet, Eviction, ManifestUrl, Shutdown};
use k8s_openapi::api::core::v1::Taint;
use rustls::pki_types::CertificateDer;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Configuration of one node agent.
#[derive(Clone)]
pub struct NodeConfig {
    /// Name of the Node object.
    pub node_name: String,
    /// The address under which other nodes and the API server reach this one.
    pub node_ip: IpAddr,
    /// The agent's own directory: `pods/<uid>/…` for managed files and symlinks to volumes.
    pub root_dir: PathBuf,
    /// This node's entries for the logs of its pods: `<ns>_<name>_<uid>`, usually symlinks into `log_root`.
    pub log_dir: PathBuf,
    /// What log shippers know as `/var/log`, with `pods` and `containers` in it; absolute.
    pub log_root: PathBuf,
    /// Where the volumes of the class `local-path` are; absolute.
    pub local_path_dir: PathBuf,
    /// What storage drivers, device plugins and backup agents know as `/var/lib/kubelet`; absolute.
    pub kubelet_dir: PathBuf,
    /// Folder of static pod manifests; `None` for no static pods.
    pub static_pod_dir: Option<PathBuf>,
    /// Applies the API server's defaults and validation to a static pod. Returns warnings, or why it is invalid.
    pub validate_pod: fn(&mut serde_json::Value) -> Result<Vec<String>, String>,
    /// Where more static pods come from.
    pub manifest_url: Option<ManifestUrl>,
    /// How often that is asked, and the folder read again even where inotify said nothing.
    pub static_pod_rescan: Duration,
    /// The node's slice of the pod network, for `spec.podCIDR`; `None` leaves the field to a controller.
    pub pod_cidr: Option<String>,
    /// Addresses of the cluster's DNS; empty where there is none (the host's resolvers are used).
    pub cluster_dns: Vec<IpAddr>,
    /// `cluster.local`
    pub cluster_domain: String,
    /// The host's resolver configuration, read anew for each pod; where it names only
    /// systemd-resolved's stub, the servers behind that count. Empty for pods that look up nothing.
    pub resolv_conf: PathBuf,
    /// Capacity of `pods`.
    pub max_pods: u32,
    /// Limit of processes and threads in each pod.
    pub pod_max_pids: Option<i64>,
    /// Milli-CPUs kept back from `allocatable`.
    pub reserved_cpu_millis: i64,
    /// Bytes of memory kept back from `allocatable`.
    pub reserved_memory_bytes: i64,
    /// Bytes of the disk kept back from `allocatable`.
    pub reserved_storage_bytes: i64,
    /// With the static CPU policy: processors that no container gets for itself; empty for as many as are reserved.
    pub static_cpus: Option<CpuSet>,
    /// When pods are ended because the machine runs short.
    pub eviction: Eviction,
    /// How pods end with the machine.
    pub shutdown: Shutdown,
    /// Labels set on the Node in addition to the well-known ones.
    pub labels: BTreeMap<String, String>,
    /// Taints set when the Node object is first created.
    pub taints: Vec<Taint>,
    /// How often the node's status is looked at: `nodeStatusUpdateFrequency`.
    pub status_update_frequency: Duration,
    /// How long the node counts as alive without a word: `nodeLeaseDurationSeconds`. The Lease is renewed four times as
    /// often.
    pub lease_duration: Duration,
    /// `nodeInfo.kubeletVersion`
    pub kubelet_version: String,
    /// Kernel settings that pods may have.
    pub sysctls: SysctlAllowlist,
    /// First component of every pod's cgroup path, `kubepods` by default.
    pub cgroup_root: String,
    /// HTTPS server for logs, exec and the rest; `None` serves nothing.
    pub server: Option<NodeServer>,
    /// How often volumes are compared with their sources even where no watch fired.
    pub sync_period: Duration,
    /// When container logs are rotated.
    pub log_rotation: LogRotation,
    /// When unused images are removed.
    pub image_collection: ImageCollection,
}

/// The node's HTTPS endpoint.
#[derive(Clone)]
pub struct NodeServer {
    /// Where to listen; port 0 takes a free one (and reports it in `daemonEndpoints`).
    pub listen: SocketAddr,
    /// The server's certificate. It asks clients for theirs and goes on without one. What its resolver and its verifier
    /// exchange counts from the next connection on.
    pub tls: Arc<rustls::ServerConfig>,
    /// Tells who shows a client certificate.
    pub certificates: CertificateUser,
    /// What other parts of the node add to `/metrics`.
    pub metrics: Arc<dyn Fn() -> String + Send + Sync>,
}

/// The user whom the client certificates of a connection name; `None` where there are none, or none
/// that the cluster trusts.
pub type CertificateUser = Arc<dyn Fn(&[CertificateDer<'static>]) -> Option<User> + Send + Sync>;

/// Somebody who asks the node, as the API server knows him.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct User {
    /// Name; never empty.
    pub name: String,
    /// Empty where nobody knows one.
    pub uid: String,
    /// Groups.
    pub groups: Vec<String>,
    /// What else the authenticator said.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl NodeConfig {
    /// The defaults of a node called `node_name` that keeps its files under `root_dir`.
    #[must_use]
    pub fn new(node_name: impl Into<String>, node_ip: IpAddr, root_dir: impl Into<PathBuf>) -> Self {
        let root_dir = root_dir.into();
        Self {
            node_name: node_name.into(),
            node_ip,
            local_path_dir: root_dir.join("volumes"),
            log_dir: root_dir.join("logs"),
            log_root: root_dir.join("var-log"),
            kubelet_dir: root_dir.join("kubelet"),
            root_dir,
            static_pod_dir: None,
            validate_pod: |_| Ok(Vec::new()),
            manifest_url: None,
            static_pod_rescan: Duration::from_secs(20),
            pod_cidr: None,
            cluster_dns: Vec::new(),
            cluster_domain: "cluster.local".to_owned(),
            resolv_conf: PathBuf::from("/etc/resolv.conf"),
            max_pods: 110,
            pod_max_pids: None,
            reserved_cpu_millis: 0,
            reserved_memory_bytes: 0,
            reserved_storage_bytes: 0,
            static_cpus: None,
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

    /// Folder of what is kept for a start without API servers.
    pub(crate) fn checkpoint_dir(&self) -> PathBuf {
        self.root_dir.join("checkpoint")
    }

    /// A directory on `nodefs`, the file system of `emptyDir` volumes.
    pub(crate) fn nodefs(&self) -> &Path {
        if self.kubelet_dir.is_dir() { &self.kubelet_dir } else { &self.root_dir }
    }

    /// Folder of one pod's files.
    #[must_use]
    pub fn pod_dir(&self, uid: &str) -> PathBuf {
        self.root_dir.join("pods").join(uid)
    }

    /// Folder of one pod's logs.
    #[must_use]
    pub fn pod_log_dir(&self, namespace: &str, name: &str, uid: &str) -> PathBuf {
        self.log_dir.join(format!("{namespace}_{name}_{uid}"))
    }
}
