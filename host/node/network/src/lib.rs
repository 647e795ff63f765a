//! The built-in pod network: a bridge, a veth pair per pod, addresses from the node's podCIDR, masquerading for traffic
//! that leaves the cluster, host ports, and routes to the pods of other nodes.
//!
//! Attaching a pod takes a few netlink requests and no child process. All work runs on a dedicated thread, because
//! entering a pod's network namespace affects the whole thread.
//!
//! [`Network`] manages one node. [`RouteController`] informs it about the other Nodes. Pods reach each other without
//! NAT, through VXLAN, WireGuard or direct routes ([`Mode`]).
//!
//! The thread also repairs what it created. Rules, routes and devices that another tool removes are restored within
//! seconds, and failed writes are retried with backoff.
//!
//! With [`Config::ipv6`], pods are dual-stack. NetworkPolicies are enforced by `orlop-network-policy`.
#![forbid(unsafe_code)]

mod addresses;
pub mod announce;
mod cidr;
mod fib;
mod jobs;
mod links;
mod peer;
mod route_controller;
mod router;
mod routing;
mod rules;
mod sysctl;
#[cfg(test)]
mod tests;
mod vxlan;
mod wireguard;
mod worker;

pub use addresses::{HostPort, POD_CIDR_FILE, Protocol};
pub use cidr::{CidrError, PodAddresses, parse_cidr, usable_cidr};
pub use ipnet::Ipv4Net;
pub use links::LinkError;
pub use orlop_netfilter::{AddressMapping, Embedding, NetfilterError};
pub use peer::{Peer, PeerError, Reachability, pod_cidr};
pub use route_controller::RouteController;
pub use routing::{Mode, UnknownMode};
pub use vxlan::Vxlan;
pub use wireguard::{PublicKey, WireGuardStatus};

use jobs::Job;
use std::collections::{BTreeSet, HashSet};
use std::net::{IpAddr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// How long a pod on a newly joined node waits for the node's podCIDR before it gets an error. The caller's retries
/// have a backoff, so a short wait here starts the pod sooner.
const POD_CIDR_WAIT: Duration = Duration::from_secs(2);

/// The configuration of the pod network.
#[derive(Clone, Debug)]
pub struct Config {
    /// Name of the bridge; at most 15 characters.
    pub bridge: String,
    /// This node's podCIDR, or the one that it last had. With `None`, pods wait until [`RouteController`] finds it in the
    /// Node object.
    pub pod_cidr: Option<Ipv4Net>,
    /// The networks that pods reach without masquerading: the cluster CIDRs. Other nodes are reachable only if their
    /// podCIDRs are inside one. [`Network::set_cluster_cidrs`] replaces them.
    pub direct: Vec<Ipv4Net>,
    /// The IPv6 prefix of pods in a dual-stack cluster. [`Mode::HostGw`] does not route IPv6.
    pub ipv6: Option<Embedding>,
    /// The IPv6 counterpart of `service_cidr`.
    pub service_cidr_ipv6: Option<ipnet::Ipv6Net>,
    /// The Service CIDR. A host without a default route gets a route to it, so that packets for a Service reach the
    /// proxy's rules.
    pub service_cidr: Option<Ipv4Net>,
    /// The address of this node's DNS server: a cluster IP that is added to the bridge, and the port to which port 53
    /// is redirected unless a Service rule matches first. Only this host and its pods can reach it.
    pub dns: Option<SocketAddrV4>,
    /// The TCP ports on which the node currently serves its pods. They are admitted through the host's firewall.
    pub own_ports: watch::Receiver<BTreeSet<u16>>,
    /// Another network plugin connects the pods, so DNS queries arrive on interfaces that are unknown here.
    pub foreign_pods: bool,
    /// How packets reach the pods of other nodes. It must be the same on all nodes.
    pub mode: Mode,
    /// The address at which other nodes reach this one. Every mode except [`Mode::None`] requires an IPv4 address.
    pub node_address: Option<IpAddr>,
    /// The settings of [`Mode::Vxlan`].
    pub vxlan: Vxlan,
    /// The name of the device of [`Mode::WireGuard`]; at most 15 characters. With the userspace implementation, it must
    /// be unique across the network namespaces of a host.
    pub wireguard_device: String,
    /// Limits the MTU of pod interfaces, which is otherwise that of the interface with the node's address (or of the
    /// default route), minus the overhead of the tunnel. Running pods keep their MTU.
    pub max_mtu: Option<u32>,
    /// The directory of the address leases. It must not contain other files.
    pub state: PathBuf,
    /// How often to check that the devices and iptables rules still exist.
    pub check: Duration,
}

impl Config {
    /// Returns the configuration of a single node: the bridge `orlop0`, checked every five seconds.
    #[must_use]
    pub fn new(pod_cidr: impl Into<Option<Ipv4Net>>, state: impl Into<PathBuf>) -> Self {
        Self {
            bridge: "orlop0".to_owned(),
            pod_cidr: pod_cidr.into(),
            direct: Vec::new(),
            ipv6: None,
            service_cidr_ipv6: None,
            service_cidr: None,
            dns: None,
            own_ports: watch::channel(BTreeSet::new()).1,
            foreign_pods: false,
            mode: Mode::None,
            node_address: None,
            vxlan: Vxlan::default(),
            wireguard_device: "orlop-wg".to_owned(),
            max_mtu: None,
            state: state.into(),
            check: Duration::from_secs(5),
        }
    }
}

/// Why a network operation failed.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The node has no podCIDR yet. Retryable, because the node-ipam controller assigns one.
    #[error(
        "the node has no podCIDR yet; waiting for the control plane to assign one. If this persists, \
         the cluster has run out of pod addresses: see `orlop doctor`"
    )]
    NoPodCidr,
    /// Every address of the podCIDR is in use. Retryable once a pod is deleted.
    #[error("no IP addresses available in the pod network {cidr}")]
    Exhausted {
        /// The podCIDR.
        cidr: Ipv4Net,
    },
    /// The pod has no address.
    #[error("the pod {pod} is not attached to the network")]
    NotAttached {
        /// The pod.
        pod: String,
    },
    /// The node has no IPv4 address for other nodes to reach. The operator must set one or change the mode.
    #[error(
        "network mode {mode} requires an IPv4 node address, but the node's address is {}; set one with \
         --node-ip, or use --network none",
        address.map_or_else(|| "not set".to_owned(), |a| a.to_string())
    )]
    NodeAddress {
        /// The mode that needs it.
        mode: Mode,
        /// The node's address, if it has one.
        address: Option<IpAddr>,
    },
    /// A netlink request or system call failed.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// An iptables command failed.
    #[error(transparent)]
    Rules(#[from] NetfilterError),
    /// A file operation failed.
    #[error("{}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The network thread has stopped.
    #[error("the pod network has been closed")]
    Closed,
}

