//! The controller that keeps the routing table and the open ports in sync with the API objects.

mod shutdown;

use crate::Key;
use crate::backends::Backends;
use crate::front::{self, Candidate};
use crate::host_ports::PodPort;
use crate::metrics::{self, RouteMetrics};
use crate::network_policy::NetworkPolicies;
use crate::nginx_config::{self, ConfigMaps};
use crate::own_node::{OwnNode, Ports};
use crate::pattern::Patterns;
use crate::port_claims::{self, Workloads};
use crate::report::{self, Findings, Reporter};
use crate::routes::Builder;
use crate::secrets::Secrets;
use crate::server::{self, OpenPort, Served};
use crate::settings::{CLASS, LOAD_BALANCER_SERVICE, Settings};
use crate::table::Table;
use crate::views::NodeReport;
use crate::watches::{Watcher, Watches};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::ingress_status::IngressStatus;
use orlop_client::{ApiClient, Cache, Delta, EventRecorder, EventSource, ServiceCaches, ServiceSubscriber};
use orlop_types::core::v1::Service;
use orlop_types::decode_or_warn;
use orlop_types::networking::v1::IngressLoadBalancerIngress;
use orlop_types::prelude::*;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, SetOnce, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How often failures are retried and unused connections are closed.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(2);
/// How often the leader checks that the objects it manages still exist.
const RESYNC: Duration = Duration::from_mins(5);
/// The maximum number of addresses in a Gateway's status.
const MAX_ADDRESSES: usize = 16;

/// Returns whether this master is the leader, which writes statuses and managed objects.
pub type IsLeader = Box<dyn Fn() -> bool + Send + Sync>;

/// The ingress controller of one node. Cheap to clone. It must be subscribed to the node's Service informers.
#[derive(Clone)]
pub struct Ingress(Arc<Shared>);

struct Shared {
    client: Arc<dyn ApiClient>,
    node: String,
    cluster_domain: OnceLock<String>,
    leads: Option<IsLeader>,
    served: Arc<Served>,
    counts: Mutex<BTreeMap<String, Arc<RouteMetrics>>>,
    backends: SetOnce<Mutex<Backends>>,
    named: Mutex<HashSet<Key>>,
    changed: Arc<Notify>,
    /// `None` for a port that could not be opened.
    ports: Mutex<BTreeMap<u16, Option<OpenPort>>>,
    listening: watch::Sender<BTreeSet<u16>>,
    may_hold_address: watch::Sender<bool>,
    endpoint_ports: watch::Sender<BTreeMap<String, u16>>,
    /// Signals each change of the endpoints of the Service in front of the nodes.
    front_changed: watch::Sender<()>,
    is_withdrawing: AtomicBool,
    /// Whether the API server has accepted the first status after that.
    withdrawn: SetOnce<bool>,
}

impl ServiceSubscriber for Ingress {
    fn on_service(&self, delta: &Delta) {
        let Some(key) = delta.latest().map(|it| (it.namespace(), it.name())) else { return };
        if key == LOAD_BALANCER_SERVICE || self.0.named.lock().contains(&(key.0.to_owned(), key.1.to_owned()))
        {
            self.0.changed.notify_one();
        }
    }

    fn on_slice(&self, delta: &Delta) {
        let Some(backends) = self.0.backends.get() else { return };
        let service = |slice: &Arc<Object>| {
            Some((slice.namespace().to_owned(), slice.label("kubernetes.io/service-name")?.to_owned()))
        };
        let keys: HashSet<Key> = delta.old.iter().chain(&delta.new).filter_map(service).collect();
        keys.iter().for_each(|key| backends.lock().refresh(key));
        if keys.iter().any(|(namespace, name)| (&**namespace, &**name) == LOAD_BALANCER_SERVICE) {
            self.0.front_changed.send_replace(());
        }
    }

    fn on_synced(&self, caches: &ServiceCaches) {
        let mut backends = Backends::new(caches.clone());
        backends.policies = self.0.served.policies.get().cloned();
        _ = self.0.backends.set(Mutex::new(backends));
    }
}

impl Ingress {
    /// Creates the controller. On a master, `leads` is set and `client` has full permissions.
    #[must_use]
    pub fn new(client: Arc<dyn ApiClient>, node: &str, leads: Option<IsLeader>) -> Self {
        Self(Arc::new(Shared {
            client,
            node: node.to_owned(),
            cluster_domain: OnceLock::new(),
            leads,
            served: Arc::default(),
            counts: Mutex::default(),
            backends: SetOnce::new(),
            named: Mutex::default(),
            changed: Arc::default(),
            ports: Mutex::default(),
            listening: watch::Sender::default(),
            may_hold_address: watch::Sender::default(),
            endpoint_ports: watch::Sender::default(),
            front_changed: watch::Sender::default(),
            is_withdrawing: AtomicBool::new(false),
            withdrawn: SetOnce::new(),
        }))
    }

