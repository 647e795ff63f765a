//! Builds deltas: the rows, values and dictionary entries that changed since a mirror's cursor.

use super::{Cursor, NodeTable, Slot};
use crate::columns::{
    self, COLUMNS, ColumnSet, EXTENDED, EXTENDED_BASE, LISTS, PODS, S64, TABLE, U32, dictionary,
};
use crate::framework::{Column, Delta, Descriptor, DictionaryDelta, ListColumn};
use crate::isolation::Isolation;
use crate::projection::Projection;
use crate::table::placed_pods::PlacedEntries;

/// The state of a mirror: its position in the log, and the dictionary entries that it has.
#[derive(Debug, Default)]
pub struct MirrorState {
    pub(super) cursor: Cursor,
    pub(super) entries: [u32; dictionary::COUNT],
    pub(super) pods: PlacedEntries,
    /// It outlives the instances of the plugin.
    pub(crate) isolation: Isolation,
    /// Copied from the plugin's descriptor.
    only_changed_columns: bool,
}

/// Returns the columns in which any row changed, or all columns if a node was added or removed.
fn changed_columns(columns: ColumnSet, changed: &[(Slot, ColumnSet)]) -> ColumnSet {
    let all = changed.iter().fold(ColumnSet::NONE, |all, (_, changed)| all.or(*changed));
    if all.intersects(ColumnSet::PRESENCE) { columns } else { columns.and(all) }
}

impl MirrorState {
    /// Creates the state of an empty mirror that reads `fields` of placed pods.
    #[must_use]
    pub fn new(fields: &[String]) -> Self {
        Self { pods: PlacedEntries::new(fields), ..Self::default() }
    }

    /// Creates the state of a plugin's empty mirror.
    #[must_use]
    pub fn of(plugin: &Descriptor) -> Self {
        Self { only_changed_columns: plugin.only_changed_columns, ..Self::new(&plugin.placed_pod_fields) }
    }

    /// Returns the fields that the mirror reads of placed pods.
    pub(crate) const fn placed_fields(&self) -> &Projection {
        &self.pods.projection
    }

    /// Resets the state, which forces a full resync.
    pub fn clear(&mut self) {
        self.cursor = Cursor::default();
        self.entries = Default::default();
        self.pods.clear();
    }
}

impl NodeTable {
    /// Returns the cursor at the end of the log.
    #[must_use]
    pub fn head(&self) -> Cursor {
        self.changes.head()
    }

    /// Returns the number of changes that a mirror has not received, or `None` if it needs a full resync.
    #[must_use]
    pub fn behind(&self, state: &MirrorState) -> Option<u64> {
        self.changes.behind(state.cursor)
    }

    /// Collects a live slot's values in numeric columns. Returns `false` if a column is not numeric or the slot has no
    /// node.
    pub(crate) fn numbers(&self, columns: ColumnSet, slot: Slot, values: &mut Vec<i64>) -> bool {
        let at = slot as usize;
        if !self.is_live(slot) || columns.intersects(ColumnSet::LISTS) {
            return false;
        }
        let s64 = self.s64.iter().enumerate().filter(|(index, _)| columns.has(*index));
        values.extend(s64.filter_map(|(_, cells)| cells.get(at)));
        let u32s = self.u32s.iter().enumerate().filter(|(index, _)| columns.has(S64 + index));
        values.extend(u32s.filter_map(|(_, cells)| cells.get(at)).map(|value| i64::from(*value)));
        if columns.has(EXTENDED) {
            let cells = self.extended.iter().flat_map(|(allocatable, requested)| [allocatable, requested]);
            values.extend(cells.filter_map(|cells| cells.get(at)));
        }
        true
    }

    /// Returns each row that changed since `cursor` once, in ascending order, with its changed columns. Returns `None`
    /// if the reader needs a full resync.
    #[must_use]
    pub fn changed_since(&self, cursor: Cursor, of: ColumnSet) -> Option<Vec<(Slot, ColumnSet)>> {
        let mut rows: Vec<(Slot, ColumnSet)> =
            self.changes.since(cursor)?.filter(|(_, c)| c.intersects(of)).collect();
        if rows.len() > 1 {
            rows.sort_unstable_by_key(|(slot, _)| *slot);
            rows.dedup_by(|next, kept| {
                let same = next.0 == kept.0;
                if same {
                    kept.1 = kept.1.or(next.1);
                }
                same
            });
        }
        Some(rows)
    }

