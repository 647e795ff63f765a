//! Prometheus text for samples that are not in the process registry.

use prometheus::TextEncoder;
use prometheus::proto::{self, Bucket, LabelPair, Metric, MetricFamily, MetricType};
use std::collections::BTreeMap;

/// The labels of one sample as name and value. The encoder escapes the values and keeps their order.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

/// Collects samples at scrape time and encodes them in the Prometheus text format.
///
/// Use it for values that live and die with an object, such as a pod or a route. Samples may be added in any
/// order: the output is grouped and sorted by metric name. A metric without samples is left out. The first
/// call for a name sets its type and help text; an empty help text omits the `# HELP` line.
#[derive(Default)]
pub struct Exposition {
    families: BTreeMap<String, MetricFamily>,
}

/// A number that can be the value of a sample. Prometheus stores every value as an `f64`.
pub trait SampleValue {
    /// Converts the number. Integers above 2^53 are rounded.
    fn into_f64(self) -> f64;
}

macro_rules! integer_sample_values {
    ($($integer:ty),*) => {$(
        impl SampleValue for $integer {
            fn into_f64(self) -> f64 {
                self as f64
            }
        }
    )*};
}
integer_sample_values!(u8, u16, u32, u64, usize, i32, i64);

impl SampleValue for f64 {
    fn into_f64(self) -> f64 {
        self
    }
}

impl SampleValue for bool {
    fn into_f64(self) -> f64 {
        self.into()
    }
}

/// A sample that was just added to an [`Exposition`].
pub struct Sample<'a>(Option<&'a mut Metric>);

impl Sample<'_> {
    /// Sets when the sample was measured, in milliseconds since the Unix epoch. Zero omits the timestamp.
    pub fn timestamp_ms(self, milliseconds: i64) {
        if let Some(metric) = self.0 {
            metric.set_timestamp_ms(milliseconds);
        }
    }
}

impl Exposition {
    /// Adds a sample of a counter.
    pub fn counter(
        &mut self,
        name: &str,
        help: &str,
        labels: Labels<'_>,
        value: impl SampleValue,
    ) -> Sample<'_> {
        let (mut metric, mut counter) = (labeled(labels), proto::Counter::default());
        counter.set_value(value.into_f64());
        metric.set_counter(counter);
        self.add(name, help, MetricType::COUNTER, metric)
    }

    /// Adds a sample of a gauge.
    pub fn gauge(
        &mut self,
        name: &str,
        help: &str,
        labels: Labels<'_>,
        value: impl SampleValue,
    ) -> Sample<'_> {
        let (mut metric, mut gauge) = (labeled(labels), proto::Gauge::default());
        gauge.set_value(value.into_f64());
        metric.set_gauge(gauge);
        self.add(name, help, MetricType::GAUGE, metric)
    }

    /// Adds a histogram.
    ///
    /// `buckets` yields ascending upper bounds, each with the cumulative number of observations up to that
    /// bound. The `+Inf` bucket is always written from `count`, so an infinite bound is ignored.
    pub fn histogram(
        &mut self,
        name: &str,
        help: &str,
        labels: Labels<'_>,
        buckets: impl IntoIterator<Item = (f64, u64)>,
        count: u64,
        sum: f64,
    ) {
        let buckets = buckets.into_iter().filter(|(bound, _)| bound.is_finite()).map(|(bound, count)| {
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(bound);
            bucket.set_cumulative_count(count);
            bucket
        });
        let (mut metric, mut histogram) = (labeled(labels), proto::Histogram::default());
        histogram.set_bucket(buckets.collect());
        histogram.set_sample_count(count);
        histogram.set_sample_sum(sum);
        metric.set_histogram(histogram);
        self.add(name, help, MetricType::HISTOGRAM, metric);
    }

    /// Adds a summary without quantiles: only its `_sum` and `_count` samples.
    pub fn summary(&mut self, name: &str, help: &str, labels: Labels<'_>, count: u64, sum: f64) {
        let (mut metric, mut summary) = (labeled(labels), proto::Summary::default());
        summary.set_sample_count(count);
        summary.set_sample_sum(sum);
        metric.set_summary(summary);
        self.add(name, help, MetricType::SUMMARY, metric);
    }

    fn add(&mut self, name: &str, help: &str, kind: MetricType, metric: Metric) -> Sample<'_> {
        if !self.families.contains_key(name) {
            let mut family = MetricFamily::default();
            family.set_name(name.to_owned());
            family.set_help(help.to_owned());
            family.set_field_type(kind);
            self.families.insert(name.to_owned(), family);
        }
        Sample(self.families.get_mut(name).and_then(|family| {
            family.mut_metric().push(metric);
            family.mut_metric().last_mut()
        }))
    }

    /// Returns all samples in the Prometheus text format.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = String::new();
        self.append_to(&mut text);
        text
    }

    /// Appends all samples to `text`, which must not contain any of the same metrics.
    pub fn append_to(&self, text: &mut String) {
        // The encoder stops at the first invalid family, so each family is encoded on its own.
        for family in self.families.values() {
            if let Err(error) = TextEncoder::new().encode_utf8(std::slice::from_ref(family), text) {
                tracing::error!(%error, "failed to encode a metric");
            }
        }
    }
}

fn labeled(labels: Labels<'_>) -> Metric {
    let pairs = labels.iter().map(|(name, value)| {
        let mut pair = LabelPair::default();
        pair.set_name((*name).to_owned());
        pair.set_value((*value).to_owned());
        pair
    });
    Metric::from_label(pairs.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_grouped_by_name_and_escaped() {
        let mut out = Exposition::default();
        out.gauge("b", "", &[("z", "\"\n"), ("a", "1")], 1.5).timestamp_ms(1000);
        out.counter("a_total", "Help.", &[], 3_u64);
        out.gauge("b", "", &[], true);
        out.gauge("", "A metric without a name does not hide the others.", &[], 1);
        let expected = "# HELP a_total Help.\n# TYPE a_total counter\na_total 3\n\
                        # TYPE b gauge\nb{z=\"\\\"\\n\",a=\"1\"} 1.5 1000\nb 1\n";
        assert_eq!(out.text(), expected);
    }

    #[test]
    fn a_histogram_has_one_infinite_bucket() {
        let mut out = Exposition::default();
        out.histogram("h", "", &[("a", "b")], [(0.5, 1), (f64::INFINITY, 2)], 2, 1.25);
        let expected = "# TYPE h histogram\nh_bucket{a=\"b\",le=\"0.5\"} 1\nh_bucket{a=\"b\",le=\"+Inf\"} 2\n\
                        h_sum{a=\"b\"} 1.25\nh_count{a=\"b\"} 2\n";
        assert_eq!(out.text(), expected);
    }
}
