//! The process-wide metrics registry. Each component keeps its metrics in statics, which are registered on first use.
//!
//! Invariant: no label has values that a client chooses freely.

mod exposition;
mod process;

pub use exposition::{Exposition, Labels, Sample, SampleValue};
pub use process::measure_process;
pub use prometheus::{Gauge, GaugeVec, Histogram, HistogramVec, IntCounter, IntCounterVec};

use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::proto::{Metric, MetricFamily, MetricType};
use prometheus::{HistogramOpts, Opts, TextEncoder};
use std::sync::LazyLock;

/// The `Content-Type` of the Prometheus text format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The store's only metric. It is defined here because the store crate has no other use for metrics.
pub static WAL_FSYNC: LazyLock<Histogram> = LazyLock::new(|| {
    let help = "Latency of fsync calls on the store's write-ahead log, in seconds.";
    histogram("etcd_disk_wal_fsync_duration_seconds", help, &exponential(0.001, 2.0, 14))
});

/// Updates gauges. Returns `false` to unregister itself.
type Refresh = Box<dyn Fn() -> bool + Send>;

static REFRESHES: Mutex<Vec<Refresh>> = Mutex::new(Vec::new());

#[expect(clippy::expect_used, reason = "names, labels and buckets are constants")]
fn registered<M: Collector + Clone + 'static>(metric: prometheus::Result<M>) -> M {
    let metric = metric.expect("the metric definition is valid");
    if let Err(error) = prometheus::register(Box::new(metric.clone())) {
        tracing::error!(%error, "failed to register a metric");
    }
    metric
}

/// Registers a counter without labels.
#[must_use]
pub fn counter(name: &str, help: &str) -> IntCounter {
    registered(IntCounter::new(name, help))
}

/// Registers a counter with labels.
#[must_use]
pub fn counters(name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    registered(IntCounterVec::new(Opts::new(name, help), labels))
}

/// Registers a gauge without labels.
#[must_use]
pub fn gauge(name: &str, help: &str) -> Gauge {
    registered(Gauge::new(name, help))
}

/// Registers a gauge with labels.
#[must_use]
pub fn gauges(name: &str, help: &str, labels: &[&str]) -> GaugeVec {
    registered(GaugeVec::new(Opts::new(name, help), labels))
}

/// Registers a histogram without labels.
#[must_use]
pub fn histogram(name: &str, help: &str, buckets: &[f64]) -> Histogram {
    registered(Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets.to_vec())))
}

/// Registers a histogram with labels.
#[must_use]
pub fn histograms(name: &str, help: &str, labels: &[&str], buckets: &[f64]) -> HistogramVec {
    registered(HistogramVec::new(HistogramOpts::new(name, help).buckets(buckets.to_vec()), labels))
}

/// Returns `count` bucket bounds, each `factor` times the previous one.
#[must_use]
pub fn exponential(first: f64, factor: f64, count: usize) -> Vec<f64> {
    std::iter::successors(Some(first), |bound| Some(bound * factor)).take(count).collect()
}

/// Calls `refresh` before each scrape, until it returns `false`. The callback must be fast.
pub fn before_reading(refresh: impl Fn() -> bool + Send + 'static) {
    REFRESHES.lock().push(Box::new(refresh));
}

/// The server that is being scraped. A master runs both, and each metric must be reported by only one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Server {
    /// The API server, which also reports the scheduler, the controllers and the store.
    Api,
    /// The node agent's server.
    Node,
}

/// The values of all metrics at one point in time.
pub struct Snapshot(Vec<MetricFamily>);

/// Labels that a series must have, each with a predicate on its value.
pub(crate) type LabelFilter<'a> = &'a [(&'a str, fn(&str) -> bool)];

impl Snapshot {
    /// Gathers all registered metrics.
    #[must_use]
    pub fn take() -> Self {
        REFRESHES.lock().retain(|refresh| refresh());
        Self(prometheus::gather())
    }

    /// Encodes the metrics of `server` in the Prometheus text format.
    #[must_use]
    pub fn text(mut self, server: Server) -> String {
        self.0.retain(|family| {
            let is = |prefixes: &[&str]| prefixes.iter().any(|prefix| family.name().starts_with(prefix));
            is(&["process_", "rest_client_", "kubernetes_", "orlop_traces_"])
                || is(&["kubelet_", "kubeproxy_"]) == (server == Server::Node)
        });
        TextEncoder::new().encode_to_string(&self.0).unwrap_or_default()
    }

    fn series<'a>(
        &'a self,
        name: &str,
        wanted: LabelFilter<'a>,
    ) -> Option<(MetricType, impl Iterator<Item = &'a Metric>)> {
        let family = self.0.iter().find(|family| family.name() == name)?;
        let has = |metric: &Metric, (label, holds): &(&str, fn(&str) -> bool)| {
            metric.get_label().iter().any(|pair| pair.name() == *label && holds(pair.value()))
        };
        let found = family.get_metric().iter().filter(move |metric| wanted.iter().all(|w| has(metric, w)));
        Some((family.get_field_type(), found))
    }

    /// Returns the sum of all series of a counter or gauge, or `None` if no metric has this name.
    #[must_use]
    pub fn total(&self, name: &str) -> Option<f64> {
        self.sum(name, &[])
    }

    pub(crate) fn sum(&self, name: &str, wanted: LabelFilter<'_>) -> Option<f64> {
        let (kind, series) = self.series(name, wanted)?;
        Some(series.fold(0.0, |sum, metric| match kind {
            MetricType::COUNTER => sum + metric.get_counter().get_value(),
            _ => sum + metric.get_gauge().get_value(),
        }))
    }

    /// Returns the bucket bounds and cumulative counts, summed over all matching histograms. The last bound is
    /// infinite.
    pub(crate) fn buckets(&self, name: &str, wanted: LabelFilter<'_>) -> Vec<(f64, u64)> {
        let mut all: Vec<(f64, u64)> = Vec::new();
        for metric in self.series(name, wanted).into_iter().flat_map(|(_, series)| series) {
            let histogram = metric.get_histogram();
            let finite = histogram.get_bucket().iter().map(|b| (b.upper_bound(), b.cumulative_count()));
            for (at, (bound, count)) in
                finite.chain([(f64::INFINITY, histogram.get_sample_count())]).enumerate()
            {
                match all.get_mut(at) {
                    Some((_, sum)) => *sum += count,
                    None => all.push((bound, count)),
                }
            }
        }
        all
    }
}
