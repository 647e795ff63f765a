//! The command line.

pub(crate) mod audit;
pub(crate) mod authentication;
pub(crate) mod backup;
pub(crate) mod certs;
pub(crate) mod check;
pub(crate) mod cluster;
pub(crate) mod dashboard;
pub(crate) mod disk;
pub(crate) mod dns;
pub(crate) mod doctor;
pub(crate) mod image;
pub(crate) mod kubeconfig;
pub(crate) mod login;
pub(crate) mod master;
pub(crate) mod plugin;
mod prompt;
pub(crate) mod rejoin;
pub(crate) mod request_header;
pub(crate) mod reset;
pub(crate) mod resources;
pub(crate) mod runtime;
pub(crate) mod store;
pub(crate) mod supervisor;
pub(crate) mod telemetry;
pub(crate) mod token;
pub(crate) mod upgrade;

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};
use orlop_client::https::{HttpsClient, ServerAddress};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

/// A Kubernetes-compatible cluster in one binary: plugins decide, the host acts.
#[derive(Parser, Debug)]
#[command(name = "orlop", version)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a master, which is a node, too: API server, store, scheduler, controllers, node agent, proxy
    Server(Box<ServerArgs>),
    /// Run a node of a cluster whose masters are on other machines
    Agent(Box<AgentArgs>),
    /// Run a machine beside the cluster, which lets administrators in, keeps the audit log and takes the backups
    Supervisor(Box<supervisor::SupervisorArgs>),
    /// Say what this machine lacks to be a node, and how to install it
    Check(check::CheckArgs),
    /// Add the administrator's context of this master to your kubeconfig
    Kubeconfig(kubeconfig::KubeconfigArgs),
    /// Get credentials that end soon from a supervisor, into your kubeconfig
    Login(login::LoginArgs),
    /// Open the cluster's dashboard in a browser, with a login that ends soon
    Dashboard(dashboard::DashboardArgs),
    /// Look at a sick cluster, and name causes and remedies
    Doctor(doctor::DoctorArgs),
    /// Build, change and remove clusters over SSH
    Cluster(cluster::ClusterArgs),
    /// Give the machines of a cluster another version, one after the other
    Upgrade(upgrade::UpgradeArgs),
    /// Tokens with which machines join the cluster
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// The masters of the cluster: list, remove, choose who leads
    #[command(subcommand)]
    Master(master::MasterCommand),
    /// Certificates and keys: their ends; renew, rotate, revoke
    Certs(certs::CertsArgs),
    /// Backups of the whole cluster, in a folder or a bucket
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// The store of the cluster's objects: snapshots, access by etcd's API, encryption, moving to or from etcd
    #[command(subcommand)]
    Store(store::StoreCommand),
    /// Images in this node's store
    #[command(subcommand)]
    Image(image::ImageCommand),
    /// Plugins: write, build, test, measure, install, watch, roll back
    #[command(subcommand)]
    Plugin(plugin::PluginCommand),
    /// Compile a plugin from standard input into a folder of compiled plugins; the server starts it
    #[command(hide = true)]
    CompilePlugin {
        /// The folder
        cache: PathBuf,
    },
    /// Make a stopped node join its cluster again with a new store and new certificates; volumes are kept
    Rejoin(rejoin::RejoinArgs),
    /// Remove every container, mount, network device, iptables rule and cgroup that a stopped
    /// server left behind; data stays
    Reset(reset::ResetArgs),
    /// Print the completions for a shell
    Completion { shell: clap_complete::Shell },
    /// Write the manual pages into a folder
    #[command(hide = true)]
    Man { directory: PathBuf },
}

/// Where a node keeps its things.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Directories {
    /// Everything that must survive: store, keys, images, containers
    #[arg(long, value_name = "DIR", default_value = "/var/lib/orlop", env = "ORLOP_DATA_DIR")]
    pub(crate) data_dir: PathBuf,
}

/// How a command reaches the API.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct ApiAccess {
    /// The administrator's kubeconfig [default: the one in the data folder, on a master; else as kubectl]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    directories: Directories,
}

impl ApiAccess {
    fn file(&self) -> Option<PathBuf> {
        let own = self.directories.data_dir.join("admin.kubeconfig");
        let said = std::env::var_os("KUBECONFIG").and_then(|all| std::env::split_paths(&all).next());
        let home = std::env::home_dir().map(|home| home.join(".kube/config"));
        self.kubeconfig.clone().or_else(|| own.is_file().then_some(own)).or(said).or(home)
    }

    /// Does something with the API.
    ///
    /// # Errors
    /// Where there is no kubeconfig, and whatever `work` fails with.
    pub(crate) fn run(&self, work: impl AsyncFnOnce(HttpsClient) -> Result<()>) -> Result<()> {
        let file = self.file().context("there is no kubeconfig; name one by --kubeconfig")?;
        block_on(async {
            let client =
                HttpsClient::from_kubeconfig(&file, None, concat!("orlop/", env!("CARGO_PKG_VERSION")))?;
            work(client).await
        })
    }
}

fn block_on(work: impl Future<Output = Result<()>>) -> Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

