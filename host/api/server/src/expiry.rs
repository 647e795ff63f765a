//! Deletes expired Events, and the oldest ones if there are too many.

use crate::config::Config;
use orlop_apimachinery::Object;
use orlop_cacher::cache::{Entry, WatchCache};
use orlop_cacher::storage;
use orlop_registry::at;
use orlop_store::{Compare, Op, Store, Txn};
use serde_json::Value;
use std::cmp::Reverse;
use std::sync::Arc;

/// The number of deletions in one transaction.
const BATCH: usize = 100;

/// Deletes expired and surplus Events.
pub(crate) async fn expire(cache: &WatchCache, store: &dyn Store, config: &Config) {
    let (now, most) = (jiff::Timestamp::now().as_second(), config.max_events);
    for cacher in cache.cachers() {
        let Some(ttl) = cacher.row().strategy.ttl() else { continue };
        let oldest = now - i64::try_from(config.event_ttl.as_secs().min(ttl.max(1))).unwrap_or(i64::MAX);
        let doomed = tokio::task::spawn_blocking(move || {
            let (mut doomed, kept): (Vec<_>, _) =
                cacher.all().into_iter().partition(|entry| is_older(entry.object(), oldest));
            doomed.extend(surplus(kept, most));
            let prefix = cacher.row().storage().unwrap_or_default();
            let key = |o: &Object| (storage::key(prefix, o.namespace(), o.name()), o.meta().resource_version);
            doomed.iter().map(|entry| key(entry.object())).collect::<Vec<_>>()
        });
        for keys in doomed.await.unwrap_or_default().chunks(BATCH) {
            // Other servers also expire and update Events. Any that have changed are left for the next round.
            let compares = keys
                .iter()
                .map(|(key, revision)| Compare::ModRevision { key: key.clone(), revision: *revision });
            let success = keys.iter().map(|(key, _)| Op::Delete { key: key.clone() }).collect();
            let txn = Txn { compares: compares.collect(), success, ..Txn::default() };
            if let Err(error) = store.txn(txn).await {
                tracing::warn!(%error, "failed to delete expired events, retrying later");
                return;
            }
        }
    }
}

/// Whether an Event was created and last seen at or before `oldest`, in Unix seconds.
fn is_older(event: &Object, oldest: i64) -> bool {
    let seconds = |text: &str| text.parse::<jiff::Timestamp>().ok().map(|t| t.as_second());
    if seconds(&event.meta().creation_timestamp).is_none_or(|t| t > oldest) {
        return false;
    }
    let body = event.to_value();
    [&["lastTimestamp"][..], &["series", "lastObservedTime"], &["eventTime"]]
        .iter()
        .filter_map(|path| at(&body, path).and_then(Value::as_str).and_then(seconds))
        .all(|t| t <= oldest)
}

/// Returns the Events beyond the limit `most`. `all` must be grouped by namespace. The least recently written Events of
/// the largest namespaces are chosen, so a flood in one namespace does not evict Events from a quiet one.
fn surplus(mut all: Vec<Arc<Entry>>, most: usize) -> Vec<Arc<Entry>> {
    if all.len() <= most {
        return Vec::new();
    }
    let age = |entry: &Arc<Entry>| Reverse(entry.object().meta().resource_version);
    let mut ranked = Vec::with_capacity(all.len());
    for namespace in all.chunk_by_mut(|a, b| a.object().namespace() == b.object().namespace()) {
        namespace.sort_by_cached_key(age);
        ranked.extend(namespace.iter().enumerate().map(|(newer, entry)| ((newer, age(entry)), entry)));
    }
    ranked.select_nth_unstable_by_key(most, |(rank, _)| *rank);
    ranked.into_iter().skip(most).map(|(_, entry)| entry.clone()).collect()
}
