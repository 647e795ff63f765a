//! Response counts and latencies, by the object that routed the request.

use orlop_telemetry::metrics::Exposition;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const SECONDS: [f64; 9] = [0.001, 0.005, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0, f64::INFINITY];

#[derive(Default)]
pub(crate) struct RouteMetrics {
    /// `Kind namespace/name`; empty for requests without a route.
    pub(crate) route: String,
    /// 1xx to 5xx.
    codes: [AtomicU64; 5],
    buckets: [AtomicU64; SECONDS.len()],
    micros: AtomicU64,
}

impl RouteMetrics {
    pub(crate) fn new(route: String) -> Self {
        Self { route, ..Self::default() }
    }

    pub(crate) fn add(&self, code: u16, took: Duration) {
        let bucket = SECONDS.partition_point(|most| *most < took.as_secs_f64());
        for counter in [self.codes.get(usize::from(code / 100).clamp(1, 5) - 1), self.buckets.get(bucket)]
            .into_iter()
            .flatten()
        {
            counter.fetch_add(1, Relaxed);
        }
        self.micros.fetch_add(took.as_micros().try_into().unwrap_or(0), Relaxed);
    }
}

/// Encodes the metrics in the Prometheus text format.
pub(crate) fn render<'a>(all: impl Iterator<Item = &'a RouteMetrics>) -> String {
    const REQUESTS: &str = "orlop_ingress_requests_total";
    const TIMES: &str = "orlop_ingress_header_duration_seconds";
    let mut out = Exposition::default();
    for RouteMetrics { route, codes, buckets, micros } in all {
        for (class, count) in ["1xx", "2xx", "3xx", "4xx", "5xx"].into_iter().zip(codes) {
            out.counter(REQUESTS, "", &[("route", route), ("code", class)], count.load(Relaxed));
        }
        let mut count = 0;
        let cumulative = buckets.each_ref().map(|bucket| {
            count += bucket.load(Relaxed);
            count
        });
        let sum = Duration::from_micros(micros.load(Relaxed)).as_secs_f64();
        out.histogram(TIMES, "", &[("route", route)], SECONDS.into_iter().zip(cumulative), count, sum);
    }
    out.text()
}
