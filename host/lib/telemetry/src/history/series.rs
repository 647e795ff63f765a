//! The series that the history records, and how each is computed from the metrics.

use crate::metrics::{LabelFilter, Snapshot};
use std::time::Instant;

#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// The sum of gauges.
    Level,
    /// The rate of increase of the sum of counters.
    Rate,
    /// The 99th percentile of the histogram observations since the previous sample.
    Percentile,
}

pub(super) struct Definition {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    pub(super) unit: &'static str,
    pub(super) kind: Kind,
    metric: &'static str,
    wanted: LabelFilter<'static>,
}

const fn definition(
    (name, title, unit): (&'static str, &'static str, &'static str),
    kind: Kind,
    metric: &'static str,
    wanted: LabelFilter<'static>,
) -> Definition {
    Definition { name, title, unit, kind, metric, wanted }
}

/// The file identifies a series by its index here. Append new series, and never remove one.
#[rustfmt::skip]
pub(super) const SERIES: [Definition; 18] = {
    use Kind::{Level, Percentile, Rate};
    [
        definition(("nodes", "Nodes", "count"), Level, "orlop_nodes", &[]),
        definition(("nodes_ready", "Nodes ready", "count"), Level, "orlop_nodes", &[("ready", |is| is == "true")]),
        definition(("pods", "Pods", "count"), Level, "orlop_pods", &[]),
        definition(("pods_pending", "Pods pending", "count"), Level, "orlop_pods", &[("phase", |is| is == "Pending")]),
        definition(("pods_running", "Pods running", "count"), Level, "orlop_pods", &[("phase", |is| is == "Running")]),
        definition(("pods_failed", "Pods failed", "count"), Level, "orlop_pods", &[("phase", |is| is == "Failed")]),
        definition(("container_restarts", "Container restarts", "per_second"), Rate, "orlop_container_restarts_total", &[]),
        definition(("api_requests", "API requests", "per_second"), Rate, "apiserver_request_total", &[]),
        definition(("api_errors", "API errors", "per_second"), Rate, "apiserver_request_total", &[("code", |is| is.starts_with('5'))]),
        definition(("api_latency_p99", "API latency, p99", "seconds"), Percentile, "apiserver_request_duration_seconds", &[]),
        definition(("pods_scheduled", "Pods scheduled", "per_second"), Rate, "orlop_pods_bound_total", &[]),
        definition(("pods_unschedulable", "Unschedulable pods", "count"), Level, "orlop_pods_unschedulable", &[]),
        definition(("workqueue_depth", "Controller queue depth", "count"), Level, "workqueue_depth", &[]),
        definition(("store_bytes", "Store size", "bytes"), Level, "etcd_mvcc_db_total_size_in_bytes", &[]),
        definition(("master_cpu", "CPU usage of this master", "cores"), Rate, "process_cpu_seconds_total", &[]),
        definition(("master_memory", "Memory usage of this master", "bytes"), Level, "process_resident_memory_bytes", &[]),
        definition(("cluster_cpu", "CPU usage of all nodes", "cores"), Level, "orlop_nodes_cpu_usage_cores", &[]),
        definition(("cluster_memory", "Memory usage of all nodes", "bytes"), Level, "orlop_nodes_memory_usage_bytes", &[]),
    ]
};

/// The state of a series at the previous sample.
#[derive(Default)]
struct PreviousSample {
    sum: f64,
    buckets: Vec<(f64, u64)>,
}

#[derive(Default)]
pub(super) struct Sampler {
    at: Option<Instant>,
    before: [PreviousSample; SERIES.len()],
}

impl Sampler {
    /// Returns the current value of each series, if it has one.
    pub(super) fn sample(&mut self, metrics: &Snapshot) -> Vec<Option<f64>> {
        let seconds = self.at.replace(Instant::now()).map(|at| at.elapsed().as_secs_f64());
        let value = |(definition, before): (&Definition, &mut PreviousSample)| match definition.kind {
            Kind::Level => metrics.sum(definition.metric, definition.wanted),
            Kind::Rate => {
                let sum = metrics.sum(definition.metric, definition.wanted).unwrap_or_default();
                Some((sum - std::mem::replace(&mut before.sum, sum)) / seconds?)
            }
            Kind::Percentile => {
                let earlier = std::mem::replace(
                    &mut before.buckets,
                    metrics.buckets(definition.metric, definition.wanted),
                );
                percentile(&earlier, &before.buckets)
            }
        };
        SERIES.iter().zip(&mut self.before).map(value).collect()
    }
}

/// Like `histogram_quantile(0.99, …)` over the new observations, with linear interpolation within a bucket.
fn percentile(earlier: &[(f64, u64)], now: &[(f64, u64)]) -> Option<f64> {
    let counts = earlier.iter().map(|(_, count)| *count).chain(std::iter::repeat(0));
    let added =
        now.iter().zip(counts).map(|((bound, now), earlier)| (*bound, now.saturating_sub(earlier) as f64));
    let rank = added.clone().last().filter(|(_, all)| *all > 0.0)?.1 * 0.99;
    let (mut lower, mut below) = (0.0, 0.0);
    for (bound, count) in added.filter(|(bound, _)| bound.is_finite()) {
        if count >= rank {
            return Some(lower + (bound - lower) * (rank - below) / (count - below));
        }
        (lower, below) = (bound, count);
    }
    Some(lower)
}

#[cfg(test)]
mod tests {
    use super::percentile;

    #[test]
    fn the_percentile_covers_only_new_observations() {
        let buckets = |a, b, c| [(1.0, a), (3.0, b), (f64::INFINITY, c)];
        assert_eq!(percentile(&buckets(0, 900, 900), &buckets(98, 1000, 1000)), Some(2.0));
        assert_eq!(percentile(&[], &buckets(1, 1, 100)), Some(3.0), "beyond the last bound");
        assert_eq!(percentile(&buckets(1, 1, 1), &buckets(1, 1, 1)), None);
    }
}