    /// Subjects requests to NetworkPolicies. Call it before the Service informers start.
    pub fn set_network_policies(&self, policies: Arc<dyn NetworkPolicies>) {
        _ = self.0.served.policies.set(policies);
    }

    /// Watches the TCP ports on which it listens.
    #[must_use]
    pub fn listening(&self) -> watch::Receiver<BTreeSet<u16>> {
        self.0.listening.subscribe()
    }

    /// Watches whether this node may announce the address of [`LOAD_BALANCER_SERVICE`]. Unlike the endpoints, this
    /// needs no master, and is never left over from an earlier process.
    #[must_use]
    pub fn may_hold_address(&self) -> watch::Receiver<bool> {
        self.0.may_hold_address.subscribe()
    }

    /// Watches the ports of [`LOAD_BALANCER_SERVICE`], by name, of which this node is an endpoint. It needs no master.
    #[must_use]
    pub fn endpoint_ports(&self) -> watch::Receiver<BTreeMap<String, u16>> {
        self.0.endpoint_ports.subscribe()
    }

    /// Sets the DNS domain by which an `auth-url` names a Service, before [`run`](Self::run). The default is `cluster.local`.
    pub fn set_cluster_domain(&self, domain: &str) {
        _ = self.0.cluster_domain.set(domain.trim_matches('.').to_ascii_lowercase());
    }

    /// Returns the request metrics in the Prometheus text format.
    #[must_use]
    pub fn metrics(&self) -> String {
        metrics::render(self.0.counts.lock().values().chain([&self.0.served.unrouted]).map(Arc::as_ref))
    }

    /// Serves until `cancel`. A master that is not `enabled` removes the IngressClass, without which no node serves.
    pub async fn run(self, enabled: bool, tasks: TaskTracker, cancel: CancellationToken) {
        let shared = &*self.0;
        let (events, writing) = EventRecorder::new(
            shared.client.clone(),
            EventSource { component: "ingress".to_owned(), host: shared.node.clone() },
        );
        let watcher = Watcher {
            client: shared.client.clone(),
            changed: shared.changed.clone(),
            tasks,
            cancel: cancel.clone(),
        };
        let work = async {
            let backends = shared.backends.wait().await;
            let watches = Watches::new(&watcher);
            let own_node = OwnNode::new(&watcher, &shared.node);
            if let Some(policies) = shared.served.policies.get() {
                policies.synced().await;
            }
            Controller {
                shared,
                backends,
                enabled,
                watches,
                watcher,
                events,
                secrets: Secrets::default(),
                patterns: Patterns::default(),
                own_node,
                pod_ports: None,
                reporter: None,
                workloads: Workloads::default(),
                nginx_config: ConfigMaps::default(),
            }
            .run()
            .await;
        };
        cancel.run_until_cancelled(async { tokio::join!(writing, work) }).await;
        shared.ports.lock().clear();
        shared.listening.send_replace(BTreeSet::new());
    }
}

struct Controller<'a> {
    shared: &'a Shared,
    backends: &'a Mutex<Backends>,
    enabled: bool,
    watcher: Watcher,
    watches: Watches,
    events: EventRecorder,
    secrets: Secrets,
    patterns: Patterns,
    own_node: OwnNode,
    /// The host ports of this node's pods, or `None` before the first table is built.
    pod_ports: Option<Vec<PodPort>>,
    reporter: Option<Reporter>,
    workloads: Workloads,
    nginx_config: ConfigMaps,
}

