//! Follows the PolicyExceptions, and publishes those that are in effect.
//!
//! Invariant: a host that may not read them has none.

use super::PluginManager;
use jiff::Timestamp;
use orlop_client::{ApiClient, Cache, Informer, ListOptions};
use orlop_plugin_set::PluginSet;
use orlop_plugin_set::exceptions::Exceptions;
use orlop_types::resources::POLICY_EXCEPTIONS;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// How often a host that may not read the exceptions tries again.
const FORBIDDEN_RETRY: Duration = Duration::from_secs(60);
const NOT_SERVED_RETRY: Duration = Duration::from_secs(5);
/// The longest wait for an expiry, because the system's clock can be set.
const MAX_WAIT: Duration = Duration::from_secs(60);

impl PluginManager {
    /// Returns when `cancel` fires.
    pub(super) async fn follow_exceptions(&self, client: Arc<dyn ApiClient>, cancel: CancellationToken) {
        let mut has_warned = false;
        loop {
            let changed = Arc::new(Notify::new());
            let notify = changed.clone();
            let (cache, following) =
                Informer::new(client.clone(), POLICY_EXCEPTIONS.clone(), ListOptions::default())
                    .with_not_served_retry(NOT_SERVED_RETRY)
                    .with_handler(Box::new(move |_| notify.notify_one()))
                    .start(cancel.clone());

            tokio::select! {
                () = following => return,
                () = self.publish_exceptions(&cache, &changed) => return,
                () = cache.forbidden() => {}
            }

            // The RBAC objects of an attached installation can be older than its binary.
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    "PolicyExceptions have no effect, because Orlop may not list and watch them; \
                     `orlop attach permissions` prints the RBAC objects that it needs"
                );
            }
            self.set_exceptions(Exceptions::default());
            sleep(FORBIDDEN_RETRY).await;
        }
    }

    /// Never returns.
    async fn publish_exceptions(&self, cache: &Cache, changed: &Notify) {
        tokio::select! {
            _ = cache.synced() => {}
            () = cache.not_served() => {}
        }

        loop {
            // The list is at least as new as this revision.
            let revision = cache.resource_version();
            let now = Timestamp::now();
            let exceptions = Exceptions::new(&cache.list(), now);
            let remaining = exceptions.next_expiry().map(|expiry| now.duration_until(expiry).unsigned_abs());
            self.set_exceptions(exceptions);
            self.versions.send_modify(|version| version.exceptions = revision);

            tokio::select! {
                true = cache.moved_from(revision) => {}
                () = changed.notified() => {}
                () = sleep(remaining.unwrap_or_default().min(MAX_WAIT)), if remaining.is_some() => {}
            }
        }
    }

    /// Publishes the same plugins with other exceptions.
    fn set_exceptions(&self, exceptions: Exceptions) {
        self.sets.send_if_modified(|published| {
            let has_changed = *published.exceptions != exceptions;
            if has_changed {
                let generation = published.generation + 1;
                *published = Arc::new(PluginSet {
                    generation,
                    exceptions: Arc::new(exceptions),
                    ..(**published).clone()
                });
            }
            has_changed
        });
        self.startup.exceptions_loaded.send_replace(true);
    }
}
