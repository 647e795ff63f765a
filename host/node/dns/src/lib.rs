//! The cluster DNS server, which runs on every node for that node's pods.
//!
//! Names of Services and pods are answered from memory, without contacting the control plane. All other names are
//! forwarded to the node's name servers. [`Dns`] listens on one address that every node has locally. The pod network
//! redirects port 53 of the Service there and blocks other hosts.
//!
//! [`Dns`] receives Services and EndpointSlices as a [`ServiceSubscriber`] of the node's shared informers.
//!
//! While the node's process is stopped, a [`Standby`] answers in its place.
//!
//! Zone transfers, DNSSEC for the cluster zone, and metrics are not supported.
#![forbid(unsafe_code)]

mod cache;
mod checkpoint;
mod cluster;
mod exchange;
mod forward;
mod limits;
mod model;
mod names;
mod records;
mod server;
mod standby;
mod upstream;
mod wire;
mod zone;

pub use standby::{Standby, StandbyError, run_standby};

use checkpoint::Sources;
use cluster::Cluster;
use forward::Forwarder;
use ipnet::Ipv4Net;
use orlop_apimachinery::{ErrorChain, Gvr};
use orlop_client::{ApiClient, Cache, Delta, Informer, ListOptions, ServiceCaches, ServiceSubscriber};
use serde::Deserialize;
use server::Server;
use std::collections::HashMap;
use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use upstream::{Settings, Upstream};
use zone::Zone;

/// The target port behind port 53 of the Service. On many hosts, another program has bound port 53 on all addresses.
pub const PORT: u16 = 10053;

const CONFIG_MAPS: Gvr = Gvr::new("", "v1", "configmaps");
const NAMESPACE: &str = "kube-system";
/// The name of the ConfigMap that configures stub domains and upstream servers.
const SETTINGS: &str = "kube-dns";

/// The minimum interval between two checkpoint writes.
const CHECKPOINT: Duration = Duration::from_secs(1);

/// The configuration of a node's DNS server.
#[derive(Clone, Debug)]
pub struct Config {
    /// The Service's cluster IP, which the node has locally, and the target port.
    pub listen: SocketAddrV4,
    /// The cluster domain, such as `cluster.local`.
    pub domain: String,
    /// The Service and pod CIDRs. Reverse lookups of their addresses are never forwarded.
    pub networks: Vec<Ipv4Net>,
    /// The file that lists the upstream servers. It is reloaded when it changes. An empty path disables it.
    pub resolv_conf: PathBuf,
    /// The path of the checkpoint file.
    pub checkpoint: PathBuf,
}

/// The cluster domain is not a valid DNS name. The operator must choose another one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid cluster domain `{0}`")]
pub struct DomainError(String);

/// A handle to the DNS server of one node. Cheap to clone.
#[derive(Clone)]
pub struct Dns {
    server: Arc<Server>,
    config: Arc<Config>,
    standby: Option<Standby>,
    /// Wakes the writer of the checkpoint.
    changed: Arc<Notify>,
    /// Services and EndpointSlices, once all are known.
    known: watch::Sender<Option<ServiceCaches>>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawConfigMap {
    data: HashMap<String, String>,
}

impl ServiceSubscriber for Dns {
    fn on_service(&self, delta: &Delta) {
        self.server.cluster.service(delta);
        self.changed.notify_one();
    }

    fn on_slice(&self, delta: &Delta) {
        self.server.cluster.slice(delta);
        self.changed.notify_one();
    }

    fn on_synced(&self, caches: &ServiceCaches) {
        self.server.cluster.complete();
        self.known.send_replace(Some(caches.clone()));
    }
}

impl Dns {
    /// Creates the server and loads the checkpoint of a previous process, if there is one.
    ///
    /// # Errors
    /// If the cluster domain is invalid.
    pub fn new(config: Config) -> Result<Self, DomainError> {
        let Config { listen, domain, networks, resolv_conf, .. } = config.clone();
        let name = names::parse(&domain).ok_or(DomainError(domain))?.to_lowercase();
        let cluster = Cluster::new(Zone { domain: name, server: *listen.ip(), networks });
        let forwarder = Forwarder::new(Upstream::new(resolv_conf, (*listen.ip()).into()));

        let dns = Self {
            server: Arc::new(Server::new(cluster, forwarder)),
            config: Arc::new(config),
            standby: None,
            changed: Arc::default(),
            known: watch::Sender::new(None),
        };
        dns.load_checkpoint();
        Ok(dns)
    }

