//! The parts of every node: containers, pod network, node agent, proxy, DNS.

use super::Tasks;
use super::dns::{ClusterDns, Told};
use super::pod_network::PodBridge;
use super::settings::{ClusterSettings, NodeSettings};
use crate::{embedded, image_service};
use anyhow::{Context, Result};
use orlop_apimachinery::{ErrorChain, UserInfo};
use orlop_client::ApiClient;
use orlop_container::{RuncConfig, RuncRuntime, Runtime, RuntimeError};
use orlop_dns::Dns;
use orlop_network::{Cidr, Network, RouteController};
use orlop_network_policy::{Isolation, PolicyController};
use orlop_node::{Node, NodeConfig, NodeServer, SysctlAllowlist};
use orlop_pki::Clients;
use orlop_proxy::Proxy;
use rustls::pki_types::UnixTime;
use std::fs::DirBuilder;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::UnixStream;

/// How long a command about images is waited for.
const PATIENCE: Duration = Duration::from_secs(20);

/// What only one process of a machine may hold.
pub(super) struct Machine {
    runtime: Arc<dyn Runtime>,
    network: Network,
    isolation: Isolation,
    /// The node's podCIDR where it was said; else the cluster gives it one.
    pod_cidr: Option<Cidr>,
    cluster: ClusterSettings,
    dns: ClusterDns,
    /// The DNS of this node, where it has one.
    names: Option<Dns>,
}

/// How the node reaches the API, and how it is reached.
pub(super) struct Access {
    /// The API as the node agent.
    pub(super) node: Arc<dyn ApiClient>,
    /// The API as the proxy.
    pub(super) proxy: Arc<dyn ApiClient>,
    /// Of the node's own port.
    pub(super) tls: Arc<rustls::ServerConfig>,
    /// Knows who calls there.
    pub(super) clients: Arc<Clients>,
}

impl Machine {
    /// Opens the pod network and the container runtime; what runs goes on.
    ///
    /// # Errors
    /// Where another process has them, or the kernel refuses.
    pub(super) async fn open(
        settings: &NodeSettings,
        cluster: &ClusterSettings,
        pod_cidr: Option<Cidr>,
        tasks: &Tasks,
    ) -> Result<Self> {
        let layout = &settings.layout;
        let mut network = layout.network(pod_cidr);
        network.direct = vec![cluster.pods()?];
        network.service_cidr = cluster.service_cidr.parse().ok();
        network.mode = cluster.mode()?;
        network.node_address = Some(settings.ip);
        let dns = ClusterDns::new(&settings.args.dns, cluster);
        network.dns = dns.own;
        let network = Network::open(network).await.context("cannot make the pod network")?;
        let shim = embedded::extract_shim(&layout.programs())?;
        let mut config = RuncConfig::new(layout.containers(), layout.run(), shim);
        let isolation = Isolation::default();
        config.network = Some(Arc::new(PodBridge::new(network.clone(), isolation.clone())));
        config.tracker = tasks.tracker.clone();
        config.cancel = tasks.cancel.clone();
        let runtime: Arc<dyn Runtime> = Arc::new(containers(config, &layout.image_socket()).await?);
        image_service::serve(&layout.image_socket(), runtime.clone(), &tasks.tracker, &tasks.cancel)?;
        // Pods that run need it before any master is there.
        let names = dns.start(settings, cluster, tasks)?;
        Ok(Self { runtime, network, isolation, pod_cidr, cluster: cluster.clone(), dns, names })
    }

    /// Starts everything else. A part that cannot run ends all.
    ///
    /// # Errors
    /// Where the settings cannot be used.
    pub(super) fn run(
        self,
        settings: &NodeSettings,
        listen: IpAddr,
        access: Access,
        tasks: &Tasks,
    ) -> Result<()> {
        let mut config = node_config(settings)?;
        config.pod_cidr = self.pod_cidr.map(|cidr| cidr.to_string());
        config.cluster_dns = self.dns.servers;
        config.cluster_domain = self.dns.domain;
        let Access { node, proxy, tls, clients } = access;
        config.server = Some(NodeServer {
            listen: SocketAddr::new(listen, settings.args.kubelet_port),
            tls,
            certificates: Arc::new(move |shown| {
                let now = UnixTime::now();
                let shown = clients.identify(shown, now);
                let UserInfo { name, uid, groups, extra } = shown.user(now)?.as_ref().clone();
                Some(orlop_node::User { name, uid, groups, extra })
            }),
        });
        let routes = RouteController::new(node.clone(), self.network, &settings.name);
        tasks.tracker.spawn(routes.run(tasks.cancel.clone()));
        let policies = PolicyController::new(node.clone(), &settings.name, &self.isolation);
        tasks.tracker.spawn(policies.run(tasks.cancel.clone()));

        let api = node.clone();
        let node = Node::new(config, node, self.runtime);
        let (ends_all, cancel) = (tasks.cancel.clone(), tasks.cancel.child_token());
        tasks.tracker.spawn(async move {
            if let Err(error) = node.run(cancel).await {
                tracing::error!(error = %ErrorChain(&error), "the node agent cannot run");
                ends_all.cancel();
            }
        });

        let config = orlop_proxy::Config::new(settings.name.clone(), Some(self.cluster.cluster_cidr));
        let mut proxy = Proxy::new(proxy, config);
        if let Some(dns) = self.names {
            proxy = proxy.with_observer(Arc::new(Told(dns.clone())));
            tasks.tracker.spawn(dns.follow(api, tasks.cancel.clone()));
        }
        let (ends_all, cancel) = (tasks.cancel.clone(), tasks.cancel.child_token());
        tasks.tracker.spawn(async move {
            if let Err(error) = proxy.run(cancel).await {
                tracing::error!(error = %ErrorChain(&error), "the proxy cannot run");
                ends_all.cancel();
            }
        });
        Ok(())
    }
}

/// Opens the containers' folder. A command about images may have it for a moment; another server is not waited for.
async fn containers(config: RuncConfig, image_socket: &Path) -> Result<RuncRuntime> {
    let until = Instant::now() + PATIENCE;
    loop {
        match RuncRuntime::open(config.clone()).await {
            Err(RuntimeError::FailedPrecondition(_))
                if Instant::now() < until && UnixStream::connect(image_socket).await.is_err() =>
            {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            opened => return opened.context("cannot open the container runtime"),
        }
    }
}

fn node_config(settings: &NodeSettings) -> Result<NodeConfig> {
    let args = &settings.args;
    let mut config = NodeConfig::new(settings.name.clone(), settings.ip, settings.layout.node());
    config.log_rotation = args.disk.log_rotation();
    config.image_collection = args.disk.image_collection()?;
    config.resolv_conf = args.resolv_conf.clone().into();
    let manifests = args.manifests.clone().unwrap_or_else(|| settings.layout.manifests());
    std::fs::create_dir_all(&manifests).with_context(|| format!("cannot create {}", manifests.display()))?;
    let volumes = args.local_path_dir.clone().unwrap_or_else(|| settings.layout.data().join("volumes"));
    let made =
        DirBuilder::new().recursive(true).mode(0o700).create(&volumes).and_then(|()| volumes.canonicalize());
    config.local_path_dir = made.with_context(|| {
        format!("cannot use {} for volumes; choose a folder by --local-path-dir", volumes.display())
    })?;
    config.static_pod_dir = Some(manifests);
    config.sysctls = SysctlAllowlist::with_unsafe(&args.allowed_unsafe_sysctls)
        .context("cannot use --allowed-unsafe-sysctls")?;
    Ok(config)
}
