//! Computes the desired number of pods, and which pods to create or delete.

use crate::job::attempt::{REQUEUE_TIME, RESTART_COUNT, requeue_time, restart_count};
use crate::job::backoff::{annotations, remaining_for};
use crate::job::claims::{reference, untrack};
use crate::job::model::{FINALIZER, INDEX, Job, Pod, Spec, time};
use crate::job::policies::{Verdict, verdict};
use crate::job::sync::View;
use orlop_sdk::controller::{Event, Write};
use serde_json::{Value, json};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The maximum number of creations or deletions in one plan.
pub(crate) const BURST: usize = 500;
/// The size of the indexed pods in one plan. The host rejects a plan that is twice as large.
const MAX_CREATED_BYTES: usize = 8 << 20;
/// The longest `generateName` that is not truncated.
const NAME_MAX: usize = 58;
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";

/// The planned change to the number of pods.
#[derive(Debug, Default)]
pub(crate) struct Change {
    pub(crate) writes: Vec<Write>,
    pub(crate) created: usize,
    pub(crate) deleted: usize,
    /// The number of ready pods among those being deleted.
    pub(crate) ready: usize,
    /// Milliseconds until the backoff allows more creations.
    pub(crate) wait: Option<i64>,
}

/// Deletes the active pods of a finished Job, except those that are stopping at their time limit, whose output is kept.
/// `tracking` removes their finalizers.
pub(crate) fn end(view: &View<'_>) -> Change {
    let pods: Vec<&Pod> = view.active.iter().copied().filter(|pod| !pod.is_timed_out()).collect();
    delete(&pods)
}

/// Deletes the pods that have no node.
pub(crate) fn withdraw(view: &View<'_>) -> Change {
    let waiting = view.active.iter().copied().filter(|pod| pod.spec.node_name.is_empty());
    discard(&waiting.take(BURST).collect::<Vec<_>>())
}

/// Deletes pods after removing their finalizers, so that they do not count as failures.
fn discard(pods: &[&Pod]) -> Change {
    let mut change = delete(pods);
    change.writes.splice(0..0, pods.iter().filter_map(|pod| untrack(pod)));
    change
}

/// Creates or deletes pods to reach the desired number of active pods.
pub(crate) fn scale(view: &View<'_>) -> Change {
    if view.timeouts.ends_gang(view.job) {
        return withdraw(view);
    }

    let spec = &view.job.spec;
    let is_cancelled = |pod: &&Pod| pod.index().is_some_and(|index| view.cancelled.has(index));
    let cancelled: Vec<&Pod> = view.active.iter().copied().filter(is_cancelled).take(BURST).collect();
    if !cancelled.is_empty() {
        return discard(&cancelled);
    }

    let (active, limit_count) = (view.active.len(), count(spec.parallelism.unwrap_or(1)));
    let wanted = match spec.completions {
        _ if spec.is_suspended() => 0,
        // The first success completes the Job, and the remaining pods may finish on their own.
        None if view.done() > 0 => active,
        None => limit_count,
        Some(completions) => count(completions - view.done()).min(limit_count),
    };
    let mut going = surplus(spec, &view.active, active.saturating_sub(wanted));
    if !spec.is_suspended() {
        going.truncate(BURST);
    }
    if !going.is_empty() {
        return discard(&going);
    }
    let in_place = if spec.replaces_only_failed() { active + view.terminating } else { active };
    let missing = wanted.saturating_sub(in_place).min(BURST);
    if missing == 0 { Change::default() } else { create(view, missing) }
}

fn count(number: i64) -> usize {
    usize::try_from(number).unwrap_or(0)
}

pub(crate) fn delete(pods: &[&Pod]) -> Change {
    let write = |(i, pod): (usize, &&Pod)| {
        let write = Write::delete("v1", "pods", &pod.metadata)
            .then(Event::normal("SuccessfulDelete", format!("Deleted pod: {}", pod.metadata.name)))
            .or_else(Event::warning("FailedDelete", "Error deleting: {error}"));
        // The first write is not parallel, so that all earlier writes complete before it.
        if i == 0 { write } else { write.in_parallel() }
    };
    Change {
        writes: pods.iter().enumerate().map(write).collect(),
        deleted: pods.len(),
        ready: pods.iter().filter(|pod| pod.is_ready()).count(),
        ..Change::default()
    }
}

/// Returns at least `at_least` pods to delete, least valuable first. For an indexed Job, this includes all pods with a
/// duplicate or invalid index.
fn surplus<'p>(spec: &Spec, active: &[&'p Pod], at_least: usize) -> Vec<&'p Pod> {
    let mut ranked = active.to_vec();
    ranked.sort_by(|a, b| before(a, b));
    let (mut going, staying) = if spec.is_indexed() {
        let of_index: BTreeMap<i64, &str> =
            ranked.iter().filter_map(|p| Some((spec.index_of(p)?, p.metadata.uid.as_str()))).collect();
        let is_kept = |p: &Pod| {
            let index = spec.index_of(p);
            index.is_some_and(|index| of_index.get(&index) == Some(&p.metadata.uid.as_str()))
        };
        ranked.into_iter().partition(|p| !is_kept(p))
    } else {
        (Vec::new(), ranked)
    };
    let missing = at_least.saturating_sub(going.len());
    going.extend(staying.into_iter().take(missing));
    going
}

