//! Watches the cluster's nodes and tells the network of them.
//!
//! Without any master the network goes on with what it knows, after a restart, too: only a whole list
//! of nodes removes the way to one.

use crate::peer::{self, Peer};
use crate::{Cidr, Mode, Network, NetworkError};
use orlop_apimachinery::{ErrorChain, Gvr, Object};
use orlop_client::{ApiClient, Cache, Delta, Informer, ListOptions};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const NODES: Gvr = Gvr::new("", "v1", "nodes");

/// How long a change waits for others that come with it.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// Pause after a change that the network refused.
const RETRY: Duration = Duration::from_secs(5);

/// What the watch has seen and the network has not.
#[derive(Default)]
struct Changes {
    /// Names of other nodes.
    peers: BTreeSet<String>,
    /// This node's podCIDR.
    own: Option<Cidr>,
}

/// Lets the [`Network`] of this node follow the Node objects: gives it this node's podCIDR as soon as
/// there is one, and ways to all others.
pub struct RouteController {
    client: Arc<dyn ApiClient>,
    network: Network,
    node: Arc<str>,
    changes: Arc<Mutex<Changes>>,
    changed: Arc<Notify>,
}

/// Reads a node; says so where no way can lead to it.
fn read(node: &Object) -> Option<Peer> {
    Peer::from_node(node).unwrap_or_else(|error| {
        tracing::warn!(error = %ErrorChain(&error), "no way leads to the pods of a node");
        None
    })
}

impl RouteController {
    /// A controller for the node `node`. It does nothing before [`RouteController::run`].
    #[must_use]
    pub fn new(client: Arc<dyn ApiClient>, network: Network, node: &str) -> Self {
        Self { client, network, node: node.into(), changes: Arc::default(), changed: Arc::default() }
    }

    /// Tells the network of every change until `cancel`, then returns; all ways stay.
    pub async fn run(self, cancel: CancellationToken) {
        // The informer lives and dies with this call.
        let cancel = cancel.child_token();
        let _stop = cancel.clone().drop_guard();
        let (changes, changed, own) = (self.changes.clone(), self.changed.clone(), self.node.clone());
        let mut which = ListOptions::default();
        if self.network.mode() == Mode::None {
            which.field_selector = format!("metadata.name={}", self.node);
        }
        let informer = Informer::new(self.client.clone(), NODES, which)
            // Every node watches all others: their heartbeats would grow with the square of the cluster.
            .minding("spec.podCIDR,spec.podCIDRs,status.addresses")
            .with_handler(Box::new(move |delta| note(delta, &own, &changes, &changed)));
        let (nodes, run) = informer.start(cancel.clone());
        let tracker = TaskTracker::new();
        tracker.spawn(run);
        tracker.close();
        tokio::select! {
            () = cancel.cancelled() => {}
            () = self.work(&nodes) => {}
        }
        cancel.cancel();
        tracker.wait().await;
    }

    async fn work(&self, nodes: &Cache) {
        // Half of the nodes must not look like all of them.
        if !nodes.synced().await {
            return;
        }
        let mut complete = true;
        loop {
            match self.tell(nodes, complete).await {
                Ok(()) => complete = false,
                // Pods of this node come first; the Node will tell.
                Err(NetworkError::NoPodCidr) => complete = true,
                Err(NetworkError::Closed) => return,
                Err(error) => {
                    complete = true;
                    tracing::warn!(
                        error = %ErrorChain(&error),
                        "the network refused a change, trying again"
                    );
                    tokio::time::sleep(RETRY).await;
                    continue;
                }
            }
            self.changed.notified().await;
            tokio::time::sleep(DEBOUNCE).await;
        }
    }

    /// Hands over what has changed; with `complete` all that there is.
    async fn tell(&self, nodes: &Cache, mut complete: bool) -> Result<(), NetworkError> {
        let Changes { peers, own } = std::mem::take(&mut *self.changes.lock());
        if let Some(cidr) = own
            && self.network.pod_cidr() != Some(cidr)
        {
            if let Err(error) = self.network.set_pod_cidr(cidr).await {
                self.changes.lock().own.get_or_insert(cidr);
                return Err(error);
            }
            // Who was in the way of this node's pods may no longer be, and the reverse.
            complete = true;
        }
        let peers: Vec<(String, Option<Peer>)> = if complete {
            let others = nodes.list().into_iter().filter(|node| node.name() != &*self.node);
            others.map(|node| (node.name().to_owned(), read(&node))).collect()
        } else {
            let now = |name: &str| nodes.get("", name).and_then(|node| read(&node));
            peers.into_iter().map(|name| (now(&name), name)).map(|(peer, name)| (name, peer)).collect()
        };
        if peers.is_empty() && !complete {
            return Ok(());
        }
        self.network.update_peers(peers, complete).await
    }
}

/// Takes down what a change of a Node means for the network, most often nothing.
fn note(delta: &Delta, own: &str, changes: &Mutex<Changes>, changed: &Notify) {
    let Some(node) = delta.latest() else { return };
    if node.name() == own {
        let cidr = delta.new.as_deref().map(peer::pod_cidr).transpose();
        match cidr.map(Option::flatten) {
            Ok(None) => return,
            Ok(cidr) => changes.lock().own = cidr,
            Err(error) => {
                tracing::warn!(error = %ErrorChain(&error), "this node cannot use its podCIDR");
                return;
            }
        }
    } else {
        if delta.old.as_deref().map(Peer::from_node) == delta.new.as_deref().map(Peer::from_node) {
            return;
        }
        changes.lock().peers.insert(node.name().to_owned());
    }
    changed.notify_one();
}