    /// Returns the checksum of an up-to-date mirror of `columns`.
    #[must_use]
    pub fn checksum(&self, columns: ColumnSet, state: &MirrorState) -> u64 {
        let sums = self.sums.iter().enumerate().filter(|(i, _)| columns.has(*i));
        let sum = sums.fold(0_u64, |all, (_, sum)| all.wrapping_add(*sum));
        if columns.has(PODS) { sum.wrapping_add(state.pods.sum()) } else { sum }
    }

    /// Returns the delta for a mirror of `columns` and advances `state`. The delta contains exactly the changes to
    /// `columns`, and is `None` if there are none.
    pub fn delta(&self, columns: ColumnSet, state: &mut MirrorState) -> Option<Delta> {
        let mut changed = self.changed_since(state.cursor, columns.or(ColumnSet::PRESENCE));
        if changed.as_ref().is_some_and(|rows| !rows.is_empty()) && state.pods.needs_rebuild() {
            changed = None;
        }
        let full = changed.is_none();
        let rows: Vec<Slot> = match &changed {
            Some(changed) if changed.is_empty() => {
                // Skip the changes that are irrelevant to this mirror from now on.
                state.cursor = self.head();
                return None;
            }
            Some(changed) => changed.iter().map(|(slot, _)| *slot).collect(),
            None => (0..self.slots()).filter(|slot| self.is_live(*slot)).collect(),
        };
        if full {
            state.clear();
        }
        let told = match &changed {
            Some(changed) if state.only_changed_columns => changed_columns(columns, changed),
            _ => columns,
        };
        let mut delta = Delta { full, slots: self.slots(), live: self.pack_live(&rows), ..Delta::default() };
        self.fill(told, &rows, &mut delta);
        if told.has(PODS) {
            let mut column = list_column(PODS);
            for slot in &rows {
                let (first, live) = (column.values.len(), self.is_live(*slot));
                if live {
                    state.pods.cell(self, *slot, &mut state.isolation, &mut column.values);
                }
                state.pods.account(*slot, live, column.values.get(first..).unwrap_or(&[]));
                column.offsets.push(u32::try_from(column.values.len()).unwrap_or(u32::MAX));
            }
            delta.list_columns.push(column);
            if full {
                state.pods.settle();
            }
        }
        delta.rows = rows;
        self.tell(columns, state, &mut delta);
        state.cursor = self.head();
        Some(delta)
    }

    /// Adds the dictionary entries that the mirror does not have.
    pub(super) fn tell(&self, columns: ColumnSet, state: &mut MirrorState, delta: &mut Delta) {
        for (dict, known) in state.entries.iter_mut().enumerate() {
            if columns.intersects(columns::readers_of(dict)) {
                delta.dictionaries.extend(self.entries_after(dict, known));
            }
        }
        if let Some((first, entries)) = state.pods.tell() {
            let dictionary = u32::try_from(dictionary::PODS + 1).unwrap_or(u32::MAX);
            delta.dictionaries.push(DictionaryDelta { dictionary, first, entries });
        }
    }

    pub(super) fn pack_live(&self, rows: &[Slot]) -> Vec<u64> {
        let mut live = vec![0_u64; rows.len().div_ceil(64)];
        for (i, slot) in rows.iter().enumerate() {
            if let (true, Some(word)) = (self.is_live(*slot), live.get_mut(i / 64)) {
                *word |= 1 << (i % 64);
            }
        }
        live
    }

    fn entries_after(&self, dict: usize, known: &mut u32) -> Option<DictionaryDelta> {
        let new = self.dictionaries.get(dict)?.entries.get(*known as usize..)?;
        if new.is_empty() {
            return None;
        }
        let first = *known;
        *known = first.saturating_add(u32::try_from(new.len()).unwrap_or(u32::MAX));
        let dictionary = u32::try_from(dict + 1).unwrap_or(u32::MAX);
        Some(DictionaryDelta { dictionary, first, entries: new.iter().map(|e| e.to_string()).collect() })
    }

