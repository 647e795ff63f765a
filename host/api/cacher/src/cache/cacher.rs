//! The cached objects of one storage prefix.

use super::entry::{Change, Entry};
use super::objects::{Earlier, Objects, rewound};
use super::packer::{Packer, WorkloadPacker};
use super::recall::RecoveredHistory;
use super::unreadable::{Unreadable, UnreadableByKey};
use super::watcher::{Delivery, Filter, Scope, Subscription, Watchers};
use orlop_apimachinery::Status;
use orlop_registry::{Row, SelectableField};
use parking_lot::{Mutex, RwLock};
use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Changes younger than this stay in the ring, as far as [`State::capacity`] and [`MAX_HISTORY_BYTES`] allow.
const HISTORY_DURATION: Duration = Duration::from_secs(75);
const MIN_CAPACITY: usize = 128;
pub(super) const MAX_CAPACITY: usize = 16_384;
/// The number of recent changes that are kept regardless of the number of objects.
const CAPACITY: usize = 2_048;
/// The number of recent changes that are kept for each object. Replaying more would take longer than listing the
/// objects.
const CAPACITY_PER_OBJECT: usize = 4;
/// The maximum total size of the objects in the ring.
pub(super) const MAX_HISTORY_BYTES: usize = 32 << 20;
/// A type with this many objects is large: its history is long, and even the objects that every node reads are
/// compressed.
const LARGE_TYPE: usize = 8_192;
/// From this many objects on, the current objects of other types are compressed.
const COMPRESSION_THRESHOLD: usize = 1_024;
/// A version of an object is compressed after this many further changes, when watchers have usually read it.
const UNCOMPRESSED_CHANGES: usize = 512;
/// A current object also waits for one further change for each this many objects. In a large cluster, that skips the
/// versions through which a starting pod passes.
const OBJECTS_PER_UNCOMPRESSED_CHANGE: usize = 16;

/// Called for each change while the cacher's lock is held, with the key and the old and new entries.
pub(crate) type Observer = Box<dyn Fn(&str, Option<&Arc<Entry>>, Option<&Arc<Entry>>) + Send + Sync>;

/// Objects, recent changes and watchers of one storage prefix.
pub struct Cacher {
    /// The first resource that uses the prefix. Its strategy defines the selectable fields.
    row: Row,
    observer: OnceLock<Observer>,
    state: RwLock<State>,
    packer: Mutex<WorkloadPacker>,
    /// For replaced versions. They use up bases quickly, which current objects must not keep alive.
    history_packer: Mutex<Packer>,
    /// The load revision for which the earlier history has been requested.
    pub(super) recalled: tokio::sync::Mutex<u64>,
}

struct State {
    objects: Objects,
    /// Stored objects that are not among `objects`, because they cannot be read.
    unreadable: UnreadableByKey,
    ring: VecDeque<(Instant, Arc<Change>)>,
    /// Sum of [`Change::weight`] over the ring.
    bytes: usize,
    /// Every change after this revision is in the ring.
    floor: u64,
    /// Revision at which the objects were loaded.
    loaded: u64,
    /// Revision of the last change.
    changed: u64,
    /// See [`compression_threshold`].
    compression_threshold: usize,
    watchers: Watchers,
}

/// A consistent view of part of a cacher.
pub struct Snapshot {
    /// The entries in key order, up to the limit.
    pub entries: Vec<Arc<Entry>>,
    /// The revision of the cacher's last change when the snapshot was taken.
    pub changed: u64,
    /// Set if the limit truncated the result. It is the number of remaining entries, or an arbitrary number if there is
    /// a selector.
    pub remaining: Option<u64>,
}

/// A watch cannot start, because the changes after its revision are no longer known.
#[derive(Clone, Copy, Debug)]
pub struct TooOld {
    /// The oldest revision from which a watch can start.
    pub floor: u64,
}

/// Returns the number of objects from which the current objects of a type are compressed.
pub(super) fn compression_threshold(row: &Row) -> usize {
    let is_listed_by_every_node = matches!(
        (&*row.gvr.group, &*row.gvr.resource),
        ("", "services") | ("discovery.k8s.io", "endpointslices")
    );
    if is_listed_by_every_node { LARGE_TYPE } else { COMPRESSION_THRESHOLD }
}

