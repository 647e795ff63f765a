//! Incoming traffic: Services, load balancer addresses, the masters' virtual IP and the ingress.

mod ingress;

pub(super) use ingress::NodePolicies;

use super::Tasks;
use super::settings::{ClusterSettings, NodeSettings};
use crate::flags::{Component, ProxyMode};
use orlop_client::write::Reference;
use orlop_client::{
    ApiClient, Cache, Delta, EventRecorder, EventSource, Occurrence, ServiceCaches, ServiceInformers,
    ServiceSubscriber,
};
use orlop_ingress::Ingress;
use orlop_network::announce::{self, AddressEvent, Receiver};
use orlop_proxy::model::ServiceKey;
use orlop_proxy::{Mode, Proxy};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// How long a master keeps the virtual IP without a leader. An election takes less time.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(3);

/// Holds the Service cache, in which the load balancer looks up the object of an Event.
#[derive(Default)]
struct ServiceLookup(OnceLock<Cache>);

impl ServiceSubscriber for ServiceLookup {
    fn on_service(&self, _: &Delta) {}

    fn on_slice(&self, _: &Delta) {}

    fn on_synced(&self, caches: &ServiceCaches) {
        _ = self.0.set(caches.services.clone());
    }
}

/// Subscribes the ingress controller to `informers` and starts it.
pub(super) fn start_ingress(
    settings: &NodeSettings,
    ingress: Ingress,
    informers: &mut ServiceInformers,
    tasks: &Tasks,
) {
    informers.subscribe(Arc::new(ingress.clone()));
    let enabled = settings.args.runs(Component::Ingress);
    tasks.track(ingress.run(enabled, tasks.tracker.clone(), tasks.cancel.clone()));
}

/// Creates this node's service proxy, and starts announcing the load balancer addresses that it serves.
pub(super) fn proxy(
    settings: &NodeSettings,
    cluster: &ClusterSettings,
    pod_ranges: watch::Receiver<Vec<ipnet::Ipv4Net>>,
    client: Arc<dyn ApiClient>,
    ingress: Ingress,
    informers: &mut ServiceInformers,
    tasks: &Tasks,
) -> Proxy {
    let mut config = orlop_proxy::Config::new(settings.name.clone(), Some(cluster.cluster_cidr.to_string()));
    config.node_ip = Some(settings.ip);
    config.pod_ranges = pod_ranges;
    config.node_port_addresses =
        settings.args.nodeport_addresses.iter().map(|range| range.resolve(settings.ip)).collect();
    config.own_endpoints = ingress::own_endpoints(&ingress, tasks);
    config.service_cidr = cluster.service_cidr.to_string();
    config.floating_ips.extend(cluster.virtual_ip.map(IpAddr::V4));
    config.mode = settings.args.runs(Component::Proxy).then(|| match settings.args.proxy_mode {
        ProxyMode::Nftables => Mode::Nftables,
        ProxyMode::Auto if orlop_preflight::is_on_path("nft") => Mode::Nftables,
        ProxyMode::Iptables | ProxyMode::Auto => Mode::Iptables,
    });
    let proxy = Proxy::new(client.clone(), config, informers);
    let held = watch::Sender::default();
    let wanted = ingress::announce_while_ready(ingress, proxy.announced(), held.subscribe(), tasks);
    if settings.args.runs(Component::LoadBalancer) {
        let services = Arc::new(ServiceLookup::default());
        informers.subscribe(services.clone());
        let node = settings.name.clone();
        let (events, writing) = EventRecorder::new(
            client,
            EventSource { component: "load-balancer".to_owned(), host: node.clone() },
        );
        let tell = move |address, (namespace, name): &ServiceKey, news| {
            let Some(service) = services.0.get().and_then(|all| all.get(namespace, name)) else { return };
            let about = Reference {
                api_version: "v1".to_owned(),
                kind: "Service".to_owned(),
                namespace: namespace.to_string(),
                name: name.to_string(),
                uid: service.uid().to_owned(),
                ..Reference::default()
            };
            let (kind, reason, message) = match news {
                AddressEvent::Held => ("Normal", "Announced", format!("{node} announces {address}")),
                AddressEvent::InUse(by) => (
                    "Warning",
                    "AddressInUse",
                    format!("{address} is already in use by {by}; remove it from its pool"),
                ),
            };
            events.record(Occurrence {
                about,
                kind: kind.to_owned(),
                reason: reason.to_owned(),
                message,
                at: jiff::Timestamp::now(),
                ..Occurrence::default()
            });
        };
        tasks.spawn(writing);
        tasks.track(announce::run(settings.ip, Receiver::Rules, wanted, held, tell, tasks.cancel.clone()));
    }
    proxy
}

/// Makes this master a candidate for the virtual IP while its store is serving.
pub(super) fn hold(address: IpAddr, node: IpAddr, mut serving: watch::Receiver<bool>, tasks: &Tasks) {
    let (wants, wanted) = watch::channel(BTreeMap::new());
    let tell = |address, (): &(), news| match news {
        AddressEvent::Held => tracing::info!(%address, "this master holds the virtual IP"),
        AddressEvent::InUse(by) => {
            tracing::error!(%address, by, "another host uses the virtual IP; choose an unused address")
        }
    };
    tasks.track(announce::run(
        node,
        Receiver::Host,
        wanted,
        watch::Sender::default(),
        tell,
        tasks.cancel.clone(),
    ));
    tasks.spawn(async move {
        while serving.wait_for(|serves| *serves).await.is_ok() {
            wants.send_replace(BTreeMap::from([(address, ())]));
            if serving.wait_for(|serves| !serves).await.is_err() {
                return;
            }
            if tokio::time::timeout(LEADERLESS_TIMEOUT, serving.wait_for(|serves| *serves)).await.is_err() {
                wants.send_replace(BTreeMap::new());
            }
        }
    });
}
