//! Computes the backoff before a Job replaces failed pods.

use crate::job::model::{Pod, time};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

const INITIAL_DELAY: i64 = 10_000;
const MAX_DELAY: i64 = 600_000;
/// The maximum number of UIDs to store, because the memo's size is limited.
const MAX_SEEN: usize = 1000;
const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
const IGNORED: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

/// The failures since the last success, as stored in the Job's memo.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    failures: i64,
    last: i64,
    /// The UIDs of pods that are already counted here, but may be passed in again because the status does not list them
    /// yet.
    seen: BTreeSet<String>,
}

impl Record {
    pub(crate) fn read(memo: &Value) -> Self {
        Self::deserialize(memo).unwrap_or_default()
    }

    pub(crate) fn memo(&self) -> Value {
        if *self == Self::default() { Value::Null } else { serde_json::to_value(self).unwrap_or_default() }
    }

    /// Records terminated pods, counting each once.
    pub(crate) fn note(&mut self, succeeded: &[&Pod], failed: &[&Pod], template: &Value) {
        let times = |pods: &[&Pod]| -> Vec<i64> {
            let new = pods.iter().filter(|p| !self.seen.contains(&p.metadata.uid));
            new.map(|p| finished_at(p, template)).collect()
        };
        let (successes, mut failures) = (times(succeeded), times(failed));
        if let Some(last) = successes.into_iter().max() {
            (self.failures, self.last) = (0, 0);
            failures.retain(|at| *at > last);
        }
        self.failures += i64::try_from(failures.len()).unwrap_or(i64::MAX);
        self.last = failures.into_iter().max().unwrap_or(self.last);
        self.seen = succeeded.iter().chain(failed).map(|p| p.metadata.uid.clone()).take(MAX_SEEN).collect();
    }

    /// Returns the milliseconds until new pods may be created.
    pub(crate) fn remaining(&self, now: i64) -> i64 {
        remaining(self.failures, self.last, now)
    }
}

/// Returns the remaining backoff for the index of a failed pod that is being replaced.
pub(crate) fn remaining_for(replaced: Option<&Pod>, template: &Value, now: i64) -> i64 {
    let failed = replaced.filter(|pod| !pod.is_requeued());
    failed.map_or(0, |pod| remaining(all_failures(pod) + 1, finished_at(pod, template), now))
}

fn remaining(failures: i64, last: i64, now: i64) -> i64 {
    if failures <= 0 {
        return 0;
    }
    let doubled = u32::try_from(failures - 1).unwrap_or(u32::MAX).min(16);
    ((INITIAL_DELAY << doubled).min(MAX_DELAY) - (now - last)).max(0)
}

/// Returns the number of earlier failures of a pod's index, including ignored ones.
pub(crate) fn all_failures(pod: &Pod) -> i64 {
    counted_failures(pod) + pod.number(IGNORED)
}

/// Returns the number of earlier failures of a pod's index, excluding ignored ones.
pub(crate) fn counted_failures(pod: &Pod) -> i64 {
    pod.number(FAILURES)
}

/// Returns the annotations that record on a new pod how often its index has failed.
pub(crate) fn annotations(replaced: Option<&Pod>, is_ignored: bool) -> Vec<(&'static str, i64)> {
    let Some(pod) = replaced else { return vec![(FAILURES, 0)] };
    let (counted, ignored) = (counted_failures(pod), pod.number(IGNORED));
    let (counted, ignored) = match (pod.is_requeued(), is_ignored) {
        (true, _) => (counted, ignored),
        (false, true) => (counted, ignored + 1),
        (false, false) => (counted + 1, ignored),
    };
    [(FAILURES, counted), (IGNORED, ignored)]
        .into_iter()
        .filter(|(key, n)| *key == FAILURES || *n > 0)
        .collect()
}

/// Returns when a pod finished, judging by its containers, or else its condition, its deletion or its creation.
pub(crate) fn finished_at(pod: &Pod, template: &Value) -> i64 {
    by_containers(pod, template)
        .or_else(|| {
            pod.ready().filter(|c| c.status == "False").and_then(|c| time(c.last_transition_time.as_ref()))
        })
        .or_else(|| {
            let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or(0) * 1000;
            time(pod.metadata.deletion_timestamp.as_ref()).map(|at| at - grace)
        })
        .unwrap_or_else(|| pod.metadata.created())
}

/// Returns when the last container finished, if all have. Sidecars finish after the others.
fn by_containers(pod: &Pod, template: &Value) -> Option<i64> {
    let declared = template.pointer("/spec/initContainers").and_then(Value::as_array);
    let is_sidecar = |name: &str| {
        declared.into_iter().flatten().any(|c| c["name"] == name && c["restartPolicy"] == "Always")
    };
    let sidecars = pod.status.init_container_statuses.iter().filter(|c| is_sidecar(&c.name));
    let ends = pod.status.container_statuses.iter().chain(sidecars).map(|c| {
        let ended = c.state.terminated.as_ref()?;
        time(ended.finished_at.as_ref())
    });
    ends.collect::<Option<Vec<i64>>>()?.into_iter().max()
}
