//! The metrics that a plugin reports itself, and its denials. They belong to the `Plugin` object, so they outlive its
//! revisions.

use crate::denials::Denials;
use orlop_plugin::Sample;
use orlop_plugin::manifest::{Metric, MetricKind};
use orlop_telemetry::metrics::Exposition;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The maximum number of series of one plugin.
const MAX_SERIES: usize = 2000;
/// How long a gauge lasts after its latest sample. The object that it describes may be gone.
const STALE_AFTER: Duration = Duration::from_secs(3600);

/// The series of one plugin.
#[derive(Default)]
pub struct CustomMetrics {
    state: Mutex<State>,
    pub denials: Denials,
}

#[derive(Default)]
struct State {
    series: BTreeMap<SeriesKey, Series>,
    dropped: u64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SeriesKey {
    name: String,
    labels: BTreeMap<String, String>,
}

struct Series {
    kind: MetricKind,
    value: f64,
    updated: Instant,
}

impl CustomMetrics {
    /// Adds the samples of a call to a revision with the metrics `declared`.
    pub fn record(&self, declared: &[Metric], samples: Vec<Sample>, now: Instant) {
        let mut state = self.state.lock();
        for sample in samples {
            let Some(metric) = declared.get(sample.metric) else { continue };

            // Prometheus treats an empty label as an absent one.
            let labels =
                metric.labels.iter().cloned().zip(sample.labels).filter(|(_, value)| !value.is_empty());
            let key = SeriesKey { name: exposed_name(metric), labels: labels.collect() };
            if state.series.len() >= MAX_SERIES && !state.series.contains_key(&key) {
                state.dropped += 1;
                continue;
            }

            let series =
                state.series.entry(key).or_insert(Series { kind: metric.kind, value: 0.0, updated: now });
            series.updated = now;
            match metric.kind {
                MetricKind::Counter => series.value += sample.value,
                MetricKind::Gauge => series.value = sample.value,
            }
        }
    }

    /// Removes the gauges, because this master no longer calls the plugin.
    pub fn remove_gauges(&self) {
        self.state.lock().series.retain(|_, series| series.kind == MetricKind::Counter);
    }

    /// Removes the series that are stale or no longer `declared`, and adds the others to `out`.
    pub fn expose(&self, plugin: &str, declared: &[&Metric], now: Instant, out: &mut Exposition) {
        let help: BTreeMap<_, _> =
            declared.iter().map(|metric| (exposed_name(metric), &metric.help)).collect();
        let mut state = self.state.lock();

        // Idle counters are removed only if they keep new series out.
        let is_full = state.series.len() >= MAX_SERIES;
        state.series.retain(|key, series| {
            let may_expire = is_full || series.kind == MetricKind::Gauge;
            let is_stale = may_expire && now.duration_since(series.updated) >= STALE_AFTER;
            help.contains_key(&key.name) && !is_stale
        });

        for (key, series) in &state.series {
            let mut labels = vec![("plugin", plugin)];
            labels.extend(key.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));

            let help = help.get(&key.name).map_or("", |help| help.as_str());
            match series.kind {
                MetricKind::Counter => out.counter(&key.name, help, &labels, series.value),
                MetricKind::Gauge => out.gauge(&key.name, help, &labels, series.value),
            };
        }

        if state.dropped > 0 {
            out.counter(
                "orlop_plugin_dropped_samples_total",
                "Samples of a plugin's own metrics that were dropped because it has too many series.",
                &[("plugin", plugin)],
                state.dropped,
            );
        }
    }
}

/// Exactly the counters end with `_total`, so two plugins cannot give one name different types.
fn exposed_name(metric: &Metric) -> String {
    let suffix = match (metric.kind, metric.name.ends_with("_total")) {
        (MetricKind::Counter, false) => "_total",
        (MetricKind::Gauge, true) => "_value",
        _ => "",
    };
    format!("orlop_plugin_custom_{}{suffix}", metric.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metric(kind: MetricKind) -> Metric {
        Metric { name: "jobs".to_owned(), kind, help: String::new(), labels: vec!["id".to_owned()] }
    }

    fn sample(metric: usize, id: usize) -> Sample {
        Sample { metric, labels: vec![id.to_string()], value: 2.0 }
    }

    fn lines(metrics: &CustomMetrics, declared: &[Metric], now: Instant) -> Vec<String> {
        let mut out = Exposition::default();
        metrics.expose("p", &Vec::from_iter(declared), now, &mut out);
        out.text().lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn gauges_expire_and_counters_last_while_they_are_declared() {
        let declared = [MetricKind::Gauge, MetricKind::Counter].map(metric);
        let metrics = CustomMetrics::default();
        let now = Instant::now();
        metrics.record(&declared, [0, 0, 1, 1].map(|metric| sample(metric, 7)).into(), now);

        let gauge = r#"orlop_plugin_custom_jobs{plugin="p",id="7"} 2"#;
        let counter = r#"orlop_plugin_custom_jobs_total{plugin="p",id="7"} 4"#;
        assert_eq!(lines(&metrics, &declared, now), [gauge, counter]);
        assert_eq!(lines(&metrics, &declared, now + STALE_AFTER), [counter]);
        assert_eq!(lines(&metrics, &[], now), [""; 0]);
    }

    #[test]
    fn series_beyond_the_limit_are_dropped_until_others_are_idle() {
        let declared = [metric(MetricKind::Counter)];
        let metrics = CustomMetrics::default();
        let now = Instant::now();
        metrics.record(&declared, (0..MAX_SERIES + 3).map(|id| sample(0, id)).collect(), now);

        assert_eq!(lines(&metrics, &declared, now).len(), MAX_SERIES + 1);
        let dropped = r#"orlop_plugin_dropped_samples_total{plugin="p"} 3"#;
        assert_eq!(lines(&metrics, &declared, now + STALE_AFTER), [dropped]);
    }
}
