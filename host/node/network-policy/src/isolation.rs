//! The state that the watches, the controller and starting pods share, and the wait for a new pod's rules.

use crate::state::State;
use parking_lot::Mutex;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// How long a pod waits for its policies. A pod that the API server does not know, such as a static pod, starts after
/// this time.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The pod must not start yet. Retryable.
#[derive(Debug, thiserror::Error)]
#[error("the rules for the pod's NetworkPolicies are not in place yet; if this persists, see the node's log")]
pub struct NotIsolated;

pub(crate) struct Shared {
    pub(crate) state: Mutex<State>,
    pub(crate) changed: Notify,
    /// The state revision that is applied in the kernel.
    pub(crate) applied: watch::Sender<u64>,
}

/// Notifies the controller of pods that start and stop on this node. Cheap to clone.
#[derive(Clone)]
pub struct Isolation(pub(crate) Arc<Shared>);

impl Isolation {
    /// Creates the state for one IP family.
    #[must_use]
    pub fn new(mapping: orlop_netfilter::AddressMapping) -> Self {
        let (applied, _) = watch::channel(0);
        Self(Arc::new(Shared { state: Mutex::new(State::new(mapping)), changed: Notify::new(), applied }))
    }

    /// Reports that a pod's sandbox has an address, before any container runs. Returns as soon as the pod's policies
    /// are enforced, which is immediately if its namespace has none.
    ///
    /// # Errors
    /// If the pod and its policies are known but their rules are not written in time.
    pub async fn attached(
        &self,
        namespace: &str,
        name: &str,
        sandbox: &str,
        address: Ipv4Addr,
    ) -> Result<(), NotIsolated> {
        let key = (namespace.into(), name.into());
        let mut applied = self.0.applied.subscribe();
        self.0.state.lock().set_address((namespace.into(), name.into()), sandbox, address);
        self.0.changed.notify_one();
        let isolated = async {
            loop {
                let revision = *applied.borrow_and_update();
                if self.0.state.lock().is_enforced(&key, revision) == Some(true)
                    || applied.changed().await.is_err()
                {
                    return;
                }
            }
        };
        if tokio::time::timeout(TIMEOUT, isolated).await.is_err() {
            let revision = *applied.borrow();
            let is_enforced = self.0.state.lock().is_enforced(&key, revision);
            match is_enforced {
                Some(true) => {}
                Some(false) => return Err(NotIsolated),
                None => {
                    tracing::warn!(namespace, name, "starting a pod before its network policies are known")
                }
            }
        }
        Ok(())
    }

    /// Reports that a sandbox has lost its address.
    pub fn detached(&self, namespace: &str, name: &str, sandbox: &str) {
        self.0.state.lock().clear_address((namespace.into(), name.into()), sandbox);
        self.0.changed.notify_one();
    }
}