/// Upstream's deletion order for active pods: unscheduled, not running, not ready, ready for less time, more restarts,
/// newer.
fn before(a: &Pod, b: &Pod) -> Ordering {
    let phase = |p: &Pod| match p.status.phase.as_str() {
        "Pending" | "" => 0,
        "Unknown" => 1,
        _ => 2,
    };
    let since = |p: &Pod| {
        p.ready().filter(|c| c.status == "True").and_then(|c| time(c.last_transition_time.as_ref()))
    };
    let restarts = |p: &Pod| p.status.container_statuses.iter().map(|c| c.restart_count).max().unwrap_or(0);
    let rank = |p: &Pod| (!p.spec.node_name.is_empty(), phase(p), p.is_ready());
    rank(a)
        .cmp(&rank(b))
        .then_with(|| since(b).cmp(&since(a)))
        .then_with(|| restarts(b).cmp(&restarts(a)))
        .then_with(|| b.metadata.created().cmp(&a.metadata.created()))
}

fn create(view: &View<'_>, missing: usize) -> Change {
    let (job, spec) = (view.job, &view.job.spec);
    let wait = if spec.backoff_limit_per_index.is_some() { 0 } else { view.record.remaining(view.now) };
    if wait > 0 {
        return Change { wait: Some(wait), ..Change::default() };
    }
    if !spec.is_indexed() {
        let write = Write { count: Some(missing), ..created(job, pod(job)) };
        return Change { writes: vec![write], created: missing, ..Change::default() };
    }

    let fitting = MAX_CREATED_BYTES / pod(job).to_string().len();
    let indexes = view.pending_indexes(missing.min(fitting.max(1)));
    let waits: Vec<(i64, i64)> = indexes
        .into_iter()
        .map(|index| (index, remaining_for(view.delayed.get(&index).copied(), &spec.template, view.now)))
        .collect();
    let writes: Vec<Write> = waits
        .iter()
        .filter(|(_, wait)| *wait == 0)
        .map(|(index, _)| {
            created(job, indexed_pod(job, *index, view.delayed.get(index).copied())).in_parallel()
        })
        .collect();
    let wait = waits.iter().map(|(_, wait)| *wait).filter(|wait| *wait > 0).min();
    Change { created: writes.len(), writes, wait, ..Change::default() }
}

fn created(job: &Job, body: Value) -> Write {
    Write::create("v1", "pods", &job.metadata.namespace, body)
        .ignoring("NamespaceTerminating")
        .then(Event::normal("SuccessfulCreate", "Created pod: {name}"))
        .or_else(Event::warning("FailedCreate", "Error creating: {error}"))
}

/// Builds a pod from the template.
fn pod(job: &Job) -> Value {
    let template = &job.spec.template;
    let mut metadata =
        json!({"generateName": format!("{}-", job.metadata.name), "ownerReferences": [reference(job)]});
    for field in ["labels", "annotations"] {
        if let Some(value) = template.pointer(&format!("/metadata/{field}")) {
            metadata[field] = value.clone();
        }
    }
    if job.spec.requeues_left.is_some() {
        metadata["annotations"][RESTART_COUNT] = json!(restart_count(&job.metadata).to_string());
        if let Some(time) = job.metadata.annotation(REQUEUE_TIME) {
            metadata["annotations"][REQUEUE_TIME] = json!(time);
        }
    }
    let own = template.pointer("/metadata/finalizers").and_then(Value::as_array);
    let others = own.into_iter().flatten().filter(|f| *f != FINALIZER).cloned();
    metadata["finalizers"] = others.chain([json!(FINALIZER)]).collect();
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]})
}

/// Builds a pod with its completion index and the failure count of that index.
fn indexed_pod(job: &Job, index: i64, replaced: Option<&Pod>) -> Value {
    let mut pod = pod(job);
    let (name, text) = (&job.metadata.name, index.to_string());
    let end = format!("-{text}-");
    let begin = name.get(..name.len().min(NAME_MAX - end.len())).unwrap_or(name);
    let metadata = &mut pod["metadata"];
    metadata["generateName"] = json!(format!("{begin}{end}"));
    metadata["labels"][INDEX] = json!(text);
    metadata["annotations"][INDEX] = json!(text);
    if job.spec.backoff_limit_per_index.is_some() {
        if let Some(replaced) = replaced.filter(|_| job.spec.requeues_left.is_some()) {
            let count = restart_count(&replaced.metadata) + i64::from(replaced.has_started());
            metadata["annotations"][RESTART_COUNT] = json!(count.to_string());
            if let Some(time) = requeue_time(replaced, &job.spec.template) {
                metadata["annotations"][REQUEUE_TIME] = json!(time);
            }
        }
        let is_ignored = replaced.is_some_and(|pod| verdict(&job.spec, pod) == Verdict::Ignore);
        for (key, number) in annotations(replaced, is_ignored) {
            metadata["annotations"][key] = json!(number.to_string());
        }
    }
    pod["spec"]["hostname"] = json!(format!("{name}-{index}"));
    for list in ["initContainers", "containers"] {
        for container in pod["spec"][list].as_array_mut().into_iter().flatten() {
            add_variable(container);
        }
    }
    if pod["spec"]["initContainers"].is_null() {
        pod["spec"].as_object_mut().map(|spec| spec.remove("initContainers"));
    }
    pod
}

fn add_variable(container: &mut Value) {
    let variable = json!({"name": INDEX_VARIABLE,
        "valueFrom": {"fieldRef": {"fieldPath": format!("metadata.labels['{INDEX}']")}}});
    match &mut container["env"] {
        Value::Array(list) if list.iter().any(|v| v["name"] == INDEX_VARIABLE) => {}
        Value::Array(list) => list.push(variable),
        none => *none = json!([variable]),
    }
}
