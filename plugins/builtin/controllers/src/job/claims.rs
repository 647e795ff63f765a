//! Pod ownership: adoption, release, and the finalizer that keeps a pod until it is counted.

use crate::job::model::{FINALIZER, Job, Pod, is_finished};
use orlop_sdk::apimachinery::Selector;
use orlop_sdk::controller::{Item, OwnerReference, Write};
use serde_json::{Value, json};

const VERSION: &str = "batch/v1";

/// Returns the controller reference for a Job's pods.
pub(crate) fn reference(job: &Job) -> OwnerReference {
    OwnerReference::controller_of(VERSION, "Job", &job.metadata)
}

/// Adopts orphans that match the Job's selector, and releases pods that no longer match.
pub(crate) fn claims(job: &Job, selector: &Selector, owned: &[Pod], orphans: &[Pod]) -> Vec<Write> {
    if job.metadata.is_being_deleted() {
        return Vec::new();
    }
    let patch = |pod: &Pod, references: Vec<&OwnerReference>, finalizers: Vec<&str>| {
        let or_null = |list: Value| if list == json!([]) { Value::Null } else { list };
        let metadata =
            json!({"ownerReferences": or_null(json!(references)), "finalizers": or_null(json!(finalizers))});
        Write::patch("v1", "pods", &pod.metadata, json!({ "metadata": metadata }))
            .at_revision(&pod.metadata)
            .ignoring("NotFound")
            .in_parallel()
    };
    let own = reference(job);
    let others = |pod: &'_ Pod| -> Vec<String> {
        pod.metadata.finalizers.iter().filter(|f| *f != FINALIZER).cloned().collect()
    };
    let selects = |pod: &&Pod| selector.matches(&pod.metadata.label_pairs());
    let released = owned.iter().filter(|p| !selects(p)).map(|pod| {
        let references = pod.metadata.owner_references.iter().filter(|r| r.uid != job.metadata.uid);
        patch(pod, references.collect(), others(pod).iter().map(String::as_str).collect())
    });
    let adopted = orphans.iter().filter(|p| selects(p) && !p.metadata.is_being_deleted()).map(|pod| {
        let references = pod.metadata.owner_references.iter().chain([&own]);
        patch(pod, references.collect(), others(pod).iter().map(String::as_str).chain([FINALIZER]).collect())
    });
    released.chain(adopted).collect()
}

/// Removes the tracking finalizer from a pod, without affecting finalizers that are added concurrently.
pub(crate) fn untrack(pod: &Pod) -> Option<Write> {
    let at = pod.metadata.finalizers.iter().position(|f| f == FINALIZER)?;
    let path = format!("/metadata/finalizers/{at}");
    let patch = json!([
        {"op": "test", "path": "/metadata/uid", "value": pod.metadata.uid},
        {"op": "test", "path": path, "value": FINALIZER},
        {"op": "remove", "path": path},
    ]);
    let write = Write::patch("v1", "pods", &pod.metadata, patch).ignoring("NotFound").in_parallel();
    Some(Write { json_patch: true, ..write })
}

/// Removes the finalizer from the key's pod if its Job is gone or finished. Nothing else would remove it.
pub(crate) fn forgotten(item: &Item<'_>) -> Result<Option<Write>, String> {
    let Some(pod) = item.first::<Pod>("pod")?.filter(Pod::is_tracked) else { return Ok(None) };
    if pod.metadata.controller().is_some_and(|owner| owner.kind != "Job" || owner.api_version != VERSION) {
        return Ok(None);
    }
    let job: Option<Job> = item.first("itsJob")?;
    let counts = job.is_some_and(|job| job.spec.is_managed_elsewhere() || !is_finished(&job));
    // A Job that is being deleted may remove the finalizer concurrently, in which case this patch no longer applies.
    Ok(untrack(&pod).filter(|_| !counts).map(|write| write.ignoring("Invalid")))
}
