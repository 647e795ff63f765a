//! What a plugin answered about rows, by their values.
//!
//! Nodes that are alike go through the same states as pods of a kind fill them one after the other, so that
//! a plugin whose answers depend on nothing else has mostly given them before.

use std::collections::HashMap;

/// Rows that are remembered for a class and a plugin, at most.
const ROOM: usize = 64;

/// What was said about a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Opinion {
    /// It passes the filter.
    pub(crate) passes: bool,
    /// As the plugin gave it, before it was scaled.
    pub(crate) score: i64,
}

/// Opinions by the values of the row.
#[derive(Debug, Default)]
pub(crate) struct Memory(HashMap<Box<[i64]>, Opinion>);

impl Memory {
    pub(crate) fn recall(&self, row: &[i64]) -> Option<Opinion> {
        self.0.get(row).copied()
    }

    pub(crate) fn keep(&mut self, row: &[i64], opinion: Opinion) {
        // Nodes that fill up do not come back to what they were: the old ones are of little use.
        if self.0.len() >= ROOM {
            self.0.clear();
        }
        self.0.insert(row.into(), opinion);
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}
