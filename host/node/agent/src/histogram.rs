//! A histogram of durations that is dropped with its owner, unlike one in the process registry.

use orlop_telemetry::metrics::{Exposition, Labels};
use std::time::Duration;

/// Counts durations in cumulative buckets.
#[derive(Clone, Debug)]
pub(crate) struct Histogram {
    /// Each upper bound in seconds, with the number of durations up to it.
    buckets: Vec<(f64, u64)>,
    count: u64,
    sum: Duration,
}

impl Histogram {
    pub(crate) fn new(bounds: &[f64]) -> Self {
        Self { buckets: bounds.iter().map(|bound| (*bound, 0)).collect(), count: 0, sum: Duration::ZERO }
    }

    pub(crate) fn observe(&mut self, took: Duration) {
        for (bound, count) in &mut self.buckets {
            *count += u64::from(took.as_secs_f64() <= *bound);
        }
        self.count += 1;
        self.sum = self.sum.saturating_add(took);
    }

    /// Adds the histogram to `out` as the metric `name`.
    pub(crate) fn expose(&self, out: &mut Exposition, name: &str, labels: Labels<'_>) {
        out.histogram(name, "", labels, self.buckets.iter().copied(), self.count, self.sum.as_secs_f64());
    }
}
