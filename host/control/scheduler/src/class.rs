//! A pod class: the filter and score results on every node for pods that agree on all fields that plugins read.
//!
//! Invariant: after [`Class::settle_scores`], `feasible`, `totals` and `blocks` equal the result of filtering and
//! scoring every node individually. Updates are incremental: when a plugin returns new results for all nodes, only that
//! plugin's scores are traversed.

mod answers;
mod choice;
mod row_cache;
mod unfit;

pub(crate) use answers::Answers;
pub(crate) use choice::{best_of, choose_among};
pub(crate) use row_cache::RowResult;
pub(crate) use unfit::{NO_VICTIMS, NOT_HELPFUL, truncated};
pub use unfit::{Preemption, Unfit};

use crate::framework::Reason;
use crate::table::{Cursor, Slot};
use serde_json::Value;
use std::sync::Arc;

/// Highest score of one plugin, before its weight.
pub const MAX_NODE_SCORE: i64 = 100;

const BLOCK: usize = 64;

/// Whether bit `at` is set.
pub(crate) fn bit(set: &[u64], at: usize) -> bool {
    set.get(at / 64).is_some_and(|w| w >> (at % 64) & 1 == 1)
}

pub(crate) fn put_bit(set: &mut [u64], at: usize, value: bool) {
    if let Some(word) = set.get_mut(at / 64) {
        if value { *word |= 1 << (at % 64) } else { *word &= !(1 << (at % 64)) }
    }
}

/// How the feasible set changed.
#[derive(Default)]
struct FeasibilityChange {
    any: bool,
    /// It changed outside the updated rows.
    elsewhere: bool,
}

/// One open class.
#[derive(Debug)]
pub struct Class {
    pub(crate) key: Arc<[u8]>,
    /// The fields that any plugin of the profile reads.
    pub(crate) pod: Arc<Value>,
    pub(crate) answers: Vec<Answers>,
    pub(crate) cursor: Cursor,
    pub(crate) feasible: Vec<u64>,
    /// The only nodes that count as feasible, if the last evaluation stopped early.
    pub(crate) sample: Option<Vec<u64>>,
    pub(crate) totals: Vec<i64>,
    /// For each block of 64 slots, the highest total among its feasible nodes and the number of nodes that have it.
    blocks: Vec<(i64, u32)>,
    /// The blocks whose maximum must be recomputed.
    dirty: Vec<bool>,
    /// Whether the totals must be recomputed from all plugins.
    rebuild: bool,
    /// Why the class fits on no node, cached until something changes.
    pub(crate) unfit: Option<Arc<Unfit>>,
    pub(crate) last_used: u64,
}

impl Class {
    pub(crate) fn new(id: u32, key: &Arc<[u8]>, pod: &Arc<Value>, plugins: usize) -> Self {
        Self {
            key: key.clone(),
            pod: pod.clone(),
            answers: std::iter::repeat_with(|| Answers::new(id)).take(plugins).collect(),
            cursor: Cursor::default(),
            feasible: Vec::new(),
            sample: None,
            totals: Vec::new(),
            blocks: Vec::new(),
            dirty: Vec::new(),
            rebuild: true,
            unfit: None,
            last_used: 0,
        }
    }

    /// Turns this class into another. The caller must have reset the results that do not apply to that one.
    pub(crate) fn redefine(&mut self, key: &Arc<[u8]>, pod: &Arc<Value>) {
        (self.key, self.pod, self.unfit) = (key.clone(), pod.clone(), None);
        self.invalidate_totals();
    }

    /// Whether the totals must be recomputed even if no result changes.
    pub(crate) const fn has_invalid_totals(&self) -> bool {
        self.rebuild
    }

    /// Why the class as a whole is rejected.
    pub(crate) fn rejection(&self) -> Option<(usize, &Reason)> {
        self.answers.iter().enumerate().find_map(|(i, a)| a.prepared.rejected.as_ref().map(|r| (i, r)))
    }

    /// The plugins that reject any of the `live` nodes, by position.
    pub(crate) fn rejecting(&self, live: &[u64]) -> impl Iterator<Item = usize> {
        let rejects = |mask: &[u64]| live.iter().zip(mask).any(|(live, mask)| live & !mask != 0);
        let filters = self.answers.iter().enumerate().filter(|(_, answers)| answers.filters);
        filters.filter(move |(_, answers)| rejects(&answers.mask)).map(|(plugin, _)| plugin)
    }

    /// Must be called with the rows that are about to change, before any result is replaced.
    pub(crate) fn unsettle(&mut self, rows: &[Slot]) {
        for answers in self.answers.iter_mut().filter(|a| a.is_scaled()) {
            answers.forget_top(&self.feasible, rows);
        }
    }

    /// Invalidates the totals after results were dropped or restarted.
    pub(crate) fn invalidate_totals(&mut self) {
        self.rebuild = true;
    }

