//! The cluster DNS server, which runs on every node for that node's pods.
//!
//! Names of Services and pods are answered from memory, without contacting the control plane. All other names are
//! forwarded to the node's name servers. [`Dns`] listens on one address that every node has locally. The pod network
//! redirects port 53 of the Service there and blocks other hosts.
//!
//! [`Dns`] receives Services and EndpointSlices as a [`ServiceSubscriber`] of the node's shared informers.
//!
//! Until those have their first lists, it answers from the [`SavedObjects`] of the previous process. While the node's
//! process is stopped, a [`Standby`] answers from them in its place.
//!
//! Zone transfers, DNSSEC for the cluster zone, and metrics are not supported.
#![forbid(unsafe_code)]

mod cache;
mod cluster;
mod exchange;
mod forward;
mod limits;
mod model;
mod names;
mod records;
mod saved;
mod server;
mod standby;
mod upstream;
mod wire;
mod zone;

pub use saved::SavedObjects;
pub use standby::{Standby, StandbyError, run_standby};

use cluster::Cluster;
use forward::Forwarder;
use ipnet::Ipv4Net;
use orlop_apimachinery::ErrorChain;
use orlop_client::{ApiClient, Delta, Informer, ListOptions, ServiceCaches, ServiceSubscriber};
use orlop_types::core::v1::ConfigMap;
use orlop_types::prelude::*;
use orlop_types::resources::CONFIG_MAPS;
use server::Server;
use std::collections::HashMap;
use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use upstream::{Settings, Upstream};
use zone::Zone;

/// The target port behind port 53 of the Service. On many hosts, another program has bound port 53 on all addresses.
pub const PORT: u16 = 10053;

const NAMESPACE: &str = "kube-system";
/// The name of the ConfigMap that configures stub domains and upstream servers.
const SETTINGS: &str = "kube-dns";

fn settings_selector() -> ListOptions {
    ListOptions::fields(format!("metadata.name={SETTINGS}")).within(NAMESPACE)
}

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
}

impl ServiceSubscriber for Dns {
    fn on_service(&self, delta: &Delta) {
        self.server.cluster.service(delta);
    }

    fn on_slice(&self, delta: &Delta) {
        self.server.cluster.slice(delta);
    }

    fn on_synced(&self, _caches: &ServiceCaches) {
        self.server.cluster.complete();
    }
}

impl Dns {
    /// Creates the server.
    ///
    /// # Errors
    /// If the cluster domain is invalid.
    pub fn new(config: Config) -> Result<Self, DomainError> {
        let Config { listen, domain, networks, resolv_conf } = config.clone();
        let name = names::parse(&domain).ok_or(DomainError(domain))?.to_lowercase();
        let cluster = Cluster::new(Zone { domain: name, server: *listen.ip(), networks });
        let forwarder = Forwarder::new(Upstream::new(resolv_conf, (*listen.ip()).into()));

        Ok(Self {
            server: Arc::new(Server::new(cluster, forwarder)),
            config: Arc::new(config),
            standby: None,
        })
    }

    /// Makes a standby serve from the moment at which [`Self::run`] or this process ends.
    #[must_use]
    pub fn with_standby(self, standby: Standby) -> Self {
        Self { standby: Some(standby), ..self }
    }

    /// Answers from these objects until the informers have their first lists.
    pub fn restore(&self, saved: SavedObjects) {
        let added = |objects: Vec<_>| {
            Vec::from_iter(objects.into_iter().map(|new| Delta { old: None, new: Some(new) }))
        };

        self.server.cluster.remember(&added(saved.services), &added(saved.slices));
        for delta in added(saved.settings) {
            self.settings(&delta);
        }
    }

    fn settings(&self, delta: &Delta) {
        let data = match delta.new.as_deref().map(ConfigMap::decode) {
            Some(Ok(map)) => map.data.into_iter().flatten().collect(),
            Some(Err(error)) => {
                tracing::warn!(error = %ErrorChain(&error), "cannot parse the ConfigMap kube-dns; keeping the previous settings");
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

    /// Watches the ConfigMap until `cancel`.
    pub async fn follow(self, client: Arc<dyn ApiClient>, cancel: CancellationToken) {
        let informer = Informer::new(client, CONFIG_MAPS.clone(), settings_selector())
            .with_handler(Box::new(move |delta| self.settings(delta)));
        informer.start(cancel).1.await;
    }
}
