//! The proxy's main loop, which keeps the rules in sync with Services and EndpointSlices.

use crate::applied::{Applied, Mode};
use crate::external_ips::{Conflict, ExternalIps, Port};
use crate::health::{self, Health};
use crate::hosts::HostWatch;
use crate::load_balancers::{Announced, LoadBalancers};
use crate::metrics::METRICS;
use crate::model::{self, Family, Service, ServiceKey, Slice};
use crate::node_ports::NodePortAddresses;
use crate::render::{Fragment, Settings, render};
use ipnet::{IpNet, Ipv4Net};

use orlop_apimachinery::ErrorChain;
use orlop_client::write::Reference;
use orlop_client::{
    ApiClient, Cache, Delta, EventRecorder, EventSource, Informer, ListOptions, Occurrence, ServiceCaches,
    ServiceInformers, ServiceSubscriber,
};
use orlop_netfilter::NetfilterError;
use orlop_polling::{Backoff, TokenBucket};
use orlop_types::networking::v1::ServiceCIDR;
use orlop_types::prelude::*;
use orlop_types::resources::{NODES, SERVICE_CIDRS};
use parking_lot::Mutex;
use serde::Deserialize;
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, SetOnce, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The longest pause after a sync. The same as kube-proxy's default `minSyncPeriod`.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Under constant changes, the time between two syncs is this multiple of their duration, up to [`MAX_PAUSE`].
const PAUSE_FACTOR: u32 = 50;
/// The sum of those pauses that is waived after a quiet period.
const BURST: Duration = Duration::from_secs(60);

const EXCLUDE_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The taint of a node that an autoscaler is about to remove.
const TO_BE_DELETED: &str = "ToBeDeletedByClusterAutoscaler";

/// The proxy's configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// Name of this node.
    pub node: String,
    /// The address of this node. If it is a master's, the Service `kubernetes` leads to the other masters: this one
    /// stops together with the proxy, which could then not remove it from the rules.
    pub node_ip: Option<IpAddr>,
    /// The cluster CIDR. Pods reach Services with their own source address. Other traffic is masqueraded, so that pods
    /// on other nodes respond through this node. `None` uses the Node's `spec.podCIDR`, which is correct only for a
    /// single-node cluster.
    pub cluster_cidr: Option<String>,
    /// The IPv4 CIDRs of pods, including those that were added to the running cluster.
    pub pod_ranges: watch::Receiver<Vec<Ipv4Net>>,
    /// The Service CIDR, in addition to the ServiceCIDR objects. This field and `cluster_cidr` may have one CIDR of
    /// each family, separated by a comma.
    pub service_cidr: String,
    /// Addresses that move between nodes, such as the masters' virtual IP. External IPs treat them like nodes' addresses.
    pub floating_ips: Vec<IpAddr>,
    /// The addresses of this node on which node ports are open.
    pub node_port_addresses: NodePortAddresses,
    /// The endpoints at `node_ip` that this node knows first-hand. They need no master to publish them.
    pub own_endpoints: watch::Receiver<model::OwnEndpoints>,
    /// The backend. With `None`, the proxy writes no rules and only computes the load balancer addresses to announce.
    pub mode: Option<Mode>,
    /// How long to wait for more changes before applying them.
    pub debounce: Duration,
    /// The interval at which all rules are rewritten unconditionally.
    pub full_sync: Duration,
    /// How often to check whether another process has removed rules, and which ports this node uses.
    pub canary: Duration,
}

impl Config {
    /// Returns the defaults: a debounce of 5 ms, a full sync every hour, and a canary check every 5 s.
    #[must_use]
    pub fn new(node: impl Into<String>, cluster_cidr: Option<String>) -> Self {
        Self {
            node: node.into(),
            node_ip: None,
            cluster_cidr,
            pod_ranges: watch::channel(Vec::new()).1,
            service_cidr: String::new(),
            floating_ips: Vec::new(),
            node_port_addresses: NodePortAddresses::default(),
            own_endpoints: watch::channel(BTreeMap::new()).1,
            mode: Some(Mode::Iptables),
            debounce: Duration::from_millis(5),
            full_sync: Duration::from_secs(3600),
            canary: Duration::from_secs(5),
        }
    }
}