    /// Marks every node as infeasible, regardless of its state.
    pub(crate) fn void(&mut self) {
        self.feasible.clear();
        self.sample = None;
        self.totals.clear();
        self.blocks.clear();
        self.unfit = None;
        self.cursor = Cursor::default();
        self.rebuild = true;
    }

    /// Updates the feasible set and its highest scores after results changed in `rows`, or `anywhere` if a plugin was
    /// called for all nodes. Returns, by plugin position, whether the set or the raw scores changed, in which case a
    /// plugin's custom normalization must run again.
    pub(crate) fn settle_feasible(
        &mut self,
        live: &[u64],
        slots: usize,
        rows: &[Slot],
        anywhere: bool,
    ) -> Vec<bool> {
        let words = slots.div_ceil(64);
        let anywhere = anywhere || self.rebuild || self.feasible.len() != words;
        self.feasible.resize(words, 0);
        self.totals.resize(slots, 0);
        self.blocks.resize(slots.div_ceil(BLOCK), (0, 0));
        self.dirty.resize(slots.div_ceil(BLOCK), true);
        self.unfit = None;
        for slot in rows {
            if let Some(dirty) = self.dirty.get_mut(*slot as usize / BLOCK) {
                *dirty = true;
            }
        }
        let flips = if anywhere { self.intersect(live, rows) } else { self.intersect_at(live, rows) };
        let (flipped, elsewhere) = (flips.any || self.rebuild, flips.elsewhere || self.rebuild);
        let settle = |answers: &mut Answers| answers.settle_top(&self.feasible, rows, elsewhere) || flipped;
        self.answers.iter_mut().map(settle).collect()
    }

    /// Computes the feasible set for all slots by intersecting the filter results.
    fn intersect(&mut self, live: &[u64], rows: &[Slot]) -> FeasibilityChange {
        let words = self.feasible.len();
        let live = self.sample.as_deref().unwrap_or(live);
        let mut feasible = live.get(..words).unwrap_or(live).to_vec();
        feasible.resize(words, 0);
        for answers in self.answers.iter().filter(|a| a.filters) {
            for (word, mask) in feasible.iter_mut().zip(&answers.mask) {
                *word &= mask;
            }
        }
        let mut flips = FeasibilityChange::default();
        for (block, (before, after)) in self.feasible.iter().zip(&feasible).enumerate() {
            let mut changed = before ^ after;
            if changed == 0 {
                continue;
            }
            flips.any = true;
            if let Some(dirty) = self.dirty.get_mut(block) {
                *dirty = true;
            }
            while changed != 0 && !flips.elsewhere {
                let slot = block * 64 + changed.trailing_zeros() as usize;
                changed &= changed - 1;
                flips.elsewhere = u32::try_from(slot).is_ok_and(|slot| rows.binary_search(&slot).is_err());
            }
        }
        self.feasible = feasible;
        flips
    }

    /// Like [`Class::intersect`] when results and liveness changed only in `rows`. The cost is linear in `rows`.
    fn intersect_at(&mut self, live: &[u64], rows: &[Slot]) -> FeasibilityChange {
        let mut flips = FeasibilityChange::default();
        let mut done = None;
        for slot in rows {
            let at = *slot as usize / 64;
            if done.replace(at) == Some(at) {
                continue;
            }
            let masks = self.answers.iter().filter(|a| a.filters).filter_map(|a| a.mask.get(at));
            let word = masks.fold(live.get(at).copied().unwrap_or(0), |word, mask| word & mask);
            if let Some(before) = self.feasible.get_mut(at) {
                flips.any |= std::mem::replace(before, word) != word;
            }
        }
        flips
    }

    /// Updates totals and blocks. Call it after [`Class::settle_feasible`] and normalization.
    pub(crate) fn settle_scores(&mut self, rows: &[Slot]) {
        for answers in self.answers.iter_mut().filter(|a| a.is_scaled()) {
            answers.scale(self.totals.len(), rows, self.rebuild);
        }
        if std::mem::take(&mut self.rebuild) {
            self.totals.fill(0);
            self.dirty.fill(true);
            for answers in self.answers.iter_mut() {
                answers.add_all(&mut self.totals);
            }
        } else {
            for answers in self.answers.iter_mut() {
                answers.add_changes(&mut self.totals, &mut self.dirty);
            }
        }
        for block in 0..self.blocks.len() {
            if self.dirty.get_mut(block).is_some_and(std::mem::take) {
                self.rate(block);
            }
        }
    }

