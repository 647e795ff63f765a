//! The DNS of the cluster, on every node for its own pods.
//!
//! Names of Services and pods are answered from memory, without any master; all others by the name servers of the node.
//! [`Dns`] listens at one address, which each node has for itself. How packets for port 53 of the Service get there, and
//! that nobody else reaches it, is the network's job.
//!
//! It does not watch Services and EndpointSlices itself: the proxy does so on every node, and tells.
//!
//! Not here: zone transfers, DNSSEC of our own zone, metrics.
#![forbid(unsafe_code)]

mod answers;
mod checkpoint;
mod cluster;
mod exchange;
mod forward;
mod limits;
mod model;
mod records;
mod server;
mod upstream;
mod wire;
mod zone;

use checkpoint::Sources;
use cluster::Cluster;
use forward::Forwarder;
use orlop_apimachinery::{ErrorChain, Gvr};
use orlop_client::{ApiClient, Cache, Delta, Informer, ListOptions};
use serde::Deserialize;
use server::Server;
use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use upstream::{Settings, Upstream};
use wire::Name;
use zone::Zone;

/// The port behind 53 of the Service: on many a host port 53 of all addresses belongs to somebody else.
pub const PORT: u16 = 10053;

const CONFIG_MAPS: Gvr = Gvr::new("", "v1", "configmaps");
const NAMESPACE: &str = "kube-system";
/// The ConfigMap with other name servers.
const SETTINGS: &str = "kube-dns";

/// How often what the node knows is written down at most, if it has changed.
const CHECKPOINT: Duration = Duration::from_secs(10);

/// What the DNS of a node is told.
#[derive(Clone, Debug)]
pub struct Config {
    /// The cluster IP of the Service, which the node has for itself, and the port behind 53.
    pub listen: SocketAddrV4,
    /// `cluster.local`
    pub domain: String,
    /// Networks of Services and pods, with the lengths of their prefixes: only the cluster has names for their addresses.
    pub networks: Vec<(Ipv4Addr, u8)>,
    /// Names the servers of everything else, read anew when it changes. Empty for none.
    pub resolv_conf: PathBuf,
    /// The file that keeps what the node knows.
    pub checkpoint: PathBuf,
}

/// The domain is none. The operator must choose another.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is no domain")]
pub struct DomainError(String);

/// The DNS of one node; a handle, cheap to clone.
#[derive(Clone)]
pub struct Dns {
    server: Arc<Server>,
    listen: SocketAddrV4,
    checkpoint: Arc<PathBuf>,
    /// Services and EndpointSlices, once all are known.
    known: watch::Sender<Option<(Cache, Cache)>>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawConfigMap {
    data: HashMap<String, String>,
}

impl Dns {
    /// A DNS that answers by what an earlier one wrote down, once it runs.
    ///
    /// # Errors
    /// Where the domain is none.
    pub fn new(config: Config) -> Result<Self, DomainError> {
        let Config { listen, domain, networks, resolv_conf, checkpoint } = config;
        let name = Name::parse(&domain).ok_or(DomainError(domain))?.to_lowercase();
        let cluster = Cluster::new(Zone { domain: name, server: *listen.ip(), networks });
        let forwarder = Forwarder::new(Upstream::new(resolv_conf, (*listen.ip()).into()));
        let server = Arc::new(Server::new(cluster, forwarder));
        let dns = Self { server, listen, checkpoint: Arc::new(checkpoint), known: watch::Sender::new(None) };
        if let Some(known) = checkpoint::load(&dns.checkpoint) {
            dns.server.cluster.remember(&known.services, &known.slices);
            known.settings.iter().for_each(|delta| dns.settings(delta));
        }
        Ok(dns)
    }

    /// Hears of a change of a Service.
    pub fn service(&self, delta: &Delta) {
        self.server.cluster.service(delta);
    }

    /// Hears of a change of an EndpointSlice.
    pub fn slice(&self, delta: &Delta) {
        self.server.cluster.slice(delta);
    }

    /// Hears that it has been told of all Services and EndpointSlices; these are the caches that hold them.
    pub fn complete(&self, services: Cache, slices: Cache) {
        self.server.cluster.complete();
        self.known.send_replace(Some((services, slices)));
    }

    fn settings(&self, delta: &Delta) {
        let data = match &delta.new {
            Some(object) => object.parse::<RawConfigMap>().map(|map| map.data).unwrap_or_default(),
            None => HashMap::new(),
        };
        match Settings::parse(&data) {
            Ok(settings) => {
                if self.server.forwarder.upstream().set(settings) {
                    self.server.forwarder.forget();
                    tracing::info!("other name servers are asked from now on");
                }
            }
            Err(error) => {
                tracing::warn!(namespace = NAMESPACE, name = SETTINGS, error, "the ConfigMap is left aside");
            }
        }
    }

    /// Answers one UDP message as far as the cluster knows; `None` where no answer is due, or other servers must be asked.
    #[must_use]
    pub fn answer(&self, message: &[u8]) -> Option<Vec<u8>> {
        self.server.answer_alone(message)
    }

    /// Answers pods until `cancel`.
    pub async fn run(self, cancel: CancellationToken) {
        self.server.run(self.listen.into(), cancel).await;
    }

    /// Follows the ConfigMap and keeps what the node knows on disk, until `cancel`.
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
        let Some(Some((services, slices))) = cancel.run_until_cancelled(all_known).await else { return };
        let sources = Sources { services, slices, settings };
        let mut written = None;
        let mut pause = CHECKPOINT;
        loop {
            let changes = sources.changes();
            if written != Some(changes) {
                written = Some(changes);
                let (sources, path, begun) = (sources.clone(), self.checkpoint.clone(), Instant::now());
                let done = tokio::task::spawn_blocking(move || sources.write(&path)).await;
                if let Ok(Err(error)) = done {
                    let path = self.checkpoint.display();
                    tracing::warn!(%path, error = %ErrorChain(&error), "names cannot be kept on disk; a start without masters would not know them");
                }
                // A large cluster changes all the time.
                pause = CHECKPOINT.max(begun.elapsed() * 100);
            }
            if cancel.is_cancelled() {
                return;
            }
            let _ = cancel.run_until_cancelled(tokio::time::sleep(pause)).await;
        }
    }
}
