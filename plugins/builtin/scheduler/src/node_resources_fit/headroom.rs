//! Tracks the minimum free capacity in each block of 64 slots, so that the filter can skip blocks in which a pod fits
//! every node.
//!
//! Changed blocks are recomputed lazily, so adding a pod to a node costs nothing here.

use orlop_sdk::scheduler::{Mirror, column, each_bit};

/// CPU, memory, ephemeral storage, pods: allocatable and requested.
const COLUMNS: [(u32, u32); 4] = [
    (column::ALLOCATABLE_CPU, column::REQUESTED_CPU),
    (column::ALLOCATABLE_MEMORY, column::REQUESTED_MEMORY),
    (column::ALLOCATABLE_EPHEMERAL, column::REQUESTED_EPHEMERAL),
    (column::ALLOCATABLE_PODS, column::REQUESTED_PODS),
];

/// The minimum free capacity of each block of 64 slots.
#[derive(Debug, Default)]
pub(crate) struct Headroom {
    /// The least free units among the nodes of a block, in the order of [`COLUMNS`].
    least: Vec<[i64; 4]>,
    changed: Vec<bool>,
}

impl Headroom {
    /// Marks the blocks of changed slots as stale.
    pub(crate) fn touch(&mut self, mirror: &Mirror, rows: &[u32]) {
        self.least.resize(mirror.live().len(), [0; 4]);
        self.changed.resize(mirror.live().len(), true);
        for slot in rows {
            if let Some(changed) = self.changed.get_mut(*slot as usize / 64) {
                *changed = true;
            }
        }
    }

    /// Recomputes the stale blocks.
    pub(crate) fn settle(&mut self, mirror: &Mirror) {
        let blocks = self.least.iter_mut().zip(&mut self.changed).zip(mirror.live()).enumerate();
        for (block, ((least, changed), live)) in blocks.filter(|(_, ((_, changed), _))| **changed) {
            *changed = false;
            *least = COLUMNS.map(|(allocatable, requested)| {
                let (allocatable, requested) = (mirror.s64(allocatable), mirror.s64(requested));
                let cell = |column: &[i64], bit: usize| column.get(block * 64 + bit).copied().unwrap_or(0);
                let mut least = i64::MAX;
                each_bit(&[*live], |bit| {
                    least = least.min(cell(allocatable, bit).saturating_sub(cell(requested, bit)));
                });
                least
            });
        }
    }

    /// Returns the blocks in which some node may have less than `wanted` free of the resource in this column.
    pub(crate) fn scarce(&self, allocatable: u32, wanted: i64) -> impl Iterator<Item = usize> {
        let at = COLUMNS.iter().position(|(column, _)| *column == allocatable);
        let blocks = self.least.iter().enumerate();
        blocks
            .filter(move |(_, least)| at.and_then(|at| least.get(at)).is_none_or(|least| *least < wanted))
            .map(|(block, _)| block)
    }
}
