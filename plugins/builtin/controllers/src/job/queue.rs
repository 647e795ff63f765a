//! Decides when a Job in a batch queue may have pods.

use crate::job::model::{Condition, Job, Status, time};
use crate::job::scaling::{self, Change};
use crate::job::sync::View;
use orlop_job_conditions::{DEPENDENCIES_MET, PODS_REJECTED, PODS_WITHHELD, QuotaShortage, rejection_cause};
use orlop_sdk::controller::{Failure, now_text};

/// Admission sets it on every queued Job.
const JOB_LABEL: &str = "orlop.dev/queued-job";
const DEPENDENCIES_ANNOTATION: &str = "orlop.dev/dependencies";
const RESOURCE_QUOTA: &str = "ResourceQuota";

/// The delays after a rejected pod, in milliseconds. The scheduler ends that for a quota as soon as it has room.
const MIN_DELAY: i64 = 2000;
const MAX_DELAY: i64 = 30_000;
const QUOTA_DELAY: i64 = 300_000;
const MAX_MESSAGE: usize = 1024;

/// Returns the part of a change that the batch queue allows, and reports rejected pods in `status`.
pub(crate) fn restrict(
    view: &View<'_>,
    change: Change,
    failure: Option<&Failure>,
    status: &mut Status,
) -> Change {
    if !view.job.metadata.labels.contains_key(JOB_LABEL) {
        clear(status);
        return change;
    }

    if let Some(failure) = failure.filter(|it| it.op == "create" && it.resource == "pods") {
        record_rejection(&failure.message, status, view.now);
    }

    if is_withheld(view.job) && !view.job.spec.is_suspended() {
        return if change.deleted > 0 { change } else { scaling::withdraw(view) };
    }
    if change.created == 0 {
        status.conditions.retain(|condition| condition.kind != PODS_REJECTED);
    }

    match status.holds(PODS_REJECTED).and_then(retry_time) {
        Some(at) if at > view.now => Change { wait: Some(at - view.now), ..Change::default() },
        _ => change,
    }
}

/// Removes the conditions of a Job that no longer waits in a queue.
pub(crate) fn clear(status: &mut Status) {
    status.conditions.retain(|condition| condition.kind != PODS_REJECTED && condition.kind != PODS_WITHHELD);
}

fn is_withheld(job: &Job) -> bool {
    let has_dependencies = job.metadata.annotation(DEPENDENCIES_ANNOTATION).is_some();
    job.status.holds(PODS_WITHHELD).is_some()
        || has_dependencies && job.status.holds(DEPENDENCIES_MET).is_none()
}

fn record_rejection(error: &str, status: &mut Status, now: i64) {
    // The long delay suits only a shortage that the scheduler can read from the condition, and therefore end.
    let message: String = rejection_cause(error).chars().take(MAX_MESSAGE).collect();
    let reason = if QuotaShortage::parse(&message).is_some() { RESOURCE_QUOTA } else { "FailedCreate" };
    let since = status.holds(PODS_REJECTED).and_then(|condition| condition.last_transition_time.clone());

    status.conditions.retain(|condition| condition.kind != PODS_REJECTED);
    status.conditions.push(Condition {
        kind: PODS_REJECTED.into(),
        status: "True".into(),
        last_probe_time: Some(now_text(now)),
        last_transition_time: since.or_else(|| Some(now_text(now))),
        reason: reason.into(),
        message,
    });
}

/// Returns when to create pods again. The delay doubles, because it is the time since the first rejection.
fn retry_time(rejected: &Condition) -> Option<i64> {
    let first = time(rejected.last_transition_time.as_ref())?;
    let last = time(rejected.last_probe_time.as_ref())?;
    let is_quota = rejected.reason == RESOURCE_QUOTA;
    Some(last + if is_quota { QUOTA_DELAY } else { (last - first).clamp(MIN_DELAY, MAX_DELAY) })
}
