//! Chooses the best candidate node.
//!
//! Source: `pickOneNodeForPreemption` of `k8s.io/kubernetes/pkg/scheduler/framework/preemption`.

use orlop_sdk::scheduler::CandidatePods;
use std::cmp::Reverse;
use std::ops::Range;

/// The cost of a candidate, compared in order with lower being better: PDB violations, highest victim priority, sum of
/// priorities, number of victims, and the earliest start time among the highest-priority victims (later is better).
type Cost = (u64, i64, i64, usize, Reverse<i64>);

/// Added to each priority, so that more victims never lower the sum.
const OFFSET: i64 = 1 << 31;

fn cost(pods: &CandidatePods, range: Range<usize>) -> Cost {
    let violations =
        pods.violating.get(range.clone()).unwrap_or(&[]).iter().map(|v| u64::from(*v != 0)).sum();
    let priorities = pods.priorities.get(range.clone()).unwrap_or(&[]);
    let started = pods.started.get(range).unwrap_or(&[]);
    let highest = priorities.iter().copied().max();
    let sum = priorities.iter().map(|p| i64::from(*p) + OFFSET).sum();
    let longest = priorities.iter().zip(started).filter(|(p, _)| Some(**p) == highest).map(|(_, s)| *s).min();
    // A candidate without victims has the lowest cost.
    (violations, highest.map_or(i64::MIN, i64::from), sum, priorities.len(), Reverse(longest.unwrap_or(0)))
}

/// Returns the position of the best candidate. Ties go to the first.
pub(crate) fn best(victims: &CandidatePods) -> u32 {
    let costs = victims.candidates().map(|range| cost(victims, range));
    costs.zip(0_u32..).min().map_or(0, |(_, position)| position)
}