/// What every node is told.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct NodeArgs {
    #[command(flatten)]
    pub(crate) directories: Directories,
    /// Name of this node [default: the host's name]
    #[arg(long, value_name = "NAME")]
    pub(crate) node_name: Option<String>,
    /// Address of this node [default: the one that routes to the world]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) node_ip: Option<IpAddr>,
    /// The resolver configuration that pods are given the servers of; empty for none
    #[arg(long, value_name = "FILE", default_value = "/etc/resolv.conf")]
    pub(crate) resolv_conf: String,
    /// Static pods: every manifest in this folder is run [default: DATA_DIR/manifests]
    #[arg(long, value_name = "DIR")]
    pub(crate) manifests: Option<PathBuf>,
    /// More static pods: asked for every 20 s
    #[arg(long, value_name = "URL")]
    pub(crate) manifest_url: Option<String>,
    /// Sent with that request
    #[arg(long, value_name = "NAME:VALUE", requires = "manifest_url")]
    pub(crate) manifest_url_header: Vec<String>,
    /// Directory for pod volumes and for the sockets of storage drivers and device plugins [default: /var/lib/kubelet, or DATA_DIR/node/kubelet with a --data-dir of your own]
    #[arg(long, value_name = "DIR")]
    pub(crate) kubelet_dir: Option<PathBuf>,
    /// Where the volumes of the StorageClass `local-path` are made [default: DATA_DIR/volumes]
    #[arg(long, value_name = "DIR")]
    pub(crate) local_path_dir: Option<PathBuf>,
    /// Kernel settings that pods may have beside the safe ones: names, or beginnings with a `*`
    /// (`net.core.*`), separated by commas; only those with a namespace of the pod's own
    #[arg(long, value_name = "SYSCTL", value_delimiter = ',')]
    pub(crate) allowed_unsafe_sysctls: Vec<String>,
    /// Parts that this machine leaves to others, such as Kubernetes' own; separated by commas
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    pub(crate) disable: Vec<Part>,
    /// What writes the rules of Services
    #[arg(long, value_name = "MODE", default_value = "iptables")]
    pub(crate) proxy_mode: ProxyMode,
    /// Port of the node's own API (logs, exec)
    #[arg(long, value_name = "PORT", default_value_t = 10250)]
    pub(crate) kubelet_port: u16,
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
    /// What to log, such as `info` or `info,orlop_scheduler=debug`
    #[arg(long, env = "ORLOP_LOG", default_value = "info,openraft=off,fjall=warn,lsm_tree=warn")]
    pub(crate) log: String,
}

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct ServerArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Address and port of the API
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "0.0.0.0:6443")]
    pub(crate) listen: SocketAddr,
    /// Become one more master of the cluster that this one belongs to; needed once
    #[arg(long, value_name = "https://MASTER:6443")]
    pub(crate) join: Option<ServerAddress>,
    /// What `orlop token create --master` printed there
    #[arg(long, env = "ORLOP_TOKEN", hide_env_values = true)]
    pub(crate) token: Option<String>,
    /// Port for the stores of the other masters
    #[arg(long, value_name = "PORT", default_value_t = 2380)]
    pub(crate) peer_port: u16,
    /// Addresses of this node's pods [default: the first of the cluster's; on further nodes, as the cluster says]
    #[arg(long, value_name = "CIDR")]
    pub(crate) pod_cidr: Option<String>,
    /// Addresses of all pods, of which each node gets a range; for dual stack, a range of IPv6 after a comma [default: 10.244.0.0/16]
    #[arg(long, value_name = "CIDR")]
    pub(crate) cluster_cidr: Option<String>,
    /// Addresses of Services; for dual stack, a range of IPv6 after a comma [default: 10.96.0.0/16]
    #[arg(long, value_name = "CIDR")]
    pub(crate) service_cidr: Option<String>,
    /// How pods reach those of other nodes: `vxlan`, `host-gw` where all nodes share a link, or `none` where you see to it
    /// [default: vxlan]
    #[arg(long, value_name = "MODE")]
    pub(crate) network: Option<String>,
    /// Scheduler profiles, plugin policy and authorization, each reloaded when its file changes
    /// [default: those built in]
    #[arg(long, value_name = "DIR")]
    pub(crate) policies: Option<PathBuf>,
    /// Where compiled plugins are kept; nothing but a cache, readable by root alone
    /// [default: DATA_DIR/plugin-cache]
    #[arg(long, value_name = "DIR")]
    pub(crate) plugin_cache: Option<PathBuf>,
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
    /// A free IPv4 address on the masters' link, which one living master holds; it is in their certificates and kubeconfigs.
    /// The master remembers it; `none` removes it
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) virtual_ip: Option<VirtualIp>,
    /// How many Events are kept, at about 2 kB of memory each; once a minute, the namespaces with the most lose their oldest
    #[arg(long, value_name = "NUMBER", default_value_t = 100_000)]
    pub(crate) max_events: usize,
    /// After which time without a word from the master that schedules another one takes over
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = disk::duration)]
    pub(crate) leader_elect_lease_duration: Duration,
    /// How long that master tries to be heard before it stops
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = disk::duration)]
    pub(crate) leader_elect_renew_deadline: Duration,
    /// Time between two tries
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = disk::duration)]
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

/// What a machine can do without.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Scheduler,
    ControllerManager,
    Proxy,
    NetworkPolicy,
    LoadBalancer,
    Ingress,
    Dashboard,
    /// The port at which the store speaks etcd's API
    EtcdApi,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyMode {
    Iptables,
    Nftables,
    /// nftables where `nft` is installed
    Auto,
}

impl NodeArgs {
    pub(crate) fn runs(&self, part: Part) -> bool {
        !self.disable.contains(&part)
    }
}

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct AgentArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// A master of the cluster to join; all others are learnt from it. Needed once
    #[arg(long, value_name = "https://MASTER:6443", value_delimiter = ',')]
    pub(crate) server: Vec<ServerAddress>,
    /// What `orlop token create` printed on a master; needed once
    #[arg(long, env = "ORLOP_TOKEN", hide_env_values = true)]
    pub(crate) token: Option<String>,
}
