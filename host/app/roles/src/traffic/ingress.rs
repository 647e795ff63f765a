//! Connects the ingress controller to what a pod gets from its node: NetworkPolicies, and an orderly stop.

use crate::Tasks;
use futures::FutureExt;
use futures::future::BoxFuture;
use orlop_ingress::{Access, Ingress, LOAD_BALANCER_SERVICE, NetworkPolicies};
use orlop_network::Network;
use orlop_network_policy::{self as policy, INGRESS_MARK, IngressHost, Isolation, NODE_MARK};
use orlop_proxy::Announced;
use orlop_proxy::model::{OwnEndpoints, ServiceKey};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::sync::watch;

/// How long a node that stops waits for another one to take the address.
const MOVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The NetworkPolicies that this node enforces.
pub(crate) struct NodePolicies {
    pub(crate) isolation: Isolation,
    pub(crate) network: Network,
    pub(crate) address: IpAddr,
}

impl NodePolicies {
    fn host(&self) -> Option<IngressHost> {
        self.network.pod_cidr().map(|pod_cidr| IngressHost { pod_cidr, address: self.address })
    }
}

impl NetworkPolicies for NodePolicies {
    fn synced(&self) -> BoxFuture<'_, ()> {
        self.isolation.synced().boxed()
    }

    fn follow(&self, namespaces: &BTreeSet<String>) {
        self.isolation.follow_backends(namespaces.iter().map(String::as_str));
    }

    fn revision(&self) -> u64 {
        self.isolation.revision()
    }

    fn admits(&self, client: IpAddr, destination: SocketAddr) -> bool {
        self.isolation.admits_client(self.host(), client, destination)
    }

    fn access(&self, namespace: &str, endpoint: SocketAddr) -> Access {
        match self.isolation.ingress_access(self.host(), namespace, endpoint) {
            policy::Access::AsNode if self.isolation.has_policies() => Access::Marked(NODE_MARK),
            policy::Access::AsNode => Access::Open,
            policy::Access::AsPod => Access::Marked(INGRESS_MARK),
            policy::Access::Closed => Access::Closed,
        }
    }
}

fn is_of_ingress((namespace, name): &ServiceKey) -> bool {
    (&**namespace, &**name) == LOAD_BALANCER_SERVICE
}

/// Tells the proxy on which ports the ingress is ready. After a restart without a master, the EndpointSlices still lack
/// this node, which has withdrawn at its stop.
pub(super) fn own_endpoints(ingress: &Ingress, tasks: &Tasks) -> watch::Receiver<OwnEndpoints> {
    let (publish, endpoints) = watch::channel(OwnEndpoints::new());
    let (namespace, name) = LOAD_BALANCER_SERVICE;
    let mut ports = ingress.endpoint_ports();

    ports.mark_changed();
    tasks.spawn(async move {
        while ports.changed().await.is_ok() {
            let ready = ports.borrow_and_update().clone();
            publish.send_replace([((namespace.into(), name.into()), ready)].into());
        }
    });
    endpoints
}

/// Returns the addresses to announce: those that the proxy has `offered`, but those of the ingress only while it is
/// ready. At a clean stop, the ingress serves until its addresses are no longer `held`.
pub(super) fn announce_while_ready(
    ingress: Ingress,
    mut offered: watch::Receiver<Announced>,
    mut held: watch::Receiver<BTreeSet<IpAddr>>,
    tasks: &Tasks,
) -> watch::Receiver<Announced> {
    let (want, wanted) = watch::channel(Announced::new());
    let (release, mut is_released) = watch::channel(false);
    let mut is_ready = ingress.may_hold_address();
    let current = wanted.clone();

    tasks.spawn(async move {
        loop {
            let may_hold = *is_ready.borrow_and_update() & !*is_released.borrow_and_update();
            let mut addresses = offered.borrow_and_update().clone();
            addresses.retain(|_, service| may_hold || !is_of_ingress(service));
            want.send_replace(addresses);

            tokio::select! {
                Ok(()) = offered.changed() => {}
                Ok(()) = is_ready.changed() => {}
                Ok(()) = is_released.changed() => {}
                else => break,
            }
        }
    });

    tasks.before_shutdown(async move {
        let own: BTreeSet<IpAddr> = current
            .borrow()
            .iter()
            .filter(|(_, service)| is_of_ingress(service))
            .map(|(ip, _)| *ip)
            .collect();
        let is_holder = !held.borrow().is_disjoint(&own);
        let has_peer = ingress.has_peer();

        if is_holder && has_peer {
            let moved = async {
                release.send_replace(true);
                _ = tokio::time::timeout(MOVE_TIMEOUT, held.wait_for(|held| held.is_disjoint(&own))).await;
            };
            ingress.while_idle(moved).await;
        }
        release.send_replace(has_peer);
        ingress.withdraw().await;
    });
    wanted
}
