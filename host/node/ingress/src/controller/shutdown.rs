//! The steps with which a node's ingress leaves its Service while it still serves.

use super::Ingress;
use crate::front;
use crate::server::{DRAIN_TIMEOUT, OpenPort};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time for connections that were just opened to be accepted.
const ACCEPT_DELAY: Duration = Duration::from_millis(50);
/// How long new connections wait for the last requests.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for each write of a master. There may be none.
const API_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for the other nodes to apply the changed endpoints.
const PROXY_DELAY: Duration = Duration::from_secs(1);

impl Ingress {
    fn endpoint_nodes(&self) -> BTreeSet<String> {
        self.0
            .backends
            .get()
            .map(|backends| front::endpoint_nodes(&backends.lock().caches))
            .unwrap_or_default()
    }

    /// Returns whether another node is an endpoint of the Service in front of the nodes.
    #[must_use]
    pub fn has_peer(&self) -> bool {
        self.endpoint_nodes().iter().any(|node| *node != self.0.node)
    }

    /// Runs `work` while there are no connections, which would not survive a move of the floating address. New
    /// connections are delayed, not refused.
    pub async fn while_idle(&self, work: impl Future<Output = ()>) {
        // Long requests finish first, so that they delay no new connection.
        self.drain(DRAIN_TIMEOUT).await;

        self.for_each_port(OpenPort::pause);
        sleep(ACCEPT_DELAY).await;
        self.drain(PAUSE_TIMEOUT).await;

        work.await;
        self.for_each_port(OpenPort::resume);
    }

    async fn drain(&self, limit: Duration) {
        let draining: Vec<_> = self.0.ports.lock().values().flatten().map(OpenPort::drain).collect();
        _ = timeout(limit, futures::future::join_all(draining.iter().map(|open| open.wait()))).await;
    }

    fn for_each_port(&self, change: fn(&OpenPort) -> std::io::Result<()>) {
        for error in self.0.ports.lock().values().flatten().filter_map(|port| change(port).err()) {
            tracing::warn!(%error, "cannot delay the ingress's new connections; some may be reset");
        }
    }

    /// Reports that this node is not ready, and waits a limited time until the other nodes have taken its traffic.
    pub async fn withdraw(&self) {
        let shared = &*self.0;
        if shared.listening.borrow().is_empty() {
            return;
        }

        let is_endpoint = || self.endpoint_nodes().contains(&shared.node);
        let has_successor = is_endpoint() && self.has_peer();
        let mut changes = shared.front_changed.subscribe();
        shared.is_withdrawing.store(true, Ordering::Relaxed);
        shared.changed.notify_one();
        let Ok(true) = timeout(API_TIMEOUT, shared.withdrawn.wait()).await else { return };
        if !has_successor {
            return;
        }

        let removed = async { while is_endpoint() && changes.changed().await.is_ok() {} };
        if timeout(API_TIMEOUT, removed).await.is_ok() {
            sleep(PROXY_DELAY).await;
        }
    }
}
