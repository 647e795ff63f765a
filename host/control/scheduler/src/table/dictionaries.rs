//! The dictionaries of strings that cells refer to, and the removal of unused entries.

use super::NodeTable;
use crate::columns::{self, COLUMNS, S64, U32, dictionary};
use std::collections::HashMap;
use std::sync::Arc;

/// Unused entries are not removed while the dictionaries have fewer entries than this.
pub(super) const MIN_COMPACTED_SIZE: usize = 4_096;
/// An extended resource counts as this many entries, because it also has two columns.
const EXTENDED_SIZE: usize = 32;

/// The columns whose values contain entry numbers, each with its dictionary and the number's offset in bits.
const REFERENCES: [(usize, usize, u32); 7] = [
    (columns::NAME, dictionary::NAMES, 0),
    (columns::TAINTS, dictionary::TAINT_SETS, 0),
    (columns::ZONE, dictionary::ZONES, 0),
    (columns::LABELS, dictionary::LABELS, 0),
    (columns::IMAGES, dictionary::IMAGES, 0),
    (columns::FEATURES, dictionary::FEATURES, 0),
    (columns::HOST_PORTS, dictionary::HOST_IPS, u32::BITS),
];

/// Interned strings, numbered from 0 in order of appearance.
#[derive(Debug, Default)]
pub(super) struct Dictionary {
    pub(super) entries: Vec<Arc<str>>,
    numbers: HashMap<Arc<str>, u32>,
}

impl Dictionary {
    pub(super) fn with_first(first: &str) -> Self {
        let mut this = Self::default();
        this.intern(first);
        this
    }

    fn intern(&mut self, entry: &str) -> u32 {
        if let Some(number) = self.numbers.get(entry) {
            return *number;
        }
        let entry: Arc<str> = entry.into();
        let number = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
        self.entries.push(entry.clone());
        self.numbers.insert(entry, number);
        number
    }

    /// Returns, for each entry, whether it must stay even if no cell refers to it. Entry 0 is the value of empty slots,
    /// and a reference beyond the dictionary's own two belongs to a [`Footprint`](super::Footprint).
    fn pinned(&self) -> Vec<bool> {
        self.entries.iter().enumerate().map(|(at, entry)| at == 0 || Arc::strong_count(entry) > 2).collect()
    }

    /// Keeps the used entries in their order, and returns the new number of each, indexed by the old one.
    fn retain(&mut self, used: &[bool]) -> Vec<u32> {
        let old = std::mem::take(self).entries;
        let keep = |(entry, is_used): (Arc<str>, &bool)| {
            let number = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
            if *is_used {
                self.entries.push(entry.clone());
                self.numbers.insert(entry, number);
            }
            number
        };
        old.into_iter().zip(used).map(keep).collect()
    }
}

impl NodeTable {
    /// Interns a dictionary entry and returns its number.
    pub(super) fn intern(&mut self, dict: usize, entry: &str) -> u32 {
        self.dictionaries.get_mut(dict).map_or(0, |dictionary| dictionary.intern(entry))
    }

    /// Interns a host IP. It stays in its dictionary as long as the result exists.
    pub(crate) fn pin_host_ip(&mut self, ip: &str) -> Arc<str> {
        let number = self.intern(dictionary::HOST_IPS, ip);
        self.entry(dictionary::HOST_IPS, number).map_or_else(|| ip.into(), Arc::clone)
    }

    /// The text of a dictionary's entry.
    pub(super) fn entry(&self, dict: usize, number: u32) -> Option<&Arc<str>> {
        self.dictionaries.get(dict)?.entries.get(number as usize)
    }

    /// The number of a dictionary's entry.
    pub(super) fn number(&self, dict: usize, entry: &str) -> Option<u32> {
        self.dictionaries.get(dict)?.numbers.get(entry).copied()
    }

    fn dictionary_size(&self) -> usize {
        let entries: usize = self.dictionaries.iter().map(|dictionary| dictionary.entries.len()).sum();
        entries + EXTENDED_SIZE * self.extended.len()
    }

    /// Whether the dictionaries have doubled since the last [`Self::compact`], which amortizes its cost.
    pub(crate) fn needs_compaction(&self) -> bool {
        self.dictionary_size() >= self.compaction_size
    }

    /// Removes the unused dictionary entries and renumbers the others. Returns whether there were any, in which case
    /// every mirror needs a full sync.
    pub fn compact(&mut self) -> bool {
        let mut used = self.dictionaries.each_ref().map(Dictionary::pinned);
        self.map_references(|dict, number| {
            used.get_mut(dict)
                .and_then(|used| used.get_mut(number as usize))
                .into_iter()
                .for_each(|it| *it = true);
            number
        });
        for ((allocatable, requested), is_used) in self.extended.iter().zip(&mut used[dictionary::EXTENDED]) {
            *is_used |= allocatable.iter().chain(requested).any(|units| *units != 0);
        }
        let has_unused = used.iter().flatten().any(|is_used| !is_used);
        if has_unused {
            self.renumber(&used);
        }
        self.compaction_size = MIN_COMPACTED_SIZE.max(2 * self.dictionary_size());
        has_unused
    }

    fn renumber(&mut self, used: &[Vec<bool>; dictionary::COUNT]) {
        let dictionaries = self.dictionaries.iter_mut().zip(used);
        let numbers: Vec<Vec<u32>> = dictionaries.map(|(dictionary, used)| dictionary.retain(used)).collect();
        // The entries keep their order, so sorted cells stay sorted.
        self.map_references(|dict, old| {
            numbers.get(dict).and_then(|new| new.get(old as usize)).map_or(0, |new| *new)
        });
        let mut is_used = used[dictionary::EXTENDED].iter();
        self.extended.retain(|_| is_used.next() == Some(&true));
        let sum = |index| self.live_slots().map(|slot| self.term(index, slot)).fold(0, u64::wrapping_add);
        self.sums = std::array::from_fn::<_, COLUMNS, _>(sum);
        self.changes.structure();
    }

    /// Replaces every entry number in a cell with the result of `map`, which also receives the dictionary.
    fn map_references(&mut self, mut map: impl FnMut(usize, u32) -> u32) {
        for (column, dict, offset) in REFERENCES {
            let Some(list) = column.checked_sub(S64 + U32) else {
                self.u32s
                    .get_mut(column - S64)
                    .into_iter()
                    .flatten()
                    .for_each(|cell| *cell = map(dict, *cell));
                continue;
            };
            for item in self.lists.get_mut(list).into_iter().flatten().flatten() {
                let number = map(dict, u32::try_from(*item >> offset).unwrap_or(u32::MAX));
                *item = u64::from(number) << offset | *item & ((1 << offset) - 1);
            }
        }
    }
}
