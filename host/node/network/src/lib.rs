//! The built-in pod network: a bridge, a veth pair per pod, addresses from the node's podCIDR,
//! masquerade for what leaves the cluster, host ports, and ways to the pods of other nodes.
//!
//! Attaching a pod costs a few netlink requests and no child process. All of it happens on one
//! thread of its own, because entering a pod's network namespace changes the thread.
//!
//! [`Network`] acts on one node. [`RouteController`] tells it of the others, as the Node objects have
//! them: each pod reaches each pod under its own address, by VXLAN or by plain routes ([`Mode`]).
//!
//! The thread also looks after all that it made: where somebody else has removed rules, routes or
//! devices they are back within seconds, and a write that failed is tried again with a pause.
//!
//! With [`Config::ipv6`] pods have addresses of both families. Network policies are enforced by a crate of their own, `orlop-network-policy`.
#![forbid(unsafe_code)]

mod addresses;
pub mod announce;
mod cidr;
mod fib;
mod jobs;
mod links;
mod peer;
mod remembered;
mod route_controller;
mod router;
mod routing;
mod rules;
mod sysctl;
mod vxlan;
mod worker;

pub use addresses::{HostPort, Protocol};
pub use cidr::{Cidr, CidrError};
pub use links::LinkError;
pub use orlop_netfilter::{Embedding, NetfilterError, Spelling};
pub use peer::{Peer, PeerError};
pub use route_controller::RouteController;
pub use routing::Mode;
pub use vxlan::Vxlan;

use jobs::Job;
use std::collections::HashSet;
use std::net::{IpAddr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// How long a pod of a node that has just joined waits for the node's podCIDR, before it is told that
/// there is none: whoever tries again does so with pauses.
const JOINING: Duration = Duration::from_secs(2);

/// What the network is made of.
#[derive(Clone, Debug)]
pub struct Config {
    /// Name of the bridge; at most 15 characters.
    pub bridge: String,
    /// This node's podCIDR. `None` takes the one that the node had last. Where it never had one, pods
    /// wait until [`RouteController`] finds it in the Node object.
    pub pod_cidr: Option<Cidr>,
    /// Networks that pods reach without masquerade: the cluster CIDR. Other nodes are reached only
    /// where their podCIDRs are in it.
    pub direct: Vec<Cidr>,
    /// Where pods have IPv6 addresses, too: their prefix. [`Mode::HostGw`] does not route them.
    pub ipv6: Option<Embedding>,
    /// As `service_cidr`, of IPv6.
    pub service_cidr_ipv6: Option<ipnet::Ipv6Net>,
    /// Where Services have their cluster IPs. A host without a default route gets a route there, so
    /// that packets for a Service come as far as its rules.
    pub service_cidr: Option<Cidr>,
    /// Where this node answers its pods' DNS questions: an address of Services that the network gives to the bridge, and the
    /// port to which its port 53 leads where no rule of Services says otherwise. Only this host and its pods reach it.
    pub dns: Option<SocketAddrV4>,
    /// Pods are connected by somebody else, and ask the DNS through interfaces that are not known here.
    pub foreign_pods: bool,
    /// How packets get to pods of other nodes. The same on all nodes.
    pub mode: Mode,
    /// The address by which other nodes know this one. Any mode but [`Mode::None`] needs it, and it
    /// must be of IPv4.
    pub node_address: Option<IpAddr>,
    /// The VXLAN of [`Mode::Vxlan`].
    pub vxlan: Vxlan,
    /// MTU of the pods' interfaces, in bytes; 0 takes what the interface with the node's address (or
    /// of the default route) carries, less what VXLAN adds. Pods that run keep theirs.
    pub mtu: u32,
    /// Folder of the address leases. Nothing else may be in it.
    pub state: PathBuf,
    /// How often to look whether devices and iptables rules are still there.
    pub check: Duration,
}

impl Config {
    /// A network of one node: the bridge `orlop0`, looked after every five seconds.
    #[must_use]
    pub fn new(pod_cidr: impl Into<Option<Cidr>>, state: impl Into<PathBuf>) -> Self {
        Self {
            bridge: "orlop0".to_owned(),
            pod_cidr: pod_cidr.into(),
            direct: Vec::new(),
            ipv6: None,
            service_cidr_ipv6: None,
            service_cidr: None,
            dns: None,
            foreign_pods: false,
            mode: Mode::None,
            node_address: None,
            vxlan: Vxlan::default(),
            mtu: 0,
            state: state.into(),
            check: Duration::from_secs(5),
        }
    }
}

/// Why the network refused.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The node has no podCIDR yet. Retryable: the controller node-ipam gives it one.
    #[error("the node has no podCIDR yet; the cluster's masters give it one")]
    NoPodCidr,
    /// Every address of the podCIDR is in use. Retryable when a pod has gone.
    #[error("no IP addresses available in the pod network {cidr}")]
    Exhausted {
        /// The podCIDR.
        cidr: Cidr,
    },
    /// The pod has no address.
    #[error("the pod {pod} is not attached to the network")]
    NotAttached {
        /// The pod.
        pod: String,
    },
    /// Other nodes cannot send to this one. The operator must choose.
    #[error(
        "the network between nodes ({mode}) needs an IPv4 address of this node, and {} is none; \
         give one by --node-ip, or choose --network none",
        address.map_or_else(|| "nothing".to_owned(), |a| a.to_string())
    )]
    NodeAddress {
        /// The mode that needs it.
        mode: Mode,
        /// What there is.
        address: Option<IpAddr>,
    },
    /// The kernel.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// iptables.
    #[error(transparent)]
    Rules(#[from] NetfilterError),
    /// A file.
    #[error("{}", path.display())]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// What the system said.
        #[source]
        source: std::io::Error,
    },
    /// The network's thread has ended.
    #[error("the pod network has been closed")]
    Closed,
}

