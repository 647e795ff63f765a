//! What goes on in the background: expiry of events, compaction, fresh policies, sweeping.

use crate::authz::Policies;
use crate::core::Core;
use crate::storage;
use orlop_registry::at;
use orlop_store::{Compare, Op, StoreError, Txn};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};

/// Deletions in one transaction.
const BATCH: usize = 100;

/// Forgets old states and objects past their time until the server is cancelled.
pub(crate) async fn run(core: Arc<Core>) {
    let mut compaction = interval(core.config.compaction_interval);
    compaction.set_missed_tick_behavior(MissedTickBehavior::Delay);
    compaction.tick().await;
    let mut expiry = interval(Duration::from_secs(60));
    expiry.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last = core.cache.revision();
    loop {
        tokio::select! {
            () = core.cancel.cancelled() => return,
            _ = compaction.tick() => {
                let now = core.cache.revision();
                // What was current one interval ago goes: everything younger stays readable.
                match core.store.compact(last).await {
                    // The store forgets more by itself where the disk has little room.
                    Ok(()) | Err(StoreError::Compacted { .. }) => {}
                    Err(error) => tracing::warn!(%error, revision = last, "compaction failed, trying again later"),
                }
                last = now;
            }
            _ = expiry.tick() => {
                let cachers = core.cache.cachers();
                let _ = tokio::task::spawn_blocking(move || cachers.iter().for_each(|s| s.sweep())).await;
                expire(&core).await;
            }
        }
    }
}

/// Reads changed policies until the server is cancelled.
pub(crate) async fn policies(core: Arc<Core>, policies: Arc<Policies>) {
    let mut ticks = interval(Duration::from_secs(2));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = core.cancel.cancelled() => return,
            _ = ticks.tick() => match policies.reload() {
                Ok(true) => tracing::info!("new authorization policies are in force"),
                Ok(false) => {}
                Err(error) => {
                    let why = std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
                    tracing::error!(%error, why, "authorization policies cannot be used, the last good ones stay");
                }
            },
        }
    }
}

/// Deletes the objects that are past their time.
pub(crate) async fn expire(core: &Core) {
    let now = jiff::Timestamp::now();
    for cacher in core.cache.cachers() {
        let Some(ttl) = cacher.row().strategy.ttl() else { continue };
        let ttl = i64::try_from(core.config.event_ttl.as_secs().min(ttl.max(1))).unwrap_or(i64::MAX);
        let oldest = now.as_second() - ttl;
        let mut doomed = Vec::new();
        for entry in cacher.all() {
            tokio::task::coop::consume_budget().await;
            let object = entry.object();
            if seconds(&object.meta().creation_timestamp).is_none_or(|t| t > oldest) {
                continue;
            }
            let body = object.to_value();
            let touched = [&["lastTimestamp"][..], &["series", "lastObservedTime"], &["eventTime"]]
                .iter()
                .filter_map(|path| at(&body, path).and_then(Value::as_str).and_then(seconds))
                .max();
            if touched.is_none_or(|t| t <= oldest) {
                let prefix = cacher.row().storage().unwrap_or_default();
                let key = storage::key(prefix, object.namespace(), object.name());
                doomed.push((key, object.meta().resource_version));
            }
        }
        for keys in doomed.chunks(BATCH) {
            // Other servers expire events, too, and write them: what is no longer as it was waits for the next round.
            let compares = keys
                .iter()
                .map(|(key, revision)| Compare::ModRevision { key: key.clone(), revision: *revision });
            let success = keys.iter().map(|(key, _)| Op::Delete { key: key.clone() }).collect();
            let txn = Txn { compares: compares.collect(), success, ..Txn::default() };
            if let Err(error) = core.store.txn(txn).await {
                tracing::warn!(%error, "expired events cannot be deleted, trying again later");
                return;
            }
        }
    }
}

fn seconds(text: &str) -> Option<i64> {
    text.parse::<jiff::Timestamp>().ok().map(|t| t.as_second())
}
