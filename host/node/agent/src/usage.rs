//! CPU usage rates of the node and its pods. The kernel's counters are cumulative, so a rate needs two readings.

use crate::host_facts;
use orlop_apimachinery::ErrorChain;
use orlop_container::Runtime;
use orlop_container::cri::{CpuUsage, PodSandboxFilter, PodSandboxStats};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The interval between readings.
const INTERVAL: Duration = Duration::from_secs(10);
/// The shortest period over which an average is meaningful.
const MIN_NANOS: i64 = 1_000_000_000;

/// The counters at one moment, by sandbox or container ID. The node has the empty ID.
type Reading = HashMap<String, CpuUsage>;

/// Keeps the last two readings.
#[derive(Default)]
pub(crate) struct Usage {
    /// The newer one first.
    readings: Mutex<[Arc<Reading>; 2]>,
}

/// Takes readings until `cancel`.
pub(crate) async fn follow(usage: Arc<Usage>, runtime: Arc<dyn Runtime>, cancel: CancellationToken) {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = cancel.cancelled() => return,
            _ = ticks.tick() => {}
        }
        match runtime.list_pod_sandbox_stats(PodSandboxFilter::default()).await {
            Ok(pods) => usage.store(host_facts::cpu_usage(), &pods),
            Err(error) => {
                tracing::debug!(error = %ErrorChain(&error), "the usage of the pods cannot be read")
            }
        }
    }
}

impl Usage {
    fn store(&self, node: CpuUsage, pods: &[PodSandboxStats]) {
        let mut reading = Reading::from([(String::new(), node)]);
        for pod in pods {
            reading.insert(pod.id.clone(), pod.cpu);
            reading.extend(pod.containers.iter().map(|c| (c.id.clone(), c.cpu)));
        }
        let mut readings = self.readings.lock();
        readings.swap(0, 1);
        readings[0] = Arc::new(reading);
    }

    /// Returns the average usage in nanocores up to `now`, since the older reading or, for a younger container, since
    /// the newer one. Returns `None` if no reading is old enough.
    pub(crate) fn nano_cores(&self, id: &str, now: CpuUsage) -> Option<u64> {
        let readings = self.readings.lock().clone();
        readings.iter().rev().find_map(|reading| {
            let then = reading.get(id)?;
            let nanos = u128::try_from(now.timestamp - then.timestamp).ok()?;
            let used = now.usage_core_nano_seconds.checked_sub(then.usage_core_nano_seconds)?;
            if now.timestamp - then.timestamp < MIN_NANOS {
                return None;
            }
            u64::try_from(u128::from(used) * 1_000_000_000 / nanos).ok()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn at(seconds: i64, used: u64) -> CpuUsage {
        CpuUsage {
            timestamp: seconds * SECOND,
            usage_core_nano_seconds: used * 1_000_000_000,
            ..CpuUsage::default()
        }
    }

    #[test]
    fn a_rate_goes_back_to_the_older_reading() {
        let usage = Usage::default();
        assert_eq!(usage.nano_cores("", at(0, 0)), None);
        usage.store(at(0, 100), &[]);
        assert_eq!(usage.nano_cores("", at(4, 102)), Some(500_000_000));
        assert_eq!(usage.nano_cores("", at(0, 100)), None, "no time has passed");
        usage.store(at(10, 110), &[]);
        assert_eq!(usage.nano_cores("", at(20, 110)), Some(500_000_000));
        usage.store(at(20, 110), &[]);
        assert_eq!(usage.nano_cores("", at(30, 110)), Some(0));
        assert_eq!(usage.nano_cores("", at(30, 5)), None, "a counter that was reset has no rate");
        assert_eq!(usage.nano_cores("other", at(30, 5)), None);
    }
}
