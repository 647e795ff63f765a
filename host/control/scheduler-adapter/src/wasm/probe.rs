//! Distinguishes a rule that is broken from one that fails for some pods, nodes or watched objects.
//!
//! A rollback can relax a policy, so nothing that a tenant controls may cause one. A filter is broken only if it has
//! never worked, and fails on every node without reading a pod or a watched object. It then fails for every pod.
//! A rule that reports a failure is still usable, so the probe runs in the same instance. It bypasses the cache.

use orlop_plugin::scheduler::{Evaluation, SchedulerWorld};
use orlop_plugin::{Instance, PluginError as RuntimeError};
use orlop_plugin_set::health::Call;
use orlop_scheduler::framework::Delta;
use orlop_scheduler::reuse::Path;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

/// No open class has this number, and neither has the scheduler's own probe.
const CLASS: u32 = u32::MAX - 1;
/// How long a call is not probed again in the same instance.
const VALIDITY: Duration = Duration::from_secs(10);
/// A probe ends at the first node for which the rule works, so it asks about few at a time.
const ROWS_PER_CALL: usize = 16;
/// The parts of a node that do not depend on its pods.
const NODE_FIELDS: [&str; 5] = ["name", "unschedulable", "taints", "allocatable", "labels"];

#[derive(Default)]
pub(super) struct Probe {
    /// The slots that hold a node.
    live: BTreeSet<u32>,
    /// The calls that have only ever failed.
    failing: HashSet<Call>,
    probed: HashMap<Call, Instant>,
}

impl Probe {
    /// Must be called for a new instance.
    pub(super) fn restart(&mut self) {
        self.live.clear();
        self.probed.clear();
    }

    pub(super) fn sync(&mut self, delta: &Delta) {
        if delta.full {
            self.live.clear();
        }
        for (at, slot) in delta.rows.iter().enumerate() {
            if crate::trial::bit(&delta.live, at) {
                self.live.insert(*slot);
            } else {
                self.live.remove(slot);
            }
        }
    }

    pub(super) fn is_live(&self, slot: u32) -> bool {
        self.live.contains(&slot)
    }

    /// Records a call that has worked or failed. If that changes whether any call has only ever failed, returns that.
    pub(super) fn note(&mut self, call: Call, is_proven: bool) -> Option<bool> {
        let was_failing = !self.failing.is_empty();
        if is_proven {
            self.failing.remove(&call);
        } else {
            self.failing.insert(call);
        }
        Some(!self.failing.is_empty()).filter(|is_failing| *is_failing != was_failing)
    }

    /// Whether `prepare` or the filter is broken. The failed call for `pod` may have concerned only some nodes.
    pub(super) fn is_broken(
        &mut self,
        instance: &mut Instance<SchedulerWorld>,
        call: Call,
        pod: &[u8],
        now: Instant,
    ) -> Result<bool, RuntimeError> {
        if self.probed.get(&call).is_some_and(|at| now < *at + VALIDITY) {
            return Ok(false);
        }
        self.probed.insert(call, now);

        let rows: Vec<u32> = self.live.iter().copied().collect();
        let is_broken = fails_everywhere(instance, call, pod, &rows)?
            && instance.reads(CLASS)?.iter().all(is_independent_of_pods);
        instance.release(CLASS)?;
        Ok(is_broken)
    }
}

fn is_independent_of_pods(path: &Path) -> bool {
    matches!(&path[..], [root, field, ..] if root == "node" && NODE_FIELDS.contains(&field.as_str()))
}

/// Whether the call fails on every node without a lookup.
fn fails_everywhere(
    instance: &mut Instance<SchedulerWorld>,
    call: Call,
    pod: &[u8],
    rows: &[u32],
) -> Result<bool, RuntimeError> {
    let has_failures = |evaluation: Evaluation, count: usize| {
        evaluation.failures.len() == count && evaluation.lookups.is_empty() && !evaluation.needs_name
    };

    let is_prepared = instance.prepare(CLASS, pod)?.is_ok();
    let evaluation = instance.latest_evaluation(1)?;
    if call == Call::Prepare {
        return Ok(has_failures(evaluation, 1));
    }
    if !is_prepared || !has_failures(evaluation, 0) {
        return Ok(false);
    }

    for rows in rows.chunks(ROWS_PER_CALL) {
        instance.filter(CLASS, rows)?;
        if !has_failures(instance.latest_evaluation(rows.len())?, rows.len()) {
            return Ok(false);
        }
    }
    Ok(!rows.is_empty())
}
