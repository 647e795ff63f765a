//! The command line.

pub(crate) mod attach;
pub(crate) mod audit;
pub(crate) mod authentication;
pub(crate) mod backup;
pub(crate) mod certs;
pub(crate) mod check;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod dashboard;
pub(crate) mod dev;
pub(crate) mod disk;
pub(crate) mod dns;
pub(crate) mod doctor;
mod dry_run;
mod duration;
pub(crate) mod help;
pub(crate) mod image;
pub(crate) mod kubeconfig;
pub(crate) mod login;
pub(crate) mod master;
mod path;
pub(crate) mod plugin;
mod prompt;
pub(crate) mod queue;
pub(crate) mod registration;
pub(crate) mod rejoin;
pub(crate) mod request_header;
pub(crate) mod reset;
pub(crate) mod resources;
pub(crate) mod runtime;
mod server_kind;
pub(crate) mod simulate;
pub(crate) mod store;
pub(crate) mod supervisor;
pub(crate) mod telemetry;
mod terminal;
pub(crate) mod token;
pub(crate) mod upgrade;
pub(crate) mod version;
pub(crate) mod why;

use crate::cidrs::{PodCidrs, ServiceCidrs};
use crate::directories::is_dev_cluster;
use anyhow::Result;
use clap::{Parser, Subcommand};
use client::Kubeconfigs;
use duration::duration;
use ipnet::Ipv4Net;
use orlop_client::https::{HttpsClient, ServerAddress};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

/// Orlop is a Kubernetes-compatible cluster in one binary, extensible with WebAssembly plugins.
#[derive(Parser, Debug)]
#[command(name = "orlop", version)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a master: the control plane (API server, store, scheduler, controllers) and a node
    Server(Box<ServerArgs>),
    /// Run a worker node that joins an existing cluster
    Agent(Box<AgentArgs>),
    /// Run a development cluster with simulated nodes, without root
    Dev(Box<dev::DevArgs>),
    /// Use Orlop's plugins on an existing Kubernetes cluster, without root
    #[command(subcommand)]
    Attach(attach::AttachCommand),
    /// Run a management host outside the cluster for administrator logins, audit logs and backups
    Supervisor(Box<supervisor::SupervisorArgs>),
    /// Check that this host meets the requirements of a node, and show how to install what is missing
    Check(check::CheckArgs),
    /// Add this master's admin credentials to your kubeconfig
    Kubeconfig(kubeconfig::KubeconfigArgs),
    /// Log in to a supervisor and save short-lived credentials in your kubeconfig
    Login(login::LoginArgs),
    /// Open the cluster's dashboard in a browser with a short-lived login
    Dashboard(dashboard::DashboardArgs),
    /// Diagnose problems in a cluster and suggest fixes
    Doctor(doctor::DoctorArgs),
    /// Explain why a pod is pending, why it is on its node, or why it is not running
    Why(why::WhyArgs),
    /// Submit, list, explain, hold and cancel batch jobs, and report the usage of queues
    #[command(subcommand)]
    Queue(queue::QueueCommand),
    /// Create, change and remove a cluster over SSH
    Cluster(cluster::ClusterArgs),
    /// Upgrade the hosts of a cluster over SSH, one at a time
    Upgrade(upgrade::UpgradeArgs),
    /// Manage the tokens with which hosts join the cluster
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// List and remove control plane members, and transfer leadership
    #[command(subcommand)]
    Master(master::MasterCommand),
    /// List, renew, rotate and revoke certificates and keys
    Certs(certs::CertsArgs),
    /// Create, verify and restore cluster backups in a directory or an S3 bucket
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Manage the datastore: snapshots, etcd API access, encryption at rest and migration
    #[command(subcommand)]
    Store(store::StoreCommand),
    /// Manage the container images on this node
    #[command(subcommand)]
    Image(image::ImageCommand),
    /// Develop, install and operate WebAssembly plugins
    #[command(subcommand)]
    Plugin(plugin::PluginCommand),
    /// Try a scheduling policy on a workload in virtual time, and compare it with others
    Simulate(Box<simulate::SimulateArgs>),
    /// Compile a plugin from standard input into the plugin cache (used internally by the server)
    #[command(hide = true)]
    CompilePlugin {
        /// Cache directory for compiled plugins
        cache: PathBuf,
    },
    /// Make a stopped node join its cluster again with a new store and new certificates, keeping its volumes
    Rejoin(rejoin::RejoinArgs),
    /// Remove the containers, images, mounts, network devices, iptables rules and cgroups of a stopped node, keeping
    /// the cluster's data
    Reset(reset::ResetArgs),
    /// Print the version, the commit, the Kubernetes version and the platform of this binary
    Version(version::VersionArgs),
    /// Print a shell completion script
    Completion {
        /// Shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Write the man pages to a directory
    #[command(hide = true)]
    Man {
        /// Output directory
        directory: PathBuf,
    },
}

