//! Which figures are kept, and how each follows from the metrics.

use crate::metrics::{Snapshot, Wanted};
use std::time::Instant;

#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// The sum of gauges.
    Level,
    /// How fast the sum of counters grows.
    Rate,
    /// The 99th percentile of what histograms have observed since the sample before.
    Percentile,
}

pub(super) struct Figure {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    pub(super) unit: &'static str,
    pub(super) kind: Kind,
    metric: &'static str,
    wanted: Wanted<'static>,
}

const fn figure(
    (name, title, unit): (&'static str, &'static str, &'static str),
    kind: Kind,
    metric: &'static str,
    wanted: Wanted<'static>,
) -> Figure {
    Figure { name, title, unit, kind, metric, wanted }
}

/// The file knows a figure by its place here: new ones come last, and none goes.
#[rustfmt::skip]
pub(super) const FIGURES: [Figure; 18] = {
    use Kind::{Level, Percentile, Rate};
    [
        figure(("nodes", "Nodes", "count"), Level, "orlop_nodes", &[]),
        figure(("nodes_ready", "Nodes ready", "count"), Level, "orlop_nodes", &[("ready", |is| is == "true")]),
        figure(("pods", "Pods", "count"), Level, "orlop_pods", &[]),
        figure(("pods_pending", "Pods pending", "count"), Level, "orlop_pods", &[("phase", |is| is == "Pending")]),
        figure(("pods_running", "Pods running", "count"), Level, "orlop_pods", &[("phase", |is| is == "Running")]),
        figure(("pods_failed", "Pods failed", "count"), Level, "orlop_pods", &[("phase", |is| is == "Failed")]),
        figure(("container_restarts", "Restarts of containers", "per_second"), Rate, "orlop_container_restarts_total", &[]),
        figure(("api_requests", "API requests", "per_second"), Rate, "apiserver_request_total", &[]),
        figure(("api_errors", "API errors", "per_second"), Rate, "apiserver_request_total", &[("code", |is| is.starts_with('5'))]),
        figure(("api_latency_p99", "API latency, p99", "seconds"), Percentile, "apiserver_request_duration_seconds", &[]),
        figure(("pods_scheduled", "Pods scheduled", "per_second"), Rate, "orlop_pods_bound_total", &[]),
        figure(("pods_unschedulable", "Pods without a node", "count"), Level, "orlop_pods_unschedulable", &[]),
        figure(("workqueue_depth", "Keys that controllers have to do", "count"), Level, "workqueue_depth", &[]),
        figure(("store_bytes", "Size of the store", "bytes"), Level, "etcd_mvcc_db_total_size_in_bytes", &[]),
        figure(("master_cpu", "Processors of this master", "cores"), Rate, "process_cpu_seconds_total", &[]),
        figure(("master_memory", "Memory of this master", "bytes"), Level, "process_resident_memory_bytes", &[]),
        figure(("cluster_cpu", "Processors of all nodes", "cores"), Level, "orlop_nodes_cpu_usage_cores", &[]),
        figure(("cluster_memory", "Memory of all nodes", "bytes"), Level, "orlop_nodes_memory_usage_bytes", &[]),
    ]
};

/// What the sample before has seen of a figure.
#[derive(Default)]
struct Before {
    sum: f64,
    buckets: Vec<(f64, u64)>,
}

#[derive(Default)]
pub(super) struct Sampler {
    at: Option<Instant>,
    before: [Before; FIGURES.len()],
}

impl Sampler {
    /// A value for each figure that has one now.
    pub(super) fn sample(&mut self, metrics: &Snapshot) -> Vec<Option<f64>> {
        let seconds = self.at.replace(Instant::now()).map(|at| at.elapsed().as_secs_f64());
        let value = |(figure, before): (&Figure, &mut Before)| match figure.kind {
            Kind::Level => metrics.sum(figure.metric, figure.wanted),
            Kind::Rate => {
                let sum = metrics.sum(figure.metric, figure.wanted).unwrap_or_default();
                Some((sum - std::mem::replace(&mut before.sum, sum)) / seconds?)
            }
            Kind::Percentile => {
                let earlier =
                    std::mem::replace(&mut before.buckets, metrics.buckets(figure.metric, figure.wanted));
                percentile(&earlier, &before.buckets)
            }
        };
        FIGURES.iter().zip(&mut self.before).map(value).collect()
    }
}

/// As `histogram_quantile(0.99, …)` of what was added: linear within a bucket.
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
    fn the_percentile_is_of_what_was_added() {
        let buckets = |a, b, c| [(1.0, a), (3.0, b), (f64::INFINITY, c)];
        assert_eq!(percentile(&buckets(0, 900, 900), &buckets(98, 1000, 1000)), Some(2.0));
        assert_eq!(percentile(&[], &buckets(1, 1, 100)), Some(3.0), "beyond the last bound");
        assert_eq!(percentile(&buckets(1, 1, 1), &buckets(1, 1, 1)), None);
    }
}
