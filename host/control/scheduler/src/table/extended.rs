//! The columns of extended resources.
//!
//! A resource that a node offers always has columns. Any user can invent a name in a pod, so the number of other
//! columns is limited, and further requests are stored by slot until a node offers the resource.

use super::{NodeTable, Slot};
use crate::columns::{self, ColumnSet, EXTENDED, EXTENDED_BASE, dictionary};
use std::collections::HashMap;
use std::sync::Arc;

/// A pod's request adds columns only while fewer resources than this have them.
const MAX_RESOURCES_OF_PODS: usize = 64;

impl NodeTable {
    /// Returns the name of a resource that a pod requests. If the resource has columns, it keeps them as long as the
    /// result exists.
    pub(crate) fn pin_resource(&mut self, name: &str) -> Arc<str> {
        let number = if self.extended.len() < MAX_RESOURCES_OF_PODS {
            Some(self.ensure_columns(name))
        } else {
            self.number(dictionary::EXTENDED, name)
        };
        number
            .and_then(|number| self.entry(dictionary::EXTENDED, number))
            .map_or_else(|| name.into(), Arc::clone)
    }

    /// Returns the number of a resource, and adds its columns if it has none.
    fn ensure_columns(&mut self, name: &str) -> u32 {
        let number = self.intern(dictionary::EXTENDED, name);
        if number as usize >= self.extended.len() {
            self.extended.push((vec![0; self.names.len()], vec![0; self.names.len()]));
            self.changes.structure();
            for (slot, units) in self.without_columns.remove(name).into_iter().flatten() {
                self.add_to_requested(number, slot, units);
            }
        }
        number
    }

    /// Adds `units`, which may be negative, to what the pods of a slot request.
    pub(super) fn request(&mut self, name: &Arc<str>, slot: Slot, units: i64, changed: &mut ColumnSet) {
        if let Some(number) = self.number(dictionary::EXTENDED, name) {
            self.add_to_requested(number, slot, units);
            *changed = changed.or(ColumnSet::one(EXTENDED));
            return;
        }
        let slots = self.without_columns.entry(name.clone()).or_default();
        let total = slots.remove(&slot).unwrap_or(0).wrapping_add(units);
        if total != 0 {
            slots.insert(slot, total);
        } else if slots.is_empty() {
            self.without_columns.remove(name);
        }
    }

    fn add_to_requested(&mut self, number: u32, slot: Slot, units: i64) {
        let live = self.is_live(slot);
        let cell = self.extended.get_mut(number as usize).and_then(|(_, cells)| cells.get_mut(slot as usize));
        if let (Some(cell), Some(sum)) = (cell, self.sums.get_mut(EXTENDED)) {
            let value = cell.wrapping_add(units);
            replace_cell(cell, value, slot, EXTENDED_BASE + 2 * number + 1, live, sum);
        }
    }

    pub(super) fn set_extended_allocatable(
        &mut self,
        slot: Slot,
        wanted: &[(String, i64)],
        changed: &mut ColumnSet,
    ) {
        let ids: HashMap<u32, i64> =
            wanted.iter().map(|(name, units)| (self.ensure_columns(name), *units)).collect();
        let live = self.is_live(slot);
        let Some(sum) = self.sums.get_mut(EXTENDED) else { return };
        for ((allocatable, _), id) in self.extended.iter_mut().zip(0_u32..) {
            let value = ids.get(&id).copied().unwrap_or(0);
            let Some(cell) = allocatable.get_mut(slot as usize) else { continue };
            if *cell != value {
                replace_cell(cell, value, slot, EXTENDED_BASE + 2 * id, live, sum);
                *changed = changed.or(ColumnSet::one(EXTENDED));
            }
        }
    }
}

/// Writes a cell of an extended resource; a 0 is not part of the sum.
fn replace_cell(cell: &mut i64, value: i64, slot: Slot, number: u32, live: bool, sum: &mut u64) {
    if live {
        if *cell != 0 {
            *sum = sum.wrapping_sub(columns::mix(slot, number, cell.cast_unsigned()));
        }
        if value != 0 {
            *sum = sum.wrapping_add(columns::mix(slot, number, value.cast_unsigned()));
        }
    }
    *cell = value;
}
