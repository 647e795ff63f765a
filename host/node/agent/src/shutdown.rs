//! Stops all pods before the host shuts down, the critical ones last.
//!
//! By default only their containers are stopped, and they restart after the reboot. If a grace period is configured,
//! the pods fail, as with the kubelet, so that their controllers replace them.

use crate::config::shutdown::{MARGIN, Shutdown};
use crate::pod::handle::Failure;
use crate::pod::model::is_critical;
use crate::registry::Registry;
use std::sync::Arc;

const MESSAGE: &str = "Pod was terminated in response to imminent node shutdown.";
/// Stops the node's pods when a shutdown begins.
pub(crate) struct ShutdownManager {
    pub(crate) shutdown: Shutdown,
    pub(crate) registry: Arc<Registry>,
}

impl ShutdownManager {
    /// Waits for a shutdown, then stops the pods.
    pub(crate) async fn run(self) {
        let shutdown = &self.shutdown;
        shutdown.begun.cancelled().await;

        for (critical, grace) in [false, true].into_iter().zip(shutdown.graces()) {
            let mut pods = self.registry.all();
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
                // A static pod is not failed, because it would then not restart after the reboot.
                if pod.is_static {
                    pod.gone()
                } else {
                    pod.fail(failure.clone())
                }
                let _ = pod.subscribe().wait_for(|published| published.is_finished).await;
            });
            let _ = tokio::time::timeout(grace + MARGIN, futures::future::join_all(ended)).await;
        }
        tokio::time::sleep(MARGIN).await;
        shutdown.done.cancel();
    }
}