/// The network configuration that a pod received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// The pod's addresses; the first is its `podIP`.
    pub addresses: Vec<IpAddr>,
    /// The default gateway: the bridge.
    pub gateway: IpAddr,
    /// Name of the interface in the pod.
    pub interface: &'static str,
}

/// A handle to the pod network's thread. Cheap to clone. The thread stops when the last handle is dropped, but the
/// network stays in place.
#[derive(Clone, Debug)]
pub struct Network {
    jobs: mpsc::Sender<Job>,
    pod_cidr: watch::Receiver<Option<Ipv4Net>>,
    wireguard: watch::Receiver<WireGuardStatus>,
    mode: Mode,
}

fn io(path: &Path) -> impl FnOnce(std::io::Error) -> NetworkError {
    move |source| NetworkError::Io { path: path.to_owned(), source }
}

impl Network {
    /// Sets up the network in the calling thread's network namespace, or adopts the existing one. Attached pods keep
    /// their addresses, addresses without an interface are released, and routes to other nodes stay until all nodes are
    /// known.
    ///
    /// # Errors
    /// [`NetworkError`]. A rejected sysctl or a kernel without VXLAN only causes a warning.
    pub async fn open(config: Config) -> Result<Self, NetworkError> {
        let (jobs, work) = mpsc::channel(256);
        let known = jobs::Published::default();
        let (pod_cidr, wireguard) = (known.pod_cidr.subscribe(), known.wireguard.subscribe());
        let (ready, opened) = oneshot::channel();
        let (state, mode) = (config.state.clone(), config.mode);
        std::thread::Builder::new()
            .name("pod-network".to_owned())
            .spawn(move || jobs::serve(&config, work, &known, ready))
            .map_err(io(&state))?;
        opened.await.map_err(|_| NetworkError::Closed)??;
        Ok(Self { jobs, pod_cidr, wireguard, mode })
    }

    /// Gives the pod an interface and an address in the network namespace at `netns`. An attached pod is unchanged, and
    /// a pod whose sandbox was recreated keeps its address. Not cancel-safe: a cancelled call may have taken effect,
    /// which `detach` undoes.
    ///
    /// # Errors
    /// [`NetworkError`]. Only the pod's address lease remains.
    pub async fn attach(&self, pod: &str, netns: &Path) -> Result<Attachment, NetworkError> {
        let mut known = self.pod_cidr.clone();
        // After a timeout, the thread returns the error.
        let _ = tokio::time::timeout(POD_CIDR_WAIT, known.wait_for(Option::is_some)).await;
        let (pod, netns) = (pod.to_owned(), netns.to_owned());
        self.ask(|reply| Job::Attach { pod, netns, reply }).await
    }

