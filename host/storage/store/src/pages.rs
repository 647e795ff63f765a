//! Paginated iteration over spans whose values do not all fit in memory.

use crate::api::{Detail, KeyValue, Op, Range, Store, StoreError, Txn};
use crate::limits::MAX_TXN;
use crate::read::Span;

/// Keys per page and per transaction. By default etcd allows 128 operations in a transaction.
const KEYS: usize = 100;

/// Iterates over the keys that a span had at the start. Each value is current when its page is read.
pub struct Pages<'a> {
    store: &'a dyn Store,
    keys: std::vec::IntoIter<KeyValue>,
}

impl<'a> Pages<'a> {
    /// Lists the keys of `span`.
    ///
    /// # Errors
    /// See [`Store::range`].
    pub async fn of(store: &'a dyn Store, span: Span) -> Result<Self, StoreError> {
        let keys = store.range(Range { detail: Detail::Keys, ..span.into() }).await?.kvs;
        Ok(Self { store, keys: keys.into_iter() })
    }

    /// Returns the next page, or `None` after the last.
    ///
    /// # Errors
    /// See [`Store::range`].
    pub async fn next(&mut self) -> Result<Option<Vec<KeyValue>>, StoreError> {
        let Some(start) = self.keys.next().map(|kv| kv.key) else { return Ok(None) };
        let last = self.keys.by_ref().take(KEYS - 1).last().map_or_else(|| start.clone(), |kv| kv.key);
        let span = Span { start, end: [&last[..], &[0]].concat().into() };
        Ok(Some(self.store.range(span.into()).await?.kvs))
    }
}

/// Copies all keys from one store to another and returns their number. Keys with leases are skipped, because their
/// owners recreate them.
///
/// # Errors
/// Errors of either store.
pub async fn copy(from: &dyn Store, to: &dyn Store) -> Result<usize, StoreError> {
    let (mut pages, mut count) = (Pages::of(from, Span::all()).await?, 0);
    while let Some(page) = pages.next().await? {
        let mut rest = page.into_iter().filter(|kv| kv.lease == 0).peekable();
        while rest.peek().is_some() {
            let (mut puts, mut size) = (Vec::new(), 0);
            let weight = |kv: &KeyValue| kv.key.len() + kv.value.len();
            while let Some(kv) = rest.next_if(|kv| puts.is_empty() || size + weight(kv) <= MAX_TXN / 2) {
                size += weight(&kv);
                puts.push(Op::Put { key: kv.key, value: kv.value });
            }
            count += puts.len();
            to.txn(Txn::of(puts)).await?;
        }
    }
    Ok(count)
}
