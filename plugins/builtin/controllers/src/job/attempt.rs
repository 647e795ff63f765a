//! Owns one attempt of a Job that has the annotation `orlop.dev/requeues-left`.
//!
//! The pods of an attempt end together. When one is interrupted, all are stopped. Once all have ended, the first cause
//! decides whether the Job fails or is requeued. In an array, each pod is an attempt of its own.
//!
//! A pod can request a requeue in its termination message. The request takes precedence over every other cause, and over
//! the time limit and the success of other pods, so no outcome is reported while a pod still runs.
//!
//! The pods keep their finalizers until then, so they are the record of the attempt. A requeue is one write, which
//! raises the Job's restart count above that of its pods.

use crate::job::backoff::finished_at;
use crate::job::claims::untrack;
use crate::job::model::{Job, Pod, time};
use crate::job::scaling;
use crate::job::sync::End;
use orlop_sdk::controller::{Event, Meta, Write, now_text};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// These are defined in `host/api/batch/src/submission.rs`.
const REQUEUES_LEFT: &str = "orlop.dev/requeues-left";
pub(crate) const RESTART_COUNT: &str = "orlop.dev/restart-count";
/// On a Job and its pods: when a requeue was last requested. The scheduler counts their time in the queue from then.
pub(crate) const REQUEUE_TIME: &str = "orlop.dev/requeue-time";

/// What an attempt needs next.
pub(crate) enum Step {
    /// The ordinary rules of a Job apply.
    Continue,
    /// Only these writes are made.
    Write(Vec<Write>),
    Fail(End),
}

/// Why a pod has stopped before its work was done. Of causes in the same second, the first of these counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// It has asked to run again. There is no limit to that.
    Request,
    /// Its node has not reported its end, or has restarted.
    NodeLost,
    /// Its node has run out of memory or disk space, and evicts the pod that uses the most. It would do so again.
    Pressure,
    /// The queue has taken its nodes, or the Job was suspended. That does not count toward the limit of requeues.
    Queue,
    /// Its node was drained or shut down, or another pod has preempted it.
    Disruption,
    Script,
    Deletion,
}

pub(crate) fn requeues_left(job: &Job) -> Option<i64> {
    job.metadata.annotation(REQUEUES_LEFT).map(|number| number.parse().unwrap_or(0))
}

pub(crate) fn restart_count(metadata: &Meta) -> i64 {
    metadata.annotation(RESTART_COUNT).and_then(|number| number.parse::<u32>().ok()).map_or(0, i64::from)
}

/// Returns the value of [`REQUEUE_TIME`] for the pods that replace this one.
pub(crate) fn requeue_time(pod: &Pod, template: &Value) -> Option<String> {
    if pod.requests_requeue() {
        return Some(now_text(finished_at(pod, template)));
    }
    pod.metadata.annotation(REQUEUE_TIME).map(str::to_owned)
}

/// Whether the pod of an array's task was interrupted, and must not be replaced.
pub(crate) fn ends_task(pod: &Pod, requeues_left: i64, earlier_failures: i64) -> bool {
    let left = if pod.is_requeued() { requeues_left } else { requeues_left - earlier_failures };
    pod.has_started() && !pod.requests_requeue() && (pod.is_evicted_by_node() || left <= 0)
}

/// Deletes the pods that a requested requeue has replaced, because a Job can request any number of requeues.
pub(crate) fn delete_replaced(job: &Job, pods: &[Pod]) -> Vec<Write> {
    let mut latest: BTreeMap<Option<i64>, i64> = BTreeMap::new();
    for pod in pods {
        let count = latest.entry(pod.index()).or_default();
        *count = restart_count(&pod.metadata).max(*count);
    }

    let is_replaced = |pod: &&Pod| {
        let count = restart_count(&pod.metadata);
        if job.spec.backoff_limit_per_index.is_some() {
            pod.requests_requeue() && latest.get(&pod.index()).is_some_and(|latest| count < *latest)
        } else {
            job.metadata.annotation(REQUEUE_TIME).is_some() && count < restart_count(&job.metadata)
        }
    };
    let kept = pods.iter().filter(|pod| !pod.is_tracked() && !pod.metadata.is_being_deleted());
    scaling::delete(&kept.filter(is_replaced).take(scaling::BURST).collect::<Vec<_>>()).writes
}

