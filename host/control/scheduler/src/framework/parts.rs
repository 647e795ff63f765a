//! Splits a large delta into calls that stay within a plugin's deadline and memory.

use super::{Column, Delta, DictionaryDelta, ListColumn};
use std::ops::Range;

/// A part ends with the dictionary entry that exceeds this size.
const MAX_ENTRY_BYTES: usize = 256 << 10;

impl Delta {
    /// Splits the delta into parts of at most `rows` rows, a multiple of 64, and about as many dictionary entries.
    /// Dictionary entries precede all rows. Only the first part can be `full`.
    #[must_use]
    pub fn into_parts(mut self, rows: usize) -> Vec<Self> {
        let entries: usize = self.dictionaries.iter().map(|d| d.entries.len()).sum();
        if self.rows.len() <= rows && entries <= rows && bytes_of(&self) <= MAX_ENTRY_BYTES {
            return vec![self];
        }
        let mut parts: Vec<Self> = Vec::new();
        for dictionary in std::mem::take(&mut self.dictionaries) {
            for part in in_parts(dictionary, rows) {
                let capacity = parts.last().map_or(0, |last| rows.saturating_sub(entries_of(last)));
                match parts.last_mut() {
                    Some(last) if part.entries.len() <= capacity && bytes_of(last) <= MAX_ENTRY_BYTES => {
                        last.dictionaries.push(part)
                    }
                    _ => parts.push(Self { slots: self.slots, dictionaries: vec![part], ..Self::default() }),
                }
            }
        }
        let mut from = 0;
        while from < self.rows.len() {
            let to = (from + rows).min(self.rows.len());
            parts.push(self.cut(from..to));
            from = to;
        }
        if let Some(first) = parts.first_mut() {
            first.full = self.full;
        }
        parts
    }

    /// Copies a range of rows without dictionaries. The range begins at a multiple of 64.
    fn cut(&self, rows: Range<usize>) -> Self {
        fn values<T: Copy>(column: &Column<T>, rows: &Range<usize>) -> Column<T> {
            Column { column: column.column, values: slice(&column.values, rows.clone()) }
        }
        let list = |column: &ListColumn| {
            let offsets = slice(&column.offsets, rows.start..rows.end + 1);
            let (first, last) = (offsets.first().copied().unwrap_or(0), offsets.last().copied().unwrap_or(0));
            ListColumn {
                column: column.column,
                values: slice(&column.values, first as usize..last as usize),
                offsets: offsets.into_iter().map(|offset| offset - first).collect(),
            }
        };
        Self {
            full: false,
            slots: self.slots,
            rows: slice(&self.rows, rows.clone()),
            live: slice(&self.live, rows.start / 64..rows.end.div_ceil(64)),
            dictionaries: Vec::new(),
            s64_columns: self.s64_columns.iter().map(|c| values(c, &rows)).collect(),
            u32_columns: self.u32_columns.iter().map(|c| values(c, &rows)).collect(),
            list_columns: self.list_columns.iter().map(list).collect(),
        }
    }
}

fn slice<T: Copy>(all: &[T], range: Range<usize>) -> Vec<T> {
    all.get(range).unwrap_or(&[]).to_vec()
}

fn entries_of(delta: &Delta) -> usize {
    delta.dictionaries.iter().map(|d| d.entries.len()).sum()
}

fn bytes_of(delta: &Delta) -> usize {
    delta.dictionaries.iter().flat_map(|d| &d.entries).map(String::len).sum()
}