const DEFAULT_DATA_DIR: &str = "/var/lib/orlop";

/// The location of a node's state.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Directories {
    /// Directory for persistent state: the store, keys, images and containers
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA_DIR, env = "ORLOP_DATA_DIR")]
    pub(crate) data_dir: PathBuf,
}

/// The flags of commands that call the API and prefer a master's own admin kubeconfig.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct ApiAccess {
    /// Kubeconfig to use [default: DATA_DIR/admin.kubeconfig on a master, otherwise $KUBECONFIG, then ~/.kube/config]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    directories: Directories,
}

impl ApiAccess {
    fn kubeconfigs(&self) -> Kubeconfigs {
        let data = &self.directories.data_dir;
        // A stopped development cluster has no kubeconfig, and another cluster must not take its place.
        let own = Some(data.join("admin.kubeconfig")).filter(|file| file.is_file() || is_dev_cluster(data));
        Kubeconfigs::new(self.kubeconfig.as_deref().or(own.as_deref()))
    }

    /// Runs `work` with a client of an Orlop cluster.
    ///
    /// # Errors
    /// If there is no usable kubeconfig, or `work` fails.
    pub(crate) fn run(&self, work: impl AsyncFnOnce(HttpsClient) -> Result<()>) -> Result<()> {
        block_on(async {
            let client = self.kubeconfigs().https_client().await?;
            server_kind::require_orlop(&client, "this command").await?;
            work(client).await
        })
    }
}

fn history_size(text: &str) -> Result<u64> {
    let bytes = u64::try_from(orlop_apimachinery::quantity::Quantity::parse(text)?.value()).ok();
    let is_valid = |bytes: &u64| *bytes == 0 || (1 << 20..=1 << 30).contains(bytes);
    bytes.filter(is_valid).ok_or_else(|| anyhow::anyhow!("the size must be 0, or from 1Mi to 1Gi"))
}

/// Returns the canonical form of an IP address or a DNS name.
fn host(text: &str) -> Result<String> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(address.to_canonical().to_string());
    }
    let name = text.to_ascii_lowercase();
    let is_valid = orlop_apimachinery::names::dns1123_subdomain(&name).is_empty()
        && rustls::pki_types::DnsName::try_from(&*name).is_ok();
    anyhow::ensure!(is_valid, "expected a DNS name or an IP address, without a scheme, port or wildcard");
    Ok(name)
}

/// Runs a command's async work on the current thread.
fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

