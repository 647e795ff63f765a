//! The `kubelet_*` metrics of pod workers, and the node's spans in a pod's trace.

use super::Worker;
use crate::pod::actions::Outcome;
use crate::pod::model::{ContainerModel, Image, Instance, PodModel, Role, State, Volumes};
use orlop_apimachinery::ErrorChain;
use orlop_telemetry::metrics::{
    Histogram, HistogramVec, IntCounter, IntCounterVec, counter, counters, exponential, histogram, histograms,
};
use orlop_telemetry::traces::{Context, Span};
use orlop_types::core::v1::PodStatus;
use std::sync::LazyLock;
use std::time::Instant;

struct Metrics {
    operations: IntCounterVec,
    errors: IntCounterVec,
    took: HistogramVec,
    pods: IntCounter,
    pod_errors: IntCounter,
    start: Histogram,
    syncs: HistogramVec,
    terminated: IntCounterVec,
}

static METRICS: LazyLock<Metrics> = LazyLock::new(|| {
    let by = &["operation_type"];
    let buckets = [
        0.5, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 20.0, 30.0, 45.0, 60.0, 120.0, 180.0, 240.0, 300.0,
        360.0, 480.0, 600.0, 900.0, 1200.0, 1800.0, 2700.0, 3600.0,
    ];
    Metrics {
        operations: counters(
            "kubelet_runtime_operations_total",
            "Number of runtime operations, by type.",
            by,
        ),
        errors: counters(
            "kubelet_runtime_operations_errors_total",
            "Number of failed runtime operations, by type.",
            by,
        ),
        took: histograms(
            "kubelet_runtime_operations_duration_seconds",
            "Duration of runtime operations in seconds, by type.",
            by,
            &exponential(0.005, 2.5, 14),
        ),
        pods: counter("kubelet_started_pods_total", "Number of attempts to start a pod sandbox."),
        pod_errors: counter(
            "kubelet_started_pods_errors_total",
            "Number of failed attempts to start a pod sandbox.",
        ),
        terminated: counters(
            "kubelet_terminated_containers_total",
            "Number of terminated containers.",
            &["container_type", "exit_code", "reason"],
        ),
        syncs: histograms(
            "kubelet_pod_worker_duration_seconds",
            "Duration in seconds of a pod worker's sync, until no operation is in progress.",
            by,
            &exponential(0.005, 2.5, 14),
        ),
        start: histogram(
            "kubelet_pod_start_duration_seconds",
            "Duration in seconds from when the node first sees a pod until it is running.",
            &buckets,
        ),
    }
});

/// Tracks a pod until it first becomes ready.
#[derive(Default)]
pub(super) struct Starting {
    /// When the node first saw the pod; `None` once it has run.
    first_seen: Option<Instant>,
    /// The pod's trace; `None` once it has been ready.
    trace: Option<Context>,
}

impl Starting {
    /// For a pod that has not run on this node yet. A static pod is not traced, because its mirror has another UID.
    pub(super) fn new(uid: &str, is_static: bool) -> Self {
        Self { first_seen: Some(Instant::now()), trace: Context::of_pod(uid).filter(|_| !is_static) }
    }

    pub(super) fn observe_status(&mut self, status: &PodStatus) {
        if let Some(first_seen) = self.first_seen.take_if(|_| status.phase.as_deref() == Some("Running")) {
            METRICS.start.observe(first_seen.elapsed().as_secs_f64());
        }
        self.trace.take_if(|_| {
            status.conditions.iter().flatten().any(|c| c.type_ == "Ready" && c.status == "True")
        });
    }
}

/// Counts an instance that has exited since its container was last seen.
pub(super) fn count_termination(c: &ContainerModel, seen: &Instance) {
    let is_new_exit = c.current.as_ref().is_none_or(|known| {
        known.attempt < seen.attempt || known.id == seen.id && known.state != State::Exited
    });
    if seen.state != State::Exited || !is_new_exit {
        return;
    }
    let kind = match c.role {
        Role::Main => "container",
        Role::Init | Role::Sidecar => "init_container",
        Role::Ephemeral => "ephemeral_container",
    };
    METRICS.terminated.with_label_values(&[kind, seen.exit_code.to_string().as_str(), &*seen.reason]).inc();
}

