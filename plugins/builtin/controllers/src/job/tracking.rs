//! Counts each terminated pod exactly once.
//!
//! A terminated pod keeps its finalizer until its UID is in `status.uncountedTerminatedPods`. The finalizer is then
//! removed, and only after that does the UID move into a counter. Each step is one write whose result is visible in the
//! pod or the status, so a new leader can resume at any point. Indexes need no UID, because adding one to a set is
//! idempotent.

use crate::job::claims::untrack;
use crate::job::model::{Pod, Status, Uncounted};
use crate::job::policies::{Verdict, verdict};
use crate::job::sync::{End, View};
use orlop_sdk::controller::Write;
use std::collections::BTreeSet;

/// The maximum number of finalizers to remove in one plan, because their UIDs are stored in the status.
const BURST: usize = 500;

/// Updates the counts in `status`, and returns the finalizer removals that must follow its write.
pub(crate) fn count(view: &View<'_>, end: Option<&End>, status: &mut Status) -> Vec<Write> {
    let spec = &view.job.spec;
    let tracked: BTreeSet<&str> =
        view.pods.iter().filter(|p| p.is_tracked()).map(|p| p.metadata.uid.as_str()).collect();
    let known = status.uncounted_terminated_pods.take().unwrap_or_default();
    let split = |uids: Vec<String>| -> (Vec<String>, i64) {
        let all = uids.len();
        let left: Vec<String> = uids.into_iter().filter(|uid| tracked.contains(uid.as_str())).collect();
        let counted = i64::try_from(all - left.len()).unwrap_or(i64::MAX);
        (left, counted)
    };
    let (succeeded, more) = split(known.succeeded);
    status.succeeded += more;
    let (failed, more) = split(known.failed);
    status.failed += more;
    let mut uncounted = Uncounted { succeeded, failed };

    let mut going = Vec::new();
    let mut newly_failed = Vec::new();
    for pod in view.pods.iter().filter(|p| p.is_tracked() && is_done(view, end, p)).take(BURST) {
        going.extend(untrack(pod));
        let uid = &pod.metadata.uid;
        if uncounted.failed.contains(uid) || uncounted.succeeded.contains(uid) {
            continue;
        }
        if pod.has_succeeded() {
            if !spec.is_indexed() {
                uncounted.succeeded.push(uid.clone());
            }
        } else if (pod.has_failed(spec) || end.is_some_and(|end| !end.is_success))
            && (!spec.is_indexed() || spec.index_of(pod).is_some())
            && verdict(spec, pod) != Verdict::Ignore
        {
            uncounted.failed.push(uid.clone());
            newly_failed.push(pod);
        }
    }
    view.recorded_timeouts.with(spec, &newly_failed).write(status, view.now);
    status.uncounted_terminated_pods = Some(uncounted);
    if spec.is_indexed() {
        status.succeeded = view.succeeded_indexes.count();
        status.completed_indexes = view.succeeded_indexes.to_string();
        status.failed_indexes = view.failed_indexes.as_ref().map(ToString::to_string);
    }
    going
}

/// Whether a pod no longer needs its finalizer. A failed pod keeps it until its replacement records the failure count
/// of their index.
fn is_done(view: &View<'_>, end: Option<&End>, pod: &Pod) -> bool {
    if end.is_some() || view.job.metadata.is_being_deleted() || pod.has_succeeded() {
        return true;
    }
    let is_awaited = || {
        let last = pod.index().and_then(|index| view.delayed.get(&index));
        last.is_some_and(|last| last.metadata.uid == pod.metadata.uid)
    };
    pod.has_failed(&view.job.spec) && !is_awaited()
}
