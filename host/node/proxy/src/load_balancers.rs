//! This node's interface to load balancers: health check node ports, and the addresses that it offers to announce.

use crate::health::{self, Health};
use crate::model::{Service, ServiceKey, Slice};
use crate::node_ports::NodePortAddresses;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// The addresses to announce, each with its Service.
pub type Announced = BTreeMap<IpAddr, ServiceKey>;

/// A health check node port, which is served until this value is dropped.
struct HealthCheckPort {
    port: u16,
    endpoints: Arc<AtomicUsize>,
    _ends: DropGuard,
}

/// One Service's health check port and addresses on this node.
#[derive(Default)]
struct ServiceExposure {
    port: u16,
    endpoints: usize,
    addresses: Vec<IpAddr>,
}

/// The health check ports and announced addresses of all Services.
pub(crate) struct LoadBalancers {
    /// Changes that take effect once the rules are applied.
    pending: HashMap<ServiceKey, ServiceExposure>,
    checks: HashMap<ServiceKey, HealthCheckPort>,
    addresses: HashMap<ServiceKey, Vec<IpAddr>>,
    is_excluded: bool,
    health: Arc<Health>,
    announced: watch::Sender<Announced>,
    node_port_addresses: NodePortAddresses,
    tracker: TaskTracker,
    cancel: CancellationToken,
}

impl LoadBalancers {
    pub(crate) fn new(
        health: Arc<Health>,
        announced: watch::Sender<Announced>,
        node_port_addresses: NodePortAddresses,
        tracker: TaskTracker,
        cancel: CancellationToken,
    ) -> Self {
        Self {
            pending: HashMap::new(),
            checks: HashMap::new(),
            addresses: HashMap::new(),
            is_excluded: false,
            health,
            announced,
            node_port_addresses,
            tracker,
            cancel,
        }
    }

    /// Records a changed Service. If `checks` is false, another proxy serves its health check port.
    pub(crate) fn note<'a>(
        &mut self,
        key: &ServiceKey,
        service: Option<&Service>,
        slices: impl Iterator<Item = &'a Slice>,
        checks: bool,
    ) {
        let offer =
            service.filter(|service| service.is_announced || service.health_check_port != 0).map(|service| {
                let local: BTreeSet<IpAddr> = slices
                    .flat_map(|s| s.ports.values().flatten())
                    .filter(|e| e.local && e.ready)
                    .map(|e| e.ip)
                    .collect();
                let count = |like: &IpAddr| local.iter().filter(|ip| ip.is_ipv4() == like.is_ipv4()).count();
                let serves = |ip: &IpAddr| service.is_announced && (!service.external_local || count(ip) > 0);
                ServiceExposure {
                    port: if checks { service.health_check_port } else { 0 },
                    endpoints: service.cluster_ips.first().map_or(0, count),
                    addresses: service.load_balancer_ips.iter().copied().filter(serves).collect(),
                }
            });
        self.pending.insert(key.clone(), offer.unwrap_or_default());
    }

    /// Activates the recorded changes. Call it after their rules are applied.
    pub(crate) fn publish(&mut self, is_excluded: bool) {
        let mut is_news = std::mem::replace(&mut self.is_excluded, is_excluded) != is_excluded;
        for (key, ServiceExposure { port, endpoints, addresses }) in std::mem::take(&mut self.pending) {
            let kept = self.checks.remove(&key).filter(|check| check.port == port);
            if let Some(check) = kept.or_else(|| (port != 0).then(|| self.open(&key, port))) {
                check.endpoints.store(endpoints, Ordering::Relaxed);
                self.checks.insert(key.clone(), check);
            }
            is_news |= self.addresses.remove(&key).unwrap_or_default() != addresses;
            if !addresses.is_empty() {
                self.addresses.insert(key, addresses);
            }
        }
        if is_news {
            let all = self.addresses.iter().flat_map(|(key, ips)| ips.iter().map(|ip| (*ip, key.clone())));
            self.announced.send_replace(all.filter(|_| !is_excluded).collect());
        }
    }

    fn open(&self, key: &ServiceKey, port: u16) -> HealthCheckPort {
        let (endpoints, cancel) = (Arc::new(AtomicUsize::new(0)), self.cancel.child_token());
        let (key, count, health) = (key.clone(), endpoints.clone(), self.health.clone());
        let answer = Arc::new(move |_: &str| health.of_service(&key, count.load(Ordering::Relaxed)));
        let serving = health::listen(
            move || orlop_serving::bind_everywhere(port),
            self.node_port_addresses.clone(),
            answer,
            self.tracker.clone(),
            cancel.clone(),
        );
        self.tracker.spawn(cancel.clone().run_until_cancelled_owned(serving));
        HealthCheckPort { port, endpoints, _ends: cancel.drop_guard() }
    }
}