/// Returns the next step of a Job. It hides the successes of an attempt that may yet be repeated.
pub(crate) fn review(job: &Job, pods: &mut [Pod]) -> Step {
    let is_decided = ["FailureTarget", "SuccessCriteriaMet"].iter().any(|it| job.status.holds(it).is_some());
    let is_array = job.spec.backoff_limit_per_index.is_some();
    let applies = !is_decided && !job.metadata.is_being_deleted();
    let Some(requeues_left) = requeues_left(job).filter(|_| applies) else { return Step::Continue };

    let is_current = |pod: &Pod| is_array || restart_count(&pod.metadata) >= restart_count(&job.metadata);
    let running = pods.iter().find(|pod| is_current(pod) && pod.is_active() && pod.has_started());
    if let Some(pod) = running.filter(|_| job.spec.is_suspended() && (!is_array || requeues_left <= 0)) {
        return decide(job, Cause::Queue, pod, requeues_left);
    }
    if is_array {
        return Step::Continue;
    }

    let (current, earlier): (Vec<&Pod>, Vec<&Pod>) =
        pods.iter().filter(|pod| pod.is_tracked()).partition(|pod| is_current(pod));
    if !earlier.is_empty() {
        let active: Vec<&Pod> = earlier.iter().copied().filter(|pod| pod.is_active()).collect();
        let untracking = earlier.into_iter().filter_map(untrack);
        return Step::Write(scaling::delete(&active).writes.into_iter().chain(untracking).collect());
    }

    let causes = current.iter().filter_map(|pod| Some((cause(pod, &job.spec.template)?, *pod)));
    let first = causes.min_by_key(|(cause, _)| *cause);
    if !current.iter().any(|pod| pod.requests_requeue()) {
        if is_complete(job, &current) {
            return stop_others(job, &current);
        }
        if current.iter().any(|pod| pod.is_timed_out()) {
            let is_stopping = current.iter().any(|pod| !pod.spec.node_name.is_empty() && !pod.has_stopped());
            return if is_stopping { Step::Write(Vec::new()) } else { Step::Continue };
        }
    }

    let Some(((_, cause), pod)) = first else {
        for pod in pods.iter_mut().filter(|pod| pod.is_tracked() && pod.has_succeeded()) {
            pod.status.phase = "Running".into();
        }
        return Step::Continue;
    };
    let has_started = current.iter().any(|pod| pod.has_started());
    if !has_started && pod.disruption().is_some() {
        return Step::Continue;
    }

    if !current.iter().all(|pod| pod.has_stopped()) {
        let active: Vec<&Pod> = current.into_iter().filter(|pod| pod.is_active()).collect();
        return Step::Write(scaling::delete(&active).writes);
    }
    decide(job, cause, pod, requeues_left)
}

fn is_complete(job: &Job, pods: &[&Pod]) -> bool {
    let succeeded = pods.iter().filter(|pod| pod.has_succeeded() && cause(pod, &job.spec.template).is_none());
    let indexes: Vec<i64> = succeeded.map(|pod| pod.index().unwrap_or(0)).collect();
    let completions = job.spec.completions.unwrap_or(1);

    let policy = job.spec.success_policy.as_ref();
    let has_enough = i64::try_from(indexes.len())
        .is_ok_and(|count| count >= completions.min(job.spec.parallelism.unwrap_or(1)));
    has_enough && pods.iter().all(|pod| pod.has_stopped())
        || policy.is_some_and(|policy| policy.met(&indexes.into_iter().collect(), completions).is_some())
}

/// Stops the remaining pods of a complete attempt. Unless one of them requests a requeue, their ends do not count.
fn stop_others(job: &Job, pods: &[&Pod]) -> Step {
    if !pods.iter().all(|pod| pod.has_stopped()) {
        let active: Vec<&Pod> = pods.iter().copied().filter(|pod| pod.is_active()).collect();
        return Step::Write(scaling::delete(&active).writes);
    }

    let was_stopped =
        |pod: &&Pod| pod.metadata.is_being_deleted() && cause(pod, &job.spec.template).is_some();
    let untracking: Vec<Write> = pods.iter().copied().filter(was_stopped).filter_map(untrack).collect();
    if untracking.is_empty() { Step::Continue } else { Step::Write(untracking) }
}

