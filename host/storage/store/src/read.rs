//! Reads: ranges at any revision that is not compacted, the history for watches, and the records that a compaction may
//! remove.

use crate::api::{Detail, Event, EventKind, KeyValue, Range, RangeResult, StoreError};
use crate::codec::Encoder;
use crate::tables::{
    Change, Counters, Old, State, Table, TableError, Tables, Write, change_key, current, decode_current,
    escape, old_key,
};
use bytes::Bytes;
use std::ops::ControlFlow;

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The request was rejected.
    #[error(transparent)]
    Refused(StoreError),
    /// The tables cannot be read. The store must stop.
    #[error(transparent)]
    Table(#[from] TableError),
}

/// A range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Span {
    /// First key.
    pub start: Bytes,
    /// The end, as in [`Range::end`].
    pub end: Bytes,
}

impl Span {
    /// Every key.
    #[must_use]
    pub const fn all() -> Self {
        Self { start: Bytes::new(), end: Bytes::from_static(&[0]) }
    }

    /// One key.
    #[must_use]
    pub const fn single(key: Bytes) -> Self {
        Self { start: key, end: Bytes::new() }
    }

    /// The keys that start with `prefix`.
    #[must_use]
    pub fn below(prefix: Bytes) -> Self {
        let mut end = prefix.to_vec();
        while end.pop_if(|last| *last == 0xff).is_some() {}
        match end.last_mut() {
            Some(last) => *last += 1,
            None => end.push(0),
        }
        Self { start: prefix, end: end.into() }
    }

    /// Returns whether the span contains every key of `other`.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let ends_within = !self.is_single() && (self.is_open() || !other.is_open() && other.end <= self.end);
        self.contains(&other.start) && (other.is_single() || ends_within)
    }

    /// Returns whether the span is a single key.
    #[must_use]
    pub fn is_single(&self) -> bool {
        self.end.is_empty()
    }

    /// Returns whether the span has no upper bound.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.end.as_ref() == [0]
    }

    /// Returns whether the span contains `key`.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        if self.is_single() {
            return key == self.start;
        }
        key >= self.start.as_ref() && (self.is_open() || key < self.end.as_ref())
    }

    /// Returns the prefix if the span consists of exactly the keys with that prefix.
    #[must_use]
    pub fn prefix(&self) -> Option<&[u8]> {
        if self.is_single() {
            return None;
        }
        if self.is_open() {
            return self.start.is_empty().then_some(&[]);
        }
        let (last, head) = self.start.split_last()?;
        let (end_last, end_head) = self.end.split_last()?;
        (head == end_head && last.checked_add(1) == Some(*end_last)).then_some(self.start.as_ref())
    }

    fn end(&self) -> Option<&[u8]> {
        if self.is_open() { None } else { Some(self.end.as_ref()) }
    }
}

impl From<Span> for Range {
    fn from(Span { start, end }: Span) -> Self {
        Self { start, end, ..Self::default() }
    }
}

/// Checks a revision against the counters.
///
/// # Errors
/// [`StoreError::Compacted`], [`StoreError::Future`]
pub fn check_revision(counters: Counters, requested: u64) -> Result<(), StoreError> {
    if requested > counters.revision {
        return Err(StoreError::Future { requested, current: counters.revision });
    }
    if requested < counters.compacted {
        return Err(StoreError::Compacted { requested, compacted: counters.compacted });
    }
    Ok(())
}

/// Reads a range.
///
/// # Errors
/// [`ReadError`]
pub fn range(tables: &dyn Tables, counters: Counters, range: &Range) -> Result<RangeResult, ReadError> {
    let span = Span { start: range.start.clone(), end: range.end.clone() };
    let revision = if range.revision == 0 { counters.revision } else { range.revision };
    check_revision(counters, revision).map_err(ReadError::Refused)?;
    let limit = match range.detail {
        Detail::Count => 0,
        _ if range.limit == 0 => usize::MAX,
        _ => range.limit,
    };
    let (mut kvs, mut count) = (Vec::new(), 0u64);
    // Each table yields its keys in order, so the first keys overall are among the first keys of each table.
    for table in [Table::Old, Table::Current] {
        let before = kvs.len();
        states(tables, table, counters, &span, revision, &mut |key, state| {
            count += 1;
            if kvs.len() - before < limit {
                kvs.push(state.into_kv(Bytes::copy_from_slice(key), range.detail));
            }
        })?;
        if before > 0 {
            kvs.sort_by(|a, b| a.key.cmp(&b.key));
            kvs.truncate(limit);
        }
    }
    let more = limit > 0 && (kvs.len() as u64) < count;
    Ok(RangeResult { kvs, more, count, revision: counters.revision })
}