impl Cacher {
    pub fn new(row: &Row) -> Self {
        let state = State {
            objects: Objects::new(if row.custom.is_none() { row.strategy.selectable_fields() } else { &[] }),
            unreadable: UnreadableByKey::new(),
            ring: VecDeque::new(),
            bytes: 0,
            floor: 0,
            loaded: 0,
            changed: 0,
            compression_threshold: compression_threshold(row),
            watchers: Watchers::default(),
        };
        Self {
            row: row.clone(),
            observer: OnceLock::new(),
            state: RwLock::new(state),
            packer: Mutex::default(),
            history_packer: Mutex::default(),
            recalled: 0.into(),
        }
    }

    /// Calls `observer` for every future change. A cacher has at most one observer.
    pub fn observe(&self, observer: Observer) {
        if self.observer.set(observer).is_err() {
            tracing::error!(resource = %self.row.gvr, "two observers of one cacher; the second is ignored");
        }
    }

    /// The first resource that uses the prefix.
    pub fn row(&self) -> &Row {
        &self.row
    }

    /// The selectable fields.
    pub fn fields(&self) -> &[SelectableField] {
        self.row.strategy.selectable_fields()
    }

    /// Replaces all entries. Watchers are closed and must reconnect.
    pub(super) fn reset(
        &self,
        objects: Vec<(Box<str>, Arc<Entry>)>,
        unreadable: UnreadableByKey,
        revision: u64,
    ) {
        let mut state = self.state.write();
        state.unreadable = unreadable;
        let mut before = state.objects.take();
        for (key, entry) in &objects {
            state.objects.set(key, Some(entry));
        }
        if let Some(observer) = self.observer.get() {
            for (key, new) in state.objects.iter() {
                observer(key, before.remove(key).as_ref(), Some(new));
            }
            for (key, old) in &before {
                observer(key, Some(old), None);
            }
        }
        state.ring.clear();
        state.bytes = 0;
        (state.floor, state.loaded) = (revision, revision);
        state.changed =
            state.objects.iter().map(|(_, e)| e.object().meta().resource_version).max().unwrap_or(0);
        state.watchers.clear();
    }

    /// Takes an object out of the cache without a DELETED event: watchers are closed and must list again.
    pub(super) fn set_unreadable(&self, key: &str, unreadable: Unreadable) {
        let (mut state, revision) = (self.state.write(), unreadable.revision);
        if state.unreadable.insert(key.into(), unreadable).is_some() {
            return;
        }
        if let (Some(old), Some(observer)) = (state.objects.set(key, None), self.observer.get()) {
            observer(key, Some(&old), None);
        }
        state.restart_history(revision);
    }

    /// Notes that an unreadable object was overwritten or deleted at `revision`.
    pub(super) fn set_readable(&self, key: &str, revision: u64) {
        let mut state = self.state.write();
        state.unreadable.remove(key);
        state.restart_history(revision);
    }

    pub(super) fn with_unreadable<T>(&self, read: impl FnOnce(&UnreadableByKey) -> T) -> T {
        read(&self.state.read().unreadable)
    }

    /// Fails if `scope` has an unreadable object. Call it after reading the scope.
    pub fn ensure_readable(&self, scope: &Scope) -> Result<(), Status> {
        let state = self.state.read();
        if state.unreadable.is_empty() {
            return Ok(());
        }
        let first = match scope {
            Scope::All => String::new(),
            Scope::Namespace(namespace) => format!("{namespace}/"),
            Scope::Key(key) => key.to_string(),
        };
        match state.unreadable.range::<str, _>((Bound::Included(&*first), Bound::Unbounded)).next() {
            Some((key, found)) if scope.contains(key) => {
                Err(Status::internal(found.describe(&self.row, key)))
            }
            _ => Ok(()),
        }
    }

    /// Returns the load revision if the ring starts there and `since` is earlier. Returns `None` for a
    /// [`LARGE_TYPE`], and for a type whose definition may have changed.
    pub(super) fn missing_history_until(&self, since: u64) -> Option<u64> {
        let state = self.state.read();
        let is_wanted = self.row.custom.is_none() && state.objects.len() < LARGE_TYPE;
        (is_wanted && since < state.floor && state.floor == state.loaded).then_some(state.loaded)
    }

