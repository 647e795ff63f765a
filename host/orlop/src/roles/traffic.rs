//! The ways in from outside: Services, the addresses of load balancers and masters, and the ingress.

use super::Tasks;
use super::settings::{ClusterSettings, NodeSettings};
use crate::cli::{Part, ProxyMode};
use orlop_client::write::Reference;
use orlop_client::{ApiClient, Cache, Delta, EventRecorder, EventSource, Occurrence};
use orlop_ingress::Ingress;
use orlop_network::announce::{self, News, Receiver};
use orlop_proxy::model::ServiceKey;
use orlop_proxy::{Mode, Observer, Proxy};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// How long a master keeps the virtual address while it knows no leader; an election takes less.
const LEADERLESS: Duration = Duration::from_secs(3);

/// Shares what the proxy watches.
struct Told {
    ingress: Ingress,
    services: OnceLock<Cache>,
}

impl Observer for Told {
    fn service(&self, delta: &Delta) {
        self.ingress.service(delta);
    }

    fn slice(&self, delta: &Delta) {
        self.ingress.slice(delta);
    }

    fn complete(&self, services: Cache, slices: Cache) {
        _ = self.services.set(services.clone());
        self.ingress.complete(services, slices);
    }
}

/// The proxy of this node, and starts what follows it.
pub(super) fn proxy(
    settings: &NodeSettings,
    cluster: &ClusterSettings,
    client: Arc<dyn ApiClient>,
    ingress: Ingress,
    tasks: &Tasks,
) -> Proxy {
    let mut config = orlop_proxy::Config::new(settings.name.clone(), Some(cluster.cluster_cidr.clone()));
    config.service_cidr.clone_from(&cluster.service_cidr);
    config.floating_ips.extend(cluster.virtual_ip.map(IpAddr::V4));
    config.mode = settings.args.runs(Part::Proxy).then(|| match settings.args.proxy_mode {
        ProxyMode::Nftables => Mode::Nftables,
        ProxyMode::Auto if orlop_preflight::is_on_path("nft") => Mode::Nftables,
        ProxyMode::Iptables | ProxyMode::Auto => Mode::Iptables,
    });
    let told = Arc::new(Told { ingress: ingress.clone(), services: OnceLock::new() });
    let proxy = Proxy::new(client.clone(), config).with_observer(told.clone());
    tasks.tracker.spawn(ingress.run(
        settings.args.runs(Part::Ingress),
        tasks.tracker.clone(),
        tasks.cancel.clone(),
    ));
    if settings.args.runs(Part::LoadBalancer) {
        let node = settings.name.clone();
        let (events, writing) = EventRecorder::new(
            client,
            EventSource { component: "load-balancer".to_owned(), host: node.clone() },
        );
        let tell = move |address, (namespace, name): &ServiceKey, news| {
            let Some(service) = told.services.get().and_then(|all| all.get(namespace, name)) else { return };
            let about = Reference {
                api_version: "v1".to_owned(),
                kind: "Service".to_owned(),
                namespace: namespace.to_string(),
                name: name.to_string(),
                uid: service.uid().to_owned(),
                ..Reference::default()
            };
            let (kind, reason, message) = match news {
                News::Held => ("Normal", "Announced", format!("{node} answers for {address}")),
                News::InUse(by) => (
                    "Warning",
                    "AddressInUse",
                    format!("the machine {by} has {address}; take it out of its pool"),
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
        tasks.tracker.spawn(tasks.cancel.clone().run_until_cancelled_owned(writing));
        tasks.tracker.spawn(announce::run(
            settings.ip,
            Receiver::Rules,
            proxy.announced(),
            tell,
            tasks.cancel.clone(),
        ));
    }
    proxy
}

/// Has this master stand for the virtual address for as long as its store serves.
pub(super) fn hold(address: IpAddr, node: IpAddr, mut serving: watch::Receiver<bool>, tasks: &Tasks) {
    let (wants, wanted) = watch::channel(BTreeMap::new());
    let tell = |address, (): &(), news| match news {
        News::Held => tracing::info!(%address, "this master holds the virtual address"),
        News::InUse(by) => {
            tracing::error!(%address, by, "another machine has the virtual address; choose a free one")
        }
    };
    tasks.tracker.spawn(announce::run(node, Receiver::Host, wanted, tell, tasks.cancel.clone()));
    tasks.tracker.spawn(tasks.cancel.clone().run_until_cancelled_owned(async move {
        while serving.wait_for(|serves| *serves).await.is_ok() {
            wants.send_replace(BTreeMap::from([(address, ())]));
            if serving.wait_for(|serves| !serves).await.is_err() {
                return;
            }
            if tokio::time::timeout(LEADERLESS, serving.wait_for(|serves| *serves)).await.is_err() {
                wants.send_replace(BTreeMap::new());
            }
        }
    }));
}
