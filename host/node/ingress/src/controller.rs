//! The controller that keeps the routing table and the open ports in sync with the API objects.

use crate::backends::Backends;
use crate::metrics::{self, RouteMetrics};
use crate::pattern::Patterns;
use crate::report::{self, Findings, Reporter};
use crate::routes::Builder;
use crate::secrets::Secrets;
use crate::server::{self, Served};
use crate::settings::{CLASS, LOAD_BALANCER_SERVICE, Settings};
use crate::table::Table;
use crate::watches::{Watcher, Watches, ready_at};
use crate::{Key, items};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{ApiClient, Cache, Delta, EventRecorder, EventSource, ServiceCaches, ServiceSubscriber};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, SetOnce};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// How often failures are retried and unused connections are closed.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(2);
/// How often the leader checks that the objects it manages still exist.
const RESYNC: Duration = Duration::from_mins(5);
/// The maximum number of addresses in a Gateway's status, and of endpoints in an EndpointSlice.
const MAX_ADDRESSES: usize = 16;
const MAX_ENDPOINTS: usize = 1000;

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
    }

    fn on_synced(&self, caches: &ServiceCaches) {
        _ = self.0.backends.set(Mutex::new(Backends::new(caches.clone())));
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
        }))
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
            Controller {
                shared,
                backends,
                enabled,
                watches,
                watcher,
                events,
                secrets: Secrets::default(),
                patterns: Patterns::default(),
                ports: BTreeMap::new(),
                reporter: None,
            }
            .run()
            .await;
        };
        cancel.run_until_cancelled(async { tokio::join!(writing, work) }).await;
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
    /// `None` for a port that could not be opened.
    ports: BTreeMap<u16, Option<DropGuard>>,
    reporter: Option<Reporter>,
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
            {
                let findings = tokio::task::block_in_place(|| self.build());
                let pause = begun.elapsed() * 3;
                self.open_ports();
                is_due = !self.report(findings).await;
                // Under constant changes, use at most a quarter of a CPU.
                tokio::time::sleep(pause.clamp(Duration::from_millis(10), MAINTENANCE_INTERVAL)).await;
            }
            self.open_ports();
            self.backends.lock().sweep();
        }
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
        if self.enabled {
            findings.class();
        }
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
        let serves = nodes.iter().any(|node| node.name() == shared.node);
        shared.named.lock().clear();
        if serves || class.is_some() && self.reporter.is_some() {
            let addresses = self.addresses(&nodes, &mut findings);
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
    fn addresses(&self, nodes: &[Arc<Object>], findings: &mut Findings) -> Vec<Value> {
        let ready = nodes.iter().filter_map(|node| Some((node.name(), ready_at(node)?)));
        let front = self
            .backends
            .lock()
            .caches
            .services
            .get(LOAD_BALANCER_SERVICE.0, LOAD_BALANCER_SERVICE.1)
            .map(|service| service.to_value())
            .unwrap_or_default();
        if front.is_object() {
            findings.front(&front, &ready.clone().take(MAX_ENDPOINTS).collect::<Vec<_>>());
        }
        let given = items(&front["status"]["loadBalancer"]["ingress"]).filter_map(|one| {
            ["ip", "hostname"].into_iter().find_map(|field| Some(json!({ field: one.get(field)? })))
        });
        match given.take(MAX_ADDRESSES).collect::<Vec<_>>() {
            none if none.is_empty() => ready.take(MAX_ADDRESSES).map(|(_, ip)| json!({ "ip": ip })).collect(),
            given => given,
        }
    }

    fn open_ports(&mut self) {
        let table = self.shared.served.table.load();
        self.ports.retain(|port, _| table.ports.contains_key(port));
        for port in table.ports.keys() {
            let before = self.ports.get(port).map(Option::is_some);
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
            self.ports.insert(*port, opened.ok());
        }
    }
}
