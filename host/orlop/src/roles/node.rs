//! The parts of every node: containers, pod network, node agent, proxy, DNS.

use super::dns::{ClusterDns, Told};
use super::pod_network::PodBridge;
use super::runtime::Chosen;
use super::settings::{ClusterSettings, NodeSettings, families};
use super::{Tasks, traffic};
use crate::cli::Part;
use crate::image_service;
use anyhow::{Context, Result};
use orlop_apimachinery::UserInfo;
use orlop_client::ApiClient;
use orlop_container::Runtime;
use orlop_dns::Dns;
use orlop_ingress::Ingress;
use orlop_network::{Cidr, Mode, Network, RouteController, Spelling};
use orlop_network_policy::{Isolation, PolicyController};
use orlop_node::{Node, NodeServer};
use orlop_pki::Clients;

use rustls::pki_types::UnixTime;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// What only one process of a machine may hold.
pub(super) struct Machine {
    runtime: Arc<dyn Runtime>,
    network: Network,
    isolation: Vec<Isolation>,
    /// CNI plugins connect the pods, to other nodes too, and enforce policies.
    foreign_pods: bool,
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
    pub(super) ingress: Ingress,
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
        orlop_container::oom::protect_host();
        let layout = &settings.layout;
        let chosen = Chosen::new(settings, tasks).await?;
        let foreign_pods = chosen.has_network;
        let mut network = layout.network(pod_cidr);
        network.direct = vec![cluster.pods()?];
        let (services, services_ipv6) = families(&cluster.service_cidr);
        network.service_cidr = services.parse().ok();
        network.service_cidr_ipv6 = services_ipv6.and_then(|range| range.parse().ok());
        let ipv6 = cluster.ipv6()?.map(|(prefix, _)| prefix);
        network.ipv6 = ipv6.filter(|_| !foreign_pods);
        network.mode = cluster.mode()?;
        network.node_address = Some(settings.ip);
        let dns = ClusterDns::new(&settings.args.dns, cluster);
        network.dns = dns.own;
        if foreign_pods {
            // The bridge is only where the DNS listens, and keeps out of the addresses of pods.
            (network.pod_cidr, network.mode, network.foreign_pods) =
                ("169.254.250.0/29".parse().ok(), Mode::None, true);
        }
        let network = Network::open(network).await.context("cannot make the pod network")?;
        let isolation: Vec<_> = Spelling::all(ipv6)
            .filter(|_| settings.args.runs(Part::NetworkPolicy))
            .map(Isolation::new)
            .collect();
        if isolation.is_empty() {
            PolicyController::cleanup().await.context("cannot remove the rules of network policies")?;
        }
        let runtime =
            chosen.start(settings, PodBridge::new(network.clone(), isolation.clone()), tasks).await?;
        image_service::serve(&layout.image_socket(), runtime.clone(), &tasks.tracker, &tasks.cancel)?;
        // Pods that run need it before any master is there.
        let names = dns.start(settings, cluster, tasks)?;
        Ok(Self { runtime, network, foreign_pods, isolation, pod_cidr, cluster: cluster.clone(), dns, names })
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
        let mut config = settings.config.clone();
        let spellings = Spelling::all(self.cluster.ipv6()?.map(|(prefix, _)| prefix));
        config.pod_cidr = self.pod_cidr.map(|cidr| {
            spellings.map(|it| it.network(cidr.base(), cidr.prefix())).collect::<Vec<_>>().join(",")
        });
        config.cluster_dns = self.dns.servers;
        access.ingress.set_cluster_domain(&self.dns.domain);
        config.cluster_domain = self.dns.domain;
        let Access { node, proxy, ingress, tls, clients } = access;
        let counted = ingress.clone();
        config.server = Some(NodeServer {
            listen: SocketAddr::new(listen, settings.args.kubelet_port),
            tls,
            metrics: Arc::new(move || counted.metrics()),
            certificates: Arc::new(move |shown| {
                let now = UnixTime::now();
                let shown = clients.identify(shown, now);
                let UserInfo { name, uid, groups, extra } = shown.user(now)?.as_ref().clone();
                Some(orlop_node::User { name, uid, groups, extra })
            }),
        });
        if self.foreign_pods {
            let (network, cancel) = (self.network, tasks.cancel.clone());
            tasks.tracker.spawn(async move {
                cancel.cancelled().await;
                drop(network);
            });
        } else {
            let routes = RouteController::new(node.clone(), self.network, &settings.name);
            tasks.tracker.spawn(routes.run(tasks.cancel.clone()));
            for isolation in &self.isolation {
                tasks.tracker.spawn(
                    PolicyController::new(node.clone(), &settings.name, isolation).run(tasks.cancel.clone()),
                );
            }
        }

        let api = node.clone();
        let node = Node::new(config, node, self.runtime);
        let (all, cancel) = (tasks.clone(), tasks.cancel.child_token());
        tasks.tracker.spawn(async move {
            if let Err(error) = node.run(cancel).await {
                all.fail(anyhow::Error::new(error).context("the node agent cannot run"));
            }
        });

        let mut proxy =
            traffic::proxy(settings, &self.cluster, proxy, ingress, tasks).with_node_client(api.clone());
        if let Some(dns) = self.names {
            proxy = proxy.with_observer(Arc::new(Told(dns.clone())));
            tasks.tracker.spawn(dns.follow(api, tasks.cancel.clone()));
        }
        let (all, cancel) = (tasks.clone(), tasks.cancel.child_token());
        tasks.tracker.spawn(async move {
            if let Err(error) = proxy.run(cancel).await {
                all.fail(anyhow::Error::new(error).context("the proxy cannot run"));
            }
        });
        Ok(())
    }
}
