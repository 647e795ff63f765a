//! Going through more keys than fit in memory with their values.

use crate::api::{Detail, KeyValue, Op, Range, Store, StoreError, Txn};
use crate::limits::MAX_TXN;
use crate::read::Span;

/// Keys of a page, and of a transaction: etcd takes 128 steps unless it is told otherwise.
const KEYS: usize = 100;

/// The keys that a span had at first, each as it is when its page is read.
pub struct Pages<'a> {
    store: &'a dyn Store,
    keys: std::vec::IntoIter<KeyValue>,
}

impl<'a> Pages<'a> {
    /// Lists the keys.
    ///
    /// # Errors
    /// As [`Store::range`].
    pub async fn of(store: &'a dyn Store, span: Span) -> Result<Self, StoreError> {
        let keys = store.range(Range { detail: Detail::Keys, ..span.into() }).await?.kvs;
        Ok(Self { store, keys: keys.into_iter() })
    }

    /// `None` after the last one.
    ///
    /// # Errors
    /// As [`Store::range`].
    pub async fn next(&mut self) -> Result<Option<Vec<KeyValue>>, StoreError> {
        let Some(start) = self.keys.next().map(|kv| kv.key) else { return Ok(None) };
        let last = self.keys.by_ref().take(KEYS - 1).last().map_or_else(|| start.clone(), |kv| kv.key);
        let span = Span { start, end: [&last[..], &[0]].concat().into() };
        Ok(Some(self.store.range(span.into()).await?.kvs))
    }
}

/// Writes all keys of one store to another, but for those with leases, whose owners make them again. Returns how
/// many.
///
/// # Errors
/// Those of either store.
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
