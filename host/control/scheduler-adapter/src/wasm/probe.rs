//! Distinguishes a rule that is broken from one that fails for some pods, nodes or watched objects.
//!
//! A hook that has ever worked is not broken. Otherwise it is if it fails on every node, both for the pod at hand and
//! for an ordinary one.
//! A rule that reports a failure is still usable, so the probe runs in the same instance. It bypasses the cache.

use super::evaluations::Hook;
use orlop_plugin::scheduler::{SchedulerWorld, prepared};
use orlop_plugin::{Instance, PluginError as RuntimeError};
use orlop_scheduler::framework::{Delta, Descriptor};
use orlop_scheduler::profile::probe_fields;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

/// No open class has this number, and neither has the scheduler's own probe.
const CLASS: u32 = u32::MAX - 1;
/// How long a hook is not probed again in the same instance.
const VALIDITY: Duration = Duration::from_secs(10);
/// A probe ends at the first node for which the rule works, so it asks about few at a time.
const ROWS_PER_CALL: usize = 16;

#[derive(Default)]
pub(super) struct Probe {
    /// The slots that hold a node.
    live: BTreeSet<u32>,
    /// The hooks that have worked for a pod on any node.
    proven: HashSet<Hook>,
    /// The hooks that have only ever failed.
    failing: HashSet<Hook>,
    probed: HashMap<Hook, Instant>,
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

    /// Records whether a call has worked on any node. If that changes whether any hook has only ever failed, returns that.
    pub(super) fn note(&mut self, hook: Hook, has_worked: bool) -> Option<bool> {
        let was_failing = !self.failing.is_empty();
        if has_worked {
            self.proven.insert(hook);
            self.failing.remove(&hook);
        } else if !self.proven.contains(&hook) {
            self.failing.insert(hook);
        }
        Some(!self.failing.is_empty()).filter(|is_failing| *is_failing != was_failing)
    }

    /// Returns the failure if a hook is broken. The failed call for `pod` may have concerned only some nodes.
    pub(super) fn run(
        &mut self,
        instance: &mut Instance<SchedulerWorld>,
        descriptor: &Descriptor,
        hook: Hook,
        pod: &[u8],
        now: Instant,
    ) -> Result<Option<String>, RuntimeError> {
        if self.proven.contains(&hook) || self.probed.get(&hook).is_some_and(|at| now < *at + VALIDITY) {
            return Ok(None);
        }
        self.probed.insert(hook, now);

        let rows: Vec<u32> = self.live.iter().copied().collect();
        let mut failure = None;
        for pod in [&probe_fields(descriptor), pod] {
            failure = fails_everywhere(instance, hook, pod, &rows)?;
            instance.release(CLASS)?;
            if failure.is_none() {
                break;
            }
        }
        Ok(failure)
    }
}

/// Returns the first failure, unless the hook works on a node or is not called for the pod.
fn fails_everywhere(
    instance: &mut Instance<SchedulerWorld>,
    hook: Hook,
    pod: &[u8],
    rows: &[u32],
) -> Result<Option<String>, RuntimeError> {
    let answer = instance.prepare(CLASS, pod)?;
    let evaluation = instance.latest_evaluation(1)?;
    let failure = evaluation.failures.into_iter().next().map(|failure| failure.message);
    let skip = match hook {
        _ if evaluation.needs_name => return Ok(None),
        Hook::Prepare => return Ok(failure),
        Hook::Filter => prepared::SKIP_FILTER,
        Hook::Score | Hook::RawScore => prepared::SKIP_SCORE,
    };
    if failure.is_some() || !answer.is_ok_and(|answer| answer.flags & (skip | prepared::REJECTED) == 0) {
        return Ok(None);
    }

    let mut first = None;
    for rows in rows.chunks(ROWS_PER_CALL) {
        match hook {
            Hook::Score => _ = instance.score(CLASS, rows)?,
            Hook::RawScore => _ = instance.score_raw(CLASS, rows)?,
            Hook::Prepare | Hook::Filter => _ = instance.filter(CLASS, rows)?,
        }
        let evaluation = instance.latest_evaluation(rows.len())?;
        if evaluation.needs_name || evaluation.failures.len() < rows.len() {
            return Ok(None);
        }
        first = first.or(evaluation.failures.into_iter().next());
    }
    Ok(first.map(|failure| failure.message))
}
