//! An inverted index from labels to nodes.

use crate::scheduler::{Mirror, column, dictionary, set_bit};
use std::collections::HashMap;

/// The number of slots from which a label's slots are stored as a bit set.
const MIN_BIT_SET_SLOTS: usize = 32;

/// The slots that carry a label.
#[derive(Debug)]
enum Slots {
    Few(Vec<u32>),
    Many(Vec<u64>),
}

impl Slots {
    fn insert(&mut self, slot: u32) {
        match self {
            Self::Few(slots) if slots.len() < MIN_BIT_SET_SLOTS => slots.push(slot),
            Self::Few(few) => {
                let mut set = Vec::new();
                few.iter().for_each(|slot| put(&mut set, *slot));
                put(&mut set, slot);
                *self = Self::Many(set);
            }
            Self::Many(set) => put(set, slot),
        }
    }

    fn remove(&mut self, slot: u32) {
        match self {
            Self::Few(slots) => slots.retain(|other| *other != slot),
            Self::Many(set) => set_bit(set, slot as usize, false),
        }
    }
}

fn put(set: &mut Vec<u64>, slot: u32) {
    let words = slot as usize / 64 + 1;
    if set.len() < words {
        set.resize(words, 0);
    }
    set_bit(set, slot as usize, true);
}

/// Indexes slots by label and labels by key, so that evaluating a selector over all nodes takes time proportional to
/// its matches.
#[derive(Debug, Default)]
pub struct Postings {
    /// Indexed by label number.
    slots_by_label: Vec<Slots>,
    /// The label numbers for each key.
    by_key: HashMap<String, Vec<u32>>,
    /// The labels under which each slot is indexed.
    listed: Vec<Box<[u32]>>,
}

impl Postings {
    /// Empties the index. Call this before a full sync.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Reindexes the labels of changed slots.
    pub fn update(&mut self, mirror: &Mirror, rows: &[u32]) {
        let labels = mirror.entries(dictionary::LABELS);
        for (label, number) in labels.iter().zip(0_u32..).skip(self.slots_by_label.len()) {
            let key = label.split_once('=').map_or(label.as_str(), |(key, _)| key);
            match self.by_key.get_mut(key) {
                Some(numbers) => numbers.push(number),
                None => _ = self.by_key.insert(key.to_owned(), vec![number]),
            }
        }
        self.slots_by_label.resize_with(labels.len(), || Slots::Few(Vec::new()));
        self.listed.resize(mirror.slots(), Box::default());
        for slot in rows {
            let at = *slot as usize;
            let labels: Box<[u32]> = mirror
                .list(column::LABELS, at)
                .iter()
                .map(|n| u32::try_from(*n).unwrap_or(u32::MAX))
                .collect();
            let Some(listed) = self.listed.get_mut(at) else { continue };
            let before = std::mem::replace(listed, labels);
            for label in before.iter().filter(|l| !listed.contains(l)) {
                if let Some(slots_by_label) = self.slots_by_label.get_mut(*label as usize) {
                    slots_by_label.remove(*slot);
                }
            }
            for label in listed.iter().filter(|l| !before.contains(l)) {
                if let Some(slots_by_label) = self.slots_by_label.get_mut(*label as usize) {
                    slots_by_label.insert(*slot);
                }
            }
        }
    }

    /// Returns the number and value of each label with this key.
    pub(super) fn with_key<'a>(
        &'a self,
        key: &str,
        labels: &'a [String],
    ) -> impl Iterator<Item = (u32, &'a str)> {
        let numbers = self.by_key.get(key).map_or(&[][..], |n| n);
        numbers.iter().filter_map(move |n| Some((*n, labels.get(*n as usize)?.split_once('=')?.1)))
    }

    /// Sets the bits of the slots that carry the label.
    pub(super) fn collect(&self, label: u32, into: &mut [u64]) {
        match self.slots_by_label.get(label as usize) {
            Some(Slots::Few(slots)) => slots.iter().for_each(|slot| set_bit(into, *slot as usize, true)),
            Some(Slots::Many(set)) => into.iter_mut().zip(set).for_each(|(into, word)| *into |= word),
            None => {}
        }
    }
}
