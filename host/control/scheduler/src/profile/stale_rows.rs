//! The rows whose results have changed although their values have not, because a watched object has.

use crate::table::{NodeTable, Slot};

/// A reader that is further behind may have to evaluate all rows.
const RETAINED: usize = 4096;

/// A log that each class and each group of waiting pods reads at its own pace.
#[derive(Default)]
pub(super) struct StaleRows {
    log: Vec<Slot>,
    /// Position of the first entry.
    base: u64,
}

impl StaleRows {
    pub(super) const fn head(&self) -> u64 {
        self.base + self.log.len() as u64
    }

    pub(super) fn extend(&mut self, rows: &[Slot]) {
        self.log.extend(rows);
        if self.log.len() > 2 * RETAINED {
            self.base += self.log.drain(..self.log.len() - RETAINED).len() as u64;
        }
    }

    /// Returns the live rows after a position once each, in ascending order. Returns `None` if it may be any row.
    pub(super) fn since(&self, position: u64, table: &NodeTable) -> Option<Vec<Slot>> {
        let skip = usize::try_from(position.checked_sub(self.base)?).ok()?;
        let rows = self.log.get(skip..)?.iter().copied().filter(|slot| table.is_live(*slot));
        Some(union(Vec::new(), rows))
    }
}

/// Adds rows to an ascending list.
pub(super) fn union(mut rows: Vec<Slot>, more: impl IntoIterator<Item = Slot>) -> Vec<Slot> {
    let before = rows.len();
    rows.extend(more);
    if rows.len() > before {
        rows.sort_unstable();
        rows.dedup();
    }
    rows
}
