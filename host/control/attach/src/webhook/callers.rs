//! Tells the API servers from other clients that know a webhook's path.
//!
//! kube-apiserver presents no credentials by default, and shows a path to users when a call gets no response. Its address
//! is not known either: a tunnel or Konnectivity replaces it, differently for each replica. So a replica that gets a
//! review from a new address sends itself probes with a secret, until one arrives from that address. Only an API server
//! can deliver them.

use super::probe;
use futures::StreamExt;
use futures::future::{BoxFuture, join_all};
use orlop_client::ApiClient;
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

/// An address that has been silent for this long may belong to another pod.
const MAX_IDLE: Duration = Duration::from_secs(600);
/// Leaves a review half of its webhook's timeout.
const TIMEOUT: Duration = Duration::from_secs(7);
/// Each connection may reach another API server, and each of its probes may take another route to another replica.
const MAX_CONNECTIONS: usize = 128;
const CONCURRENT_CONNECTIONS: usize = 4;
const PROBES_PER_CONNECTION: usize = 8;

/// Returns a client with a new connection to the cluster, or `None` if that fails.
pub type Connect = Arc<dyn Fn() -> BoxFuture<'static, Option<Arc<dyn ApiClient>>> + Send + Sync>;

/// The addresses from which the API servers reach this replica.
pub(super) struct Callers {
    client: Arc<dyn ApiClient>,
    connect: Connect,
    namespace: String,
    secret: String,
    /// When each address was last used.
    known: watch::Sender<HashMap<IpAddr, Instant>>,
    /// Held while probes are sent. They serve all waiting reviews.
    probing: Mutex<()>,
}

impl Callers {
    pub(super) fn new(client: Arc<dyn ApiClient>, connect: Connect, namespace: &str) -> Self {
        Self {
            client,
            connect,
            namespace: namespace.to_owned(),
            secret: hex::encode(rand::random::<[u8; 16]>()),
            known: watch::Sender::default(),
            probing: Mutex::default(),
        }
    }

    /// Records the address of a probe, if this replica has sent it.
    pub(super) fn observe(&self, address: IpAddr, lease: &Value) {
        // Comparing digests keeps the time from revealing the secret.
        if probe::secret(lease).map(Sha256::digest) != Some(Sha256::digest(&self.secret)) {
            return;
        }

        self.known.send_modify(|known| {
            known.retain(|_, used| used.elapsed() < MAX_IDLE);
            known.insert(address, Instant::now());
        });
    }

    /// Whether an API server calls from this address. Cancel-safe.
    pub(super) async fn is_api_server(&self, address: IpAddr) -> bool {
        let mut changes = self.known.subscribe();
        let arrival = async { while !self.renew(address) && changes.changed().await.is_ok() {} };

        tokio::select! {
            biased;
            () = arrival => {}
            _ = tokio::time::timeout(TIMEOUT, self.send_probes()) => {}
        }
        self.renew(address)
    }

    /// Returns whether the address is known, and notes its use.
    fn renew(&self, address: IpAddr) -> bool {
        let mut is_known = false;
        self.known.send_if_modified(|known| {
            if let Some(used) = known.get_mut(&address).filter(|used| used.elapsed() < MAX_IDLE) {
                *used = Instant::now();
                is_known = true;
            }
            false
        });
        is_known
    }

    async fn send_probes(&self) {
        let _turn = self.probing.lock().await;

        // With one API server and one replica, this is enough.
        let _result = probe::send(&*self.client, &self.namespace, &self.secret).await;

        let connections = futures::stream::iter(0..MAX_CONNECTIONS);
        connections.for_each_concurrent(CONCURRENT_CONNECTIONS, |_| self.send_on_new_connection()).await;
    }

    async fn send_on_new_connection(&self) {
        let Some(client) = (self.connect)().await else { return };
        let probes: Vec<_> = (0..PROBES_PER_CONNECTION)
            .map(|_| probe::send(&*client, &self.namespace, &self.secret))
            .collect();
        join_all(probes).await;
    }
}