/// What a pod got.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// The pod's addresses; the first is its `podIP`.
    pub addresses: Vec<IpAddr>,
    /// The default gateway: the bridge.
    pub gateway: IpAddr,
    /// Name of the interface in the pod.
    pub interface: &'static str,
}

/// The pod network; a handle to its thread, cheap to clone. The thread ends with the last handle;
/// the network stays.
#[derive(Clone, Debug)]
pub struct Network {
    jobs: mpsc::Sender<Job>,
    pod_cidr: watch::Receiver<Option<Cidr>>,
    mode: Mode,
}

fn io(path: &Path) -> impl FnOnce(std::io::Error) -> NetworkError {
    move |source| NetworkError::Io { path: path.to_owned(), source }
}

impl Network {
    /// Sets up the network in the calling thread's network namespace, or takes over the one that
    /// is there: attached pods keep their addresses, addresses without an interface are free again,
    /// and ways to other nodes stay until all nodes are known.
    ///
    /// # Errors
    /// [`NetworkError`]; kernel settings that are refused only warn, as does a kernel without VXLAN.
    pub async fn open(config: Config) -> Result<Self, NetworkError> {
        let (jobs, work) = mpsc::channel(256);
        let (known, pod_cidr) = watch::channel(None);
        let (ready, opened) = oneshot::channel();
        let (state, mode) = (config.state.clone(), config.mode);
        std::thread::Builder::new()
            .name("pod-network".to_owned())
            .spawn(move || jobs::serve(&config, work, &known, ready))
            .map_err(io(&state))?;
        opened.await.map_err(|_| NetworkError::Closed)??;
        Ok(Self { jobs, pod_cidr, mode })
    }

    /// Gives the pod an interface and an address in the network namespace at `netns`. A pod that is
    /// attached keeps what it has; one whose sandbox was made anew keeps its address. Not
    /// cancel-safe: a cancelled one may have happened; `detach` undoes it.
    ///
    /// # Errors
    /// [`NetworkError`]; nothing is left behind but the pod's claim to its address.
    pub async fn attach(&self, pod: &str, netns: &Path) -> Result<Attachment, NetworkError> {
        let mut known = self.pod_cidr.clone();
        // Where it does not come, the thread says so.
        let _ = tokio::time::timeout(JOINING, known.wait_for(Option::is_some)).await;
        let (pod, netns) = (pod.to_owned(), netns.to_owned());
        self.ask(|reply| Job::Attach { pod, netns, reply }).await
    }

    /// Takes everything from the pod. Of a pod that is not attached: nothing.
    ///
    /// # Errors
    /// [`NetworkError`]; retryable.
    pub async fn detach(&self, pod: &str) -> Result<(), NetworkError> {
        let pod = pod.to_owned();
        self.ask(|reply| Job::Detach { pod, reply }).await
    }

    /// Lets ports of the host lead to an attached pod; replaces those that it had.
    ///
    /// # Errors
    /// [`NetworkError`]
    pub async fn set_host_ports(&self, pod: &str, ports: Vec<HostPort>) -> Result<(), NetworkError> {
        let pod = pod.to_owned();
        self.ask(|reply| Job::HostPorts { pod, ports, reply }).await
    }

    /// Detaches all pods but those that `pods` names, as after a restart; returns which.
    ///
    /// # Errors
    /// [`NetworkError`]; retryable.
    pub async fn retain(&self, pods: HashSet<String>) -> Result<Vec<String>, NetworkError> {
        self.ask(|reply| Job::Retain { pods, reply }).await
    }

    /// The attached pods and their addresses.
    ///
    /// # Errors
    /// [`NetworkError::Closed`]
    pub async fn attached(&self) -> Result<Vec<(String, IpAddr)>, NetworkError> {
        self.ask(|reply| Job::Attached { reply }).await
    }

    /// How packets get to pods of other nodes.
    #[must_use]
    pub const fn mode(&self) -> Mode {
        self.mode
    }

    /// This node's podCIDR; `None` for as long as it has none, when no pod can be attached.
    #[must_use]
    pub fn pod_cidr(&self) -> Option<Cidr> {
        *self.pod_cidr.borrow()
    }

    /// The bridge's address, which the host has in the pod network.
    #[must_use]
    pub fn gateway(&self) -> Option<IpAddr> {
        self.pod_cidr().map(|cidr| IpAddr::V4(cidr.gateway()))
    }

    /// Gives new pods addresses of another podCIDR from now on. Pods that run keep theirs until they
    /// end, but other nodes send to where the Node objects say. With the same one nothing happens.
    ///
    /// # Errors
    /// [`NetworkError`]; retryable.
    pub async fn set_pod_cidr(&self, cidr: Cidr) -> Result<(), NetworkError> {
        self.ask(|reply| Job::PodCidr { cidr, reply }).await
    }

    /// Takes in nodes that are new or changed, and by `None` those that have gone. With `complete`
    /// the cluster has no others; before that, no way to any node is removed. Written soon, not at
    /// once: what cannot be written is told in the log and tried again.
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

    /// Removes all that a network with this `config` made: interfaces, routes, rules, leases. Kernel
    /// settings stay, since others may rely on them. Twice changes nothing.
    ///
    /// # Errors
    /// [`NetworkError`]; retryable.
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