    fn rate(&mut self, block: usize) {
        let mut word = self.feasible.get(block).copied().unwrap_or(0);
        let totals = self.totals.get(block * BLOCK..).unwrap_or_default();
        if let (u64::MAX, Some(totals), Some(cell)) =
            (word, totals.first_chunk::<BLOCK>(), self.blocks.get_mut(block))
        {
            let best = totals.iter().copied().max().unwrap_or(0);
            *cell = (best, totals.iter().map(|total| u32::from(*total == best)).sum());
            return;
        }
        let mut best = (0, 0);
        while word != 0 {
            let slot = block * BLOCK + word.trailing_zeros() as usize;
            word &= word - 1;
            let total = self.totals.get(slot).copied().unwrap_or(0);
            if best.1 == 0 || total > best.0 {
                best = (total, 1);
            } else if total == best.0 {
                best.1 += 1;
            }
        }
        if let Some(cell) = self.blocks.get_mut(block) {
            *cell = best;
        }
    }

    /// Returns the best node, or `None` if no node fits. Exact scores break ties, and then `draw`.
    #[must_use]
    pub fn choose(&self, draw: u64) -> Option<Slot> {
        let best = self.blocks.iter().filter(|(_, n)| *n > 0).map(|(total, _)| *total).max()?;
        if self.answers.iter().any(Answers::breaks_ties) {
            return choice::draw_among(self, self.with_total(best), draw);
        }

        let of_best = |(total, n): &(i64, u32)| if *n > 0 && *total == best { u64::from(*n) } else { 0 };
        let equals: u64 = self.blocks.iter().map(of_best).sum();
        let mut left = draw % equals.max(1);
        for (block, cell) in self.blocks.iter().enumerate() {
            let here = of_best(cell);
            if left >= here {
                left -= here;
                continue;
            }
            let mut word = self.feasible.get(block).copied().unwrap_or(0);
            while word != 0 {
                let slot = block * BLOCK + word.trailing_zeros() as usize;
                word &= word - 1;
                if self.totals.get(slot) == Some(&best) {
                    if left == 0 {
                        return u32::try_from(slot).ok();
                    }
                    left -= 1;
                }
            }
        }
        None
    }

    /// Returns the feasible nodes that have the highest total, which is `best`.
    fn with_total(&self, best: i64) -> Vec<Slot> {
        let blocks = (0_u32..).zip(&self.blocks).filter(|(_, (total, n))| *n > 0 && *total == best);
        let slots = blocks.flat_map(|(block, _)| block * 64..(block + 1) * 64);
        slots
            .filter(|slot| bit(&self.feasible, *slot as usize) && self.totals[*slot as usize] == best)
            .collect()
    }

    /// Keeps those of equally scored nodes whose exact scores are best. A plugin with a higher weight decides first.
    pub fn break_ties(&self, slots: &mut Vec<Slot>) {
        let mut exact: Vec<_> = self.answers.iter().filter(|answers| answers.breaks_ties()).collect();
        exact.sort_by_key(|answers| std::cmp::Reverse(answers.weight));

        for answers in exact {
            let best = slots.iter().map(|slot| answers.rank(*slot)).max();
            slots.retain(|slot| Some(answers.rank(*slot)) == best);
        }
    }

    /// Returns up to `count` of the highest-scoring nodes, best first. Only blocks that contain one are read.
    pub(crate) fn best(&self, count: usize) -> Vec<Slot> {
        let mut best: Vec<(i64, Slot)> = Vec::with_capacity(count + 1);
        let top = self.blocks.iter().filter(|(_, n)| *n > 0).map(|(total, _)| *total).max();
        let mut bar = i64::MIN;
        // Visit the highest total first: if many nodes are alike, only one block is read.
        for is_top in [true, false] {
            for (block, (highest, _)) in (0_u32..).zip(&self.blocks) {
                if (Some(*highest) == top) != is_top {
                    continue;
                }
                let mut word = self.feasible.get(block as usize).copied().unwrap_or(0);
                while word != 0 && *highest > bar {
                    let slot = block * 64 + word.trailing_zeros();
                    word &= word - 1;
                    let total = self.totals.get(slot as usize).copied().unwrap_or(0);
                    if total > bar {
                        best.insert(best.partition_point(|(other, _)| *other >= total), (total, slot));
                        best.truncate(count);
                        bar = best.last().filter(|_| best.len() == count).map_or(bar, |(last, _)| *last);
                    }
                }
            }
        }
        best.into_iter().map(|(_, slot)| slot).collect()
    }

    /// The nodes that fit, as a packed bit set over slots.
    #[must_use]
    pub fn feasible(&self) -> &[u64] {
        &self.feasible
    }

    /// Returns a node's weighted sum of scores. It is meaningless for an infeasible node.
    #[must_use]
    pub fn total(&self, slot: Slot) -> i64 {
        let everywhere: i64 = self.answers.iter().map(|answers| answers.everywhere).sum();
        self.totals.get(slot as usize).copied().unwrap_or(0) + everywhere
    }
}
