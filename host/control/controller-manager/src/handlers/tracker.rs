//! Decides when a key is reconciled again, and holds its state in between.
//!
//! Invariant: every change after [`Tracker::begin_reading`] leads to another decision, unless the key itself made it.

use super::dependencies::Dependency;
use crate::desired::{AppliedChildren, ObjectId, OwnWrites, StatusUpdate, Successors, Transition};
use crate::keys::Key;
use orlop_apimachinery::Object;
use orlop_client::{Delta, WorkQueue};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// More changes than this during one commit cannot all be the key's own.
const MAX_HELD_CHANGES: usize = 50_000;
/// Longer delays are shortened, so that they cannot overflow the clock.
const MAX_DELAY: Duration = Duration::from_secs(365 * 24 * 3600);

/// What one decision of a key passes to the next.
#[derive(Default)]
pub(super) struct History {
    /// Of the key's object.
    pub(super) uid: Box<str>,
    /// The number of consecutive failures.
    pub(super) attempt: u32,
    pub(super) dependencies: Vec<Dependency>,
    pub(super) applied: AppliedChildren,
    pub(super) successors: Successors,
    /// See [`crate::desired::Writer`].
    pub(super) unseen: BTreeMap<ObjectId, Option<u64>>,
    pub(super) unsaved_status: Option<StatusUpdate>,
    /// Whether the last decision was based on an outdated read.
    pub(super) was_stale: bool,
    /// Earlier primaries with this key, whose children must still be pruned.
    pub(super) deleted: Vec<Arc<Object>>,
    /// When the key's rate limit allows a full burst again.
    pub(super) refilled_at: Option<Instant>,
}

/// When a key is reconciled next, apart from changes.
pub(super) enum Next {
    /// The key has no object, and its state is dropped.
    Forget,
    OnChange,
    After(Duration),
    /// Changes during the decision do not count.
    Timer(Duration),
}

#[derive(Default)]
struct Entry {
    /// `None` while the key's task has it.
    history: Option<Box<History>>,
    is_dirty: bool,
    /// The changes during a commit, which may turn out to be the key's own.
    held: Option<HashSet<Transition>>,
    due: Option<Instant>,
}

pub(super) struct Tracker {
    entries: Mutex<HashMap<Key, Entry>>,
    queue: WorkQueue<Key>,
    /// Separate from `queue`, which cannot cancel the retry of a key that has succeeded meanwhile.
    timers: WorkQueue<Key>,
}

impl Tracker {
    pub(super) fn new(queue: WorkQueue<Key>) -> Self {
        Self { entries: Mutex::default(), queue, timers: WorkQueue::default() }
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        self.entries.lock().keys().cloned().collect()
    }

    /// Reports a change of something that the key depends on.
    pub(super) fn changed(&self, key: Key, delta: &Delta) {
        if let Some(held) = self.entries.lock().get_mut(&key).and_then(|entry| entry.held.as_mut())
            && held.len() < MAX_HELD_CHANGES
        {
            held.insert(Transition::of(delta));
            return;
        }
        self.wake(key);
    }

    pub(super) fn wake(&self, key: Key) {
        match self.entries.lock().get_mut(&key) {
            Some(entry) if entry.history.is_none() => entry.is_dirty = true,
            _ => self.queue.add(key),
        }
    }

    /// Waits for the next delayed key. Cancel-safe.
    pub(super) async fn fire_timer(&self) {
        let Some(key) = self.timers.get().await else { return };
        self.timers.done(&key);

        let due = self.entries.lock().get(&key).and_then(|entry| entry.due);
        match due.map(|due| due.saturating_duration_since(Instant::now())) {
            Some(Duration::ZERO) => self.wake(key),
            Some(left) => self.timers.add_after(key, left),
            None => {}
        }
    }

    /// Hands a key from the queue to its task, which must call [`Self::finish`].
    pub(super) fn start(&self, key: &Key) -> Box<History> {
        let before = self.entries.lock().insert(key.clone(), Entry::default());
        before.and_then(|entry| entry.history).unwrap_or_default()
    }

    fn update(&self, key: &Key, update: impl FnOnce(&mut Entry)) {
        if let Some(entry) = self.entries.lock().get_mut(key) {
            update(entry);
        }
    }

    /// Forgets the changes so far, because the decision will see them.
    pub(super) fn begin_reading(&self, key: &Key) {
        self.update(key, |entry| entry.is_dirty = false);
    }

    pub(super) fn begin_writing(&self, key: &Key) {
        self.update(key, |entry| entry.held = Some(HashSet::new()));
    }

    pub(super) fn end_writing(&self, key: &Key, own: &OwnWrites, will_retry: bool) {
        self.update(key, |entry| {
            entry.is_dirty |=
                entry.held.take().iter().flatten().any(|change| !own.explain(change, will_retry));
        });
    }

    pub(super) fn finish(&self, key: &Key, history: Box<History>, next: &Next) {
        let mut entries = self.entries.lock();
        if entries.remove(key).is_some_and(|entry| entry.is_dirty) && !matches!(next, Next::Timer(_)) {
            self.queue.add(key.clone());
        }

        let mut entry = Entry { history: Some(history), ..Entry::default() };
        if let Next::After(delay) | Next::Timer(delay) = *next {
            let delay = delay.min(MAX_DELAY);
            entry.due = Some(Instant::now() + delay);
            self.timers.add_after(key.clone(), delay);
        }
        if !matches!(next, Next::Forget) {
            entries.insert(key.clone(), entry);
        }
        self.queue.done(key);
    }
}
