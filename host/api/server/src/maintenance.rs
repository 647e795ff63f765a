//! Background maintenance: event expiry, compaction, policy reloading and sweeping.

use crate::config::Config;
use crate::expiry::expire;
use orlop_apimachinery::ErrorChain;
use orlop_auth::authz::Policies;
use orlop_cacher::cache::WatchCache;
use orlop_policy_file::{POLL_INTERVAL, PolicyFile};
use orlop_store::{Store, StoreError};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

/// Compacts old revisions and deletes expired objects until the server is cancelled.
pub(crate) async fn run(
    cache: Arc<WatchCache>,
    store: Arc<dyn Store>,
    config: Arc<Config>,
    cancel: CancellationToken,
) {
    let mut compaction = interval(config.compaction_interval);
    compaction.set_missed_tick_behavior(MissedTickBehavior::Delay);
    compaction.tick().await;
    let mut expiry = interval(Duration::from_secs(60));
    expiry.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last = cache.revision();
    loop {
        tokio::select! {
            () = cancel.cancelled() => return,
            _ = compaction.tick() => {
                let now = cache.revision();
                // Compact up to the revision that was current one interval ago. Newer revisions stay readable.
                match store.compact(last).await {
                    // The store compacts further by itself when disk space is low.
                    Ok(()) | Err(StoreError::Compacted { .. }) => {}
                    Err(error) => tracing::warn!(%error, revision = last, "compaction failed, retrying later"),
                }
                last = now;
            }
            _ = expiry.tick() => {
                let cachers = cache.cachers();
                let _ = tokio::task::spawn_blocking(move || cachers.iter().for_each(|s| s.sweep())).await;
                expire(&cache, &*store, &config).await;
            }
        }
    }
}

/// Reloads the policies whenever their file changes.
pub(crate) async fn policies(policies: Arc<Policies>, file: PolicyFile) {
    loop {
        orlop_polling::tick(POLL_INTERVAL).await;
        if !file.has_changed() {
            continue;
        }

        match policies.reload() {
            Ok(()) => tracing::info!("reloaded the authorization policies"),
            Err(error) => {
                tracing::error!(error = %ErrorChain(&error), "failed to reload the authorization policies, keeping the previous ones");
            }
        }
    }
}
