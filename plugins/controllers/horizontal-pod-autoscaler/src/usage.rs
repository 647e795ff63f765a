//! What pods use of a resource, and which of them count.

use crate::model::{Pod, PodMetrics};
use orlop_sdk::controller::parse_time;
use std::collections::BTreeMap;

/// How long a pod may take to start, in which its CPU says little.
const CPU_INITIALIZATION: i64 = 300_000;
/// A pod that became unready so soon after its start has never been ready.
const INITIAL_READINESS: i64 = 30_000;

/// What one pod uses, in thousandths.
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

/// By the name of the pod.
pub(crate) type Usages = BTreeMap<String, Usage>;

/// The usage of a resource, of one container or of whole pods. A pod of which a part is not known is left out.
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
            Usage { value: value(pod)?, measured, window: duration(&pod.window) },
        ))
    };
    metrics.iter().filter_map(usage).collect()
}

/// Milliseconds of a duration as Go writes it: `1m0s`, `20s`, `1.5s`.
fn duration(text: &str) -> i64 {
    let (mut total, mut rest) = (0.0, text);
    while let Some(end) = rest.find(|c: char| c != '.' && !c.is_ascii_digit()) {
        let (number, after) = rest.split_at(end);
        let unit = after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len());
        let (unit, after) = after.split_at(unit);
        let factor = match unit {
            "h" => 3_600_000.0,
            "m" => 60_000.0,
            "s" => 1000.0,
            "ms" => 1.0,
            _ => 0.0,
        };
        total += number.parse::<f64>().unwrap_or_default() * factor;
        rest = after;
    }
    total as i64
}

/// Pods by what is known of them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Groups {
    /// How many count as they are.
    pub(crate) ready: i32,
    pub(crate) unready: Vec<String>,
    /// They run, and nothing is known of them.
    pub(crate) missing: Vec<String>,
    /// They end or have failed.
    ignored: Vec<String>,
}

/// Sorts the pods, and takes the usages away that do not count.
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

/// Whether the CPU that a pod uses says nothing about its work.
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
    fn durations_are_gos() {
        for (text, expected) in
            [("20s", 20_000), ("1m0s", 60_000), ("1h2m3.5s", 3_723_500), ("5ms", 5), ("", 0)]
        {
            assert_eq!(duration(text), expected, "{text}");
        }
    }
}
