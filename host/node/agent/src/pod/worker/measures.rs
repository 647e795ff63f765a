//! What a worker tells of its work: `kubelet_*`, and the node's part of the pod's trace.

use super::Worker;
use crate::pod::actions::{Outcome, chain};
use crate::pod::model::{ContainerModel, Image, Instance, PodModel, Role, State, Volumes};
use k8s_openapi::api::core::v1::PodStatus;
use orlop_telemetry::metrics::{
    Histogram, HistogramVec, IntCounter, IntCounterVec, counter, counters, exponential, histogram, histograms,
};
use orlop_telemetry::traces::{Context, Span};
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
        operations: counters("kubelet_runtime_operations_total", "What the runtime was asked to do.", by),
        errors: counters("kubelet_runtime_operations_errors_total", "What the runtime failed to do.", by),
        took: histograms(
            "kubelet_runtime_operations_duration_seconds",
            "How long the runtime took.",
            by,
            &exponential(0.005, 2.5, 14),
        ),
        pods: counter("kubelet_started_pods_total", "Sandboxes that were to be started."),
        pod_errors: counter("kubelet_started_pods_errors_total", "Sandboxes that did not start."),
        terminated: counters(
            "kubelet_terminated_containers_total",
            "Containers that have terminated.",
            &["container_type", "exit_code", "reason"],
        ),
        syncs: histograms(
            "kubelet_pod_worker_duration_seconds",
            "How long a pod's worker was busy until it had nothing more to do.",
            by,
            &exponential(0.005, 2.5, 14),
        ),
        start: histogram(
            "kubelet_pod_start_duration_seconds",
            "From the first sight of a pod until it runs.",
            &buckets,
        ),
    }
});

/// A pod on its first way to readiness.
#[derive(Default)]
pub(super) struct Starting {
    /// When it came; `None` once it has run.
    came: Option<Instant>,
    /// `None` once it was ready.
    trace: Option<Context>,
}

impl Starting {
    /// Of a pod of which nothing has run here yet. The API knows a static one by another uid.
    pub(super) fn new(uid: &str, is_static: bool) -> Self {
        Self { came: Some(Instant::now()), trace: Context::of_pod(uid).filter(|_| !is_static) }
    }

    pub(super) fn see(&mut self, status: &PodStatus) {
        if let Some(came) = self.came.take_if(|_| status.phase.as_deref() == Some("Running")) {
            METRICS.start.observe(came.elapsed().as_secs_f64());
        }
        self.trace.take_if(|_| {
            status.conditions.iter().flatten().any(|c| c.type_ == "Ready" && c.status == "True")
        });
    }
}

/// Counts an instance that has exited since its container was last seen.
pub(super) fn count_termination(c: &ContainerModel, seen: &Instance) {
    let is_news = c.current.as_ref().is_none_or(|known| {
        known.attempt < seen.attempt || known.id == seen.id && known.state != State::Exited
    });
    if seen.state != State::Exited || !is_news {
        return;
    }
    let kind = match c.role {
        Role::Main => "container",
        Role::Init | Role::Sidecar => "init_container",
        Role::Ephemeral => "ephemeral_container",
    };
    METRICS.terminated.with_label_values(&[kind, seen.exit_code.to_string().as_str(), &*seen.reason]).inc();
}

/// Times the periods in which a worker has operations on volumes, sandbox, images or containers under way.
pub(super) struct Syncs {
    /// Whether the next one creates the pod.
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

/// The kubelet's name for what the runtime did, if it has one, and why it failed.
fn judge(outcome: &Outcome) -> (Option<&'static str>, Option<String>) {
    let failure = |error: Option<&orlop_container::RuntimeError>| error.map(|error| chain(error));
    match outcome {
        Outcome::Volumes(result) => (None, result.as_ref().err().map(|error| error.message.clone())),
        Outcome::Image { result, .. } => (None, result.as_ref().err().map(|error| error.reason.to_owned())),
        Outcome::Sandbox { result, .. } => (Some("run_podsandbox"), failure(result.as_ref().err())),
        Outcome::SandboxStopped(result) => (Some("stop_podsandbox"), failure(result.as_ref().err())),
        Outcome::Removed { result, .. } => (Some("remove_container"), failure(result.as_ref().err())),
        Outcome::Killed { result, .. } => (Some("stop_container"), failure(result.as_ref().err())),
        // The runtime was not asked. The message may quote the pod's environment.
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
    /// Begins an operation that is measured; `at` is the container that it is for.
    pub(super) fn measure(
        &self,
        name: &str,
        at: Option<usize>,
        work: impl Future<Output = Outcome> + Send + 'static,
    ) {
        let mut span = Span::under(self.starting.trace.filter(|_| self.model.stop.is_none()), name);
        span.set("k8s.node.name", &self.shared.config.node_name);
        if let Some(spec) = at.and_then(|at| self.model.container_spec(at)) {
            span.set("k8s.container.name", &spec.name);
            span.set("container.image.name", spec.image.as_deref().unwrap_or_default());
        }
        let work = Box::pin(work);
        self.ops.push(Box::pin(async move {
            let began = Instant::now();
            let outcome = work.await;
            let (operation, failure) = judge(&outcome);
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