/// The flags that masters and workers share.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct NodeArgs {
    #[command(flatten)]
    config: config::ConfigArgs,
    #[command(flatten)]
    pub(crate) directories: Directories,
    /// Validate the settings and exit, without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Name of this node [default: the hostname]
    #[arg(long, value_name = "NAME")]
    pub(crate) node_name: Option<String>,
    /// IP address of this node [default: the source address of the default route]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) node_ip: Option<IpAddr>,
    /// Public IPv4 address of this node, at which workers behind NAT reach it
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) node_external_ip: Option<std::net::Ipv4Addr>,
    /// Resolver configuration that provides the upstream name servers for pods; empty for none
    #[arg(long, value_name = "FILE", default_value = "/etc/resolv.conf", value_parser = path::local_text)]
    pub(crate) resolv_conf: String,
    /// Directory of static pod manifests [default: DATA_DIR/manifests]
    #[arg(long, value_name = "DIR")]
    pub(crate) manifests: Option<PathBuf>,
    /// URL of additional static pod manifests, polled every 20 seconds
    #[arg(long, value_name = "URL")]
    pub(crate) manifest_url: Option<String>,
    /// HTTP header to send to --manifest-url; may be repeated
    #[arg(long, value_name = "NAME:VALUE", requires = "manifest_url")]
    pub(crate) manifest_url_header: Vec<String>,
    /// Directory for pod volumes and for the sockets of CSI drivers and device plugins [default: /var/lib/kubelet, or
    /// DATA_DIR/node/kubelet with a custom --data-dir]
    #[arg(long, value_name = "DIR")]
    pub(crate) kubelet_dir: Option<PathBuf>,
    /// Directory for the volumes of the `local-path` StorageClass [default: DATA_DIR/volumes]
    #[arg(long, value_name = "DIR")]
    pub(crate) local_path_dir: Option<PathBuf>,
    /// Comma-separated unsafe sysctls that pods may set, as names or patterns such as `net.core.*`; only namespaced
    /// sysctls are allowed
    #[arg(long, value_name = "SYSCTL", value_delimiter = ',')]
    pub(crate) allowed_unsafe_sysctls: Vec<String>,
    /// Comma-separated components not to run on this host, for example to replace them with upstream's
    #[arg(long, value_name = "COMPONENT", value_delimiter = ',')]
    pub(crate) disable: Vec<Component>,
    /// Maximum MTU of pods, for paths between nodes that drop large packets; set the same on every node [default: the
    /// MTU of the node's interface, minus 50 for vxlan or 80 for wireguard]
    #[arg(long, value_name = "BYTES", conflicts_with = "cni", value_parser = clap::value_parser!(u16).range(576..))]
    pub(crate) pod_mtu: Option<u16>,
    /// Packet filter that implements Services
    #[arg(long, value_name = "MODE", default_value = "iptables")]
    pub(crate) proxy_mode: ProxyMode,
    /// Port of the kubelet API (logs and exec)
    #[arg(long, value_name = "PORT", default_value_t = 10250)]
    pub(crate) kubelet_port: u16,
    #[command(flatten)]
    pub(crate) registration: registration::RegistrationArgs,
    #[command(flatten)]
    pub(crate) dns: dns::DnsArgs,
    #[command(flatten)]
    pub(crate) disk: disk::DiskArgs,
    #[command(flatten)]
    pub(crate) resources: resources::ResourceArgs,
    #[command(flatten)]
    pub(crate) runtime: runtime::RuntimeArgs,
    #[command(flatten)]
    pub(crate) telemetry: telemetry::TelemetryArgs,
    /// Log filter, such as `info` or `info,orlop_scheduler=debug`
    #[arg(long, value_name = "FILTER", env = "ORLOP_LOG", default_value = crate::roles::log::DEFAULT_FILTER)]
    pub(crate) log: String,
}

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct ServerArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Address and port of the API server
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "0.0.0.0:6443")]
    pub(crate) listen: SocketAddr,
    /// Comma-separated DNS names and IP addresses to add to the API server's certificate, such as those of a load
    /// balancer; set the same on every master
    #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = host)]
    pub(crate) tls_san: Vec<String>,
    /// Keep workloads off this master, with the taint node-role.kubernetes.io/control-plane:NoSchedule
    #[arg(long)]
    pub(crate) dedicated: bool,
    /// URL of an existing master, such as https://192.0.2.1:6443, to join its cluster as an additional master; needed only on the first start
    #[arg(long, value_name = "URL")]
    pub(crate) join: Option<ServerAddress>,
    /// Join token from `orlop token create --master`; needed only on the first start
    #[arg(long, env = "ORLOP_TOKEN", hide_env_values = true)]
    pub(crate) token: Option<String>,
    /// Fail instead of creating a cluster if the data directory has none, for example because its disk is not mounted
    #[arg(long, env = "ORLOP_EXISTING_CLUSTER")]
    pub(crate) existing_cluster: bool,
    /// Port for Raft traffic between masters
    #[arg(long, value_name = "PORT", default_value_t = 2380)]
    pub(crate) peer_port: u16,
    /// CIDR of this node's pods [default: the first /24 of the cluster CIDR on the first master; assigned by the
    /// cluster on other nodes]
    #[arg(long, value_name = "CIDR", value_parser = orlop_network::parse_cidr)]
    pub(crate) pod_cidr: Option<Ipv4Net>,
    /// CIDR of all pods, from which each node gets a range; for dual-stack, add an IPv6 CIDR after a comma. Cannot be
    /// changed later, but ClusterCIDR objects add ranges [default: 10.244.0.0/16]
    #[arg(long, value_name = "CIDR")]
    pub(crate) cluster_cidr: Option<PodCidrs>,
    /// CIDR of Service cluster IPs; for dual-stack, add an IPv6 CIDR after a comma. Cannot be changed later [default:
    /// 10.96.0.0/16]
    #[arg(long, value_name = "CIDR")]
    pub(crate) service_cidr: Option<ServiceCidrs>,
    /// Pod network between nodes: `vxlan`, `wireguard` to encrypt it, `host-gw` if all nodes are on one layer 2 network, or
    /// `none` to provide the routes yourself. Cannot be changed later [default: vxlan]
    #[arg(long, value_name = "MODE")]
    pub(crate) network: Option<orlop_network::Mode>,
    /// Directory with scheduler.yaml, plugins.yaml and authorization.yaml, which are reloaded when they change
    /// [default: the built-in policies]
    #[arg(long, value_name = "DIR")]
    pub(crate) policies: Option<PathBuf>,
    /// Directory of manifests that are applied to the cluster, updated when they change, and pruned when they are
    /// removed, except data and policies [default: DATA_DIR/cluster-manifests]
    #[arg(long, value_name = "DIR")]
    pub(crate) cluster_manifests: Option<PathBuf>,
    /// Cache directory for compiled plugins, readable only by root [default: DATA_DIR/plugin-cache]
    #[arg(long, value_name = "DIR")]
    pub(crate) plugin_cache: Option<PathBuf>,
    /// Maximum size of the scheduling history that `orlop simulate --history` replays; 0 deletes it and records nothing
    #[arg(long, value_name = "QUANTITY", default_value = "8Mi", value_parser = history_size)]
    pub(crate) history_size: u64,
    /// CA file (PEM) for verifying the serving certificates of kubelets. Orlop's own nodes are always
    /// verified with the cluster CA [default: kubelets are not verified]
    #[arg(long, value_name = "FILE")]
    pub(crate) kubelet_certificate_authority: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) store: store::StoreArgs,
    #[command(flatten)]
    pub(crate) backups: backup::ScheduleArgs,
    #[command(flatten)]
    pub(crate) request_header: request_header::RequestHeaderArgs,
    #[command(flatten)]
    pub(crate) audit: audit::AuditArgs,
    #[command(flatten)]
    pub(crate) authentication: authentication::AuthenticationArgs,
    /// Unused IPv4 address on the masters' network that one healthy master holds, for high availability. It is added to
    /// certificates and kubeconfigs, and remembered across restarts; `none` removes it
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) virtual_ip: Option<VirtualIp>,
    /// Maximum number of Events, at about 2 kB of memory each; once a minute, the oldest Events of the namespaces with
    /// the most are deleted
    #[arg(long, value_name = "COUNT", default_value_t = 100_000)]
    pub(crate) max_events: usize,
    /// How long to wait after the leader's last lease renewal before another master takes over the scheduler and the
    /// controllers
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    pub(crate) leader_elect_lease_duration: Duration,
    /// How long the leader keeps trying to renew its lease before it stops leading
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(crate) leader_elect_renew_deadline: Duration,
    /// Interval between attempts to acquire or renew the lease
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration)]
    pub(crate) leader_elect_retry_period: Duration,
}

