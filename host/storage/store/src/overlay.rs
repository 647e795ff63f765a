//! Layers a batch's pending writes over the tables, so that later requests in the batch see earlier ones.

use crate::tables::{Table, TableError, Tables, Visit, Write};
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

struct Written {
    record: Option<Bytes>,
    /// Once this revision is compacted, the record can no longer be read.
    until: u64,
}

/// The tables plus the pending writes of a batch.
pub struct Overlay<'a> {
    below: &'a dyn Tables,
    written: BTreeMap<Table, BTreeMap<Vec<u8>, Written>>,
    /// Caches the last `Current` record read from the underlying tables, because a key is usually compared and then
    /// written.
    last_read: RefCell<(Vec<u8>, Option<Bytes>)>,
}

impl<'a> Overlay<'a> {
    /// Creates an overlay without writes.
    #[must_use]
    pub fn new(below: &'a dyn Tables) -> Self {
        Self { below, written: BTreeMap::new(), last_read: RefCell::default() }
    }

    /// Adds a write, which shadows the underlying record.
    pub fn write(&mut self, write: Write) {
        self.write_history(u64::MAX, write);
    }

    /// Adds a history record that a compaction to revision `until` would remove.
    pub(crate) fn write_history(&mut self, until: u64, (table, key, record): Write) {
        self.written
            .entry(table)
            .or_default()
            .insert(key, Written { record: record.map(Bytes::from), until });
    }

    /// Returns the writes that survive a compaction to `compacted`.
    pub(crate) fn into_writes(self, compacted: u64) -> Vec<Write> {
        let mut writes = Vec::with_capacity(self.written.values().map(BTreeMap::len).sum::<usize>() + 1);
        for (table, written) in self.written {
            let lasting = written.into_iter().filter(|(_, written)| written.until > compacted);
            writes.extend(lasting.map(|(key, written)| (table, key, written.record.map(Vec::from))));
        }
        writes
    }
}

impl Tables for Overlay<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        if let Some(written) = self.written.get(&table).and_then(|all| all.get(key)) {
            return Ok(written.record.clone());
        }
        if table != Table::Current {
            return self.below.get(table, key);
        }
        let (last, record) = &mut *self.last_read.borrow_mut();
        if last != key {
            *record = self.below.get(table, key)?;
            key.clone_into(last);
        }
        Ok(record.clone())
    }

    fn scan(
        &self,
        table: Table,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), TableError> {
        let Some(written) = self.written.get(&table).filter(|_| end.is_none_or(|end| start < end)) else {
            return self.below.scan(table, start, end, visit);
        };
        let bounds = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
        let mut above = written.range::<[u8], _>(bounds).peekable();
        let mut flow = ControlFlow::Continue(());
        // Visits the pending writes up to an underlying record, then that record unless a write shadows it.
        let mut merge = |below: Option<(&[u8], &[u8])>| {
            let mut hidden = false;
            while flow.is_continue()
                && let Some((key, written)) =
                    above.next_if(|(key, _)| below.is_none_or(|(at, _)| key.as_slice() <= at))
            {
                hidden = below.is_some_and(|(at, _)| key == at);
                if let Some(record) = &written.record {
                    flow = visit(key, record)?;
                }
            }
            if let Some((key, record)) = below.filter(|_| flow.is_continue() && !hidden) {
                flow = visit(key, record)?;
            }
            Ok(flow)
        };
        self.below.scan(table, start, end, &mut |key, record| merge(Some((key, record))))?;
        merge(None).map(drop)
    }
}