    /// Makes a standby serve from the moment at which [`Self::run`] or this process ends.
    #[must_use]
    pub fn with_standby(self, standby: Standby) -> Self {
        Self { standby: Some(standby), ..self }
    }

    fn load_checkpoint(&self) {
        if let Some(known) = checkpoint::load(&self.config.checkpoint) {
            self.server.cluster.remember(&known.services, &known.slices);
            known.settings.iter().for_each(|delta| self.settings(delta));
        }
    }

    fn settings(&self, delta: &Delta) {
        self.changed.notify_one();
        let data = match delta.new.as_ref().map(|object| object.parse::<RawConfigMap>()) {
            Some(Ok(map)) => map.data,
            Some(Err(error)) => {
                tracing::warn!(%error, "cannot parse the ConfigMap kube-dns; keeping the previous settings");
                return;
            }
            None => HashMap::new(),
        };
        match Settings::parse(&data) {
            Ok(settings) => {
                if self.server.forwarder.upstream().set(settings) {
                    self.server.forwarder.clear_cache();
                    tracing::info!("the upstream name servers changed");
                }
            }
            Err(error) => {
                tracing::warn!(namespace = NAMESPACE, name = SETTINGS, error = %ErrorChain(&error), "ignoring the invalid DNS ConfigMap");
            }
        }
    }

    /// Answers one UDP message from the cluster's records. Returns `None` if it needs no response or must be forwarded.
    #[must_use]
    pub fn answer(&self, message: &[u8]) -> Option<Vec<u8>> {
        self.server.answer_locally(message)
    }

    /// Serves queries until `cancel`.
    pub async fn run(self, cancel: CancellationToken) {
        self.server.run(&self.config, self.standby.as_ref(), cancel).await;
    }

    /// Watches the ConfigMap and writes checkpoints until `cancel`.
    pub async fn follow(self, client: Arc<dyn ApiClient>, cancel: CancellationToken) {
        let own = ListOptions {
            namespace: NAMESPACE.to_owned(),
            field_selector: format!("metadata.name={SETTINGS}"),
            ..ListOptions::default()
        };
        let dns = self.clone();
        let informer =
            Informer::new(client, CONFIG_MAPS, own).with_handler(Box::new(move |delta| dns.settings(delta)));
        let (settings, run) = informer.start(cancel.clone());
        tokio::join!(run, self.keep(settings, cancel));
    }

    async fn keep(&self, settings: Cache, cancel: CancellationToken) {
        let mut known = self.known.subscribe();
        let all_known = async {
            let both = known.wait_for(Option::is_some).await.ok()?.clone();
            settings.synced().await.then_some(both)?
        };
        let Some(Some(ServiceCaches { services, slices })) = cancel.run_until_cancelled(all_known).await
        else {
            return;
        };
        let sources = Sources { services, slices, settings };
        let mut written = None;
        let mut pause = CHECKPOINT;
        loop {
            let changes = sources.changes();
            if written != Some(changes) {
                written = Some(changes);
                let (sources, path, begun) =
                    (sources.clone(), self.config.checkpoint.clone(), Instant::now());
                let done = tokio::task::spawn_blocking(move || sources.write(&path)).await;
                if let Ok(Err(error)) = done {
                    let path = self.config.checkpoint.display();
                    tracing::warn!(%path, error = %ErrorChain(&error), "failed to write the DNS checkpoint; cluster names will not resolve if the node restarts without a control plane");
                }
                // A large cluster changes constantly, so spend at most 1% of the time writing.
                pause = CHECKPOINT.max(begun.elapsed() * 100);
            }
            if cancel.is_cancelled() {
                return;
            }
            let next_change = async {
                tokio::time::sleep(pause).await;
                self.changed.notified().await;
            };
            let _ = cancel.run_until_cancelled(next_change).await;
        }
    }
}