/// The value of `--virtual-ip`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VirtualIp(pub(crate) Option<std::net::Ipv4Addr>);

impl std::str::FromStr for VirtualIp {
    type Err = std::net::AddrParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        (text != "none").then(|| text.parse()).transpose().map(Self)
    }
}

/// A component that `--disable` can turn off.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Component {
    Scheduler,
    ControllerManager,
    Proxy,
    NetworkPolicy,
    LoadBalancer,
    Ingress,
    Dashboard,
    /// The store's etcd API
    EtcdApi,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyMode {
    Iptables,
    Nftables,
    /// nftables if `nft` is installed, otherwise iptables
    Auto,
}

impl NodeArgs {
    pub(crate) fn runs(&self, part: Component) -> bool {
        !self.disable.contains(&part)
    }
}

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct AgentArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Comma-separated URLs of masters; the node discovers the others. Needed only on the first start
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub(crate) server: Vec<ServerAddress>,
    /// This worker accepts no inbound connections, so it opens tunnels to the masters for logs, exec and metrics. Its pods
    /// need a cluster with --network wireguard
    #[arg(long, conflicts_with = "node_external_ip")]
    pub(crate) behind_nat: bool,
    /// Join token from `orlop token create`; needed only on the first start
    #[arg(long, env = "ORLOP_TOKEN", hide_env_values = true)]
    pub(crate) token: Option<String>,
}
