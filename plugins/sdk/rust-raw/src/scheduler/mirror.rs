//! A plugin's own copy of the columns that it declared.

mod overlay;

use super::{Delta, column};
use orlop_apimachinery::toleration;
use serde_json::Value;
use std::collections::HashMap;

/// A taint of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Taint {
    /// Key.
    pub key: String,
    /// Value, may be empty.
    pub value: String,
    /// `NoSchedule`, `PreferNoSchedule` or `NoExecute`.
    pub effect: String,
}

/// Whether one of a pod's `tolerations` (the JSON array) tolerates the taint.
///
/// Source: `ToleratesTaint` of `k8s.io/component-helpers`.
#[must_use]
pub fn tolerates(tolerations: &Value, taint: &Taint) -> bool {
    let Taint { key, value, effect } = taint;
    toleration::any_tolerates(tolerations, &toleration::Taint { key, value, effect })
}

/// The plugin's copy of the node table. Columns that were never sent read as 0 or empty.
#[derive(Debug, Default)]
pub struct Mirror {
    slots: usize,
    live: Vec<u64>,
    nodes: usize,
    s64s: Vec<(u32, Vec<i64>)>,
    u32s: Vec<(u32, Vec<u32>)>,
    lists: Vec<(u32, Vec<Box<[u64]>>)>,
    dictionaries: Vec<Dictionary>,
    taints: Vec<Vec<Taint>>,
    /// The decoded dictionary of placed pods. The JSON text is not kept.
    pods: Vec<Value>,
    checksum: u64,
}

#[derive(Debug, Default)]
struct Dictionary {
    number: u32,
    entries: Vec<String>,
    numbers: HashMap<String, u32>,
}

/// The values that a delta replaced, indexed by the row's position in the delta.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replaced {
    /// The slots that changed, ascending.
    pub rows: Vec<u32>,
    /// Whether each of these slots held a node before.
    pub was_live: Vec<bool>,
    u32s: Vec<(u32, Vec<u32>)>,
    lists: Vec<(u32, Vec<Box<[u64]>>)>,
}

impl Replaced {
    /// Returns the previous cell of a `u32` column, or `None` if the delta did not include the column.
    #[must_use]
    pub fn u32(&self, number: u32, position: usize) -> Option<u32> {
        self.u32s.iter().find(|(n, _)| *n == number)?.1.get(position).copied()
    }

    /// Returns the previous cell of a list column, or `None` if the delta did not include the column.
    #[must_use]
    pub fn list(&self, number: u32, position: usize) -> Option<&[u64]> {
        self.lists.iter().find(|(n, _)| *n == number)?.1.get(position).map(|cell| &**cell)
    }
}

impl Mirror {
    /// Applies a delta and returns the slots that changed.
    pub fn apply(&mut self, delta: Delta) -> Vec<u32> {
        self.exchange(delta).rows
    }

