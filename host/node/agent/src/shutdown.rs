//! Stops all pods before the host shuts down, or for `orlop stop`, the critical ones last.
//!
//! By default only their containers are stopped, and they restart after the reboot, or their pod ends with the condition
//! `DisruptionTarget`. If a grace period is configured, the pods fail, as with the kubelet, so that their controllers
//! replace them.

pub(crate) mod interruption;
pub(crate) mod offline;

use crate::config::shutdown::{MARGIN, Progress, Shutdown};
use crate::pod::actions::containers::KillInputs;
use crate::pod::handle::{Failure, Handle};
use crate::pod::model::{Role, is_critical, spec_of};
use crate::registry::Registry;
use std::sync::Arc;

pub(crate) const MESSAGE: &str = "Pod was terminated in response to imminent node shutdown.";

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
                    return self.suspend(pod, grace.as_secs().cast_signed()).await;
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

    /// Stops a pod's containers within at most `limit` seconds, and reports that.
    async fn suspend(&self, handle: &Handle, limit: i64) {
        let snapshot = handle.published();
        let is_running = snapshot.containers.iter().any(|c| matches!(c.current, Some((_, _, true))));
        if !is_running {
            return handle.suspend(limit).await;
        }

        let meta = &snapshot.pod.metadata;
        let pod = [&meta.namespace, &meta.name].map(|part| part.as_deref().unwrap_or_default()).join("/");
        let grace = spec_of(&snapshot.pod).termination_grace_period_seconds.unwrap_or(30).min(limit);

        self.shutdown.report(Progress::Stopping { pod: pod.clone(), grace });
        handle.suspend(limit).await;
        self.shutdown.report(Progress::Stopped { pod });
    }
}

/// Stops the containers of one pod together, and then its sidecars in reverse order. Returns the first error, after
/// trying all.
pub(crate) async fn in_order<E, F: Future<Output = Result<(), E>>>(
    containers: Vec<KillInputs>,
    stop: impl Fn(KillInputs) -> F,
) -> Result<(), E> {
    let (mut sidecars, others): (Vec<_>, Vec<_>) =
        containers.into_iter().partition(|c| c.role == Role::Sidecar);
    sidecars.sort_by_key(|sidecar| std::cmp::Reverse(sidecar.index));

    let mut results = futures::future::join_all(others.into_iter().map(&stop)).await;
    for sidecar in sidecars {
        results.push(stop(sidecar).await);
    }
    results.into_iter().collect()
}