    /// The values of the columns that are the same for every mirror.
    pub(super) fn fill(&self, columns: ColumnSet, rows: &[Slot], delta: &mut Delta) {
        // A slot without a node may still account pods, but these are not sent.
        let known = |slot: &Slot| self.is_live(*slot);
        for index in (0..COLUMNS).filter(|i| columns.has(*i)) {
            if let Some(cells) = self.s64.get(index) {
                delta.s64_columns.push(gather(number_of(index), rows, cells, known));
            } else if let Some(cells) = self.u32s.get(index.wrapping_sub(S64)) {
                delta.u32_columns.push(gather(number_of(index), rows, cells, known));
            } else if let Some(cells) = index.checked_sub(S64 + U32).filter(|i| *i < LISTS) {
                let Some(cells) = self.lists.get(cells) else { continue };
                let mut column = list_column(index);
                for slot in rows {
                    if let (true, Some(cell)) = (known(slot), cells.get(*slot as usize)) {
                        column.values.extend_from_slice(cell);
                    }
                    column.offsets.push(u32::try_from(column.values.len()).unwrap_or(u32::MAX));
                }
                delta.list_columns.push(column);
            } else if index == EXTENDED {
                for ((allocatable, requested), id) in self.extended.iter().zip(0_u32..) {
                    let first = EXTENDED_BASE + 2 * id;
                    delta.s64_columns.push(gather(first, rows, allocatable, known));
                    delta.s64_columns.push(gather(first + 1, rows, requested, known));
                }
            }
        }
    }
}

/// Number on the wire of the column at `index`.
pub(super) fn number_of(index: usize) -> u32 {
    TABLE.get(index).map_or(0, |(_, n)| *n)
}

/// An empty column of lists.
pub(super) fn list_column(index: usize) -> ListColumn {
    ListColumn { column: number_of(index), offsets: vec![0], values: Vec::new() }
}

fn gather<T: Copy + Default>(
    column: u32,
    rows: &[Slot],
    cells: &[T],
    known: impl Fn(&Slot) -> bool,
) -> Column<T> {
    let value = |slot: &Slot| if known(slot) { cells.get(*slot as usize).copied() } else { None };
    Column { column, values: rows.iter().map(|slot| value(slot).unwrap_or_default()).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::columns::{REQUESTED_CPU, UNSCHEDULABLE};
    use crate::table::{Footprint, NodeFacts};
    use serde_json::json;

    #[test]
    fn unchanged_columns_can_be_omitted() {
        let section = json!({
            "hooks": [], "onlyChangedColumns": true,
            "columns": ["allocatable.cpu", "requested.cpu", "requested.pods", "node.unschedulable", "node.labels", "node.pods"],
        });
        let plugin = Descriptor::from_manifest("p", &section).unwrap();
        let mut state = MirrorState::of(&plugin);
        let mut table = NodeTable::new();
        let node = |unschedulable: bool| {
            let node = json!({"metadata": {"name": "n"}, "spec": {"unschedulable": unschedulable}});
            NodeFacts::from_value(&node).unwrap()
        };
        let mut told = |table: &NodeTable| {
            let delta = table.delta(plugin.columns, &mut state).expect("a change");
            let columns = delta.s64_columns.iter().map(|c| c.column);
            let columns = columns.chain(delta.u32_columns.iter().map(|c| c.column));
            columns.chain(delta.list_columns.iter().map(|c| c.column)).collect::<Vec<u32>>()
        };
        let all = [1, 5, 8, 33, 64, 68];
        table.set_node("n", &node(false));
        assert_eq!(told(&table), all);
        table.add_pod("n", &Footprint { cpu: 1, ..Footprint::default() });
        assert_eq!(told(&table), [5, 8]);
        table.set_node("n", &node(true));
        assert_eq!(told(&table), [33]);
        table.remove_node("n");
        assert_eq!(told(&table), all, "a row that comes or goes has news in every column");
    }

    #[test]
    fn irrelevant_changes_do_not_force_a_full_resync() {
        let node = |unschedulable: bool| {
            let node = json!({"metadata": {"name": "n"}, "spec": {"unschedulable": unschedulable}});
            NodeFacts::from_value(&node).unwrap()
        };
        let mut table = NodeTable::new();
        table.set_node("n", &node(false));
        let (of_node, of_pods) = (ColumnSet::one(UNSCHEDULABLE), ColumnSet::one(REQUESTED_CPU));
        let (mut quiet, mut busy) = (MirrorState::default(), MirrorState::default());
        assert!(table.delta(of_node, &mut quiet).is_some_and(|d| d.full));
        assert!(table.delta(of_pods, &mut busy).is_some_and(|d| d.full));
        let footprint = Footprint { cpu: 1, ..Footprint::default() };
        for _ in 0..20_000 {
            table.add_pod("n", &footprint);
            assert!(table.delta(of_node, &mut quiet).is_none());
        }
        assert!(
            table.delta(of_pods, &mut busy).is_some_and(|d| d.full),
            "the log does not reach back so far"
        );
        table.set_node("n", &node(true));
        let told = table.delta(of_node, &mut quiet).expect("the node changed");
        assert_eq!((told.full, told.rows), (false, vec![0]));
    }
}
