//! The `scheduler_*` metrics.

use orlop_telemetry::metrics::{
    GaugeVec, Histogram, HistogramVec, IntCounterVec, counters, exponential, gauges, histogram, histograms,
};
use std::sync::LazyLock;
use std::time::Instant;

struct Metrics {
    attempts: IntCounterVec,
    attempt: HistogramVec,
    algorithm: Histogram,
    whole: HistogramVec,
    needed: Histogram,
    victims: Histogram,
    pending: GaugeVec,
    rebalanced: IntCounterVec,
    passes: HistogramVec,
}

static METRICS: LazyLock<Metrics> = LazyLock::new(|| {
    let (by, quick) = (&["profile", "result"], &exponential(0.001, 2.0, 15));
    Metrics {
        attempts: counters("scheduler_schedule_attempts_total", "Number of attempts to schedule pods.", by),
        attempt: histograms(
            "scheduler_scheduling_attempt_duration_seconds",
            "Duration of a scheduling attempt, including the binding.",
            by,
            quick,
        ),
        algorithm: histogram(
            "scheduler_scheduling_algorithm_duration_seconds",
            "Duration of the scheduling algorithm.",
            quick,
        ),
        whole: histograms(
            "scheduler_pod_scheduling_sli_duration_seconds",
            "Time from a pod's first scheduling attempt to its binding.",
            &["attempts"],
            &exponential(0.01, 2.0, 20),
        ),
        needed: histogram(
            "scheduler_pod_scheduling_attempts",
            "Number of attempts to successfully schedule a pod.",
            &exponential(1.0, 2.0, 5),
        ),
        victims: histogram(
            "scheduler_preemption_victims",
            "Number of selected preemption victims.",
            &exponential(1.0, 2.0, 7),
        ),
        pending: gauges("scheduler_pending_pods", "Number of pending pods.", &["queue"]),
        passes: histograms(
            "scheduler_planning_pass_duration_seconds",
            "Duration of a pass of the planner, including the answers to its questions.",
            &["result"],
            quick,
        ),
        rebalanced: counters(
            "scheduler_rebalance_decisions_total",
            "Number of rebalancing decisions about running pods.",
            by,
        ),
    }
});

/// The attempts for one pod.
#[derive(Clone, Copy, Default)]
pub(crate) struct Attempts {
    count: u32,
    /// When the first and the last one began.
    began: Option<(Instant, Instant)>,
}

impl Attempts {
    /// Records that the attempt that began at `now` has finished node selection.
    pub(crate) fn chose(&mut self, now: Instant) {
        *self = Self {
            count: self.count.saturating_add(1),
            began: Some((self.began.map_or(now, |(first, _)| first), now)),
        };
        METRICS.algorithm.observe(now.elapsed().as_secs_f64());
    }

    fn ended(self, profile: &str, result: &str) {
        METRICS.attempts.with_label_values(&[profile, result]).inc();
        if let Some((_, last)) = self.began {
            METRICS.attempt.with_label_values(&[profile, result]).observe(last.elapsed().as_secs_f64());
        }
    }

    /// `reason` is that of the pod's condition.
    pub(crate) fn failed(self, profile: &str, reason: &str) {
        self.ended(profile, if reason == "Unschedulable" { "unschedulable" } else { "error" });
    }

    pub(crate) fn bound(self, profile: &str) {
        self.ended(profile, "scheduled");
        METRICS.needed.observe(self.count.into());
        let attempts = if self.count < 15 { self.count.to_string() } else { "15+".to_owned() };
        if let Some((first, _)) = self.began {
            METRICS.whole.with_label_values(&[attempts]).observe(first.elapsed().as_secs_f64());
        }
    }
}

pub(crate) fn preempts(victims: usize) {
    METRICS.victims.observe(victims as f64);
}

pub(crate) fn rebalanced(profile: &str, result: &str) {
    METRICS.rebalanced.with_label_values(&[profile, result]).inc();
}

/// Records the values of [`crate::queue::Queue::depths`].
pub(crate) fn pending(depths: [usize; 4]) {
    for (queue, depth) in ["active", "backoff", "unschedulable", "gated"].into_iter().zip(depths) {
        METRICS.pending.with_label_values(&[queue]).set(depth as f64);
    }
}

/// Runs the active planner's pass, and records its result and duration.
pub(crate) fn planned<T, E>(pass: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    let began = Instant::now();
    let result = pass();

    let label = if result.is_ok() { "planned" } else { "error" };
    METRICS.passes.with_label_values(&[label]).observe(began.elapsed().as_secs_f64());
    result
}
