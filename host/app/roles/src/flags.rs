//! The flags of the roles, and the parsers of their values.

pub mod attach;
pub mod audit;
pub mod authentication;
pub mod backup;
pub mod dev;
pub mod disk;
pub mod dns;
pub mod duration;
pub mod etcd;
mod node_ports;
pub mod path;
pub mod registration;
pub mod request_header;
pub mod resources;
pub mod runtime;
pub mod store;
pub mod telemetry;

use crate::cidrs::{PodCidrs, ServiceCidrs};
use anyhow::Result;
use duration::duration;
use ipnet::Ipv4Net;
use orlop_client::https::ServerAddress;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The environment variable that names the configuration file.
pub const CONFIG_VARIABLE: &str = "ORLOP_CONFIG";
const DEFAULT_CONFIG_FILE: &str = "/etc/orlop/config.yaml";
pub const DEFAULT_DATA_DIR: &str = "/var/lib/orlop";

/// The location of a node's state.
#[derive(clap::Args, Clone, Debug)]
pub struct Directories {
    /// Directory for persistent state: the store, keys, images and containers
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA_DIR, env = "ORLOP_DATA_DIR")]
    pub data_dir: PathBuf,
}

#[derive(clap::Args, Clone, Debug)]
pub struct ConfigArgs {
    /// YAML file whose keys are the flags of a node, followed by the drop-ins FILE.d/*.yaml; flags and environment
    /// variables take precedence [default: /etc/orlop/config.yaml]
    #[arg(long, value_name = "FILE", env = CONFIG_VARIABLE)]
    pub config: Option<PathBuf>,
}

impl ConfigArgs {
    pub fn file(&self) -> &Path {
        self.config.as_deref().unwrap_or(Path::new(DEFAULT_CONFIG_FILE))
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

/// The flags that masters and workers share.
#[derive(clap::Args, Clone, Debug)]
pub struct NodeArgs {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    pub(crate) directories: Directories,
    /// Validate the settings and exit, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Name of this node [default: its name at the last start, or else the hostname]
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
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
    pub disable: Vec<Component>,
    /// Maximum MTU of pods, for paths between nodes that drop large packets; set the same on every node [default: the
    /// MTU of the node's interface, minus 50 for vxlan or 80 for wireguard]
    #[arg(long, value_name = "BYTES", conflicts_with = "cni", value_parser = clap::value_parser!(u16).range(576..))]
    pub(crate) pod_mtu: Option<u16>,
    /// Packet filter that implements Services
    #[arg(long, value_name = "MODE", default_value = "iptables")]
    pub(crate) proxy_mode: ProxyMode,
    /// Comma-separated CIDRs of this node's addresses on which node ports are open; `primary` stands for the address of
    /// --node-ip [default: all addresses]
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    pub(crate) nodeport_addresses: Vec<node_ports::NodePortRange>,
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
    #[arg(long, value_name = "FILTER", env = "ORLOP_LOG", default_value = crate::log::DEFAULT_FILTER)]
    pub(crate) log: String,
}

#[derive(clap::Args, Clone, Debug)]
pub struct ServerArgs {
    #[command(flatten)]
    pub node: NodeArgs,
    /// Address and port of the API server
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "0.0.0.0:6443")]
    pub(crate) listen: SocketAddr,
    /// Comma-separated DNS names and IP addresses to add to the API server's certificate, such as those of a load
    /// balancer; set the same on every master
    #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = host)]
    pub tls_san: Vec<String>,
    /// Keep workloads off this master, with the taint node-role.kubernetes.io/control-plane:NoSchedule
    #[arg(long)]
    pub dedicated: bool,
    /// URL of an existing master, such as https://192.0.2.1:6443, to join its cluster as an additional master; needed only on the first start, and once without a token after all masters got new addresses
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
    pub policies: Option<PathBuf>,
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
    pub max_events: usize,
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
pub enum Component {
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
pub struct AgentArgs {
    #[command(flatten)]
    pub node: NodeArgs,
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
