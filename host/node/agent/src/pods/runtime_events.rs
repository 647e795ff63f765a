//! Forwards the runtime's events to pod workers, like the kubelet's pod lifecycle event generator (PLEG).

use crate::registry::Registry;
use futures::StreamExt;
use orlop_apimachinery::ErrorChain;
use orlop_container::Runtime;
use orlop_container::cri::{
    ContainerEventType, ContainerFilter, ContainerState, PodSandboxFilter, PodSandboxState,
};
use orlop_telemetry::metrics::{Histogram, exponential, histogram};
use std::collections::HashSet;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// How often the runtime's state is compared with the workers', in case an event was lost.
const RELIST_INTERVAL: Duration = Duration::from_secs(60);

/// The duration of a relist, and the interval between two.
static RELIST_METRICS: LazyLock<[Histogram; 2]> = LazyLock::new(|| {
    let buckets = exponential(0.005, 2.0, 16);
    [
        histogram(
            "kubelet_pleg_relist_duration_seconds",
            "How long it took to list the runtime's pods.",
            &buckets,
        ),
        histogram(
            "kubelet_pleg_relist_interval_seconds",
            "Time between two lists of the runtime's pods.",
            &buckets,
        ),
    ]
});

/// Notifies workers when their containers or sandboxes stop.
pub(crate) struct RuntimeWatcher {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) registry: Arc<Registry>,
}

impl RuntimeWatcher {
    /// Passes the runtime's events on to the workers, until `cancel`.
    pub(crate) async fn run(self, cancel: CancellationToken) {
        let mut relist = tokio::time::interval(RELIST_INTERVAL);
        relist.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut events = self.runtime.get_container_events();
        let mut last_relist: Option<Instant> = None;
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                event = events.next() => match event {
                    Some(event) => {
                        let ends = matches!(
                            event.container_event_type,
                            ContainerEventType::Stopped | ContainerEventType::Deleted
                        );
                        if !ends {
                            continue;
                        }
                        let Some(handle) = self.registry.get(&event.pod.uid) else { continue };
                        if event.is_sandbox() {
                            handle.sandbox_changed(&event.pod_sandbox_id);
                        } else {
                            handle.container_changed(&event.container_id);
                        }
                    }
                    None => {
                        tracing::warn!("the runtime's event stream ended, subscribing again");
                        tokio::select! {
                            () = cancel.cancelled() => return,
                            () = tokio::time::sleep(Duration::from_secs(1)) => {}
                        }
                        events = self.runtime.get_container_events();
                        self.relist().await;
                    }
                },
                _ = relist.tick() => {
                    let ([duration, interval], began) = (&*RELIST_METRICS, Instant::now());
                    if let Some(last) = last_relist.replace(began) {
                        interval.observe(began.duration_since(last).as_secs_f64());
                    }
                    self.relist().await;
                    duration.observe(began.elapsed().as_secs_f64());
                }
            }
        }
    }

    /// Notifies workers of containers and sandboxes that are no longer running.
    async fn relist(&self) {
        let containers = self.runtime.list_containers(ContainerFilter::default()).await;
        let sandboxes = self.runtime.list_pod_sandbox(PodSandboxFilter::default()).await;
        let (containers, sandboxes) = match (containers, sandboxes) {
            (Ok(containers), Ok(sandboxes)) => (containers, sandboxes),
            (Err(error), _) | (_, Err(error)) => {
                tracing::warn!(error = %ErrorChain(&error), "the runtime could not be listed");
                return;
            }
        };
        let running: HashSet<&str> =
            containers.iter().filter(|c| c.state == ContainerState::Running).map(|c| c.id.as_str()).collect();
        let ready: HashSet<&str> =
            sandboxes.iter().filter(|s| s.state == PodSandboxState::Ready).map(|s| s.id.as_str()).collect();
        for handle in self.registry.all() {
            let published = handle.published();
            for (id, _, believed) in published.containers.iter().filter_map(|c| c.current.as_ref()) {
                if *believed && !running.contains(id.as_ref()) {
                    handle.container_changed(id);
                }
            }
            if let Some(id) = published.sandbox_id.filter(|id| !ready.contains(id.as_ref())) {
                handle.sandbox_changed(&id);
            }
        }
    }
}
