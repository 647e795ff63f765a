//! The components of every node: container runtime, pod network, node agent, proxy and DNS.

use super::cluster_cidrs::ClusterCidrs;
use super::dns::ClusterDns;
use super::pod_network::PodBridge;
use super::runtime::SelectedRuntime;
use super::settings::{ClusterSettings, NodeSettings};
use super::{Tasks, traffic};
use crate::flags::Component;
use crate::{image_service, last_known};
use anyhow::{Context, Result, bail};
use orlop_apimachinery::UserInfo;
use orlop_client::{ApiClient, Persistence, ServiceInformers};
use orlop_container::Runtime;
use orlop_dns::Dns;
use orlop_doctor::Code;
use orlop_ingress::Ingress;
use orlop_network::{AddressMapping, Ipv4Net, Mode, Network, RouteController};
use orlop_network_policy::{Isolation, PolicyController};
use orlop_node::{Node, NodeServer};
use orlop_pki::Clients;

use rustls::pki_types::UnixTime;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::sync::watch;

/// What the process runs besides the node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Master,
    Worker,
}

/// The resources that only one process on a host may hold.
pub(super) struct Machine {
    runtime: Arc<dyn Runtime>,
    network: Network,
    /// The ports to which the pod network admits pods through the host's firewall.
    own_ports: watch::Sender<BTreeSet<u16>>,
    isolation: Vec<Isolation>,
    /// CNI plugins connect the pods, to other nodes too, and enforce policies.
    foreign_pods: bool,
    /// The node's podCIDR if it is set explicitly; otherwise the cluster assigns one.
    pod_cidr: Option<Ipv4Net>,
    cluster: ClusterSettings,
    cluster_cidrs: ClusterCidrs,
    dns: ClusterDns,
    /// This node's DNS server, if it runs one.
    names: Option<Dns>,
    pub(super) persistence: Persistence,
}

/// The node's API clients, and the TLS settings of its own port.
pub(super) struct Access {
    /// The client of the node agent.
    pub(super) node: Arc<dyn ApiClient>,
    /// The client of the routes and the NetworkPolicies.
    pub(super) network: Arc<dyn ApiClient>,
    /// The client of the proxy.
    pub(super) proxy: Arc<dyn ApiClient>,
    /// The client of the informers of Services and EndpointSlices. It must save them, for DNS.
    pub(super) services: Arc<dyn ApiClient>,
    pub(super) ingress: Ingress,
    /// The TLS configuration of the kubelet port.
    pub(super) tls: Arc<rustls::ServerConfig>,
    /// Authenticates the clients of the kubelet port.
    pub(super) clients: Arc<Clients>,
}

impl Machine {
    /// Opens the pod network and the container runtime. Running containers are not affected.
    ///
    /// # Errors
    /// If another process holds them, or the kernel rejects the setup.
    pub(super) async fn open(
        settings: &NodeSettings,
        cluster: &ClusterSettings,
        pod_cidr: Option<Ipv4Net>,
        role: Role,
        tasks: &Tasks,
    ) -> Result<Self> {
        orlop_container::oom::protect_host();
        let layout = &settings.layout;
        let chosen = SelectedRuntime::new(settings, tasks).await?;
        let foreign_pods = chosen.has_network;
        crate::requirements::check_network(cluster.network)?;
        if foreign_pods && cluster.network == Mode::WireGuard {
            bail!(Code::FlagsConflict.error(
                "the cluster uses --network wireguard, which cannot encrypt the traffic of another CNI plugin; \
                 use Orlop's pod network on this node"
            ));
        }
        settings.validate_pod_mtu(cluster)?;
        if foreign_pods && settings.args.pod_mtu.is_some() {
            tracing::warn!("--pod-mtu has no effect, because the container runtime has its own CNI plugin");
        }

        let (persistence, handed_over) =
            last_known::open(layout, &settings.name, role == Role::Worker, tasks);
        let mut network =
            layout.network(pod_cidr.or_else(|| last_known::pod_cidr(&persistence, &settings.name)));
        network.max_mtu = settings.args.pod_mtu.map(u32::from);
        let cluster_cidrs = ClusterCidrs::load(cluster.cluster_cidr.ipv4, layout.cluster_cidrs())?;
        network.direct = cluster_cidrs.current();
        network.service_cidr = cluster.service_cidr.routable_ipv4();
        network.service_cidr_ipv6 = cluster.service_cidr.ipv6();
        let ipv6 = cluster.cluster_cidr.embedding();
        network.ipv6 = ipv6.filter(|_| !foreign_pods);
        network.mode = cluster.network;
        network.node_address = Some(settings.ip);
        let dns = ClusterDns::new(&settings.args.dns, cluster);
        network.dns = dns.own;
        let own_ports = watch::Sender::default();
        network.own_ports = own_ports.subscribe();
        if foreign_pods {
            // The bridge only hosts the DNS listener, so it uses addresses outside the pod CIDR.
            (network.pod_cidr, network.mode, network.foreign_pods) =
                ("169.254.250.0/29".parse().ok(), Mode::None, true);
        }
        let network = Network::open(network).await.context("cannot set up the pod network")?;
        let isolation: Vec<_> = AddressMapping::all(ipv6)
            .filter(|_| settings.args.runs(Component::NetworkPolicy))
            .map(Isolation::new)
            .collect();
        if isolation.is_empty() {
            PolicyController::cleanup().await.context("cannot remove the rules of network policies")?;
        }
        let runtime =
            chosen.start(settings, PodBridge::new(network.clone(), isolation.clone()), tasks).await?;
        layout.record_start_or_warn();

        // Running pods need DNS even before a master is reachable.
        let names = dns.server(settings, cluster, cluster_cidrs.current(), &persistence)?;
        if let Some(names) = &names {
            tasks.track(names.clone().run(handed_over));
        }
        image_service::serve(
            &layout.image_socket(),
            runtime.clone(),
            layout.image_pulls(),
            &tasks.tracker,
            &tasks.cancel,
        )?;
        Ok(Self {
            runtime,
            network,
            own_ports,
            foreign_pods,
            isolation,
            pod_cidr,
            cluster: cluster.clone(),
            cluster_cidrs,
            dns,
            names,
            persistence,
        })
    }