    /// Applies a delta and returns the previous values, for plugins that maintain totals. After a full delta, the
    /// previous values are all empty.
    pub fn exchange(&mut self, delta: Delta) -> Replaced {
        if delta.full {
            *self = Self::default();
        }
        self.slots = delta.slots as usize;
        self.live.resize(self.slots.div_ceil(64), 0);
        self.s64s.iter_mut().for_each(|(_, c)| c.resize(delta.slots as usize, 0));
        self.u32s.iter_mut().for_each(|(_, c)| c.resize(delta.slots as usize, 0));
        self.lists.iter_mut().for_each(|(_, c)| c.resize(delta.slots as usize, Box::default()));
        for dictionary in delta.dictionaries {
            self.extend(dictionary.dictionary, dictionary.first, dictionary.entries);
        }
        let was: Vec<bool> = delta.rows.iter().map(|slot| self.is_live(*slot as usize)).collect();
        for (i, slot) in delta.rows.iter().enumerate() {
            let lives = test_bit(&delta.live, i);
            let at = *slot as usize;
            self.nodes = self.nodes + usize::from(lives) - usize::from(self.is_live(at));
            set_bit(&mut self.live, at, lives);
        }
        let is: Vec<bool> = delta.rows.iter().map(|slot| self.is_live(*slot as usize)).collect();
        let slots = self.slots;
        let (mut old_u32s, mut old_lists) = (Vec::new(), Vec::new());
        for (number, values) in delta.s64_columns {
            let cells = column_mut(&mut self.s64s, number, slots);
            let rows = delta.rows.iter().zip(values).zip(was.iter().zip(&is));
            for ((slot, value), (was, is)) in rows {
                let Some(cell) = cells.get_mut(*slot as usize) else { continue };
                let term = |v: i64| extended_or_mix(number, *slot, v);
                if *was {
                    self.checksum = self.checksum.wrapping_sub(term(*cell));
                }
                *cell = value;
                if *is {
                    self.checksum = self.checksum.wrapping_add(term(value));
                }
            }
        }
        for (number, values) in delta.u32_columns {
            let cells = column_mut(&mut self.u32s, number, slots);
            let mut old = Vec::with_capacity(values.len());
            let rows = delta.rows.iter().zip(values).zip(was.iter().zip(&is));
            for ((slot, value), (was, is)) in rows {
                let Some(cell) = cells.get_mut(*slot as usize) else { continue };
                if *was {
                    self.checksum = self.checksum.wrapping_sub(mix(*slot, number, u64::from(*cell)));
                }
                old.push(std::mem::replace(cell, value));
                if *is {
                    self.checksum = self.checksum.wrapping_add(mix(*slot, number, u64::from(value)));
                }
            }
            old_u32s.push((number, old));
        }
        for (number, column) in delta.list_columns {
            let cells = column_mut(&mut self.lists, number, slots);
            let mut old = Vec::with_capacity(delta.rows.len());
            let bounds = column.offsets.windows(2);
            for ((slot, bounds), (was, is)) in delta.rows.iter().zip(bounds).zip(was.iter().zip(&is)) {
                let Some(cell) = cells.get_mut(*slot as usize) else { continue };
                let [from, to] = bounds else { continue };
                let value = column.values.get(*from as usize..*to as usize).unwrap_or(&[]);
                if *was {
                    self.checksum = self.checksum.wrapping_sub(mix(*slot, number, fold(cell)));
                }
                if *is {
                    self.checksum = self.checksum.wrapping_add(mix(*slot, number, fold(value)));
                }
                old.push(std::mem::replace(cell, value.into()));
            }
            old_lists.push((number, old));
        }
        Replaced { rows: delta.rows, was_live: was, u32s: old_u32s, lists: old_lists }
    }

    fn extend(&mut self, number: u32, first: u32, entries: Vec<String>) {
        if number == super::dictionary::PODS {
            self.pods.truncate(first as usize);
            self.pods.extend(entries.iter().map(|e| serde_json::from_str(e).unwrap_or(Value::Null)));
            return;
        }
        let at = self.dictionaries.iter().position(|d| d.number == number).unwrap_or_else(|| {
            self.dictionaries.push(Dictionary { number, ..Dictionary::default() });
            self.dictionaries.len() - 1
        });
        let Some(dictionary) = self.dictionaries.get_mut(at) else { return };
        dictionary.entries.truncate(first as usize);
        for (entry, at) in entries.into_iter().zip(first..) {
            if number == super::dictionary::TAINT_SETS {
                self.taints.truncate(at as usize);
                self.taints.push(parse_taints(&entry));
            }
            if looked_up(number) {
                dictionary.numbers.insert(entry.clone(), at);
            }
            dictionary.entries.push(entry);
        }
    }

    /// Number of slots, live or not.
    #[must_use]
    pub const fn slots(&self) -> usize {
        self.slots
    }

    /// Number of nodes.
    #[must_use]
    pub const fn nodes(&self) -> usize {
        self.nodes
    }

