//! A cache of a plugin's results, keyed by the values of the row.
//!
//! Identical nodes go through the same states as identical pods fill them one by one. If a plugin's results depend only
//! on the row, most of them are therefore already cached.

use std::collections::HashMap;

/// The maximum number of cached rows per class and plugin.
const CAPACITY: usize = 64;

/// A plugin's result for one row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RowResult {
    /// Whether the row passes the filter.
    pub(crate) passes: bool,
    /// The score before scaling.
    pub(crate) score: i64,
}

/// Results keyed by the values of the row.
#[derive(Debug, Default)]
pub(crate) struct RowCache(HashMap<Box<[i64]>, RowResult>);

impl RowCache {
    pub(crate) fn recall(&self, row: &[i64]) -> Option<RowResult> {
        self.0.get(row).copied()
    }

    pub(crate) fn keep(&mut self, row: &[i64], row_result: RowResult) {
        // Nodes that fill up rarely return to an earlier state, so old entries are of little use.
        if self.0.len() >= CAPACITY {
            self.0.clear();
        }
        self.0.insert(row.into(), row_result);
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}