    /// Prepends the history from before a load to the ring, if the ring still starts at that load.
    pub(super) fn prepend_history(&self, past: RecoveredHistory, loaded: u64) {
        let (mut state, now) = (self.state.write(), Instant::now());
        if state.floor == loaded && state.loaded == loaded {
            state.floor = past.floor;
            for change in past.changes.into_iter().rev() {
                state.bytes += change.weight();
                state.ring.push_front((now, Arc::new(change)));
            }
        }
    }

    /// Returns copies of the entries without derived data, for a changed definition.
    pub fn renewed(&self) -> Vec<(Box<str>, Arc<Entry>)> {
        let state = self.state.read();
        state.objects.iter().map(|(key, entry)| (key.into(), Arc::new(entry.renewed()))).collect()
    }

    /// Ends all watches.
    pub fn close(&self) {
        self.state.write().watchers.clear();
    }

    /// Applies changes in revision order.
    pub fn apply<'k>(&self, events: impl Iterator<Item = (&'k str, u64, Option<Arc<Entry>>)>) {
        let declared = self.fields();
        let now = Instant::now();
        let mut state = self.state.write();
        let (mut replaced, mut resting) = (Vec::new(), Vec::new());
        for (key, revision, new) in events {
            let old = state.objects.set(key, new.as_ref());
            if old.is_none() && new.is_none() {
                continue;
            }
            if let Some(observer) = self.observer.get() {
                observer(key, old.as_ref(), new.as_ref());
            }
            let change = Arc::new(Change::new(key.into(), revision, old, new));
            state.changed = revision;
            state.watchers.dispatch(&change, declared);
            state.bytes += change.weight();
            state.ring.push_back((now, change));
            replaced.extend(
                state.ring.iter().nth_back(UNCOMPRESSED_CHANGES).and_then(|(_, change)| change.old.clone()),
            );
            let age = UNCOMPRESSED_CHANGES.max(state.objects.len() / OBJECTS_PER_UNCOMPRESSED_CHANGE);
            resting
                .extend(state.ring.iter().nth_back(age).and_then(|(_, change)| state.compressible(change)));
        }
        resting.extend(state.trim(now));
        drop(state);
        for entry in replaced {
            self.history_packer.lock().pack(entry.object());
        }
        self.pack(&resting);
    }

    /// Compresses current entries.
    pub(super) fn pack<'e>(&self, entries: impl IntoIterator<Item = &'e Arc<Entry>>) {
        for entry in entries {
            self.packer.lock().pack(entry.object());
        }
    }

    /// Returns one cached object.
    pub fn get(&self, key: &str) -> Option<Arc<Entry>> {
        self.state.read().objects.get(key).cloned()
    }

    /// Returns at most `limit` matching entries whose keys are greater than `after`. An empty `after` and a `limit` of
    /// 0 mean no restriction.
    pub fn list(&self, filter: &Filter, after: &str, limit: usize) -> Snapshot {
        self.page(&self.state.read(), filter, after, limit, u64::MAX)
    }

    /// Like `list`, at an earlier revision. Returns `None` if the changes since then are no longer in the ring.
    pub fn list_at(&self, filter: &Filter, after: &str, limit: usize, revision: u64) -> Option<Snapshot> {
        let state = self.state.read();
        (revision >= state.floor).then(|| self.page(&state, filter, after, limit, revision))
    }

    fn page(&self, state: &State, filter: &Filter, after: &str, limit: usize, revision: u64) -> Snapshot {
        let since =
            state.ring.iter().rev().map(|(_, change)| change).take_while(|change| change.revision > revision);
        let mut earlier = Earlier::new();
        for change in since.filter(|change| *change.key > *after && filter.scope.contains(&change.key)) {
            earlier.insert(&change.key, change.old.as_ref());
        }
        let selects_all = filter.labels.is_everything() && filter.fields.is_everything();
        let total = (selects_all && limit > 0).then(|| state.objects.count(filter, after, &earlier));
        let found = rewound(state.objects.candidates(filter, after), earlier).map(|(_, entry)| entry);
        let mut found = found.filter(|entry| selects_all || filter.matches(entry, self.fields()));
        let entries: Vec<_> =
            found.by_ref().take(if limit == 0 { usize::MAX } else { limit }).cloned().collect();
        // With a selector, the remaining count is not reported to clients.
        let remaining =
            total.map_or_else(|| found.take(1).count(), |total| total.saturating_sub(entries.len()));
        Snapshot { entries, changed: state.changed, remaining: (remaining > 0).then_some(remaining as u64) }
    }

    /// Starts a watch after `since`, and returns the changes that it has already missed.
    ///
    /// # Errors
    /// [`TooOld`] if the ring no longer reaches back that far.
    pub fn watch_since(&self, filter: Filter, since: u64) -> Result<(Vec<Delivery>, Subscription), TooOld> {
        let declared = self.fields();
        let mut state = self.state.write();
        if since < state.floor {
            return Err(TooOld { floor: state.floor });
        }
        let from = state.ring.partition_point(|(_, c)| c.revision <= since);
        let minded = state.watchers.narrow(&filter);
        let missed = state
            .ring
            .range(from..)
            .filter(|(_, c)| {
                filter.scope.contains(&c.key) && minded.as_ref().is_none_or(|paths| c.touches(paths))
            })
            .filter_map(|(_, c)| Some(Delivery { event: filter.classify(c, declared)?, change: c.clone() }))
            .collect();
        let after = since.max(state.changed);
        let subscription = state.watchers.add(filter, after);
        Ok((missed, subscription))
    }

    /// Starts a watch with a snapshot of the current state.
    pub fn watch_now(&self, filter: Filter) -> (Snapshot, Subscription) {
        let mut state = self.state.write();
        let snapshot = self.page(&state, &filter, "", 0, u64::MAX);
        let subscription = state.watchers.add(filter, snapshot.changed);
        (snapshot, subscription)
    }

    /// All entries.
    pub fn all(&self) -> Vec<Arc<Entry>> {
        self.state.read().objects.iter().map(|(_, entry)| entry.clone()).collect()
    }

    /// Number of objects.
    pub fn len(&self) -> usize {
        self.state.read().objects.len()
    }

    /// Whether there are no objects.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Number of watches.
    pub fn watches(&self) -> usize {
        self.state.read().watchers.len()
    }

    /// Removes old changes and disconnected watchers.
    pub fn sweep(&self) {
        let mut state = self.state.write();
        let resting = state.trim(Instant::now());
        state.watchers.sweep();
        drop(state);
        self.pack(&resting);
    }
}