    /// A bit set of the slots that hold a node.
    #[must_use]
    pub fn live(&self) -> &[u64] {
        &self.live
    }

    /// Whether a slot holds a node.
    #[must_use]
    pub fn is_live(&self, slot: usize) -> bool {
        test_bit(&self.live, slot)
    }

    /// Returns an `s64` column, which is empty if it was never sent.
    #[must_use]
    pub fn s64(&self, number: u32) -> &[i64] {
        self.s64s.iter().find(|(n, _)| *n == number).map_or(&[], |(_, c)| c)
    }

    /// Returns a `u32` column, which is empty if it was never sent.
    #[must_use]
    pub fn u32(&self, number: u32) -> &[u32] {
        self.u32s.iter().find(|(n, _)| *n == number).map_or(&[], |(_, c)| c)
    }

    /// Returns one cell of a list column.
    #[must_use]
    pub fn list(&self, number: u32, slot: usize) -> &[u64] {
        let column = self.lists.iter().find(|(n, _)| *n == number);
        column.and_then(|(_, c)| c.get(slot)).map_or(&[], |cell| cell)
    }

    /// All entries of a dictionary.
    #[must_use]
    pub fn entries(&self, dictionary: u32) -> &[String] {
        self.dictionaries.iter().find(|d| d.number == dictionary).map_or(&[], |d| &d.entries)
    }

    /// Returns a dictionary entry, or an empty string if it does not exist.
    #[must_use]
    pub fn entry(&self, dictionary: u32, number: u32) -> &str {
        self.entries(dictionary).get(number as usize).map_or("", String::as_str)
    }

    /// Looks up the index of an image or extended resource by name.
    #[must_use]
    pub fn number(&self, dictionary: u32, entry: &str) -> Option<u32> {
        self.dictionaries.iter().find(|d| d.number == dictionary)?.numbers.get(entry).copied()
    }

    /// Returns all taint sets, indexed by their dictionary number.
    #[must_use]
    pub fn taint_sets(&self) -> &[Vec<Taint>] {
        &self.taints
    }

    /// Returns the decoded dictionary of placed pods. It is empty if the plugin removed the entries from the deltas
    /// (see [`Delta::take_dictionary`]).
    #[must_use]
    pub fn pod_entries(&self) -> &[Value] {
        &self.pods
    }

    /// Returns the pods placed in a slot, reduced to `placedPodFields`. Requires the `node.pods` column.
    pub fn pods(&self, slot: usize) -> impl Iterator<Item = &Value> {
        self.list(column::PODS, slot).iter().filter_map(|n| self.pods.get(usize::try_from(*n).ok()?))
    }

    /// Checksum as the WIT defines it.
    #[must_use]
    pub const fn checksum(&self) -> u64 {
        self.checksum
    }
}

/// Whether plugins look up entries of this dictionary by name. The others need no index.
const fn looked_up(number: u32) -> bool {
    matches!(number, super::dictionary::IMAGES | super::dictionary::EXTENDED | super::dictionary::HOST_IPS)
}

fn column_mut<T: Clone + Default>(
    columns: &mut Vec<(u32, Vec<T>)>,
    number: u32,
    slots: usize,
) -> &mut Vec<T> {
    let at = columns.iter().position(|(n, _)| *n == number).unwrap_or(columns.len());
    if at == columns.len() {
        columns.push((number, vec![T::default(); slots]));
    }
    &mut columns[at].1
}

fn parse_taints(json: &str) -> Vec<Taint> {
    let Ok(Value::Array(taints)) = serde_json::from_str(json) else { return Vec::new() };
    let taint = |value| {
        let toleration::Taint { key, value, effect } = toleration::Taint::from_value(value);
        Taint { key: key.to_owned(), value: value.to_owned(), effect: effect.to_owned() }
    };
    taints.iter().map(taint).collect()
}

fn extended_or_mix(number: u32, slot: u32, value: i64) -> u64 {
    if number >= column::EXTENDED && value == 0 { 0 } else { mix(slot, number, value.cast_unsigned()) }
}