impl Controller<'_> {
    async fn run(mut self) {
        let (mut is_due, mut resync) = (false, Instant::now() + RESYNC);
        loop {
            is_due |= tokio::time::timeout_at(
                orlop_polling::tick(MAINTENANCE_INTERVAL).deadline(),
                self.shared.changed.notified(),
            )
            .await
            .is_ok();
            let (begun, leads) = (Instant::now(), self.shared.leads.as_ref().is_some_and(|leads| leads()));
            if leads != self.reporter.is_some() {
                (self.reporter, is_due) = (leads.then(Reporter::default), true);
            }
            if let Some(reporter) = self.reporter.as_mut().filter(|_| begun > resync) {
                reporter.invalidate();
                (resync, is_due) = (begun + RESYNC, true);
            }
            if is_due
                && self.watches.update_watches(
                    &self.watcher,
                    if self.shared.leads.is_some() { "" } else { &self.shared.node },
                )
                && self.own_node.update_watches(&self.watcher, self.watches.nodes.is_some())
            {
                let findings = tokio::task::block_in_place(|| self.build());
                let pause = begun.elapsed() * 3;
                self.pod_ports = Some(self.own_node.pod_ports());
                self.open_ports();
                self.report_status().await;
                is_due = !self.report(findings).await;
                // Under constant changes, use at most a quarter of a CPU.
                tokio::time::sleep(pause.clamp(Duration::from_millis(10), MAINTENANCE_INTERVAL)).await;
            }
            self.open_ports();
            self.report_status().await;
            self.backends.lock().sweep();
        }
    }

    /// Tells the rest of this node, and the cluster, which ports are ready and which are occupied.
    async fn report_status(&self) {
        let Some(of_pods) = &self.pod_ports else { return };
        let shared = self.shared;
        let table = shared.served.table.load_full();
        let listening = shared.listening.borrow().clone();
        let class = self.watches.classes.get("", CLASS);
        let ports = Ports {
            wanted: table.ports.keys().copied().collect(),
            listening: &listening,
            of_pods,
            shared: &table.settings.shared_ports,
            claims: port_claims::recorded(class.as_deref()),
            node_address: self.own_node.get().and_then(|node| NodeReport::of(&node).internal_ip),
        };

        let mut status =
            IngressStatus { ignores_policies: shared.served.policies.get().is_none(), ..ports.status() };
        let is_withdrawing = shared.is_withdrawing.load(Ordering::Relaxed);
        if is_withdrawing {
            status.ready.clear();
        }

        // Without the IngressClass, the Service belongs to somebody else.
        let is_ours = class.is_some();
        let service = self.front();
        let may_hold = !(is_ours && front::would_drop_traffic(&service, &status.ready));
        shared.may_hold_address.send_if_modified(|old| std::mem::replace(old, may_hold) != may_hold);

        let own_ports = if is_ours { front::own_ports(&service, &status) } else { BTreeMap::new() };
        if *shared.endpoint_ports.borrow() != own_ports {
            shared.endpoint_ports.send_replace(own_ports);
        }

        let report = self.own_node.report(&self.watcher, (!ports.wanted.is_empty()).then_some(status));
        let written = tokio::time::timeout(MAINTENANCE_INTERVAL, report).await;
        if let Ok(Err(error)) = &written {
            tracing::warn!(%error, "the ingress controller failed to report its status; retrying");
        }
        if is_withdrawing {
            _ = shared.withdrawn.set(matches!(written, Ok(Ok(()))));
        }
    }

    /// Returns the Service in front of the nodes. Without a readable one, the result has no ports and no address.
    fn front(&self) -> Service {
        let service =
            self.backends.lock().caches.services.get(LOAD_BALANCER_SERVICE.0, LOAD_BALANCER_SERVICE.1);
        service.and_then(|service| decode_or_warn(&service)).unwrap_or_default()
    }

    /// Returns whether nothing is left to write.
    async fn report(&mut self, findings: Findings) -> bool {
        let Some(reporter) = self.reporter.as_mut().filter(|_| self.secrets.are_known()) else {
            return true;
        };
        let written = reporter.publish(self.shared.client.as_ref(), &self.events, findings).await;
        if let Err(error) = &written
            && !error.is_conflict()
            && !error.is_not_found()
        {
            tracing::warn!(%error, "the ingress controller failed to write an object; retrying");
        }
        written.is_ok()
    }

    fn build(&mut self) -> Findings {
        let (shared, mut table, mut findings) = (self.shared, Table::default(), Findings::default());
        let class = self.watches.classes.get("", CLASS).filter(|_| self.enabled);
        if let Some(class) = &class {
            table.settings = Settings::of(class).unwrap_or_else(|why| {
                findings.warn(
                    class,
                    "InvalidAnnotation",
                    format!(
                        "{}; running nodes keep their settings, and other nodes do not serve",
                        ErrorChain(&why)
                    ),
                );
                shared.served.table.load().settings.clone()
            });
        }
        let mut nodes = self.watches.nodes.as_ref().map(Cache::list).unwrap_or_default();
        nodes.retain(|node| table.settings.nodes.matches(&node.meta().labels));
        nodes.sort_by(|a, b| a.name().cmp(b.name()));
        if self.enabled && self.reporter.is_some() {
            let recorded = class.as_ref().and_then(|class| class.annotation(nginx_config::ANNOTATION));
            let config = self.nginx_config.record(&self.watcher, &self.watches.classes.list(), recorded);
            findings.class(&self.workloads.claims(&self.watcher, class.as_deref(), &nodes), config);
        } else {
            self.nginx_config = ConfigMaps::default();
            self.workloads = Workloads::default();
        }
        let serves = nodes.iter().any(|node| node.name() == shared.node);
        shared.named.lock().clear();
        if serves || class.is_some() && self.reporter.is_some() {
            let addresses = self.addresses(&nodes);
            Builder {
                watcher: &self.watcher,
                backends: &mut self.backends.lock(),
                secrets: &mut self.secrets,
                patterns: &mut self.patterns,
                cluster_domain: shared.cluster_domain.get().map_or("cluster.local", String::as_str),
                counts: &mut shared.counts.lock(),
                named: &shared.named,
                addresses,
                table: &mut table,
                findings: &mut findings,
            }
            .build(&self.watches);
        }
        if class.is_some() && self.reporter.is_some() {
            let candidates: Vec<_> = nodes.iter().filter_map(|node| Candidate::of(node)).collect();
            findings.front(&self.front(), &candidates);
        }
        if let Some(policies) = shared.served.policies.get() {
            let served = findings.backends.iter().filter(|_| serves);
            policies.follow(&served.map(|(_, (namespace, _), _)| namespace.clone()).collect());
        }
        self.secrets.sweep();
        findings.share(
            self.secrets.needed().into_iter(),
            (!table.settings.nodes.is_everything()).then_some(&nodes),
        );
        table.ports.retain(|_, _| serves);
        shared.served.table.store(Arc::new(table));
        self.patterns.sweep();
        shared.counts.lock().retain(|_, counts| Arc::strong_count(counts) > 1);
        findings
    }

    /// Returns the addresses of the load balancer in front of the nodes, or else those of the nodes.
    fn addresses(&self, nodes: &[Arc<Object>]) -> Vec<IngressLoadBalancerIngress> {
        let at_ip = |ip: String| IngressLoadBalancerIngress { ip: Some(ip), ..Default::default() };
        let at_hostname =
            |name: String| IngressLoadBalancerIngress { hostname: Some(name), ..Default::default() };

        let front = self.front();
        let balancers = front.status().load_balancer.iter().flat_map(|it| it.ingress.iter().flatten());
        let given = balancers
            .filter_map(|it| it.ip.clone().map(at_ip).or_else(|| it.hostname.clone().map(at_hostname)));
        let given: Vec<_> = given.take(MAX_ADDRESSES).collect();
        if !given.is_empty() {
            return given;
        }

        // As for the endpoints, a node that lacks a port is the last resort.
        let nodes: Vec<_> = nodes.iter().map(|node| NodeReport::of(node)).collect();
        let lacks_port =
            |node: &NodeReport| node.ingress.as_ref().is_some_and(|it| !it.unavailable.is_empty());
        let has_choice = nodes.iter().any(|node| node.ready_at().is_some() && !lacks_port(node));

        let chosen = nodes.iter().filter(|node| !(has_choice && lacks_port(node)));
        chosen.filter_map(NodeReport::ready_at).take(MAX_ADDRESSES).map(|ip| at_ip(ip.to_string())).collect()
    }

    fn open_ports(&self) {
        let table = self.shared.served.table.load();
        let mut ports = self.shared.ports.lock();
        ports.retain(|port, _| table.ports.contains_key(port));
        for port in table.ports.keys() {
            let before = ports.get(port).map(Option::is_some);
            if before == Some(true) {
                continue;
            }
            let opened =
                server::open(self.shared.served.clone(), *port, &self.watcher.tasks, &self.watcher.cancel);
            if let (Err(error), None, Some(class)) = (&opened, before, self.watches.classes.get("", CLASS)) {
                let message = format!(
                    "{} {error}; free the port, or exclude the node with orlop.dev/node-selector",
                    self.shared.node
                );
                report::warn(&self.events, &class, "PortUnavailable", message);
            }
            ports.insert(*port, opened.ok());
        }

        let open: BTreeSet<u16> =
            ports.iter().filter(|(_, open)| open.is_some()).map(|(port, _)| *port).collect();
        if *self.shared.listening.borrow() != open {
            self.shared.listening.send_replace(open);
        }
    }
}
