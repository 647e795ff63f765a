//! What watches, rules and starting pods share, and how a pod waits until it is isolated.

use crate::state::State;
use parking_lot::Mutex;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// How long a pod waits for its policies. One that the API does not know, such as a static pod, waits for nothing else.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A pod must not start yet. Retryable.
#[derive(Debug, thiserror::Error)]
#[error("the rules of the pod's NetworkPolicies are not written yet; if this lasts, the node's log says why")]
pub struct NotIsolated;

pub(crate) struct Shared {
    pub(crate) state: Mutex<State>,
    pub(crate) changed: Notify,
    /// The revision of the state that the packet filter has.
    pub(crate) applied: watch::Sender<u64>,
}

/// Tells the policies of pods that start and end on this node; cheap to clone.
#[derive(Clone)]
pub struct Isolation(pub(crate) Arc<Shared>);

impl Isolation {
    /// For the rules of one family.
    #[must_use]
    pub fn new(spelling: orlop_netfilter::Spelling) -> Self {
        let (applied, _) = watch::channel(0);
        Self(Arc::new(Shared { state: Mutex::new(State::new(spelling)), changed: Notify::new(), applied }))
    }

    /// The sandbox of a pod got an address, and runs nothing yet. Returns as soon as its policies hold: at once where its namespace has none.
    ///
    /// # Errors
    /// Where the pod and its policies are known, and the packet filter lags.
    pub async fn attached(
        &self,
        namespace: &str,
        name: &str,
        sandbox: &str,
        address: Ipv4Addr,
    ) -> Result<(), NotIsolated> {
        let key = (namespace.into(), name.into());
        let mut applied = self.0.applied.subscribe();
        self.0.state.lock().give_address((namespace.into(), name.into()), sandbox, address);
        self.0.changed.notify_one();
        let isolated = async {
            loop {
                let revision = *applied.borrow_and_update();
                if self.0.state.lock().holds(&key, revision) == Some(true) || applied.changed().await.is_err()
                {
                    return;
                }
            }
        };
        if tokio::time::timeout(TIMEOUT, isolated).await.is_err() {
            let revision = *applied.borrow();
            let holds = self.0.state.lock().holds(&key, revision);
            match holds {
                Some(true) => {}
                Some(false) => return Err(NotIsolated),
                None => tracing::warn!(
                    namespace,
                    name,
                    "a pod starts before a master has told of its network policies"
                ),
            }
        }
        Ok(())
    }

    /// A sandbox lost its address.
    pub fn detached(&self, namespace: &str, name: &str, sandbox: &str) {
        self.0.state.lock().take_address((namespace.into(), name.into()), sandbox);
        self.0.changed.notify_one();
    }
}
