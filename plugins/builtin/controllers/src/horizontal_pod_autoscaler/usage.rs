//! Computes the resource usage of pods, and decides which pods to count.

use crate::horizontal_pod_autoscaler::model::{Pod, PodMetrics};
use orlop_sdk::apimachinery::duration;
use orlop_sdk::controller::parse_time;
use std::collections::BTreeMap;

/// The startup period in which a pod's CPU usage is unreliable, in milliseconds.
const CPU_INITIALIZATION: i64 = 300_000;
/// A pod that became unready so soon after its start has never been ready.
const INITIAL_READINESS: i64 = 30_000;

/// The usage of one pod, in milli-units.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) value: i64,
    measured: i64,
    window: i64,
}

impl Usage {
    /// A value without a timestamp.
    pub(crate) fn assumed(value: i64) -> Self {
        Self { value, ..Self::default() }
    }
}

/// Usage by pod name.
pub(crate) type Usages = BTreeMap<String, Usage>;

/// Returns the usage of one container or of whole pods. A pod with incomplete metrics is omitted.
pub(crate) fn usages(metrics: &[PodMetrics], resource: &str, container: Option<&str>) -> Usages {
    let value = |pod: &PodMetrics| {
        let counted = pod.containers.iter().filter(|c| container.is_none_or(|name| c.name == name));
        let used: Option<Vec<i64>> =
            counted.map(|c| c.usage.get(resource).map(|used| used.milli_value())).collect();
        used.filter(|used| !used.is_empty()).map(|used| used.iter().sum())
    };
    let usage = |pod: &PodMetrics| {
        let measured = parse_time(&pod.timestamp).unwrap_or_default();
        Some((
            pod.metadata.name.clone(),
            Usage { value: value(pod)?, measured, window: window_millis(&pod.window) },
        ))
    };
    metrics.iter().filter_map(usage).collect()
}

/// Parses a metrics window such as `1m0s` into milliseconds. An invalid window counts as 0.
fn window_millis(window: &str) -> i64 {
    duration::parse(window).map_or(0, |nanos| nanos / 1_000_000)
}

/// Pods, grouped by the state of their metrics.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Groups {
    /// The number of ready pods with metrics.
    pub(crate) ready: i32,
    pub(crate) unready: Vec<String>,
    /// Running pods without metrics.
    pub(crate) missing: Vec<String>,
    /// Pods that are terminating or have failed.
    ignored: Vec<String>,
}

/// Groups the pods, and removes the usage of unready and ignored pods.
pub(crate) fn group(pods: &[Pod], usages: &mut Usages, resource: &str, now: i64) -> Groups {
    let mut groups = Groups::default();
    for pod in pods {
        let name = pod.metadata.name.clone();
        if pod.metadata.is_being_deleted() || pod.status.phase == "Failed" {
            groups.ignored.push(name);
        } else if pod.status.phase == "Pending" {
            groups.unready.push(name);
        } else if let Some(usage) = usages.get(&name) {
            if resource == "cpu" && is_unready(pod, usage, now) {
                groups.unready.push(name);
            } else {
                groups.ready += 1;
            }
        } else {
            groups.missing.push(name);
        }
    }
    for name in groups.ignored.iter().chain(&groups.unready) {
        usages.remove(name);
    }
    groups
}

/// Whether a pod is too recently started or unready for its CPU usage to reflect its load.
fn is_unready(pod: &Pod, usage: &Usage, now: i64) -> bool {
    let condition = pod.status.conditions.iter().find(|c| c.kind == "Ready");
    let started = pod.status.start_time.as_deref().and_then(parse_time);
    let (Some(condition), Some(started)) = (condition, started) else { return true };
    let changed = condition.last_transition_time.as_deref().and_then(parse_time).unwrap_or_default();
    let is_false = condition.status == "False";
    if started + CPU_INITIALIZATION > now {
        is_false || usage.measured < changed + usage.window
    } else {
        is_false && started + INITIAL_READINESS > changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_are_go_durations() {
        for (text, expected) in
            [("20s", 20_000), ("1m0s", 60_000), ("1h2m3.5s", 3_723_500), ("5ms", 5), ("", 0)]
        {
            assert_eq!(window_millis(text), expected, "{text}");
        }
    }
}
