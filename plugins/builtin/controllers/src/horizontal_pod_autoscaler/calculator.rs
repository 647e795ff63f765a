//! Computes the replica count for one metric.

use crate::horizontal_pod_autoscaler::usage::{Groups, Usage, Usages};
use std::collections::BTreeMap;

/// How far from the target the usage may be without a change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tolerances {
    pub(crate) up: f64,
    pub(crate) down: f64,
}

impl Tolerances {
    pub(crate) fn cover(self, ratio: f64) -> bool {
        1.0 - self.down <= ratio && ratio <= 1.0 + self.up
    }
}

/// The target usage of the pods.
#[derive(Debug)]
pub(crate) enum Goal {
    /// A percentage of their requests.
    Utilization(i32, BTreeMap<String, i64>),
    /// A value per pod, in milli-units.
    Average(i64),
}

/// The replica count and current values for one metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Proposal {
    pub(crate) replicas: i32,
    /// The percentage of requests, for a utilization target.
    pub(crate) utilization: Option<i32>,
    /// The average per pod, in milli-units.
    pub(crate) average: i64,
}

impl Goal {
    /// Returns the ratio of usage to target, and the current utilization and average.
    fn compare(&self, usages: &Usages) -> Result<(f64, Option<i32>, i64), String> {
        match self {
            Self::Average(goal) => {
                let total: i128 = usages.values().map(|usage| i128::from(usage.value)).sum();
                let average = (total / (usages.len() as i128).max(1)) as i64;
                Ok((average as f64 / *goal as f64, None, average))
            }
            Self::Utilization(goal, requests) => {
                let known = usages.iter().filter_map(|(pod, usage)| Some((usage.value, requests.get(pod)?)));
                let (mut used, mut requested, mut count) = (0, 0, 0);
                for (value, request) in known {
                    (used, requested, count) = (used + value, requested + request, count + 1);
                }
                if requested == 0 {
                    return Err("no metrics returned matched known pods".to_owned());
                }
                let percent = (used * 100 / requested) as i32;
                Ok((f64::from(percent) / f64::from(*goal), Some(percent), used / count))
            }
        }
    }

    /// Returns the usage that is assumed for a pod without metrics when scaling down.
    fn fallback_usage(&self, pod: &str) -> i64 {
        match self {
            Self::Average(goal) => *goal,
            Self::Utilization(goal, requests) => {
                requests.get(pod).copied().unwrap_or_default() * i64::from(*goal).max(100) / 100
            }
        }
    }
}

/// Computes the replica count that would meet the target. Missing metrics are assumed to oppose any change.
pub(crate) fn propose(
    current: i32,
    goal: &Goal,
    mut usages: Usages,
    groups: &Groups,
    tolerances: Tolerances,
) -> Result<Proposal, String> {
    let (ratio, utilization, average) = goal.compare(&usages)?;
    let proposal = |replicas: i32| Proposal { replicas, utilization, average };
    let is_short = !groups.unready.is_empty() && ratio > 1.0;
    if !is_short && groups.missing.is_empty() {
        let wanted = (ratio * f64::from(groups.ready)).ceil() as i32;
        return Ok(proposal(if tolerances.cover(ratio) { current } else { wanted }));
    }
    for pod in &groups.missing {
        if ratio < 1.0 {
            usages.insert(pod.clone(), Usage::assumed(goal.fallback_usage(pod)));
        } else if ratio > 1.0 {
            usages.insert(pod.clone(), Usage::assumed(0));
        }
    }
    if is_short {
        usages.extend(groups.unready.iter().map(|pod| (pod.clone(), Usage::assumed(0))));
    }
    let (again, ..) = goal.compare(&usages)?;
    let wanted = (again * usages.len() as f64).ceil() as i32;
    let turns = (ratio < 1.0 && again > 1.0) || (ratio > 1.0 && again < 1.0);
    let contradicts = (again < 1.0 && wanted > current) || (again > 1.0 && wanted < current);
    Ok(proposal(if tolerances.cover(again) || turns || contradicts { current } else { wanted }))
}