/// Returns when and why a pod was interrupted.
fn cause(pod: &Pod, template: &Value) -> Option<(i64, Cause)> {
    if pod.requests_requeue() {
        return Some((i64::MIN, Cause::Request));
    }

    // The other pods notice a dead node long before the cluster does.
    if pod.is_lost() || pod.has_vanished() && !pod.is_evicted_by_node() {
        return Some((i64::MIN, Cause::NodeLost));
    }

    let disruption = pod.disruption().map(|condition| {
        let cause = if pod.is_requeued() { Cause::Queue } else { Cause::Disruption };
        (time(condition.last_transition_time.as_ref()).unwrap_or(i64::MIN), cause)
    });
    let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or(0) * 1000;
    let deletion = time(pod.metadata.deletion_timestamp.as_ref()).map(|at| (at - grace, Cause::Deletion));
    let from_outside = disruption.or(deletion);

    let finished = finished_at(pod, template);
    if pod.is_evicted_by_node() {
        return Some((disruption.map_or(finished, |(at, _)| at.min(finished)), Cause::Pressure));
    }
    if pod.is_over() && from_outside.is_none_or(|(at, _)| finished < at) {
        return (!pod.has_succeeded()).then_some((finished, Cause::Script));
    }
    from_outside
}

fn decide(job: &Job, cause: Cause, pod: &Pod, requeues_left: i64) -> Step {
    let fail = |reason: &str, message: String| Step::Fail(End::new(false, reason, message));
    let node = &pod.spec.node_name;

    let (reason, message) = match cause {
        Cause::Request => {
            let annotations = json!({REQUEUE_TIME: requeue_time(pod, &job.spec.template)});
            return requeue(job, annotations, format!("The job has requested a requeue on the node {node}."));
        }
        Cause::Script => return Step::Fail(script_failure(pod)),
        Cause::Deletion => return fail("PodDeleted", format!("The pod {} was deleted.", pod.metadata.name)),
        Cause::Pressure => {
            return fail("Evicted", format!("The node {node} has evicted the job: {}", pod.status.message));
        }
        Cause::NodeLost => ("NodeLost", format!("The node {node} has stopped responding, or has restarted.")),
        Cause::Queue | Cause::Disruption => ("Evicted", format!("The job was evicted from the node {node}.")),
    };
    if requeues_left <= 0 {
        return fail(reason, format!("{message} The job allows no further requeue."));
    }

    let left = requeues_left - i64::from(cause != Cause::Queue);
    requeue(job, json!({REQUEUES_LEFT: left.to_string()}), message)
}

/// Begins the next attempt, and sets the Job's `annotations` in the same write.
fn requeue(job: &Job, mut annotations: Value, message: String) -> Step {
    annotations[RESTART_COUNT] = json!((restart_count(&job.metadata) + 1).to_string());
    let patch =
        Write::patch("batch/v1", "jobs", &job.metadata, json!({"metadata": {"annotations": annotations}}));
    let patch = patch.subresource("status").at_revision(&job.metadata);
    Step::Write(vec![patch.then(Event::normal("Requeued", message))])
}

fn script_failure(pod: &Pod) -> End {
    let node = &pod.spec.node_name;
    let mut exits = pod.status.container_statuses.iter().filter_map(|it| it.state.terminated.as_ref());

    let (reason, message) = match exits.find(|exit| exit.exit_code != 0) {
        Some(exit) if exit.reason == "OOMKilled" => {
            ("OutOfMemory", format!("The job has exceeded its memory limit on the node {node}."))
        }
        Some(exit) => (
            "NonZeroExitCode",
            format!("The job has exited with code {} on the node {node}. {}", exit.exit_code, exit.message),
        ),
        None => ("PodFailed", format!("A pod has failed on the node {node}. {}", pod.status.message)),
    };
    End::new(false, reason, message.trim_end())
}
