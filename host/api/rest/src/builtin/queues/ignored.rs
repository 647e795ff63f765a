//! Warns about queue settings that are valid but have no effect, because a pod's stamp is written only once.

use super::gangs::{is_job, starts_jobs};
use super::owners::Reference;
use super::pod_groups::{self, GroupReference};
use super::scope::KUEUE_LABEL;
use super::settings::{ANNOTATIONS, KUEUE_TIME_LIMIT_LABEL, LABELS, Source, TOPOLOGY_ANNOTATIONS, get};
use super::workloads::Workload;
use orlop_admission::context::RequestCx;
use orlop_apimachinery::json::path::{flag, items, number};
use orlop_batch::{
    DEPENDENCIES_ANNOTATION, END_TIME_ANNOTATION, GANG_SIZE_ANNOTATION, PREFERRED_TOPOLOGY_ANNOTATION,
    QUEUE_LABEL, REQUIRED_TOPOLOGY_ANNOTATION, TIME_LIMIT_ANNOTATION,
};
use serde_json::Value;

/// Orlop's annotations that need a queue.
const SETTINGS: [&str; 5] = [
    TIME_LIMIT_ANNOTATION,
    GANG_SIZE_ANNOTATION,
    REQUIRED_TOPOLOGY_ANNOTATION,
    PREFERRED_TOPOLOGY_ANNOTATION,
    DEPENDENCIES_ANNOTATION,
];

/// Returns the first annotation of an object or a template that needs a queue.
pub(super) fn first_setting(object: &Value) -> Option<&'static str> {
    SETTINGS.into_iter().find(|key| get(object, ANNOTATIONS, key).is_some())
}

/// Returns the keys of the settings that an update changes.
fn changed<'v>(new: &'v Value, old: &'v Value) -> impl Iterator<Item = &'static str> + 'v {
    let [_, kueue_topologies] = TOPOLOGY_ANNOTATIONS;
    let annotations =
        SETTINGS.into_iter().chain(kueue_topologies).chain([pod_groups::KUEUE_COUNT_ANNOTATION]);
    let labels = [
        QUEUE_LABEL,
        KUEUE_LABEL,
        KUEUE_TIME_LIMIT_LABEL,
        pod_groups::KUEUE_LABEL,
        pod_groups::PLUGINS_LABEL,
    ];

    let differs = move |map, key: &str| get(new, map, key) != get(old, map, key);
    let labels = labels.into_iter().filter(move |key| differs(LABELS, key));
    annotations.filter(move |key| differs(ANNOTATIONS, key)).chain(labels)
}

fn warn_of_change(cx: &RequestCx, key: &str) {
    let advice = match key {
        TIME_LIMIT_ANNOTATION | KUEUE_TIME_LIMIT_LABEL => {
            "an administrator can extend them with spec.timeLimit of the QueuedJob"
        }
        _ => "create them again to apply it",
    };
    cx.warn(format!("the change of {key} does not apply to existing pods; {advice}"));
}

pub(super) fn warn_of_unqueued(cx: &RequestCx, key: &str) {
    cx.warn(format!("the annotation {key} has no effect without a queue; add the label {QUEUE_LABEL}"));
}

/// Checks an update of a pod.
pub(super) fn check_pod_update(cx: &RequestCx, new: &Value, old: &Value, is_queued: bool) {
    for key in changed(new, old) {
        if is_queued {
            warn_of_change(cx, key);
        } else if SETTINGS.contains(&key) {
            cx.warn(format!("the annotation {key} has no effect, because the pod is not in a queue"));
        }
    }

    let end_time = get(new, ANNOTATIONS, END_TIME_ANNOTATION).filter(|time| !time.is_empty());
    if end_time.is_some() && end_time != get(old, ANNOTATIONS, END_TIME_ANNOTATION) {
        cx.warn(format!(
            "the scheduler sets {END_TIME_ANNOTATION}; changing it does not change the time limit"
        ));
    }
}

/// Checks an update of a workload that has or had a queue. A changed template replaces the pods, so it needs no warning.
pub(super) fn check_workload_update(
    cx: &RequestCx,
    new: &Source<'_>,
    old: &Source<'_>,
    follows_time_limit: bool,
) {
    if starts_jobs(new.kind()) {
        return;
    }

    // The status of a new Job lags behind its pods, unless something keeps it from creating them.
    let count = |field| number(old.object, &["status", field]);
    let reports_no_pods = is_job(old) && ["active", "succeeded", "failed"].map(count) == [0; 3];
    let are_dependencies_met = items(old.object, &["status", "conditions"])
        .any(|it| it["type"] == orlop_batch::condition::DEPENDENCIES_MET && it["status"] == "True");
    let is_idle = flag(old.object, &["spec", "suspend"])
        || old.annotation(DEPENDENCIES_ANNOTATION).is_some() && !are_dependencies_met;

    for key in changed(new.object, old.object) {
        match key {
            DEPENDENCIES_ANNOTATION if are_dependencies_met => {
                cx.warn(format!(
                    "the change of {key} has no effect, because the Job's dependencies were already met"
                ));
            }
            TIME_LIMIT_ANNOTATION if follows_time_limit || reports_no_pods => {}
            _ if reports_no_pods && is_idle => {}
            _ => warn_of_change(cx, key),
        }
    }

    let is_changed = |field: &str| new.object["spec"][field] != old.object["spec"][field];
    if new.kind() == "PodGroup" && is_changed("minMember") {
        warn_of_change(cx, "spec.minMember");
    }

    let deadline =
        |source: &Source<'_>| source.object["spec"]["activeDeadlineSeconds"].as_i64().unwrap_or(i64::MAX);
    if deadline(new) > deadline(old) {
        cx.warn(
            "a longer spec.activeDeadlineSeconds does not extend the queue's time limit for existing pods",
        );
    }
}

/// Checks a workload without a queue, unless its pods can still get one from an owner or a PodGroup.
pub(super) fn check_unqueued(cx: &RequestCx, workload: &Workload<'_>) {
    let may_inherit = Reference::of(workload.root.object).is_some()
        || workload.root.kind() == "PodGroup"
        || workload.sources().any(|source| GroupReference::of(source).is_some());
    if !may_inherit && let Some(key) = workload.sources().find_map(|source| first_setting(source.object)) {
        warn_of_unqueued(cx, key);
    }
}
