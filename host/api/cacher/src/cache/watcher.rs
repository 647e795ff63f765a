//! The watchers of a cacher, and the changes that each one receives.

use super::entry::{Change, Entry};
use super::queue::{Changes, Queue};
use crate::selectors::FieldFilter;
use orlop_apimachinery::selector::Selector;
use orlop_registry::SelectableField;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a closed slow watcher can keep reading its queue.
const GRACE: Duration = Duration::from_secs(30);

/// The maximum number of distinct path lists that watchers can filter by. Each is evaluated for every change.
const MAX_NARROWED: usize = 4;

/// The type of the event that one watcher sees for a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventType {
    Added,
    Modified,
    Deleted,
}

/// One change that is queued for one watcher.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub change: Arc<Change>,
    pub event: EventType,
}

/// Part of a cacher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Everything.
    All,
    /// One namespace.
    Namespace(Box<str>),
    /// One object: `namespace/name` or `name`.
    Key(Box<str>),
}

impl Scope {
    pub fn contains(&self, key: &str) -> bool {
        match self {
            Self::All => true,
            Self::Namespace(ns) => namespace_of(key) == ns.as_ref(),
            Self::Key(k) => k.as_ref() == key,
        }
    }
}

pub(crate) fn namespace_of(key: &str) -> &str {
    key.split_once('/').map_or("", |(ns, _)| ns)
}

/// The scope and selectors of a list or watch.
#[derive(Clone, Debug)]
pub struct Filter {
    pub scope: Scope,
    pub labels: Selector,
    pub fields: FieldFilter,
}

impl Filter {
    /// Whether the selectors (not the scope) match.
    pub fn matches(&self, entry: &Entry, declared: &[SelectableField]) -> bool {
        self.labels.matches(&entry.object().meta().labels) && self.fields.matches(entry, declared)
    }

    /// Returns the event type for a change inside the scope, or `None` if the watcher does not see it.
    pub fn classify(&self, change: &Change, declared: &[SelectableField]) -> Option<EventType> {
        let was = change.old.as_ref().is_some_and(|e| self.matches(e, declared));
        let is = change.new.as_ref().is_some_and(|e| self.matches(e, declared));
        match (was, is) {
            (false, true) => Some(EventType::Added),
            (true, true) => Some(EventType::Modified),
            (true, false) => Some(EventType::Deleted),
            (false, false) => None,
        }
    }
}

/// A registered watch. Dropping it ends it.
#[derive(Debug)]
pub struct Subscription {
    /// Ends if the watcher is too slow or the cache is reloaded.
    pub changes: Changes,
}

#[derive(Debug)]
struct Watcher {
    queue: Queue,
    filter: Filter,
    after: u64,
}

/// The key under which a watcher is indexed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Slot {
    All,
    Namespace(Box<str>),
    Key(Box<str>),
    /// Index of the selectable field and the value it must have.
    Field(usize, Box<str>),
    /// All objects, but only changes at these paths.
    Changed(Arc<str>),
}

/// The watchers of one cacher, indexed so that a change is tested only against those that it can affect.
#[derive(Debug, Default)]
pub(crate) struct Watchers {
    slots: HashMap<Slot, Vec<Watcher>>,
    /// The number of watchers indexed under each selectable field.
    fields: HashMap<usize, usize>,
    /// The paths of each [`Slot::Changed`].
    narrowed: Vec<Arc<str>>,
    /// The queues of watchers that were closed for being too slow, with the time of closing.
    late: Vec<(Instant, Queue)>,
}

impl Watchers {
    pub(crate) fn add(&mut self, filter: Filter, after: u64) -> Subscription {
        let slot = match (&filter.scope, filter.fields.indexable()) {
            (Scope::Key(key), _) => Slot::Key(key.clone()),
            (_, Some((field, value))) => {
                *self.fields.entry(field).or_default() += 1;
                Slot::Field(field, value.into())
            }
            (Scope::Namespace(ns), None) => Slot::Namespace(ns.clone()),
            (Scope::All, None) => self.narrow(&filter).map_or(Slot::All, Slot::Changed),
        };
        let changes = Changes::default();
        // Most slots have one watcher.
        let watchers = self.slots.entry(slot).or_insert_with(|| Vec::with_capacity(1));
        watchers.push(Watcher { queue: Queue::to(&changes), filter, after });
        Subscription { changes }
    }

