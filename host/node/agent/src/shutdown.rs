//! Stops all pods before the host goes down, the critical ones last.
//!
//! By default only their containers are stopped, and they start again after the boot. With a configured grace period
//! the pods fail, as with the kubelet, so that their controllers replace them.

use crate::pod::actions::Shared;
use crate::pod::worker::Failure;
use crate::pods::admission::is_critical;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const MESSAGE: &str = "Pod was terminated in response to imminent node shutdown.";
/// For a kill after the grace, and for the last statuses.
const MARGIN: Duration = Duration::from_secs(2);
/// Longest grace periods of ordinary and of critical pods by default. `TimeoutStopSec` in the systemd unit covers both.
const DEFAULT_GRACES: [Duration; 2] = [Duration::from_secs(120), Duration::from_secs(30)];

/// How pods end with the machine. Clones are about the same shutdown.
#[derive(Clone, Debug, Default)]
pub struct Shutdown {
    graces: [Duration; 2],
    pub(crate) begun: CancellationToken,
    done: CancellationToken,
}

impl Shutdown {
    /// All pods have `total`, of which the last `critical` is for the critical ones.
    #[must_use]
    pub fn new(total: Duration, critical: Duration) -> Self {
        Self { graces: [total.saturating_sub(critical), critical], ..Self::default() }
    }

    /// Whether pods fail, instead of starting again after the boot.
    pub(crate) fn fails_pods(&self) -> bool {
        self.graces != [Duration::ZERO; 2]
    }

    fn graces(&self) -> [Duration; 2] {
        if self.fails_pods() { self.graces } else { DEFAULT_GRACES }
    }

    /// Makes the node NotReady, and returns when its containers have stopped or their time is over.
    pub async fn end_pods(&self) {
        self.begun.cancel();
        let [ordinary, critical] = self.graces();
        let _ = tokio::time::timeout(ordinary + critical + 3 * MARGIN, self.done.cancelled()).await;
    }
}

pub(crate) async fn follow(node: Arc<Shared>) {
    let shutdown = &node.config.shutdown;
    shutdown.begun.cancelled().await;
    node.pressures.send_modify(|_| ());
    for (critical, grace) in [false, true].into_iter().zip(shutdown.graces()) {
        let mut pods = node.registry.all();
        pods.retain(|pod| critical == (pod.is_static || is_critical(&pod.published().pod)));
        let failure = Failure {
            reason: "Terminated".into(),
            message: MESSAGE.into(),
            disruption: Some(MESSAGE.into()),
            grace: Some(grace.as_secs().cast_signed()),
        };
        let ended = pods.iter().map(async |pod| {
            if !shutdown.fails_pods() {
                return pod.suspend(grace.as_secs().cast_signed()).await;
            }
            // A static pod that had failed would not start again with the machine.
            if pod.is_static {
                pod.gone()
            } else {
                pod.fail(failure.clone())
            }
            let _ = pod.subscribe().wait_for(|published| published.over).await;
        });
        let _ = tokio::time::timeout(grace + MARGIN, futures::future::join_all(ended)).await;
    }
    tokio::time::sleep(MARGIN).await;
    shutdown.done.cancel();
}
