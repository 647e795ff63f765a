//! Bounds the work of backtracking, for one group and for a whole pass.

use super::Placed;
use crate::batch::planning::PassLimit;
use orlop_apimachinery::protocol::planner::GroupId;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The work that a search may do, in units of about one evaluation of a pod on a small cluster.
const MAX_WORK: usize = 16_384;
const WORK_PER_POD: usize = 32;
/// How many pairs of a pod and a node count as a further unit.
const CELLS_PER_UNIT: usize = 256;
/// The real time that a search gets for each pod, in addition to its part of the pass.
const TIME_PER_POD: Duration = Duration::from_micros(500);
/// The allowance shrinks as a pass goes on, but by at most this factor, so that hard groups cannot starve easy ones.
const MAX_REDUCTION: u32 = 32;

/// What the searches of one pass have done.
#[derive(Default)]
pub(in crate::batch) struct Effort {
    /// It is set only where real time matters.
    pub(in crate::batch) limit: Option<PassLimit>,
    work: usize,
    abandoned: usize,
    /// The results of backtracking. A step that was possible must stay so when the planner takes it.
    pub(super) found: HashMap<GroupId, Vec<Placed>>,
}

impl Effort {
    pub(super) fn allowance(&self, pods: usize) -> Allowance {
        let exhausted = self.abandoned.max(self.work / MAX_WORK).try_into().unwrap_or(u32::MAX);
        let reduction = 4_u32.saturating_pow(exhausted).min(MAX_REDUCTION);

        let deadline = self.limit.map(|limit| {
            let for_pods = TIME_PER_POD.saturating_mul(pods.try_into().unwrap_or(u32::MAX));
            let time = (limit.budget / 4 / reduction + for_pods).min(limit.budget);
            Deadline { at: (limit.clock)() + time, clock: limit.clock }
        });
        Allowance { spent: 0, max: MAX_WORK / reduction as usize + WORK_PER_POD * pods, deadline }
    }

    pub(super) fn record(&mut self, allowance: &Allowance, is_abandoned: bool) {
        self.work += allowance.spent;
        self.abandoned += usize::from(is_abandoned);
    }
}

#[derive(Clone, Copy)]
struct Deadline {
    at: Instant,
    clock: fn() -> Instant,
}

/// What one search may do.
pub(super) struct Allowance {
    spent: usize,
    max: usize,
    deadline: Option<Deadline>,
}

/// A search has used up its allowance.
pub(super) struct Exhausted;

impl Allowance {
    /// Accounts for an operation on this many pairs of a pod and a node.
    pub(super) fn spend(&mut self, cells: usize) -> Result<(), Exhausted> {
        let spent = self.spent + 1 + cells / CELLS_PER_UNIT;
        if spent > self.max || self.deadline.is_some_and(|it| (it.clock)() > it.at) {
            return Err(Exhausted);
        }
        self.spent = spent;
        Ok(())
    }

    /// Lets `search` use one of `parts` equal parts of what is left.
    pub(super) fn with_part<T>(&mut self, parts: u32, search: impl FnOnce(&mut Self) -> T) -> T {
        let deadline = self.deadline.map(|it| {
            let left = it.at.saturating_duration_since((it.clock)());
            Deadline { at: it.at - (left - left / parts), ..it }
        });

        let mut part = Self { spent: 0, max: (self.max - self.spent) / parts as usize, deadline };
        let result = search(&mut part);
        self.spent += part.spent;
        result
    }
}
