//! The state that the watches, the controller and starting pods share, and the wait for a new pod's rules.

use crate::barrier::Current;
use crate::ingress::{Access, IngressHost};
use crate::state::{Key, State};
use orlop_client::ApiClient;
use parking_lot::Mutex;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// How long one attempt to start a pod waits for its policies.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before a master is asked again whether the watches have caught up.
const CATCH_UP: Duration = Duration::from_millis(100);

/// The pod must not start yet. Retryable.
#[derive(Debug, thiserror::Error)]
#[error(
    "the pod's NetworkPolicies are not enforced yet; if this persists, check that the node reaches a master, that a \
     static pod has its mirror pod, and the node's log"
)]
pub struct NotIsolated;

pub(crate) struct Shared {
    pub(crate) state: Mutex<State>,
    pub(crate) changed: Notify,
    /// The state revision that is applied in the kernel.
    pub(crate) applied: watch::Sender<u64>,
    /// Whether the state has been complete once.
    pub(crate) is_complete: watch::Sender<bool>,
    /// The controller's client.
    pub(crate) client: OnceLock<Arc<dyn ApiClient>>,
    /// Counts the changes, and is read without the lock.
    changes: AtomicU64,
}

impl Shared {
    /// Call this after a change of the state.
    pub(crate) fn notify(&self) {
        self.changes.fetch_add(1, Ordering::Release);
        self.changed.notify_one();
    }
}

/// Returns the source address that the host's routes choose for a destination. No packet is sent.
fn source_for(destination: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if destination.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(destination).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Notifies the controller of pods that start and stop on this node. Cheap to clone.
#[derive(Clone)]
pub struct Isolation(pub(crate) Arc<Shared>);

impl Isolation {
    /// Creates the state for one IP family.
    #[must_use]
    pub fn new(mapping: orlop_netfilter::AddressMapping) -> Self {
        Self(Arc::new(Shared {
            state: Mutex::new(State::new(mapping)),
            changed: Notify::new(),
            applied: watch::Sender::new(0),
            is_complete: watch::Sender::new(false),
            client: OnceLock::new(),
            changes: AtomicU64::new(0),
        }))
    }

    /// Waits until the policies, and the pods of this node that they select, are known.
    pub async fn synced(&self) {
        _ = self.0.is_complete.subscribe().wait_for(|is_complete| *is_complete).await;
    }

    /// Returns a number that changes whenever a result of [`Self::ingress_access`] may have changed.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.0.changes.load(Ordering::Acquire)
    }

    /// Sets the namespaces for which [`Self::ingress_access`] must know the pods of other nodes.
    pub fn follow_backends<'a>(&self, namespaces: impl Iterator<Item = &'a str>) {
        let namespaces = namespaces.map(Box::from).collect();
        if self.0.state.lock().set_backend_namespaces(namespaces) {
            self.0.notify();
        }
    }

    /// Returns how the ingress controller of this `host` can reach an endpoint, of either IP family, of a Service in
    /// `namespace`.
    #[must_use]
    pub fn ingress_access(&self, host: Option<IngressHost>, namespace: &str, endpoint: SocketAddr) -> Access {
        self.0.state.lock().ingress_access(host, namespace, endpoint, || source_for(endpoint))
    }

    /// Returns whether the cluster has a NetworkPolicy.
    #[must_use]
    pub fn has_policies(&self) -> bool {
        self.0.state.lock().has_policies()
    }

    /// Returns whether the ingress controller of this `host` may serve a connection from `client` to `destination`.
    #[must_use]
    pub fn admits_client(&self, host: Option<IngressHost>, client: IpAddr, destination: SocketAddr) -> bool {
        self.0.state.lock().admits_client(host, client, destination)
    }

    /// Reports that a pod's sandbox has an address, before any container runs. Returns as soon as the pod's policies
    /// are enforced, which needs no new rule if its namespace has none.
    ///
    /// # Errors
    /// If the pod's policies are not known, or their rules are not written in time.
    pub async fn attached(
        &self,
        namespace: &str,
        name: &str,
        sandbox: &str,
        address: Ipv4Addr,
    ) -> Result<(), NotIsolated> {
        let key: Key = (namespace.into(), name.into());
        let mut applied = self.0.applied.subscribe();
        self.0.state.lock().set_address(key.clone(), sandbox, address);
        self.0.notify();

        let isolated = async {
            self.caught_up(&key).await;
            loop {
                let revision = *applied.borrow_and_update();
                if self.0.state.lock().is_enforced(&key, revision) {
                    return Ok(());
                }
                applied.changed().await.map_err(|_| NotIsolated)?;
            }
        };
        tokio::time::timeout(TIMEOUT, isolated).await.map_err(|_| NotIsolated)?
    }

    /// Waits until the state has what a master has for a pod. Returns at once if no master answers.
    async fn caught_up(&self, key: &Key) {
        let Some(client) = self.0.client.get() else { return };
        let Some(mut current) = Current::read(&**client, key).await else { return };

        while !self.0.state.lock().reflects(key, &current) {
            tokio::time::sleep(CATCH_UP).await;
            // The state may be ahead of the answer by now.
            current = Current::read(&**client, key).await.unwrap_or(current);
        }
    }

    /// Reports that a sandbox has lost its address.
    pub fn detached(&self, namespace: &str, name: &str, sandbox: &str) {
        self.0.state.lock().clear_address((namespace.into(), name.into()), sandbox);
        self.0.notify();
    }
}
