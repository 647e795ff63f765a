//! The updates of a collection that wait for the disk. However long that stalls, few versions of each object are kept.

use super::log::{Key, key};
use crate::api::WatchEvent;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The number of events that may always wait.
const MIN_COMPACTION_EVENTS: usize = 1024;
/// How long a write may take before the disk counts as stalled.
const MAX_DISK_WAIT: Duration = Duration::from_secs(1);

/// What an informer has received.
pub(super) enum Update {
    /// All objects. Those that have changed after `keep_after` stay as they are.
    Replace { events: Vec<WatchEvent>, keep_after: Option<u64> },
    /// Changes of some objects.
    Apply(Vec<WatchEvent>),
}

/// How long an informer waits until what it has received is saved.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// Its objects are replayed, so it must never be ahead of the log.
    UntilWritten,
    /// A stalled disk must not keep the node from following its pods.
    UnlessStalled,
}

/// Tells when the updates of a [`Backlog`] are written.
#[derive(Clone)]
pub(super) struct Receipt {
    written: CancellationToken,
    /// When the disk has last been idle or has finished a write.
    since: Instant,
}

impl Receipt {
    pub(super) async fn wait(self, wait: Wait) {
        let written = self.written.cancelled();
        match wait {
            Wait::UntilWritten => written.await,
            Wait::UnlessStalled => _ = tokio::time::timeout_at(self.since + MAX_DISK_WAIT, written).await,
        }
    }
}

pub(super) struct Backlog {
    updates: Vec<Update>,
    /// The number of events that the last compaction has left.
    compacted: usize,
    receipt: Receipt,
}

impl Backlog {
    pub(super) fn new() -> Self {
        let receipt = Receipt { written: CancellationToken::new(), since: Instant::now() };
        Self { updates: Vec::new(), compacted: 0, receipt }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.updates.is_empty()
    }

    pub(super) fn push(&mut self, update: Update) -> Receipt {
        if matches!(update, Update::Replace { keep_after: None, .. }) {
            self.updates.clear();
        }

        match (self.updates.last_mut(), update) {
            (Some(Update::Apply(waiting)), Update::Apply(events)) => {
                waiting.extend(events);
                if waiting.len() > MIN_COMPACTION_EVENTS.max(2 * self.compacted) {
                    keep_newest(waiting);
                    self.compacted = waiting.len();
                }
            }
            (_, update) => self.updates.push(update),
        }
        self.receipt.clone()
    }

    /// Passes the updates to `write` in their order, and then lets their informers go on.
    pub(super) fn write(self, mut write: impl FnMut(Update)) {
        for update in self.updates {
            write(update);
        }

        self.receipt.written.cancel();
    }
}

/// Returns the object's key, and a value that grows with each of its events. A deletion may have the revision of the
/// object's last version.
fn position(event: &WatchEvent) -> Option<(Key, (u64, bool))> {
    let (WatchEvent::Added(object) | WatchEvent::Modified(object) | WatchEvent::Deleted(object)) = event
    else {
        return None;
    };
    Some((key(object), (object.meta().resource_version, matches!(event, WatchEvent::Deleted(_)))))
}

/// Keeps one event for each object. That need not be its last one, because one of two informers may be behind.
fn keep_newest(events: &mut Vec<WatchEvent>) {
    let mut newest = HashMap::<Key, (u64, bool)>::new();
    for (key, position) in events.iter().filter_map(position) {
        let known = newest.entry(key).or_default();
        *known = position.max(*known);
    }

    events.retain(|event| {
        let Some((key, position)) = position(event) else { return false };
        newest.get(&key) == Some(&position) && newest.remove(&key).is_some()
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::Object;
    use serde_json::json;
    use std::sync::Arc;

    fn object(name: &str, revision: u64) -> Arc<Object> {
        let metadata = json!({"name": name, "resourceVersion": revision.to_string()});
        Arc::new(Object::from_value(&json!({"metadata": metadata})).unwrap())
    }

    #[test]
    fn old_versions_do_not_pile_up() {
        let mut backlog = Backlog::new();
        backlog.push(Update::Apply(vec![WatchEvent::Deleted(object("gone", 1))]));
        backlog.push(Update::Apply(vec![WatchEvent::Added(object("gone", 1))]));
        for revision in 2..=10_000 {
            backlog.push(Update::Apply(vec![WatchEvent::Modified(object("web", revision))]));
        }

        let [Update::Apply(events)] = &backlog.updates[..] else { panic!("the changes were not merged") };
        assert!(events.len() <= MIN_COMPACTION_EVENTS);

        let positions = Vec::from_iter(events.iter().filter_map(position).map(|(_, position)| position));
        assert_eq!((positions[0], positions[positions.len() - 1]), ((1, true), (10_000, false)));
        assert!(!positions.contains(&(1, false)));
    }

    #[test]
    fn only_a_list_that_keeps_nothing_replaces_earlier_updates() {
        for (keep_after, expected) in [(Some(1), 2), (None, 1)] {
            let mut backlog = Backlog::new();
            backlog.push(Update::Apply(vec![WatchEvent::Added(object("web", 2))]));
            backlog.push(Update::Replace { events: Vec::new(), keep_after });

            assert_eq!(backlog.updates.len(), expected);
        }
    }
}
