//! Metrics and spans of store transactions.

use orlop_admission::target::Target;
use orlop_store::{Compare, Op, Txn};
use orlop_telemetry::metrics::{HistogramVec, IntCounterVec, counters, histograms};
use orlop_telemetry::traces::Span;
use std::sync::LazyLock;
use std::time::Instant;

/// Upstream's buckets, which its recording rules rely on.
pub const BUCKETS: [f64; 23] = [
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0,
    20.0, 30.0, 45.0, 60.0,
];

const LABELS: [&str; 3] = ["group", "operation", "resource"];

static DURATION: LazyLock<HistogramVec> = LazyLock::new(|| {
    histograms(
        "etcd_request_duration_seconds",
        "Latency of writes to the store, in seconds.",
        &LABELS,
        &BUCKETS,
    )
});
static ERRORS: LazyLock<IntCounterVec> =
    LazyLock::new(|| counters("etcd_request_errors_total", "Number of failed writes to the store.", &LABELS));

/// Starts measuring a write. Call the returned function with whether the store failed.
pub fn stored<'t>(target: &Target<'t>, txn: &Txn) -> impl FnOnce(bool) + use<'t> {
    let operation = match (txn.compares.first(), txn.success.first()) {
        (_, Some(Op::Delete { .. })) => "delete",
        (Some(Compare::ModRevision { revision: 0, .. }), _) => "create",
        _ => "update",
    };
    let (gvr, began, mut span) = (&target.row.gvr, Instant::now(), Span::child("Store"));
    move |has_failed| {
        let labels = [&*gvr.group, operation, &*gvr.resource];
        DURATION.with_label_values(&labels).observe(began.elapsed().as_secs_f64());
        span.set("db.operation.name", operation);
        if has_failed {
            ERRORS.with_label_values(&labels).inc();
            span.fail("the store transaction failed");
        }
    }
}
