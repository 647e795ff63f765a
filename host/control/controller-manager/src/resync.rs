//! Reconciles every existing object again at a plugin's request, at the plugin's pace and behind real changes.

use crate::cache::Caches;
use crate::framework::ControllerPlugin;
use crate::keys::Key;
use crate::watches::Watches;
use orlop_client::{RateLimits, WorkQueue};
use std::sync::Arc;
use std::time::Duration;

/// The pause before each batch of keys.
const INTERVAL: Duration = Duration::from_millis(5);

/// Adds the keys of each requested resync to `queue`. Never returns.
pub(crate) async fn serve(plugin: &Arc<dyn ControllerPlugin>, caches: &Arc<Caches>, queue: &WorkQueue<Key>) {
    if let Some(mut requests) = plugin.resync_requests() {
        while requests.changed().await.is_ok() {
            resync(plugin, caches, queue).await;
        }
    }
    std::future::pending().await
}

async fn resync(plugin: &Arc<dyn ControllerPlugin>, caches: &Arc<Caches>, queue: &WorkQueue<Key>) {
    // New watches report every existing object, as they do when a controller starts.
    let declaration = plugin.declaration();
    let existing = WorkQueue::new(RateLimits::default());
    drop(Watches::start(&declaration.name, plugin.clone(), caches.clone(), existing.clone()).await);

    while !existing.is_empty() {
        tokio::time::sleep(INTERVAL).await;
        if queue.len() < declaration.batch && plugin.has_resync_capacity() {
            for key in existing.get_batch(declaration.batch).await.into_iter().flatten() {
                queue.add(key);
            }
        }
    }
}
