//! Watches are ordered, have no gaps or duplicates, resume where they stopped, and agree with each other. `calls`
//! checks that their events match what was committed.

use super::{History, Log};

/// Returns the log that all watches agree on.
pub(super) fn check(history: &History) -> Result<Log, String> {
    let mut log = Log::new();
    let first = &history.watches[0];
    for (revision, change) in first.batches.iter().flat_map(|(_, _, events)| events) {
        log.entry(*revision).or_default().push(change.clone());
    }
    for (number, watch) in history.watches.iter().enumerate() {
        let mut reached = watch.after;
        for (_, revision, events) in &watch.batches {
            if !(reached..=first.reached()).contains(revision) {
                return Err(format!("watch {number} goes from revision {reached} to {revision}"));
            }
            let due = log.range(reached + 1..*revision + 1);
            let due =
                due.flat_map(|(revision, changes)| changes.iter().map(|change| (*revision, change.clone())));
            let due: Vec<_> = due.filter(|(_, (key, _))| watch.span.contains(key)).collect();
            if *events != due {
                return Err(format!(
                    "watch {number} has {events:?} after {reached} up to {revision}, not {due:?}"
                ));
            }
            reached = *revision;
        }
    }
    Ok(log)
}
