//! Scheduler candidates: a shadow gets the same calls as the active revision, and a canary decides its share of the pod
//! classes.
//!
//! A plugin's results depend on all earlier calls. A candidate that failed or fell behind is therefore *out of sync*:
//! it gets no calls during a backoff, then restarts and requests a full resync from the scheduler.
//!
//! A candidate without an active revision is paired with an [`Absent`] baseline.

mod absent;
mod canary;
mod follower;
mod shadow;
#[cfg(test)]
mod tests;

pub(super) use absent::Absent;
pub(super) use canary::Canary;
use orlop_scheduler::framework::{
    Column, Delta, Descriptor, Hooks, ListColumn, PluginError, Prepared, Reason, SchedulerPlugin,
};
pub(super) use shadow::Shadow;
use std::time::{Duration, Instant};

/// The backoff of a candidate that is out of sync.
const RESYNC_BACKOFF: Duration = Duration::from_secs(1);

/// Starts an instance of the candidate, and counts any failure.
pub(super) type Open = Box<dyn Fn() -> Result<Box<dyn SchedulerPlugin>, PluginError> + Send>;

/// The sync state of a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SyncState {
    /// It has received everything that the active revision has.
    Following,
    /// It has been out of sync since this time.
    Lost(Instant),
    /// It has restarted and is waiting for a full delta.
    Resuming,
}

impl SyncState {
    /// Returns the state of a newly started candidate, which waits for a full delta if it receives deltas at all.
    fn resumed(descriptor: &Descriptor) -> Self {
        let mirrored = Hooks(!Hooks::PRE_ENQUEUE.or(Hooks::QUEUE_SORT).0);
        if descriptor.hooks.intersects(mirrored) { Self::Resuming } else { Self::Following }
    }

    /// Whether its backoff has passed.
    fn backoff_passed(self) -> bool {
        matches!(self, Self::Lost(since) if since.elapsed() >= RESYNC_BACKOFF)
    }
}

/// Converts a refusal from `prepare` to a rejection of all nodes, as the scheduler does.
fn or_rejected(prepared: Result<Prepared, PluginError>) -> Result<Prepared, PluginError> {
    match prepared {
        Err(PluginError::Refused { message: text }) => {
            let rejected = Some(Reason { text, unresolvable: true });
            Ok(Prepared { rejected, ..Prepared::default() })
        }
        other => other,
    }
}

pub(super) fn bit(words: &[u64], at: usize) -> bool {
    words.get(at / 64).is_some_and(|word| word >> (at % 64) & 1 == 1)
}

/// Returns the implied mask for `rows` rows if the plugin skips the filter, or `None` if it must be called.
fn implied_mask(prepared: &Prepared, rows: usize) -> Option<Vec<u64>> {
    match prepared {
        Prepared { rejected: Some(_), .. } => Some(vec![0; rows.div_ceil(64)]),
        Prepared { skip_filter: true, .. } => Some(vec![u64::MAX; rows.div_ceil(64)]),
        _ => None,
    }
}

/// Returns the implied scores for `rows` rows if the plugin skips scoring.
fn implied_scores<T: Clone + Default>(prepared: &Prepared, rows: usize) -> Option<Vec<T>> {
    (prepared.skip_score || prepared.rejected.is_some()).then(|| vec![T::default(); rows])
}

/// Returns a delta with only the dictionary entries of another.
fn entries(delta: &Delta, slots: usize) -> Delta {
    let s64 = delta.s64_columns.iter().map(|c| Column { column: c.column, values: Vec::new() });
    let u32s = delta.u32_columns.iter().map(|c| Column { column: c.column, values: Vec::new() });
    let lists = delta.list_columns.iter();
    let lists = lists.map(|c| ListColumn { column: c.column, offsets: vec![0], values: Vec::new() });
    Delta {
        slots: u32::try_from(slots).unwrap_or(u32::MAX),
        dictionaries: delta.dictionaries.clone(),
        s64_columns: s64.collect(),
        u32_columns: u32s.collect(),
        list_columns: lists.collect(),
        ..Delta::default()
    }
}
