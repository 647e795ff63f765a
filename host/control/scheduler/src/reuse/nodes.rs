//! A copy of the rows that a plugin has received, to find the nodes that a rule cannot tell apart.

use crate::class::bit;
use crate::framework::Delta;
use crate::table::Slot;
use orlop_reuse::Paths;
use std::collections::BTreeSet;

// The numbers of `scheduler.wit`.
const LABEL_DICTIONARY: u32 = 2;
const LABELS: u32 = 64;

/// Returns the key of the path that reads a column.
const fn field(column: u32) -> &'static str {
    match column {
        1..=4 => "allocatable",
        5..=10 => "requested",
        32 => "name",
        33 => "unschedulable",
        34 => "taints",
        LABELS => "labels",
        68 => "pods",
        256.. if column.is_multiple_of(2) => "allocatable",
        256.. => "requested",
        _ => "",
    }
}

/// A column and a value. A list has one for each item, and zeros are omitted because columns can be added.
pub(super) type Cell = (u32, u64);

/// The columns and labels that a set of paths covers.
#[derive(Default)]
pub(super) struct Selection {
    is_everything: bool,
    fields: Vec<String>,
    labels: BTreeSet<String>,
}

impl Selection {
    pub(super) fn new(paths: &Paths) -> Self {
        let mut selection = Self::default();
        for path in paths.to_list() {
            match path.as_slice() {
                [name, key, ..] if name == "labels" => _ = selection.labels.insert(key.clone()),
                [name, ..] if !name.is_empty() && (0..=LABELS + 4).any(|column| field(column) == name) => {
                    selection.fields.push(name.clone());
                }
                _ => selection.is_everything = true,
            }
        }
        selection
    }
}

#[derive(Default)]
pub(super) struct Nodes {
    /// `None` for an empty slot.
    rows: Vec<Option<Box<[Cell]>>>,
    /// The key of each entry in the dictionary of labels.
    label_keys: Vec<Box<str>>,
}

impl Nodes {
    pub(super) const fn slots(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn sync(&mut self, delta: &Delta) {
        self.add_dictionaries(delta);
        self.rows.resize(delta.slots as usize, None);

        for (at, slot) in delta.rows.iter().enumerate() {
            if let Some(row) = self.rows.get_mut(*slot as usize) {
                *row = bit(&delta.live, at).then(|| cells(delta, at));
            }
        }
    }

    pub(super) fn add_dictionaries(&mut self, delta: &Delta) {
        for added in delta.dictionaries.iter().filter(|added| added.dictionary == LABEL_DICTIONARY) {
            let keys = added.entries.iter().map(|label| label.split_once('=').map_or(&label[..], |it| it.0));
            self.label_keys.resize(added.first as usize, Box::default());
            self.label_keys.extend(keys.map(Box::from));
        }
    }

    /// Returns the selected values of a node, or `None` for an empty slot.
    pub(super) fn signature(&self, slot: Slot, selection: &Selection) -> Option<Box<[Cell]>> {
        let row = self.rows.get(slot as usize)?.as_ref()?;
        let is_selected = |&(column, value): &Cell| {
            let key = || self.label_keys.get(usize::try_from(value).ok()?);
            selection.is_everything
                || selection.fields.iter().any(|name| name == field(column))
                || column == LABELS && key().is_none_or(|key| selection.labels.contains(&**key))
        };

        // Some languages test whether a map is empty without a call that an SDK could see.
        let has_labels = row.iter().any(|(column, _)| *column == LABELS);
        Some(row.iter().copied().filter(is_selected).chain([(0, has_labels.into())]).collect())
    }
}

fn cells(delta: &Delta, at: usize) -> Box<[Cell]> {
    let s64 = delta.s64_columns.iter().filter_map(|it| Some((it.column, it.values.get(at)?.cast_unsigned())));
    let u32s = delta.u32_columns.iter().filter_map(|it| Some((it.column, u64::from(*it.values.get(at)?))));
    let mut cells: Vec<Cell> = s64.chain(u32s).filter(|(_, value)| *value != 0).collect();

    for list in &delta.list_columns {
        if let Some(&[start, end]) = list.offsets.get(at..at + 2) {
            let items = list.values.get(start as usize..end as usize).unwrap_or_default();
            cells.extend(items.iter().map(|item| (list.column, *item)));
        }
    }
    cells.into()
}
