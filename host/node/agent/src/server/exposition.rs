//! Prometheus' text format.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write as _};
use std::time::Duration;

/// Samples in any order; they come out by their names.
#[derive(Default)]
pub(crate) struct Exposition {
    samples: BTreeMap<&'static str, String>,
    histograms: BTreeSet<&'static str>,
}

/// Durations. Unlike a histogram of the process's registry, it goes with its owner.
#[derive(Clone, Debug)]
pub(crate) struct Histogram {
    /// Each upper bound in seconds, and how many durations were within it.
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
}

/// Labels, each with a comma after it, so that they can be joined.
pub(crate) fn labels(all: &[(&str, &str)]) -> String {
    all.iter()
        .map(|(name, value)| {
            format!("{name}=\"{}\",", value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
        })
        .collect()
}

impl Exposition {
    pub(crate) fn add(&mut self, name: &'static str, labels: &str, value: impl Display) {
        self.sample(name, "", labels, value);
    }

    fn sample(&mut self, name: &'static str, suffix: &str, labels: &str, value: impl Display) {
        let out = self.samples.entry(name).or_default();
        let _ = match labels.strip_suffix(',') {
            Some(labels) => writeln!(out, "{name}{suffix}{{{labels}}} {value}"),
            None => writeln!(out, "{name}{suffix} {value}"),
        };
    }

    pub(crate) fn add_histogram(&mut self, name: &'static str, labels: &str, histogram: &Histogram) {
        self.histograms.insert(name);
        for (bound, count) in &histogram.buckets {
            self.sample(name, "_bucket", &format!("{labels}le=\"{bound}\","), count);
        }
        self.sample(name, "_bucket", &format!("{labels}le=\"+Inf\","), histogram.count);
        self.sample(name, "_sum", labels, histogram.sum.as_secs_f64());
        self.sample(name, "_count", labels, histogram.count);
    }

    pub(crate) fn text(self) -> String {
        let kind = |name: &str| match name {
            _ if self.histograms.contains(name) => "histogram",
            _ if name.ends_with("_total") || name == "kubelet_evictions" => "counter",
            _ => "gauge",
        };
        self.samples
            .iter()
            .map(|(name, samples)| format!("# TYPE {name} {}\n{samples}", kind(name)))
            .collect()
    }
}
