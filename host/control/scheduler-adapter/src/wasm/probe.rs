//! Distinguishes a rule that fails for some pods or nodes from one that fails for all.
//!
//! A rule that reports a failure is still usable, so the probe runs in the same instance. It bypasses the cache.

use super::evaluations::Hook;
use orlop_plugin::scheduler::{SchedulerWorld, prepared};
use orlop_plugin::{Instance, PluginError as RuntimeError};
use orlop_plugin_set::health::PROBE_BYTES;
use orlop_scheduler::framework::{Delta, Descriptor};
use orlop_scheduler::profile::probe_fields;
use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

/// No open class has this number, and neither has the scheduler's own probe.
const CLASS: u32 = u32::MAX - 1;
/// How long a successful probe vouches for a hook.
const VALIDITY: Duration = Duration::from_secs(10);
/// A probe ends at the first node for which the rule works, so it asks about few at a time.
const ROWS_PER_CALL: usize = 16;

#[derive(Default)]
pub(super) struct Probe {
    /// The slots that hold a node.
    live: BTreeSet<u32>,
    /// The first small pod for which a hook has worked on any node.
    known_good: HashMap<Hook, Box<[u8]>>,
    passed: HashMap<Hook, Instant>,
}

impl Probe {
    /// Must be called for a new instance.
    pub(super) fn restart(&mut self) {
        self.live.clear();
        self.passed.clear();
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

    /// Records that a hook has worked for a pod on at least one node.
    pub(super) fn handled(&mut self, hook: Hook, pod: &[u8]) {
        if pod.len() <= PROBE_BYTES {
            self.known_good.entry(hook).or_insert_with(|| pod.into());
        }
    }

    /// Returns the failure if a hook fails on every node, both for a pod that it has handled and for an ordinary one.
    pub(super) fn run(
        &mut self,
        instance: &mut Instance<SchedulerWorld>,
        descriptor: &Descriptor,
        hook: Hook,
        now: Instant,
    ) -> Result<Option<String>, RuntimeError> {
        if self.passed.get(&hook).is_some_and(|at| now < *at + VALIDITY) {
            return Ok(None);
        }

        let ordinary = probe_fields(descriptor);
        let rows: Vec<u32> = self.live.iter().copied().collect();
        let mut failure = None;
        for pod in self.known_good.get(&hook).map(AsRef::as_ref).into_iter().chain([&*ordinary]) {
            failure = fails_everywhere(instance, hook, pod, &rows)?;
            instance.release(CLASS)?;
            if failure.is_none() {
                self.passed.insert(hook, now);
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