/// The state built from the watches.
#[derive(Default)]
struct State {
    services: HashMap<ServiceKey, Service>,
    slices: HashMap<ServiceKey, BTreeMap<Box<str>, Slice>>,
    dirty: HashSet<ServiceKey>,
    cluster_cidr: Option<String>,
    /// This node's IPv4 podCIDR.
    own_cidr: Option<Ipv4Net>,
    zone: Option<String>,
    /// Something that all rules depend on has changed.
    all_dirty: bool,
    own_endpoints: model::OwnEndpoints,
    /// The CIDRs of each ServiceCIDR object.
    ranges: BTreeMap<Box<str>, String>,
    /// This node is excluded from load balancers.
    is_excluded: bool,
    external_ips: ExternalIps,
}

/// The state for detecting and reporting external IPs that would shadow other addresses.
struct ExternalIpGuard {
    watch: Option<HostWatch>,
    services: Cache,
    events: EventRecorder,
    /// The last Event of each Service that has a conflict.
    reported: HashMap<ServiceKey, String>,
    tracker: TaskTracker,
    cancel: CancellationToken,
}

impl ExternalIpGuard {
    /// Records an Event for the first conflict of a Service, unless it is the one that was reported last.
    fn report(&mut self, key: &ServiceKey, conflicts: &[(IpAddr, Port, Conflict)]) {
        let first = conflicts.iter().find(|(.., conflict)| conflict.is_error());
        let Some(((ip, (protocol, port), why), service)) = first.zip(self.services.get(&key.0, &key.1))
        else {
            self.reported.remove(key);
            return;
        };
        let message =
            format!("external IP {}/{} is ignored: {why}", SocketAddr::new(*ip, *port), protocol.lower());
        if self.reported.insert(key.clone(), message.clone()).as_ref() == Some(&message) {
            return;
        }
        self.events.record(Occurrence {
            about: Reference {
                api_version: "v1".to_owned(),
                kind: "Service".to_owned(),
                namespace: key.0.to_string(),
                name: key.1.to_string(),
                uid: service.uid().to_owned(),
                ..Reference::default()
            },
            kind: "Warning".to_owned(),
            reason: "ExternalIPConflict".to_owned(),
            message,
            at: jiff::Timestamp::now(),
            ..Occurrence::default()
        });
    }
}

struct Shared {
    node: String,
    node_ip: Option<IpAddr>,
    /// The Service cache, set once all Services and EndpointSlices are known.
    services: SetOnce<Cache>,
    state: Mutex<State>,
    changed: Notify,
    health: Arc<Health>,
}