impl State {
    /// Closes all watches, and prevents resuming from before `revision`.
    fn restart_history(&mut self, revision: u64) {
        self.ring.clear();
        (self.bytes, self.floor, self.changed) = (0, revision, revision);
        self.watchers.clear();
    }

    /// The maximum number of changes in the ring.
    fn capacity(&self) -> usize {
        (self.objects.len() * CAPACITY_PER_OBJECT).clamp(CAPACITY, MAX_CAPACITY)
    }

    /// Returns the entry that a change wrote, if it is still current and the type has enough objects to compress it.
    fn compressible(&self, change: &Change) -> Option<Arc<Entry>> {
        let new = change.new.as_ref().filter(|_| self.objects.len() >= self.compression_threshold)?;
        (!new.object().is_packed() && Arc::ptr_eq(self.objects.get(&change.key)?, new)).then(|| new.clone())
    }

    /// Removes old changes, and returns the entries to compress.
    fn trim(&mut self, now: Instant) -> Vec<Arc<Entry>> {
        let (capacity, mut resting) = (self.capacity(), Vec::new());
        while let Some((at, _)) = self.ring.front() {
            let old = self.ring.len() > MIN_CAPACITY && now.duration_since(*at) > HISTORY_DURATION;
            if !old && self.ring.len() <= capacity && self.bytes <= MAX_HISTORY_BYTES {
                break;
            }
            if let Some((_, change)) = self.ring.pop_front() {
                self.floor = change.revision;
                self.bytes = self.bytes.saturating_sub(change.weight());
                resting.extend(self.compressible(&change));
            }
        }
        resting
    }
}

#[cfg(test)]
mod tests;
