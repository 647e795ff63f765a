//! Hypothetical rows, with pods added or removed.

use super::delta::{list_column, number_of};
use super::{Footprint, MirrorState, NodeTable, Slot};
use crate::columns::{self, ColumnSet, EXTENDED_BASE, HOST_PORTS, PODS, dictionary};
use crate::framework::Delta;

/// A pod that is hypothetically added to or removed from a row.
#[derive(Clone, Copy, Debug)]
pub enum PodChange<'a> {
    /// As if it were there.
    Add(&'a Footprint),
    /// As if it were not.
    Remove(&'a Footprint),
}

impl<'a> PodChange<'a> {
    const fn split(self) -> (&'a Footprint, i64) {
        match self {
            Self::Add(pod) => (pod, 1),
            Self::Remove(pod) => (pod, -1),
        }
    }
}

impl NodeTable {
    /// Builds a delta of the rows after their changes, in the given order and independently of each other. Only the
    /// dictionary entries in it advance the mirror's `state`.
    pub(crate) fn overlay(
        &self,
        columns: ColumnSet,
        state: &mut MirrorState,
        rows: &[(Slot, &[PodChange<'_>])],
    ) -> Delta {
        let slots: Vec<Slot> = rows.iter().map(|(slot, _)| *slot).collect();
        let mut delta = Delta { slots: self.slots(), live: self.pack_live(&slots), ..Delta::default() };
        self.fill(columns, &slots, &mut delta);
        for column in &mut delta.s64_columns {
            for (cell, (_, changes)) in column.values.iter_mut().zip(rows) {
                for change in *changes {
                    let (pod, sign) = change.split();
                    *cell = cell.wrapping_add(sign * self.taken(pod, column.column));
                }
            }
        }
        let ports = number_of(HOST_PORTS);
        if let Some(column) = delta.list_columns.iter_mut().find(|c| c.column == ports) {
            *column = list_column(HOST_PORTS);
            for (slot, changes) in rows {
                let mut cell = self.host_ports(*slot).to_vec();
                for change in *changes {
                    let (pod, sign) = change.split();
                    apply(&mut cell, sign, self.packed_host_ports(pod));
                }
                column.values.append(&mut cell);
                column.offsets.push(u32::try_from(column.values.len()).unwrap_or(u32::MAX));
            }
        }
        if columns.has(PODS) {
            let mut column = list_column(PODS);
            for (slot, changes) in rows {
                let mut cell = Vec::new();
                state.pods.cell(self, *slot, &mut state.isolation, &mut cell);
                for change in *changes {
                    let (pod, sign) = change.split();
                    let entry =
                        pod.placed.as_ref().and_then(|placed| state.pods.entry(placed, &mut state.isolation));
                    apply(&mut cell, sign, entry.into_iter());
                }
                column.values.append(&mut cell);
                column.offsets.push(u32::try_from(column.values.len()).unwrap_or(u32::MAX));
            }
            delta.list_columns.push(column);
        }
        self.tell(columns, state, &mut delta);
        delta.rows = slots;
        delta
    }

    /// Returns a pod's contribution to the column with this number.
    fn taken(&self, pod: &Footprint, column: u32) -> i64 {
        if let Some(at) = column.checked_sub(EXTENDED_BASE) {
            let requested = self.entry(dictionary::EXTENDED, at / 2).filter(|_| at % 2 == 1);
            return requested.map_or(0, |name| pod.units_of(name));
        }
        let fixed = pod.amounts().into_iter().find(|(index, _)| number_of(*index) == column);
        fixed.map_or(0, |(_, units)| units)
    }

    pub(super) fn host_ports(&self, slot: Slot) -> &[u64] {
        let column = self.lists.get(HOST_PORTS - columns::LABELS);
        column.and_then(|c| c.get(slot as usize)).map_or(&[], |cell| cell)
    }
}

/// Adds the items to a sorted cell, or takes one of each away.
pub(super) fn apply(cell: &mut Vec<u64>, sign: i64, items: impl Iterator<Item = u64>) {
    if sign > 0 {
        cell.extend(items);
        // This sort takes advantage of the sorted beginning.
        cell.sort();
        return;
    }

    let mut items: Vec<u64> = items.collect();
    items.sort_unstable();
    let mut items = items.into_iter().peekable();
    cell.retain(|value| {
        while items.next_if(|item| item < value).is_some() {}
        items.next_if_eq(value).is_none()
    });
}
