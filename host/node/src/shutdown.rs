//! Ends all pods before the machine goes down: the critical ones last.

use crate::pod::actions::Shared;
use crate::pod::worker::Failure;
use crate::pods::admission::is_critical;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const MESSAGE: &str = "Pod was terminated in response to imminent node shutdown.";
/// For a kill after the grace, and for the last statuses.
const MARGIN: Duration = Duration::from_secs(2);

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

    /// Whether pods are to be ended at all.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.graces != [Duration::ZERO; 2]
    }

    /// Makes the node NotReady, and returns when its pods have ended or their time is over.
    pub async fn end_pods(&self) {
        self.begun.cancel();
        let _ =
            tokio::time::timeout(self.graces[0] + self.graces[1] + 3 * MARGIN, self.done.cancelled()).await;
    }
}

pub(crate) async fn follow(node: Arc<Shared>) {
    let Shutdown { graces, begun, done } = &node.config.shutdown;
    begun.cancelled().await;
    node.pressures.send_modify(|_| ());
    for (critical, grace) in [false, true].into_iter().zip(graces) {
        let mut pods = node.registry.all();
        pods.retain(|pod| critical == (pod.is_static || is_critical(&pod.published().pod)));
        let failure = Failure {
            reason: "Terminated".into(),
            message: MESSAGE.into(),
            disruption: Some(MESSAGE.into()),
            grace: Some(grace.as_secs().cast_signed()),
        };
        let ended = pods.iter().map(async |pod| {
            // A static pod that had failed would not start again with the machine.
            if pod.is_static {
                pod.gone()
            } else {
                pod.fail(failure.clone())
            }
            let _ = pod.subscribe().wait_for(|published| published.over).await;
        });
        let _ = tokio::time::timeout(*grace + MARGIN, futures::future::join_all(ended)).await;
    }
    tokio::time::sleep(MARGIN).await;
    done.cancel();
}
