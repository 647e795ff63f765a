//! The change log. Each reader of the table has its own cursor.

use crate::columns::ColumnSet;
use crate::table::Slot;
use std::collections::VecDeque;

/// The minimum number of entries to keep. Twice the number of slots is kept if that is more.
const MIN_RETAINED: usize = 4096;

/// How far a mirror has read. The default has read nothing and starts with everything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor(Option<(u64, u64)>);

impl Cursor {
    /// Whether the mirror needs a full resync regardless of the log.
    #[must_use]
    pub const fn is_unset(self) -> bool {
        self.0.is_none()
    }
}

#[derive(Debug, Default)]
pub(super) struct Changes {
    log: VecDeque<(Slot, ColumnSet)>,
    /// Position of the first entry.
    base: u64,
    /// Counts changes of the table's shape, after which deltas do not suffice.
    structure: u64,
    highest_slot: Slot,
}

impl Changes {
    pub(super) fn push(&mut self, slot: Slot, columns: ColumnSet) {
        if columns == ColumnSet::NONE {
            return;
        }
        self.highest_slot = self.highest_slot.max(slot);
        self.log.push_back((slot, columns));
        let kept = MIN_RETAINED.max(2 * self.highest_slot as usize);
        if self.log.len() > 2 * kept {
            self.log.drain(..kept);
            self.base += kept as u64;
        }
    }

    pub(super) fn structure(&mut self) {
        self.structure += 1;
    }

    pub(super) fn head(&self) -> Cursor {
        Cursor(Some((self.structure, self.base + self.log.len() as u64)))
    }

    /// Returns the number of entries after `cursor`, or `None` if the reader needs a full resync.
    pub(super) fn behind(&self, cursor: Cursor) -> Option<u64> {
        let (_, position) = cursor.0.filter(|(structure, _)| *structure == self.structure)?;
        (position >= self.base).then(|| (self.base + self.log.len() as u64).saturating_sub(position))
    }

    /// Returns the entries after `cursor`, or `None` if the reader needs a full resync.
    pub(super) fn since(&self, cursor: Cursor) -> Option<impl Iterator<Item = (Slot, ColumnSet)> + '_> {
        let (structure, position) = cursor.0?;
        if structure != self.structure {
            return None;
        }
        let skip = usize::try_from(position.checked_sub(self.base)?).ok()?;
        Some(self.log.range(skip.min(self.log.len())..).copied())
    }
}