fn in_parts(dictionary: DictionaryDelta, entries: usize) -> Vec<DictionaryDelta> {
    let DictionaryDelta { dictionary, mut first, entries: all } = dictionary;
    let mut parts = Vec::new();
    let mut rest = all.into_iter().peekable();
    while rest.peek().is_some() {
        let mut part = Vec::new();
        let mut bytes = 0;
        while let Some(entry) = rest.next_if(|_| part.len() < entries && bytes <= MAX_ENTRY_BYTES) {
            bytes += entry.len();
            part.push(entry);
        }

        let next = first.saturating_add(u32::try_from(part.len()).unwrap_or(u32::MAX));
        parts.push(DictionaryDelta { dictionary, first, entries: part });
        first = next;
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Slot, whether it holds a node, and its cells of each type.
    type Row = (u32, bool, Vec<i64>, Vec<u32>, Vec<Vec<u64>>);

    /// Returns the contents of a delta row by row.
    fn rows(delta: &Delta) -> Vec<Row> {
        let lists = |i: usize| -> Vec<Vec<u64>> {
            let cell = |c: &ListColumn| c.values[c.offsets[i] as usize..c.offsets[i + 1] as usize].to_vec();
            delta.list_columns.iter().map(cell).collect()
        };
        let row = |(i, slot): (usize, &u32)| {
            let live = delta.live[i / 64] >> (i % 64) & 1 == 1;
            let s64 = delta.s64_columns.iter().map(|c| c.values[i]).collect();
            let u32s = delta.u32_columns.iter().map(|c| c.values[i]).collect();
            (*slot, live, s64, u32s, lists(i))
        };
        delta.rows.iter().enumerate().map(row).collect()
    }

    fn entries(delta: &Delta) -> Vec<(u32, u32, String)> {
        let all = delta.dictionaries.iter().flat_map(|d| {
            d.entries.iter().zip(d.first..).map(|(entry, number)| (d.dictionary, number, entry.clone()))
        });
        all.collect()
    }

    fn delta(count: usize, cells: &[Vec<u64>], names: usize, full: bool) -> Delta {
        let mut list = ListColumn { column: 64, offsets: vec![0], values: Vec::new() };
        for i in 0..count {
            list.values.extend(&cells[i % cells.len()]);
            list.offsets.push(u32::try_from(list.values.len()).unwrap());
        }
        let numbers = 0..u32::try_from(count).unwrap();
        let dictionary = |dictionary, first, n: usize| DictionaryDelta {
            dictionary,
            first,
            entries: (0..n).map(|i| format!("{dictionary}-{i}")).collect(),
        };
        Delta {
            full,
            slots: 100_000,
            rows: numbers.clone().map(|i| 3 * i + 1).collect(),
            live: (0..count.div_ceil(64)).map(|i| 0x5DEE_CE66_D123_4567_u64.rotate_left(i as u32)).collect(),
            dictionaries: vec![dictionary(1, 5, names), dictionary(2, 0, names / 3), dictionary(3, 1, 0)],
            s64_columns: vec![Column { column: 1, values: numbers.clone().map(i64::from).collect() }],
            u32_columns: vec![Column { column: 34, values: numbers.map(|i| i % 7).collect() }],
            list_columns: vec![list],
        }
    }

    proptest! {
        #[test]
        fn parts_have_the_same_contents_in_the_same_order(
            count in 0_usize..700,
            cells in proptest::collection::vec(proptest::collection::vec(0_u64..9, 0..4), 1..5),
            names in 0_usize..700,
            full: bool,
        ) {
            let whole = delta(count, &cells, names, full);
            let parts = whole.clone().into_parts(128);
            prop_assert_eq!(parts.iter().flat_map(rows).collect::<Vec<_>>(), rows(&whole));
            prop_assert_eq!(parts.iter().flat_map(entries).collect::<Vec<_>>(), entries(&whole));
            for (i, part) in parts.iter().enumerate() {
                prop_assert_eq!(part.full, full && i == 0);
                prop_assert_eq!(part.slots, whole.slots);
                if parts.len() > 1 {
                    prop_assert!(part.rows.len() <= 128 && entries_of(part) <= 128);
                    prop_assert!(part.rows.is_empty() || part.dictionaries.is_empty());
                }
            }
        }
    }
}
