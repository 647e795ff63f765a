//! The fast path for LeastAllocated with equal weights for CPU and memory, which nearly every cluster uses.
//!
//! Allocatable and requested amounts are cached as floating-point numbers, so scoring a node costs two divisions. Up to
//! [`EXACT`] units, the quotient is at most 100 and its error is smaller than the distance to the next integer. It
//! therefore rounds down to the same score as integer arithmetic.

use orlop_sdk::scheduler::lanes::{floor, not_negative, scores};
use orlop_sdk::scheduler::{Mirror, column};

/// 32 TiB of memory, or 35 billion CPUs.
const EXACT: i64 = 1 << 45;

/// The values of an empty slot, which make it look full.
const EMPTY_SLOT: (f64, f64) = (1.0, 2.0);

/// The CPU and memory of each slot.
#[derive(Debug, Default)]
pub(crate) struct FastPath {
    allocatable: [Vec<f64>; 2],
    requested: [Vec<f64>; 2],
    /// The nodes that need integer arithmetic, because they lack a resource or have more than [`EXACT`] of one.
    odd: Vec<bool>,
    odd_ones: usize,
}

impl FastPath {
    /// Updates the changed slots.
    #[expect(clippy::cast_precision_loss, reason = "not beyond `EXACT`")]
    pub(crate) fn follow(&mut self, mirror: &Mirror, rows: &[u32]) {
        let slots = mirror.slots();
        self.odd.resize(slots, false);
        self.allocatable.iter_mut().for_each(|column| column.resize(slots, EMPTY_SLOT.0));
        self.requested.iter_mut().for_each(|column| column.resize(slots, EMPTY_SLOT.1));
        let columns = [
            (mirror.s64(column::ALLOCATABLE_CPU), mirror.s64(column::NONZERO_CPU)),
            (mirror.s64(column::ALLOCATABLE_MEMORY), mirror.s64(column::NONZERO_MEMORY)),
        ];
        for slot in rows {
            let at = *slot as usize;
            let cells = columns.map(|(allocatable, requested)| {
                let cell = |column: &[i64]| column.get(at).copied().unwrap_or(0);
                (cell(allocatable), cell(requested))
            });
            let live = mirror.is_live(at);
            let fast_path = |(a, r): &(i64, i64)| (1..=EXACT).contains(a) && (0..=EXACT).contains(r);
            let odd = live && !cells.iter().all(fast_path);
            if let Some(was) = self.odd.get_mut(at) {
                self.odd_ones = self.odd_ones + usize::from(odd) - usize::from(*was);
                *was = odd;
            }
            for (i, (a, r)) in cells.into_iter().enumerate() {
                let (a, r) = if live && !odd { (a as f64, r as f64) } else { EMPTY_SLOT };
                if let (Some(has), Some(gives)) =
                    (self.allocatable[i].get_mut(at), self.requested[i].get_mut(at))
                {
                    (*has, *gives) = (a, r);
                }
            }
        }
    }

    /// Returns the scores of all slots for these requests, or `None` if integer arithmetic is needed.
    #[expect(clippy::cast_precision_loss, reason = "not beyond `EXACT`")]
    pub(crate) fn scores(&self, cpu: i64, memory: i64) -> Option<Vec<u8>> {
        if self.odd_ones > 0 || !(0..=EXACT).contains(&cpu) || !(0..=EXACT).contains(&memory) {
            return None;
        }
        let (cpu, memory) = (cpu as f64, memory as f64);
        let least = |allocatable: f64, requested: f64| {
            floor(not_negative(allocatable - requested) * 100.0 / allocatable)
        };
        let [ca, ma] = &self.allocatable;
        let [cr, mr] = &self.requested;
        Some(scores([ca, cr, ma, mr], |[ca, cr, ma, mr]| (least(ca, cr + cpu) + least(ma, mr + memory)) / 2))
    }
}
