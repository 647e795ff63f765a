//! `/metrics/probes`. Each pod has its own series, which are dropped with it.

use super::{ProbeKind, ProbeResult};
use crate::histogram::Histogram;
use orlop_telemetry::metrics::Exposition;
use orlop_types::core::v1::Pod;
use std::collections::BTreeMap;
use std::time::Duration;

const BUCKETS: &[f64] = &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// The probes of one pod, by container and probe type.
#[derive(Default)]
pub(crate) struct ProbeMetrics(BTreeMap<(String, &'static str), Series>);

struct Series {
    results: BTreeMap<&'static str, u64>,
    /// Only probes that did not fail are timed, as in the kubelet.
    durations: Histogram,
}

impl ProbeMetrics {
    pub(crate) fn observe(
        &mut self,
        container: &str,
        kind: ProbeKind,
        probe_result: &ProbeResult,
        took: Duration,
    ) {
        let new = || Series { results: BTreeMap::new(), durations: Histogram::new(BUCKETS) };
        let series = self.0.entry((container.to_owned(), kind.as_str())).or_insert_with(new);
        let result = match probe_result {
            ProbeResult::Success | ProbeResult::Warning(_) => "successful",
            ProbeResult::Failure(_) => "failed",
            ProbeResult::Unknown(_) => "unknown",
        };
        *series.results.entry(result).or_default() += 1;
        if !matches!(probe_result, ProbeResult::Failure(_)) {
            series.durations.observe(took);
        }
    }

    pub(crate) fn add(&self, out: &mut Exposition, pod: &Pod, uid: &str) {
        for ((container, kind), series) in &self.0 {
            let of = [
                ("container", container.as_str()),
                ("namespace", pod.metadata.namespace.as_deref().unwrap_or_default()),
                ("pod", pod.metadata.name.as_deref().unwrap_or_default()),
                ("probe_type", kind),
            ];
            series.durations.expose(out, "prober_probe_duration_seconds", &of);
            for (result, count) in &series.results {
                let of = [&of[..], &[("pod_uid", uid), ("result", result)]].concat();
                out.counter("prober_probe_total", "", &of, *count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_counted_and_those_that_did_not_fail_are_timed() {
        let pod =
            serde_json::from_value(serde_json::json!({"metadata": {"name": "p", "namespace": "n"}})).unwrap();
        let (mut metrics, mut out) = (ProbeMetrics::default(), Exposition::default());
        for probe_result in [ProbeResult::Success, ProbeResult::Success, ProbeResult::Failure(String::new())]
        {
            metrics.observe("c", ProbeKind::Liveness, &probe_result, Duration::from_millis(20));
        }
        metrics.add(&mut out, &pod, "u");
        let text = out.text().replace(r#"container="c",namespace="n",pod="p",probe_type="Liveness""#, "…");
        for line in [
            "# TYPE prober_probe_duration_seconds histogram",
            r#"prober_probe_duration_seconds_bucket{…,le="0.01"} 0"#,
            r#"prober_probe_duration_seconds_bucket{…,le="0.025"} 2"#,
            r#"prober_probe_duration_seconds_bucket{…,le="+Inf"} 2"#,
            "prober_probe_duration_seconds_sum{…} 0.04",
            r#"prober_probe_total{…,pod_uid="u",result="failed"} 1"#,
            r#"prober_probe_total{…,pod_uid="u",result="successful"} 2"#,
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in {text}");
        }
    }
}