    /// Removes the pod's interface, address and host ports. Does nothing if the pod is not attached.
    ///
    /// # Errors
    /// [`NetworkError`], which is retryable.
    pub async fn detach(&self, pod: &str) -> Result<(), NetworkError> {
        let pod = pod.to_owned();
        self.ask(|reply| Job::Detach { pod, reply }).await
    }

    /// Replaces the host ports that are forwarded to an attached pod.
    ///
    /// # Errors
    /// [`NetworkError`]
    pub async fn set_host_ports(&self, pod: &str, ports: Vec<HostPort>) -> Result<(), NetworkError> {
        let pod = pod.to_owned();
        self.ask(|reply| Job::HostPorts { pod, ports, reply }).await
    }

    /// Detaches all pods that are not in `pods`, for example after a restart, and returns them.
    ///
    /// # Errors
    /// [`NetworkError`], which is retryable.
    pub async fn retain(&self, pods: HashSet<String>) -> Result<Vec<String>, NetworkError> {
        self.ask(|reply| Job::Retain { pods, reply }).await
    }

    /// Returns the attached pods and their addresses.
    ///
    /// # Errors
    /// [`NetworkError::Closed`]
    pub async fn attached(&self) -> Result<Vec<(String, IpAddr)>, NetworkError> {
        self.ask(|reply| Job::Attached { reply }).await
    }

    /// Returns how packets reach the pods of other nodes.
    #[must_use]
    pub const fn mode(&self) -> Mode {
        self.mode
    }

    /// Returns this node's podCIDR. While it is `None`, no pod can be attached.
    #[must_use]
    pub fn pod_cidr(&self) -> Option<Ipv4Net> {
        *self.pod_cidr.borrow()
    }

    /// Returns the bridge's address, which is the host's address in the pod network.
    #[must_use]
    pub fn gateway(&self) -> Option<IpAddr> {
        self.pod_cidr().map(|cidr| IpAddr::V4(cidr.gateway()))
    }

    /// Switches new pods to another podCIDR. Running pods keep their addresses, but other nodes route only according to
    /// the Node objects. Setting the same CIDR does nothing.
    ///
    /// # Errors
    /// [`NetworkError`], which is retryable.
    pub async fn set_pod_cidr(&self, cidr: Ipv4Net) -> Result<(), NetworkError> {
        self.ask(|reply| Job::PodCidr { cidr, reply }).await
    }

    /// Replaces [`Config::direct`]. It applies to the nodes that are reported afterwards.
    ///
    /// # Errors
    /// [`NetworkError`], which is retryable.
    pub async fn set_cluster_cidrs(&self, cidrs: Vec<Ipv4Net>) -> Result<(), NetworkError> {
        self.ask(|reply| Job::ClusterCidrs { cidrs, reply }).await
    }

    /// Sets how other nodes see this one. It applies to the nodes that are reported afterwards.
    ///
    /// # Errors
    /// [`NetworkError::NoPodCidr`], [`NetworkError::Closed`]
    pub async fn set_reachability(&self, own: Reachability) -> Result<(), NetworkError> {
        self.ask(|reply| Job::Reachability { own, reply }).await
    }

    /// Returns the state of the device of [`Mode::WireGuard`].
    #[must_use]
    pub fn wireguard(&self) -> watch::Receiver<WireGuardStatus> {
        self.wireguard.clone()
    }

    /// Reports new or changed nodes, and deleted nodes as `None`. `complete` means that all nodes have been reported;
    /// until then, no route is removed. Routes are written asynchronously, and failures are logged and retried.
    ///
    /// # Errors
    /// [`NetworkError::NoPodCidr`], [`NetworkError::Closed`]
    pub async fn update_peers(
        &self,
        changes: Vec<(String, Option<Peer>)>,
        complete: bool,
    ) -> Result<(), NetworkError> {
        self.ask(|reply| Job::Peers { changes, complete, reply }).await
    }

    /// Removes all interfaces, routes, rules and leases that a network with this `config` created. Sysctls stay,
    /// because other software may rely on them. Idempotent.
    ///
    /// # Errors
    /// [`NetworkError`], which is retryable.
    pub async fn cleanup_all(config: Config) -> Result<(), NetworkError> {
        let (done, answer) = oneshot::channel();
        let state = config.state.clone();
        std::thread::Builder::new()
            .name("pod-network".to_owned())
            .spawn(move || {
                let _ = done.send(jobs::clean_up(&config));
            })
            .map_err(io(&state))?;
        answer.await.map_err(|_| NetworkError::Closed)?
    }

    async fn ask<T>(&self, job: impl FnOnce(jobs::Reply<T>) -> Job) -> Result<T, NetworkError> {
        let (reply, answer) = oneshot::channel();
        self.jobs.send(job(reply)).await.map_err(|_| NetworkError::Closed)?;
        answer.await.map_err(|_| NetworkError::Closed)?
    }
}
