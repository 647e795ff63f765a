//! The `rest_client_*` and `leader_election_*` metrics.

use orlop_telemetry::metrics::{GaugeVec, HistogramVec, IntCounterVec, counters, gauges, histograms};
use std::sync::LazyLock;
use std::time::Duration;

/// Records one attempt of an HTTPS request. `code` is `None` if there was no response.
pub(crate) fn requested(method: &http::Method, host: &str, code: Option<http::StatusCode>, took: Duration) {
    static COUNT: LazyLock<IntCounterVec> = LazyLock::new(|| {
        counters(
            "rest_client_requests_total",
            "Number of requests to API servers.",
            &["code", "host", "method"],
        )
    });
    static TOOK: LazyLock<HistogramVec> = LazyLock::new(|| {
        let buckets = [0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 60.0];
        histograms(
            "rest_client_request_duration_seconds",
            "Latency of requests to API servers.",
            &["host", "verb"],
            &buckets,
        )
    });
    let (host, code) =
        (host.trim_start_matches("https://"), code.as_ref().map_or("<error>", http::StatusCode::as_str));
    COUNT.with_label_values(&[code, host, method.as_str()]).inc();
    TOOK.with_label_values(&[host, method.as_str()]).observe(took.as_secs_f64());
}

pub(crate) fn leads(lease: &str, leads: bool) {
    static LEADS: LazyLock<GaugeVec> = LazyLock::new(|| {
        gauges("leader_election_master_status", "1 if this process holds the Lease.", &["name"])
    });
    LEADS.with_label_values(&[lease]).set(u8::from(leads).into());
}
