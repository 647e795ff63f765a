//! What goes on in the background: expiry of events, compaction, fresh policies, sweeping.

use crate::authz::Policies;
use crate::core::Core;
use crate::expiry::expire;
use orlop_store::StoreError;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};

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
