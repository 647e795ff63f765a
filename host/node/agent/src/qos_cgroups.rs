//! Keeps the CPU weights of the cgroups above pods in line with what their pods request.
//!
//! A Guaranteed pod competes directly with the cgroups `burstable` and `besteffort`. Each pod gets its request under
//! contention only if `burstable` weighs as much as its pods together, and `besteffort` as little as possible.

use crate::pod::model::spec_of;
use crate::qos::{self, QosClass};
use crate::registry::Registry;
use orlop_apimachinery::ErrorChain;
use orlop_container::Runtime;
use orlop_container::cri::LinuxContainerResources;
use orlop_telemetry::metrics::{HistogramVec, exponential, histograms};
use std::sync::Arc;
use std::sync::LazyLock;
use std::time::Duration;

/// Minimum time between two updates, so that a burst of pods causes few.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// The weights are written again after this time, in case a write failed or somebody changed them.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

static DURATIONS: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "How long it took to change the cgroup of a QoS class.";
    histograms(
        "kubelet_cgroup_manager_duration_seconds",
        help,
        &["operation_type"],
        &exponential(0.005, 2.0, 12),
    )
});

/// Maintains the CPU weights of the QoS cgroups.
pub(crate) struct QosCgroups {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) cgroup_root: String,
    pub(crate) allocatable_cpu_millis: i64,
}

impl QosCgroups {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut written = None;
        loop {
            let wanted = self.demand();
            if written.replace(wanted) != Some(wanted) {
                self.write(wanted.1).await;
            }
            tokio::time::sleep(MIN_INTERVAL).await;
            if tokio::time::timeout(RESYNC_INTERVAL, self.registry.changed.notified()).await.is_err() {
                written = None;
            }
        }
    }

    /// Returns whether there are any pods, and the milli-CPUs that Burstable pods request. Without pods, the cgroups
    /// may be removed.
    fn demand(&self) -> (bool, i64) {
        let pods = self.registry.all();
        let requests = pods.iter().filter_map(|handle| {
            let published = handle.published.borrow();
            let spec = spec_of(&published.pod);
            (!published.is_finished && qos::class_of(spec) == QosClass::Burstable)
                .then(|| qos::requests_of(spec).cpu_millis)
        });
        (!pods.is_empty(), requests.fold(0, i64::saturating_add))
    }

    async fn write(&self, burstable_millis: i64) {
        let allocatable = self.allocatable_cpu_millis;
        for (below, millis) in [("", allocatable), ("/burstable", burstable_millis), ("/besteffort", 0)] {
            let cgroup = format!("/{}{below}", self.cgroup_root);
            let weight = LinuxContainerResources {
                cpu_shares: qos::cpu_shares(millis).unsigned_abs(),
                ..Default::default()
            };
            let _timer = DURATIONS.with_label_values(&["update"]).start_timer();
            if let Err(error) = self.runtime.limit_cgroup(&cgroup, weight).await {
                tracing::warn!(cgroup, error = %ErrorChain(&error), "cannot set the CPU weight");
            }
        }
    }
}