    /// Returns the paths by which a watcher of all objects filters changes, if its hint is accepted.
    pub(super) fn narrow(&mut self, filter: &Filter) -> Option<Arc<str>> {
        if filter.scope != Scope::All {
            return None;
        }
        let paths = filter
            .fields
            .changed
            .as_ref()
            .filter(|_| filter.labels.is_everything() && filter.fields.is_everything())?;
        self.narrowed.retain(|known| self.slots.contains_key(&Slot::Changed(known.clone())));
        if !self.narrowed.contains(paths) && self.narrowed.len() < MAX_NARROWED {
            self.narrowed.push(paths.clone());
        }
        self.narrowed.contains(paths).then(|| paths.clone())
    }

    /// Sends a change to all affected watchers, and drops those that are gone or too slow.
    pub(crate) fn dispatch(&mut self, change: &Arc<Change>, declared: &[SelectableField]) {
        if self.slots.is_empty() {
            return;
        }
        self.send(&Slot::All, change, declared);
        for paths in self.narrowed.clone().into_iter().filter(|paths| change.touches(paths)) {
            self.send(&Slot::Changed(paths), change, declared);
        }
        let namespace = namespace_of(&change.key);
        if !namespace.is_empty() {
            self.send(&Slot::Namespace(namespace.into()), change, declared);
        }
        self.send(&Slot::Key(change.key.clone()), change, declared);
        let indexed: Vec<usize> = self.fields.keys().copied().collect();
        for field in indexed {
            let value = |entry: &Option<Arc<Entry>>| {
                entry.as_ref().map(|e| Box::<str>::from(e.fields(declared).get(field)))
            };
            let (old, new) = (value(&change.old), value(&change.new));
            if let Some(old) = &old
                && Some(old) != new.as_ref()
            {
                self.send(&Slot::Field(field, old.clone()), change, declared);
            }
            if let Some(new) = new {
                self.send(&Slot::Field(field, new), change, declared);
            }
        }
    }

    fn send(&mut self, slot: &Slot, change: &Arc<Change>, declared: &[SelectableField]) {
        let Some(watchers) = self.slots.get_mut(slot) else { return };
        let before = watchers.len();
        let ended = watchers.extract_if(.., |w| {
            let sees = change.revision > w.after && w.filter.scope.contains(&change.key);
            match sees.then(|| w.filter.classify(change, declared)).flatten() {
                Some(event) => !w.queue.send(Delivery { change: change.clone(), event }),
                None => w.queue.is_unread(),
            }
        });
        self.late.extend(ended.filter(|w| !w.queue.is_unread()).map(|w| (Instant::now(), w.queue)));
        let gone = before - watchers.len();
        if watchers.is_empty() {
            self.slots.remove(slot);
        }
        self.forget(slot, gone);
    }

    fn forget(&mut self, slot: &Slot, gone: usize) {
        if let Slot::Field(field, _) = slot
            && let Some(count) = self.fields.get_mut(field)
        {
            *count = count.saturating_sub(gone);
            if *count == 0 {
                self.fields.remove(field);
            }
        }
    }

    /// Drops watchers whose readers are gone.
    pub(crate) fn sweep(&mut self) {
        for (_, queue) in
            self.late.extract_if(.., |(since, queue)| queue.is_unread() || since.elapsed() > GRACE)
        {
            queue.discard();
        }
        let slots: Vec<Slot> = self.slots.keys().cloned().collect();
        for slot in slots {
            let Some(watchers) = self.slots.get_mut(&slot) else { continue };
            let before = watchers.len();
            watchers.retain(|w| !w.queue.is_unread());
            let gone = before - watchers.len();
            if watchers.is_empty() {
                self.slots.remove(&slot);
            }
            self.forget(&slot, gone);
        }
    }

    /// Ends all watches.
    pub(crate) fn clear(&mut self) {
        self.slots.clear();
        self.fields.clear();
    }

    /// Number of watches.
    pub(crate) fn len(&self) -> usize {
        self.slots.values().map(Vec::len).sum()
    }
}
