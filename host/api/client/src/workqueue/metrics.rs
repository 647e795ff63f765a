//! The `workqueue_*` metrics of a named queue.

use orlop_telemetry::metrics::{
    Gauge, GaugeVec, Histogram, HistogramVec, IntCounter, IntCounterVec, counters, exponential, gauges,
    histograms,
};
use std::sync::LazyLock;
use tokio::time::Instant;

struct Families {
    adds: IntCounterVec,
    retries: IntCounterVec,
    waited: HistogramVec,
    worked: HistogramVec,
    depth: GaugeVec,
    unfinished: GaugeVec,
    longest: GaugeVec,
}

static ALL: LazyLock<Families> = LazyLock::new(|| {
    let (name, buckets) = (&["name"], &exponential(1e-4, 10.0, 8));
    Families {
        adds: counters("workqueue_adds_total", "Number of keys added to the queue.", name),
        retries: counters("workqueue_retries_total", "Number of keys added again after a failure.", name),
        waited: histograms(
            "workqueue_queue_duration_seconds",
            "Time that keys spent in the queue before processing.",
            name,
            buckets,
        ),
        worked: histograms("workqueue_work_duration_seconds", "Time spent processing a key.", name, buckets),
        depth: gauges("workqueue_depth", "Number of keys in the queue.", name),
        unfinished: gauges(
            "workqueue_unfinished_work_seconds",
            "Total time spent so far on the keys being processed.",
            name,
        ),
        longest: gauges(
            "workqueue_longest_running_processor_seconds",
            "Time spent so far on the oldest key being processed.",
            name,
        ),
    }
});

pub(super) struct QueueMetrics {
    pub(super) adds: IntCounter,
    pub(super) retries: IntCounter,
    pub(super) waited: Histogram,
    pub(super) worked: Histogram,
    levels: [Gauge; 3],
}

impl QueueMetrics {
    pub(super) fn new(name: &str) -> Self {
        let name = &[name];
        Self {
            adds: ALL.adds.with_label_values(name),
            retries: ALL.retries.with_label_values(name),
            waited: ALL.waited.with_label_values(name),
            worked: ALL.worked.with_label_values(name),
            levels: [&ALL.depth, &ALL.unfinished, &ALL.longest].map(|all| all.with_label_values(name)),
        }
    }

    /// Updates the gauges. `held` yields the start time of each key being processed.
    pub(super) fn show<'a>(&self, depth: usize, held: impl Iterator<Item = &'a Instant>) {
        let ages = held.map(|since| since.elapsed().as_secs_f64());
        let (sum, most) = ages.fold((0.0, 0.0), |(sum, most), age| (sum + age, age.max(most)));
        self.levels.iter().zip([depth as f64, sum, most]).for_each(|(gauge, value)| gauge.set(value));
    }
}

impl Drop for QueueMetrics {
    fn drop(&mut self) {
        self.show(0, std::iter::empty());
    }
}