    /// Starts the remaining components. If one of them fails, the process stops. `api` is where a master listens.
    ///
    /// # Errors
    /// If the settings are invalid.
    pub(super) fn run(
        self,
        settings: &NodeSettings,
        api: Option<SocketAddr>,
        access: Access,
        tasks: &Tasks,
    ) -> Result<()> {
        settings.identity.store_or_warn(&settings.layout);
        crate::notes::follow_node(settings, tasks);

        let mut config = settings.config.clone();
        let spellings = AddressMapping::all(self.cluster.cluster_cidr.embedding());
        config.pod_cidr = self.pod_cidr.map(|cidr| {
            spellings.map(|it| it.network(cidr.network(), cidr.prefix_len())).collect::<Vec<_>>().join(",")
        });
        config.cluster_dns = self.dns.servers;
        access.ingress.set_cluster_domain(&self.dns.domain);
        config.cluster_domain = self.dns.domain;
        let Access { node, network: network_api, proxy, services, ingress, tls, clients } = access;
        let own_ports = api.map(|api| api.port()).into_iter().chain([settings.args.kubelet_port]);
        crate::own_ports::publish(self.own_ports, own_ports.collect(), ingress.listening(), tasks);

        let listen = api.map_or(Ipv4Addr::UNSPECIFIED.into(), |api| api.ip());
        let counted = ingress.clone();
        config.server = Some(NodeServer {
            listen: SocketAddr::new(listen, settings.args.kubelet_port),
            tls,
            shim: crate::embedded::shim_path(&settings.layout.programs()),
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
            tasks.track(async move {
                cancel.cancelled().await;
                drop(network);
            });
        } else {
            if let Some(isolation) = self.isolation.first().cloned() {
                let network = self.network.clone();
                ingress.set_network_policies(Arc::new(traffic::NodePolicies {
                    isolation,
                    network,
                    address: settings.ip,
                }));
            }
            let routes = RouteController::new(
                network_api.clone(),
                self.network,
                &settings.name,
                self.cluster_cidrs.subscribe(),
            );
            config.routed_pod_cidr = routes.routed_pod_cidr();
            tasks.track(routes.run(tasks.cancel.clone()));
            for isolation in &self.isolation {
                tasks.track(
                    PolicyController::new(network_api.clone(), &settings.name, isolation)
                        .run(tasks.cancel.clone()),
                );
            }
        }

        let api = node.clone();
        let node = Node::new(config, node, self.runtime).with_persistence(self.persistence.clone());
        let (all, cancel) = (tasks.clone(), tasks.cancel.child_token());
        tasks.track(async move {
            if let Err(error) = node.run(cancel).await {
                all.fail(anyhow::Error::new(error).context("the node agent failed"));
            }
        });

        // The proxy, the ingress controller and DNS share one watch of Services and one of EndpointSlices.
        let mut informers = ServiceInformers::new(services);
        let proxy = traffic::proxy(
            settings,
            &self.cluster,
            self.cluster_cidrs.subscribe(),
            proxy,
            ingress.clone(),
            &mut informers,
            tasks,
        );
        let proxy = proxy.with_node_client(api.clone());
        tasks.track(self.cluster_cidrs.follow(api.clone(), tasks.cancel.clone()));
        traffic::start_ingress(settings, ingress, &mut informers, tasks);
        if let Some(dns) = self.names {
            informers.subscribe(Arc::new(dns.clone()));
            tasks.track(dns.follow(self.persistence.saving(api), tasks.cancel.clone()));
        }
        tasks.track(informers.run(tasks.cancel.clone()));
        tasks.track(self.persistence.run());
        let (all, cancel) = (tasks.clone(), tasks.cancel.child_token());
        tasks.track(async move {
            if let Err(error) = proxy.run(cancel).await {
                all.fail(anyhow::Error::new(error).context("the proxy failed"));
            }
        });
        Ok(())
    }
}
