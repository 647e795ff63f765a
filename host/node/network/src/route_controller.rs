//! Watches the cluster's Nodes and reports them to the network.
//!
//! Without a control plane, the network keeps its existing routes, even after a restart. Only a complete list of Nodes
//! causes a route to be removed.

use crate::peer::{self, Peer, Reachability};
use crate::{Ipv4Net, Mode, Network, NetworkError, wireguard};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{ApiClient, Cache, Delta, Informer, ListOptions};
use orlop_types::resources::NODES;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long to wait for more changes before applying them.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// The delay before retrying a failed change.
pub(crate) const RETRY: Duration = Duration::from_secs(5);

/// Changes that the watch has seen but the network has not applied.
#[derive(Default)]
struct Changes {
    /// The names of the other nodes that changed.
    peers: BTreeSet<String>,
    /// This node's podCIDR.
    own: Option<Ipv4Net>,
    /// Something changed that affects how every node is reached.
    all: bool,
}

/// Keeps this node's [`Network`] in sync with the Node objects: its own podCIDR, and routes to all other nodes.
pub struct RouteController {
    client: Arc<dyn ApiClient>,
    network: Network,
    node: Arc<str>,
    cluster_cidrs: watch::Receiver<Vec<Ipv4Net>>,
    changes: Arc<Mutex<Changes>>,
    changed: Arc<Notify>,
    routed: watch::Sender<Option<Ipv4Net>>,
}

/// Parses a Node, and logs a warning if its pods cannot be routed to.
fn read(node: &Object) -> Option<Peer> {
    Peer::from_node(node).unwrap_or_else(|error| {
        tracing::warn!(error = %ErrorChain(&error), "cannot route to the pods of a node");
        None
    })
}

fn reachability(node: Option<&Object>) -> Option<Reachability> {
    Some(Peer::from_node(node?).ok()??.reachability)
}

impl RouteController {
    /// Creates a controller for `node`. It does nothing before [`RouteController::run`].
    #[must_use]
    pub fn new(
        client: Arc<dyn ApiClient>,
        network: Network,
        node: &str,
        cluster_cidrs: watch::Receiver<Vec<Ipv4Net>>,
    ) -> Self {
        Self {
            client,
            network,
            node: node.into(),
            cluster_cidrs,
            changes: Arc::default(),
            changed: Arc::default(),
            routed: watch::Sender::new(None),
        }
    }

    /// Watches the podCIDR of this node's Node, once new pods get their addresses from it.
    #[must_use]
    pub fn routed_pod_cidr(&self) -> watch::Receiver<Option<Ipv4Net>> {
        self.routed.subscribe()
    }

    /// Reports every change to the network until `cancel`. The routes stay in place afterwards.
    pub async fn run(self, cancel: CancellationToken) {
        // The informer stops when this call ends.
        let cancel = cancel.child_token();
        let _stop = cancel.clone().drop_guard();
        let (changes, changed, own) = (self.changes.clone(), self.changed.clone(), self.node.clone());
        let mut which = ListOptions::default();
        if self.network.mode() == Mode::None {
            which.field_selector = format!("metadata.name={}", self.node);
        }
        let is_wireguard = self.network.mode() == Mode::WireGuard;
        let fields = match is_wireguard {
            true => {
                "spec.podCIDR,spec.podCIDRs,status.addresses,spec.taints,metadata.annotations,metadata.labels"
            }
            false => "spec.podCIDR,spec.podCIDRs,status.addresses",
        };
        let informer = Informer::new(self.client.clone(), NODES.clone(), which)
            // Every node watches all others, so heartbeat traffic would grow quadratically with the cluster.
            .with_fields_of_interest(fields)
            .with_handler(Box::new(move |delta| note(delta, &own, &changes, &changed)));
        let (nodes, run) = informer.start(cancel.clone());
        let tracker = TaskTracker::new();
        tracker.spawn(run);
        if is_wireguard {
            let status = self.network.wireguard();
            tracker.spawn(wireguard::publish::run(
                self.client.clone(),
                self.node.clone(),
                status,
                cancel.clone(),
            ));
        }
        tracker.close();
        tokio::select! {
            () = cancel.cancelled() => {}
            () = self.work(&nodes) => {}
        }
        cancel.cancel();
        tracker.wait().await;
    }

    async fn work(&self, nodes: &Cache) {
        // A partial list must not be treated as complete.
        if !nodes.synced().await {
            return;
        }
        let (mut complete, mut cluster_cidrs) = (true, self.cluster_cidrs.clone());
        loop {
            match self.apply_changes(nodes, complete).await {
                Ok(()) => complete = false,
                // This node needs its own podCIDR first. An update of its Node will trigger another attempt.
                Err(NetworkError::NoPodCidr) => complete = true,
                Err(NetworkError::Closed) => return,
                Err(error) => {
                    complete = true;
                    tracing::warn!(
                        error = %ErrorChain(&error),
                        "failed to update the pod network; retrying"
                    );
                    tokio::time::sleep(RETRY).await;
                    continue;
                }
            }
            tokio::select! {
                () = self.changed.notified() => {}
                Ok(()) = cluster_cidrs.changed() => complete = true,
            }
            tokio::time::sleep(DEBOUNCE).await;
        }
    }

    /// Passes the changed nodes to the network, or all nodes if `complete` is set.
    async fn apply_changes(&self, nodes: &Cache, mut complete: bool) -> Result<(), NetworkError> {
        let Changes { peers, own, all } = std::mem::take(&mut *self.changes.lock());
        complete |= all;
        if let Some(cidr) = own
            && self.network.pod_cidr() != Some(cidr)
        {
            self.routed.send_replace(None);
            if let Err(error) = self.network.set_pod_cidr(cidr).await {
                self.changes.lock().own.get_or_insert(cidr);
                return Err(error);
            }
            // With a new podCIDR, the set of nodes that overlap with this one may have changed.
            complete = true;
        }
        if own.is_some() {
            self.routed.send_if_modified(|routed| std::mem::replace(routed, own) != own);
        }

        let peers: Vec<(String, Option<Peer>)> = if complete {
            let cidrs = self.cluster_cidrs.borrow().clone();
            self.network.set_cluster_cidrs(cidrs).await?;
            if let Some(own) = reachability(nodes.get("", &self.node).as_deref()) {
                self.network.set_reachability(own).await?;
            }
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

/// Records a Node change if it affects the network. Most changes do not.
fn note(delta: &Delta, own: &str, changes: &Mutex<Changes>, changed: &Notify) {
    let Some(node) = delta.latest() else { return };
    if node.name() == own {
        changes.lock().all |= reachability(delta.old.as_deref()) != reachability(delta.new.as_deref());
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
