//! How many replicas one metric asks for.

use crate::usage::{Groups, Usage, Usages};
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

/// What pods shall use.
#[derive(Debug)]
pub(crate) enum Goal {
    /// A percentage of what they request.
    Utilization(i32, BTreeMap<String, i64>),
    /// So much each, in thousandths.
    Average(i64),
}

/// What a metric says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Proposal {
    pub(crate) replicas: i32,
    /// Percentage of what is requested, where that is the goal.
    pub(crate) utilization: Option<i32>,
    /// Of each pod, in thousandths.
    pub(crate) average: i64,
}

impl Goal {
    /// The usage as a share of the goal, and what it is.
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

    /// What a pod of which nothing is known is taken to use before replicas are taken away.
    fn presumed(&self, pod: &str) -> i64 {
        match self {
            Self::Average(goal) => *goal,
            Self::Utilization(goal, requests) => {
                requests.get(pod).copied().unwrap_or_default() * i64::from(*goal).max(100) / 100
            }
        }
    }
}

/// The replicas that would bring the pods to their goal. What is not known counts against any change.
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
            usages.insert(pod.clone(), Usage::assumed(goal.presumed(pod)));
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