/// Times the periods in which a worker has operations on volumes, the sandbox, images or containers in progress.
pub(super) struct Syncs {
    /// Whether the next period creates the pod.
    is_new: bool,
    since: Option<Instant>,
}

impl Syncs {
    pub(super) fn new(is_new: bool) -> Self {
        Self { is_new, since: None }
    }

    pub(super) fn observe(&mut self, m: &PodModel) {
        let is_busy = matches!(m.volumes, Volumes::Busy | Volumes::Leaving)
            || m.sandbox_op.is_some()
            || m.containers.iter().any(|c| c.op.is_some() || matches!(c.image, Image::Busy(_)));
        if is_busy {
            self.since.get_or_insert_with(Instant::now);
        } else if let Some(since) = self.since.take() {
            let operation = match std::mem::take(&mut self.is_new) {
                _ if m.stop.is_some() => "kill",
                true => "create",
                false => "sync",
            };
            METRICS.syncs.with_label_values(&[operation]).observe(since.elapsed().as_secs_f64());
        }
    }
}

/// Returns the kubelet's name for the runtime operation, if it has one, and the error message, if it failed.
fn classify(outcome: &Outcome) -> (Option<&'static str>, Option<String>) {
    fn failure(error: Option<&impl std::error::Error>) -> Option<String> {
        error.map(|error| ErrorChain(error).to_string())
    }
    match outcome {
        Outcome::Volumes(setup) => (None, failure(setup.errors.first())),
        Outcome::Image { result, .. } => (None, result.as_ref().err().map(|error| error.reason.to_owned())),
        Outcome::Sandbox { result, .. } => (Some("run_podsandbox"), failure(result.as_ref().err())),
        Outcome::SandboxStopped(result) => (Some("stop_podsandbox"), failure(result.as_ref().err())),
        Outcome::Removed { result, .. } => (Some("remove_container"), failure(result.as_ref().err())),
        Outcome::Killed { result, .. } => (Some("stop_container"), failure(result.as_ref().err())),
        // The runtime was not called. The message is left out because it may quote the pod's environment.
        Outcome::Started { result: Err(error), .. } if error.reason == "CreateContainerConfigError" => {
            (None, Some(error.reason.to_owned()))
        }
        Outcome::Started { result, .. } => {
            (Some("start_container"), result.as_ref().err().map(|error| error.reason.to_owned()))
        }
        _ => (None, None),
    }
}

impl Worker {
    /// Starts an operation with metrics and a span. `at` is the index of its container.
    pub(super) fn measure(
        &self,
        name: &str,
        at: Option<usize>,
        work: impl Future<Output = Outcome> + Send + 'static,
    ) {
        let mut span = Span::under(self.starting.trace.filter(|_| self.model.stop.is_none()), name);
        span.set("k8s.node.name", &self.deps.facts.name);
        if let Some(spec) = at.and_then(|at| self.model.container_spec(at)) {
            span.set("k8s.container.name", &spec.name);
            span.set("container.image.name", spec.image.as_deref().unwrap_or_default());
        }
        let work = Box::pin(work);
        self.ops.push(Box::pin(async move {
            let began = Instant::now();
            let outcome = work.await;
            let (operation, failure) = classify(&outcome);
            let failed = u64::from(failure.is_some());
            if let Some(operation) = operation {
                METRICS.operations.with_label_values(&[operation]).inc();
                METRICS.errors.with_label_values(&[operation]).inc_by(failed);
                METRICS.took.with_label_values(&[operation]).observe(began.elapsed().as_secs_f64());
            }
            if matches!(outcome, Outcome::Sandbox { .. }) {
                METRICS.pods.inc();
                METRICS.pod_errors.inc_by(failed);
            }
            failure.inspect(|why| span.fail(why));
            outcome
        }));
    }
}
