//! Distinguishes a rule that is broken from one that fails for some pods, nodes or watched objects.
//!
//! A filter that has ever worked, on any master, is not broken. Otherwise it is if it fails on every node, both for the
//! pod at hand and for an ordinary one that has all the labels and annotations that the rule reads.
//! A rule that reports a failure is still usable, so the probe runs in the same instance. It bypasses the cache.

use orlop_plugin::scheduler::{SchedulerWorld, prepared};
use orlop_plugin::{Instance, PluginError as RuntimeError};
use orlop_plugin_set::health::Call;
use orlop_scheduler::framework::{Delta, Descriptor};
use orlop_scheduler::profile::probe_fields;
use orlop_scheduler::reuse::Path;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

/// No open class has this number, and neither has the scheduler's own probe.
const CLASS: u32 = u32::MAX - 1;
/// How long a call is not probed again in the same instance.
const VALIDITY: Duration = Duration::from_secs(10);
/// A probe ends at the first node for which the rule works, so it asks about few at a time.
const ROWS_PER_CALL: usize = 16;
/// How often the ordinary pod gets further keys. A rule that still reads new ones does not count as broken.
const MAX_ROUNDS: usize = 8;
/// The value of those keys. It is valid as a name, a number and a quantity.
const VALUE: &str = "1";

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
        descriptor: &Descriptor,
        call: Call,
        pod: &[u8],
        now: Instant,
    ) -> Result<bool, RuntimeError> {
        if self.probed.get(&call).is_some_and(|at| now < *at + VALIDITY) {
            return Ok(false);
        }
        self.probed.insert(call, now);

        let rows: Vec<u32> = self.live.iter().copied().collect();
        let mut ordinary = serde_json::from_slice(&probe_fields(descriptor)).unwrap_or(Value::Null);
        for _ in 0..MAX_ROUNDS {
            let Some(reads) = reads_of_failure(instance, call, ordinary.to_string().as_bytes(), &rows)?
            else {
                break;
            };
            if !add_missing_keys(&mut ordinary, &reads) {
                return Ok(reads_of_failure(instance, call, pod, &rows)?.is_some());
            }
        }
        Ok(false)
    }
}

/// Gives a pod the labels and annotations that a rule has read. Returns whether it lacked any.
fn add_missing_keys(pod: &mut Value, reads: &[Path]) -> bool {
    let mut has_added = false;
    for path in reads {
        let path: Vec<&str> = path.iter().map(String::as_str).collect();
        if let ["pod", "metadata", map @ ("labels" | "annotations"), key] = path[..]
            && pod["metadata"][map][key].is_null()
        {
            pod["metadata"][map][key] = VALUE.into();
            has_added = true;
        }
    }
    has_added
}

/// Returns what the rule has read, if it fails for the pod on every node.
fn reads_of_failure(
    instance: &mut Instance<SchedulerWorld>,
    call: Call,
    pod: &[u8],
    rows: &[u32],
) -> Result<Option<Vec<Path>>, RuntimeError> {
    let fails = fails_everywhere(instance, call, pod, rows)?;
    let reads = fails.then(|| instance.reads(CLASS)).transpose()?;
    instance.release(CLASS)?;
    Ok(reads)
}

/// Returns `false` if the call works on a node, or is not made for the pod.
fn fails_everywhere(
    instance: &mut Instance<SchedulerWorld>,
    call: Call,
    pod: &[u8],
    rows: &[u32],
) -> Result<bool, RuntimeError> {
    let answer = instance.prepare(CLASS, pod)?;
    let evaluation = instance.latest_evaluation(1)?;
    let has_failed = !evaluation.failures.is_empty();
    if evaluation.needs_name {
        return Ok(false);
    }
    if call == Call::Prepare {
        return Ok(has_failed);
    }

    let filters = answer.is_ok_and(|answer| answer.flags & (prepared::SKIP_FILTER | prepared::REJECTED) == 0);
    if has_failed || !filters {
        return Ok(false);
    }
    for rows in rows.chunks(ROWS_PER_CALL) {
        instance.filter(CLASS, rows)?;
        let evaluation = instance.latest_evaluation(rows.len())?;
        if evaluation.needs_name || evaluation.failures.len() < rows.len() {
            return Ok(false);
        }
    }
    Ok(!rows.is_empty())
}