/// The proxy of one node.
pub struct Proxy {
    client: Arc<dyn ApiClient>,
    /// Reads this node's pods.
    node_client: Arc<dyn ApiClient>,
    config: Config,
    shared: Arc<Shared>,
    announced: watch::Sender<Announced>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawNode {
    spec: RawNodeSpec,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawNodeSpec {
    #[serde(rename = "podCIDR")]
    pod_cidr: String,
    taints: Option<Vec<RawTaint>>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawTaint {
    key: String,
}

impl ServiceSubscriber for Shared {
    fn on_service(&self, delta: &Delta) {
        METRICS.service_changes.inc();
        let Some(object) = delta.latest() else { return };
        let key: ServiceKey = (object.namespace().into(), object.name().into());
        let service = delta.new.as_deref().and_then(model::service);
        let assigned = delta.new.as_deref().map(model::assigned_addresses).unwrap_or_default();
        let mut state = self.state.lock();
        let claims_differ = state.external_ips.set(&key, assigned, service.as_ref());
        if !claims_differ && state.services.get(&key) == service.as_ref() {
            return;
        }
        match service {
            Some(service) => state.services.insert(key.clone(), service),
            None => state.services.remove(&key),
        };
        state.dirty.insert(key);
        drop(state);
        self.changed.notify_one();
    }

    fn on_slice(&self, delta: &Delta) {
        METRICS.endpoint_changes.inc();
        let old = delta.old.as_deref().and_then(|o| Some((model::service_of(o)?, o.name())));
        let new = delta.new.as_deref().and_then(|o| Some((model::service_of(o)?, o)));
        let mut state = self.state.lock();
        let mut dirty = false;
        if let Some((key, name)) = old
            && new.as_ref().is_none_or(|(k, _)| *k != key)
        {
            if let Some(slices) = state.slices.get_mut(&key) {
                slices.remove(name);
                if slices.is_empty() {
                    state.slices.remove(&key);
                }
            }
            state.dirty.insert(key);
            dirty = true;
        }
        if let Some((key, object)) = new {
            let mut slice = model::slice(object, &self.node);
            if let Some(ip) = self.node_ip.filter(|_| (&*key.0, &*key.1) == ("default", "kubernetes")) {
                slice.avoid(ip);
            }
            let slices = state.slices.entry(key.clone()).or_default();
            // Most slice updates change nothing that the rules depend on.
            if slices.get(object.name()) != Some(&slice) {
                slices.insert(object.name().into(), slice);
                state.dirty.insert(key);
                dirty = true;
            }
        }
        drop(state);
        if dirty {
            self.changed.notify_one();
        }
    }

    fn on_synced(&self, caches: &ServiceCaches) {
        _ = self.services.set(caches.services.clone());
    }
}

impl Shared {
    fn on_service_cidr(&self, delta: &Delta) {
        let Some(object) = delta.latest() else { return };

        match delta.new.as_deref().map(ServiceCIDR::decode) {
            Some(Ok(range)) => {
                let cidrs = range.spec().cidrs.as_deref().unwrap_or_default().join(",");
                self.state.lock().ranges.insert(object.name().into(), cidrs);
            }
            Some(Err(error)) => {
                tracing::warn!(error = %ErrorChain(&error), "keeping the previous CIDRs of a ServiceCIDR")
            }
            None => _ = self.state.lock().ranges.remove(object.name()),
        }
        self.changed.notify_one();
    }

    fn on_node(&self, delta: &Delta, take_cidr: bool) {
        let Some(object) = &delta.new else { return };
        let zone = object.label(ZONE_LABEL).map(str::to_owned);
        let raw: RawNode = match object.parse() {
            Ok(raw) => raw,
            Err(error) => {
                tracing::warn!(name = object.name(), %error, "cannot parse the Node; keeping its previous settings");
                return;
            }
        };
        let leaves = raw.spec.taints.iter().flatten().any(|t| t.key == TO_BE_DELETED);
        self.health.set_leaving(leaves || object.is_being_deleted());
        let cidr = Some(raw.spec.pod_cidr).filter(|c| !c.is_empty());
        let mut state = self.state.lock();
        let is_excluded = object.label(EXCLUDE_LABEL).is_some();
        if std::mem::replace(&mut state.is_excluded, is_excluded) != is_excluded {
            self.changed.notify_one();
        }
        let own_cidr = cidr.as_deref().and_then(|cidr| cidr.parse().ok());
        if state.zone != zone
            || state.own_cidr != own_cidr
            || (take_cidr && cidr.is_some() && state.cluster_cidr != cidr)
        {
            state.zone = zone;
            state.own_cidr = own_cidr;
            if take_cidr && cidr.is_some() {
                state.cluster_cidr = cidr;
            }
            state.all_dirty = true;
            drop(state);
            self.changed.notify_one();
        }
    }
}

impl Proxy {
    /// Creates a proxy that subscribes to `informers` and reads all other objects through `client`. It writes no
    /// rules until both [`Proxy::run`] and the informers are running.
    #[must_use]
    pub fn new(client: Arc<dyn ApiClient>, config: Config, informers: &mut ServiceInformers) -> Self {
        let state = State { cluster_cidr: config.cluster_cidr.clone(), ..State::default() };
        let shared = Arc::new(Shared {
            node: config.node.clone(),
            node_ip: config.node_ip,
            services: SetOnce::new(),
            state: Mutex::new(state),
            changed: Notify::new(),
            health: Arc::default(),
        });
        informers.subscribe(shared.clone());
        let node_client = client.clone();
        Self { client, node_client, config, shared, announced: watch::Sender::default() }
    }

    /// Reads the host ports of this node's pods through `client`.
    #[must_use]
    pub fn with_node_client(mut self, client: Arc<dyn ApiClient>) -> Self {
        self.node_client = client;
        self
    }

    /// Returns the load balancer addresses that this node can serve. An address appears once its rules are applied.
    #[must_use]
    pub fn announced(&self) -> watch::Receiver<Announced> {
        self.announced.subscribe()
    }

    /// Keeps the rules in sync until `cancel`. The rules stay in place afterwards, so Services keep working.
    ///
    /// # Errors
    /// [`NetfilterError::Missing`] if the backend's command is not installed. Failures to apply rules are retried
    /// forever.
    pub async fn run(self, cancel: CancellationToken) -> Result<(), NetfilterError> {
        if let Some(mode) = self.config.mode {
            orlop_netfilter::run(
                if mode == Mode::Nftables { "nft" } else { "iptables" },
                &["--version"],
                None,
            )
            .await?;
            if self.config.node_port_addresses.contains(Ipv4Addr::LOCALHOST.into()) {
                set_route_localnet("1", "node ports are not reachable through 127.0.0.1");
            }
        }
        // The informers stop when this call ends.
        let cancel = cancel.child_token();
        let _stop = cancel.clone().drop_guard();
        let tracker = TaskTracker::new();
        let (shared, take_cidr) = (self.shared.clone(), self.config.cluster_cidr.is_none());
        let own = ListOptions {
            field_selector: format!("metadata.name={}", self.config.node),
            ..ListOptions::default()
        };
        let nodes = Informer::new(self.client.clone(), NODES.clone(), own)
            .with_handler(Box::new(move |delta| shared.on_node(delta, take_cidr)));
        let (nodes, run) = nodes.start(cancel.clone());
        tracker.spawn(run);
        let shared = self.shared.clone();
        let ranges = Informer::new(self.client.clone(), SERVICE_CIDRS.clone(), ListOptions::default());
        tracker.spawn(
            ranges.with_handler(Box::new(move |delta| shared.on_service_cidr(delta))).start(cancel.clone()).1,
        );
        let (shared, mut pod_ranges) = (self.shared.clone(), self.config.pod_ranges.clone());
        tracker.spawn(cancel.clone().run_until_cancelled_owned(async move {
            while pod_ranges.changed().await.is_ok() {
                shared.state.lock().all_dirty = true;
                shared.changed.notify_one();
            }
        }));
        if let Some(mode) = self.config.mode {
            tracker.spawn(health::serve(self.shared.health.clone(), mode, tracker.clone(), cancel.clone()));
        }
        let load_balancers = LoadBalancers::new(
            self.shared.health.clone(),
            self.announced.clone(),
            self.config.node_port_addresses.clone(),
            tracker.clone(),
            cancel.clone(),
        );
        let source = EventSource { component: "kube-proxy".to_owned(), host: self.config.node.clone() };
        let (events, writing) = EventRecorder::new(self.client.clone(), source);
        tracker.spawn(cancel.clone().run_until_cancelled_owned(writing));
        tracker.close();
        let work = async {
            // Rules built from an incomplete list would break connections to the missing Services.
            let services = self.shared.services.wait().await.clone();
            if nodes.synced().await {
                let (tracker, cancel) = (tracker.clone(), cancel.clone());
                let guard = ExternalIpGuard {
                    watch: None,
                    services,
                    events,
                    reported: HashMap::new(),
                    tracker,
                    cancel,
                };
                match self.work(load_balancers, guard).await {}
            }
        };
        cancel.run_until_cancelled(work).await;
        cancel.cancel();
        tracker.wait().await;
        Ok(())
    }

    async fn work(
        &self,
        mut load_balancers: LoadBalancers,
        mut guard: ExternalIpGuard,
    ) -> std::convert::Infallible {
        let mut families = Vec::from_iter(
            [Family::V4, Family::V6]
                .into_iter()
                .filter_map(|family| Some(Applied::new(family, self.config.mode?))),
        );
        let mut full_at = Instant::now();
        let mut canary_at = Instant::now() + self.config.canary;
        let mut backoff = Backoff::new(Duration::from_millis(400), Duration::from_millis(25_600));
        let mut pending = true;
        let mut budget = TokenBucket::new(BURST);
        let mut own_endpoints = self.config.own_endpoints.clone();
        loop {
            if !pending {
                tokio::select! {
                    () = self.shared.changed.notified() => tokio::time::sleep(self.config.debounce).await,
                    Ok(()) = own_endpoints.changed() => {}
                    () = tokio::time::sleep_until(full_at.min(canary_at)) => {}
                }
            }
            let now = Instant::now();
            self.probe_hosts(&mut guard, now >= canary_at).await;
            if now >= canary_at {
                canary_at = now + self.config.canary;
                for applied in &mut families {
                    applied.check().await;
                }
            }
            let full = now >= full_at;
            let started = Instant::now();
            self.shared.health.begin();
            match self.sync(&mut families, &mut load_balancers, &mut guard, full).await {
                Ok(()) => {
                    self.shared.health.done();
                    METRICS.synced(started.elapsed());
                    backoff.reset();
                    pending = false;
                    if full {
                        full_at = Instant::now() + self.config.full_sync;
                    }
                    let (took, now) = (started.elapsed(), Instant::now());
                    let next = budget.take((took * PAUSE_FACTOR).min(MAX_PAUSE), now).unwrap_or(now);
                    // Even during a burst, spend at most half of the time syncing.
                    tokio::time::sleep_until(next.max(now + took.min(MAX_PAUSE))).await;
                }
                Err(error) => {
                    tracing::error!(error = %ErrorChain(&error), "failed to apply the Service rules; retrying");
                    METRICS.failed(self.config.mode);
                    pending = true;
                    tokio::time::sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    /// Looks up the owners of the external IPs if there is a new one, or if `periodically` is set.
    async fn probe_hosts(&self, guard: &mut ExternalIpGuard, periodically: bool) {
        let addresses = {
            let external_ips = &self.shared.state.lock().external_ips;
            if self.config.mode.is_none() || !(periodically || external_ips.needs_hosts()) {
                return;
            }
            external_ips.addresses()
        };
        if addresses.is_empty() {
            guard.watch = None;
        } else if guard.watch.is_none() {
            guard.watch = Some(
                HostWatch::start(&self.node_client, &self.config.node, &guard.tracker, &guard.cancel).await,
            );
        }
        let hosts = match &guard.watch {
            Some(watch) => watch.probe(addresses, &self.config.floating_ips).await,
            None => None,
        };
        self.shared.state.lock().external_ips.set_hosts(hosts);
    }

    async fn sync(
        &self,
        families: &mut [Applied],
        load_balancers: &mut LoadBalancers,
        guard: &mut ExternalIpGuard,
        full: bool,
    ) -> Result<(), NetfilterError> {
        let mut changes = [Vec::new(), Vec::new()];
        let (ranges, is_excluded) = {
            let mut state = self.shared.state.lock();
            let state = &mut *state;
            if std::mem::take(&mut state.all_dirty) {
                state.dirty.extend(state.services.keys().cloned());
            }
            let ranges =
                state.ranges.values().chain([&self.config.service_cidr]).flat_map(|text| networks(text));
            let ranges = IpNet::aggregate(&ranges.collect());
            let pods = networks(state.cluster_cidr.as_deref().unwrap_or_default());
            let pod_ranges = self.config.pod_ranges.borrow().clone();
            let pods = pods.chain(pod_ranges.iter().copied().map(IpNet::V4));
            state.external_ips.set_ranges(ranges.iter().copied().chain(pods).collect());
            // A pod's packets to a Service are translated on its own node, so the rules need only that node's range.
            let own_range =
                pod_ranges.into_iter().find(|range| state.own_cidr.is_some_and(|own| range.contains(&own)));
            state.dirty.extend(state.external_ips.take_dirty());

            let own_endpoints = self.config.own_endpoints.borrow().clone();
            if own_endpoints != state.own_endpoints {
                state.dirty.extend(own_endpoints.keys().chain(state.own_endpoints.keys()).cloned());
                state.own_endpoints = own_endpoints;
            }

            let none = BTreeMap::new();
            for key in std::mem::take(&mut state.dirty) {
                let service = state.services.get(&key);
                let published = state.slices.get(&key).unwrap_or(&none).values();
                let own = self.config.node_ip.zip(state.own_endpoints.get(&key));
                let own = own.map(|(ip, ports)| Slice::of_node(ip, ports, &published));
                let slices = published.chain(&own);

                load_balancers.note(&key, service, slices.clone(), !families.is_empty());
                let conflicts =
                    if families.is_empty() { Vec::new() } else { state.external_ips.conflicts(&key) };
                guard.report(&key, &conflicts);
                let mut service = service.map(Cow::Borrowed);
                if let Some(service) = service.as_mut().filter(|_| !conflicts.is_empty()) {
                    service.to_mut().withheld =
                        conflicts.iter().map(|(ip, (protocol, port), _)| (*ip, *protocol, *port)).collect();
                }
                for (Applied { family, ruleset, .. }, changes) in families.iter().zip(&mut changes) {
                    let cluster_cidr = own_range
                        .map(IpNet::V4)
                        .into_iter()
                        .chain(networks(state.cluster_cidr.as_deref().unwrap_or_default()))
                        .find(|range| family.has(range.addr()));
                    let settings = Settings {
                        cluster_cidr,
                        zone: state.zone.clone(),
                        node_port_addresses: self.config.node_port_addresses.clone(),
                    };
                    let new = service
                        .as_deref()
                        .map(|s| render(&key, s, slices.clone(), *family, &settings))
                        .unwrap_or_default();
                    if ruleset.get(&key).unwrap_or(&Fragment::default()) != &new {
                        changes.push((key.clone(), new));
                    }
                }
            }
            (ranges, state.is_excluded)
        };
        let mut result = Ok(());
        for (applied, changes) in families.iter_mut().zip(changes) {
            // The changes stay in the ruleset even if applying them fails, so nothing is lost.
            result = result.and(applied.sync(changes, &ranges, full).await);
        }
        result.map(|()| load_balancers.publish(is_excluded))
    }

    /// Removes all of the proxy's chains and rules in both families, and disables `route_localnet`. Idempotent.
    ///
    /// # Errors
    /// [`NetfilterError`], which is retryable. It is not an error if iptables is not installed.
    pub async fn cleanup() -> Result<(), NetfilterError> {
        // Disable it first, because it is only safe while the rules exist.
        set_route_localnet("0", "neighboring hosts can reach services that listen on 127.0.0.1");
        for family in [Family::V4, Family::V6] {
            Mode::Iptables.clean_up(family).await?;
            Mode::Nftables.clean_up(family).await?;
        }
        Ok(())
    }
}

fn networks(text: &str) -> impl Iterator<Item = IpNet> {
    text.split(',').filter_map(|range| Some(range.parse::<IpNet>().ok()?.trunc()))
}

/// Sets `route_localnet`, which makes node ports reachable on 127.0.0.1 as with kube-proxy. `KUBE-FIREWALL` keeps other
/// hosts from reaching services there.
fn set_route_localnet(value: &str, otherwise: &str) {
    let path = Path::new("/proc/sys/net/ipv4/conf/all/route_localnet");
    if std::fs::read_to_string(path).is_ok_and(|now| now.trim() == value) {
        return;
    }
    if let Err(error) = std::fs::write(path, value) {
        tracing::warn!(error = %ErrorChain(&error), "failed to set route_localnet to {value}; {otherwise}");
    }
}
