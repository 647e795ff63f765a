//! Which results depend on which watched objects.
//!
//! Results that have looked up the same keys share a numbered set. A change of a key removes the sets that contain it, and
//! their numbers are not used again, so their results are outdated without being visited.

use crate::framework::{ObjectChange, Stale};
use crate::table::Slot;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// A result that has looked up more objects counts as having listed their watches.
const MAX_KEYS: usize = 64;

// Approximate sizes.
const SET_BYTES: usize = 256;
const KEY_BYTES: usize = 64;
const WORD_BYTES: usize = 32;

/// The number of a set of keys.
pub(super) type SetId = u32;

/// The set of a result that has looked up nothing.
pub(super) const NO_LOOKUPS: SetId = SetId::MAX;

/// An object or a whole watch. Names with the same hash only outdate each other's results.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key {
    watch: u32,
    name: Option<u64>,
}

impl Key {
    /// An empty name stands for the whole watch.
    pub(super) fn new(watch: u32, namespace: &str, name: &str) -> Self {
        let hash = || BuildHasherDefault::<DefaultHasher>::new().hash_one((namespace, name));
        Self { watch, name: (!name.is_empty()).then(hash) }
    }

    const fn whole_watch(self) -> Self {
        Self { name: None, ..self }
    }
}

struct Set {
    keys: Arc<[Key]>,
    /// The slots for which a result with this set was returned, as the words of a bit set. Classes keep those results
    /// even if the cache does not.
    rows: BTreeMap<Slot, u64>,
}

impl Set {
    fn bytes(&self) -> usize {
        SET_BYTES + size_of_val(&*self.keys) + WORD_BYTES * self.rows.len()
    }

    fn slots(&self) -> impl Iterator<Item = Slot> {
        let slots = |(&at, &word): (&Slot, &u64)| {
            (0..64).filter(move |bit| word >> bit & 1 == 1).map(move |bit| at * 64 + bit)
        };
        self.rows.iter().flat_map(slots)
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Lookups {
    /// By number. `None` once a key has changed.
    sets: Vec<Option<Box<Set>>>,
    numbers: HashMap<Arc<[Key]>, SetId>,
    /// It may still list sets that another key has removed.
    by_key: HashMap<Key, Vec<SetId>>,
    bytes: usize,
    /// Whether no class can have a result from before this index was created.
    has_all_rows: bool,
}

impl Lookups {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes + self.sets.len() * size_of::<Option<Box<Set>>>()
    }

    pub(super) fn intern(&mut self, mut keys: Vec<Key>) -> SetId {
        if keys.is_empty() {
            return NO_LOOKUPS;
        }
        if keys.len() > MAX_KEYS {
            keys.iter_mut().for_each(|key| *key = key.whole_watch());
        }
        keys.sort_unstable();
        keys.dedup();
        if let Some(id) = self.numbers.get(&*keys) {
            return *id;
        }

        // The limit on bytes keeps the numbers far below this.
        let id = SetId::try_from(self.sets.len()).unwrap_or(NO_LOOKUPS - 1);
        for key in &keys {
            let sets = self.by_key.entry(*key).or_default();
            self.bytes += size_of::<SetId>() + if sets.is_empty() { KEY_BYTES } else { 0 };
            sets.push(id);
        }

        let set = Set { keys: keys.into(), rows: BTreeMap::new() };
        self.bytes += set.bytes();
        self.numbers.insert(set.keys.clone(), id);
        self.sets.push(Some(Box::new(set)));
        id
    }

    /// Records that the result for a slot depends on a set. Returns `false` if the set is outdated.
    pub(super) fn depend(&mut self, slot: Slot, id: SetId) -> bool {
        let Some(Some(set)) = self.sets.get_mut(id as usize) else { return id == NO_LOOKUPS };

        let word = set.rows.entry(slot / 64).or_default();
        self.bytes += if *word == 0 { WORD_BYTES } else { 0 };
        *word |= 1 << (slot % 64);
        true
    }

    /// Outdates the results that depend on these objects, and returns their rows.
    pub(super) fn change(&mut self, changes: &[ObjectChange]) -> Stale {
        let mut rows = Vec::new();
        for change in changes {
            let key = Key::new(change.watch, &change.namespace, &change.name);
            self.remove_sets(key, &mut rows);
            self.remove_sets(key.whole_watch(), &mut rows);
        }
        rows.sort_unstable();
        rows.dedup();

        if !std::mem::replace(&mut self.has_all_rows, true) {
            Stale::Everything
        } else if rows.is_empty() {
            Stale::Nothing
        } else {
            Stale::Rows(rows)
        }
    }

    fn remove_sets(&mut self, key: Key, rows: &mut Vec<Slot>) {
        let Some(ids) = self.by_key.remove(&key) else { return };
        self.bytes -= KEY_BYTES + size_of_val(&*ids);

        for id in ids {
            if let Some(set) = self.sets.get_mut(id as usize).and_then(Option::take) {
                self.numbers.remove(&set.keys);
                self.bytes -= set.bytes();
                rows.extend(set.slots());
            }
        }
    }
}