/// Visits, in key order, the versions in `Old` or `Current` that were valid at `revision`: written at or before it, and
/// superseded later or never. A key has at most one such version across both tables.
pub(crate) fn states(
    tables: &dyn Tables,
    table: Table,
    counters: Counters,
    span: &Span,
    revision: u64,
    visit: &mut dyn FnMut(&[u8], State<'_>),
) -> Result<(), TableError> {
    if table == Table::Old {
        if revision == counters.revision {
            return Ok(());
        }
        let end = if span.is_single() {
            Some(old_key(&span.start, u64::MAX))
        } else {
            span.end().map(|end| escape(end, 0))
        };
        return tables.scan(Table::Old, &escape(&span.start, 0), end.as_deref(), &mut |key, record| {
            let old = Old::decode(key, record)?;
            if old.state.mod_revision <= revision && revision < old.superseded_by {
                visit(&old.key, old.state);
            }
            Ok(ControlFlow::Continue(()))
        });
    }
    let mut each = |key: &[u8], record: &[u8]| {
        let state = current(record)?;
        if state.mod_revision <= revision {
            visit(key, state);
        }
        Ok(ControlFlow::Continue(()))
    };
    if !span.is_single() {
        return tables.scan(Table::Current, &span.start, span.end(), &mut each);
    }
    tables.get(Table::Current, &span.start)?.map(|record| each(&span.start, &record)).transpose().map(drop)
}

/// Computes a checksum of all keys at `revision`. Consistent members return the same checksum, however far each has
/// compacted.
///
/// # Errors
/// [`ReadError`]
pub fn hash(tables: &dyn Tables, counters: Counters, revision: u64) -> Result<u32, ReadError> {
    check_revision(counters, revision).map_err(ReadError::Refused)?;
    // Use a sum, so that it does not matter which table currently holds a version.
    let mut sum = 0u32;
    for table in [Table::Old, Table::Current] {
        states(tables, table, counters, &Span::all(), revision, &mut |key, state| {
            let mut head = Encoder::with_capacity(key.len() + 40);
            head.bytes(key).varint(state.create_revision).varint(state.mod_revision);
            head.varint(state.version).signed(state.lease);
            let mut checksum = crc32fast::Hasher::new();
            checksum.update(&head.finish());
            checksum.update(state.value);
            sum = sum.wrapping_add(checksum.finalize());
        })?;
    }
    Ok(sum)
}

/// A page of history ends once its values reach this many bytes.
const HISTORY_BYTES: usize = 1 << 20;

/// A page of history.
#[derive(Debug)]
pub struct History {
    /// Events in revision order, whole revisions only.
    pub events: Vec<Event>,
    /// Every event up to this revision is in this page or an earlier one.
    pub revision: u64,
}

/// Returns the events of keys in `span` with a revision greater than `after`. Scans about `max` changes (of any key)
/// per call.
///
/// # Errors
/// [`ReadError`]
pub fn history(
    tables: &dyn Tables,
    counters: Counters,
    span: &Span,
    after: u64,
    max: usize,
) -> Result<History, ReadError> {
    check_revision(counters, after).map_err(ReadError::Refused)?;
    let mut events = Vec::new();
    let mut seen = 0;
    let mut reached = after;
    let (mut cut, mut bytes) = (false, 0);
    tables.scan(Table::Changes, &change_key(after.saturating_add(1), 0), None, &mut |key, record| {
        let change = Change::decode(key, record)?;
        if (seen >= max || bytes >= HISTORY_BYTES) && change.revision != reached {
            cut = true;
            return Ok(ControlFlow::Break(()));
        }
        seen += 1;
        reached = change.revision;
        if span.contains(change.key) {
            let event = event(tables, &change)?;
            bytes += event.kv.value.len() + event.prev.as_ref().map_or(0, |prev| prev.value.len());
            events.push(event);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(History { events, revision: if cut { reached } else { counters.revision } })
}

fn event(tables: &dyn Tables, change: &Change<'_>) -> Result<Event, TableError> {
    let key = Bytes::copy_from_slice(change.key);
    let old = |mod_revision: u64| -> Result<Option<KeyValue>, TableError> {
        let at = old_key(change.key, mod_revision);
        let Some(record) = tables.get(Table::Old, &at)? else { return Ok(None) };
        Ok(Some(KeyValue { key: key.clone(), ..Old::decode(&at, &record)?.into_kv() }))
    };
    let missing =
        || TableError::Corrupt { table: Table::Old.name(), source: crate::codec::DecodeError::Truncated };
    let prev = if change.previous == 0 { None } else { Some(old(change.previous)?.ok_or_else(missing)?) };
    let kv = match change.kind {
        EventKind::Delete => KeyValue { key, mod_revision: change.revision, ..KeyValue::default() },
        EventKind::Put => match old(change.revision)? {
            Some(kv) => kv,
            None => {
                let record = tables.get(Table::Current, change.key)?.ok_or_else(missing)?;
                decode_current(key, &record)?
            }
        },
    };
    Ok(Event { kind: change.kind, kv, prev })
}

/// One step of a compaction.
#[derive(Debug, Default)]
pub struct Garbage {
    /// Removals, to be applied atomically.
    pub writes: Vec<Write>,
    /// Once `writes` are applied, the changes up to this revision are gone.
    pub collected: u64,
}

/// Computes the next step of a compaction. It removes about `max` changes after revision `collected` and up to
/// `compacted`, and the versions that they superseded. Start with `collected` 0; the compaction is complete when it
/// reaches `compacted`.
///
/// # Errors
/// [`TableError`]
pub fn garbage(
    tables: &dyn Tables,
    collected: u64,
    compacted: u64,
    max: usize,
) -> Result<Garbage, TableError> {
    let mut step = Garbage { writes: Vec::new(), collected: compacted };
    let mut seen = 0;
    let mut last = 0;
    let start = change_key(collected.saturating_add(1), 0);
    let end = change_key(compacted.saturating_add(1), 0);
    tables.scan(Table::Changes, &start, Some(&end), &mut |key, record| {
        let change = Change::decode(key, record)?;
        if seen >= max && change.revision != last {
            step.collected = last;
            return Ok(ControlFlow::Break(()));
        }
        last = change.revision;
        seen += 1;
        if change.previous != 0 {
            step.writes.push((Table::Old, old_key(change.key, change.previous), None));
        }
        step.writes.push((Table::Changes, key.to_vec(), None));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(step)
}