fn mix(slot: u32, column: u32, value: u64) -> u64 {
    let x = value
        ^ u64::from(slot).wrapping_mul(0x9E37_79B9_7F4A_7C15)
        ^ u64::from(column).wrapping_mul(0xC2B2_AE3D_27D4_EB4F);
    let x = (x ^ (x >> 32)).wrapping_mul(0xD6E8_FEB8_6659_FD93);
    x ^ (x >> 32)
}

fn fold(items: &[u64]) -> u64 {
    items.iter().fold(items.len() as u64, |h, item| (h ^ item).wrapping_mul(0x100_0000_01B3))
}

/// Whether bit `at` is set.
#[must_use]
pub fn test_bit(set: &[u64], at: usize) -> bool {
    set.get(at / 64).is_some_and(|w| w >> (at % 64) & 1 == 1)
}

/// Sets or clears bit `at`.
pub fn set_bit(set: &mut [u64], at: usize, value: bool) {
    if let Some(word) = set.get_mut(at / 64) {
        if value { *word |= 1 << (at % 64) } else { *word &= !(1 << (at % 64)) }
    }
}

/// Packs `len` booleans into a bit set.
pub fn pack(len: usize, mut f: impl FnMut(usize) -> bool) -> Vec<u64> {
    let mut words = Vec::with_capacity(len.div_ceil(64));
    let mut at = 0;
    while at < len {
        let end = (at + 64).min(len);
        let mut word = 0_u64;
        let mut bit = 0;
        // Unrolled eight times, because every loop iteration includes a deadline check.
        while at + 8 <= end {
            let mut byte = 0_u64;
            for i in 0..8 {
                byte |= u64::from(f(at + i)) << i;
            }
            word |= byte << bit;
            (at, bit) = (at + 8, bit + 8);
        }
        while at < end {
            word |= u64::from(f(at)) << bit;
            (at, bit) = (at + 1, bit + 1);
        }
        words.push(word);
    }
    words
}

/// Clears the bit of each slot whose cell fails `good`. Slots beyond the end of `cells` are unchanged.
///
/// ```
/// # use orlop_sdk::scheduler::narrow;
/// let mut set = vec![0b1011];
/// narrow(&mut set, &["a", "b", "a", "b"], |cell| *cell == "b");
/// assert_eq!(set, [0b1010]);
/// ```
pub fn narrow<T>(set: &mut [u64], cells: &[T], good: impl Fn(&T) -> bool) {
    for (word, cells) in set.iter_mut().zip(cells.chunks(64)) {
        let (pieces, rest) = cells.as_chunks::<8>();
        let mut bad = 0;
        // Unrolled eight times, because every loop iteration includes a deadline check.
        for (at, piece) in pieces.iter().enumerate() {
            let mut byte = 0;
            for (i, cell) in piece.iter().enumerate() {
                byte |= u64::from(!good(cell)) << i;
            }
            bad |= byte << (at * 8);
        }
        for (i, cell) in rest.iter().enumerate() {
            bad |= u64::from(!good(cell)) << (pieces.len() * 8 + i);
        }
        *word &= !bad;
    }
}

/// Calls `f` with every set bit, ascending.
pub fn each_bit(set: &[u64], mut f: impl FnMut(usize)) {
    for (at, word) in set.iter().enumerate() {
        let mut rest = *word;
        while rest != 0 {
            f(at * 64 + rest.trailing_zeros() as usize);
            rest &= rest - 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{narrow, pack};

    #[test]
    fn narrow_checks_every_cell_for_any_length() {
        for len in 0..=130 {
            let cells: Vec<usize> = (0..len).map(|i| i * 7 % 5).collect();
            let mut set = vec![u64::MAX; 3];
            narrow(&mut set, &cells, |cell| *cell < 2);
            assert_eq!(set, pack(192, |i| cells.get(i).is_none_or(|cell| *cell < 2)), "{len} cells");
        }
    }
}
