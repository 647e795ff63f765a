//! Webhook latency, and the time that a request spends waiting for others, which the latency SLI excludes.

use orlop_telemetry::metrics::{HistogramVec, histograms};
use std::cell::Cell;
use std::pin::Pin;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

static WEBHOOKS: LazyLock<HistogramVec> = LazyLock::new(|| {
    histograms(
        "apiserver_admission_webhook_admission_duration_seconds",
        "Admission webhook latency in seconds.",
        &["name", "operation", "rejected", "type"],
        &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0],
    )
});

tokio::task_local! {
    /// The time that the request has waited for other servers, and when the last wait ended.
    static EXCLUDED: Cell<(Duration, Option<Instant>)>;
}

/// Records that this task's request has waited for another server since `began`. Overlapping waits count once.
pub fn exclude_from_latency(began: Instant) {
    let _ = EXCLUDED.try_with(|excused| {
        let (sum, until) = excused.get();
        excused.set((sum + until.map_or(began, |until| until.max(began)).elapsed(), Some(Instant::now())));
    });
}

/// Runs the work of a request. Returns its result and the total time that was passed to [`exclude_from_latency`].
pub fn with_excluded_time<T>(work: Pin<&mut impl Future<Output = T>>) -> impl Future<Output = (T, Duration)> {
    EXCLUDED.scope(Cell::default(), async { (work.await, EXCLUDED.with(|excused| excused.get().0)) })
}

/// Records a webhook call that started at `began` and has completed or failed.
pub fn webhook(name: &str, operation: &str, is_mutating: bool, is_rejected: bool, began: Instant) {
    exclude_from_latency(began);
    let (rejected, kind) =
        (if is_rejected { "true" } else { "false" }, if is_mutating { "admit" } else { "validating" });
    WEBHOOKS.with_label_values(&[name, operation, rejected, kind]).observe(began.elapsed().as_secs_f64());
}
