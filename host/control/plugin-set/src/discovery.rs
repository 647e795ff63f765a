//! Checks plugins against the resources that the API serves.
//!
//! The client's discovery follows the cluster. It keeps looking for as long as a check here finds a resource missing.

use crate::declarations::{Mismatch, Served};
use crate::manifest_names::scope_mismatches;
use crate::set::ActivePlugin;
use orlop_apimachinery::Gvr;
use orlop_client::{ApiClient, Caches, Coverage};
use parking_lot::RwLock;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a plugin with `kinds` waits for the first discovery.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// The latest discovery result.
#[derive(Default)]
pub struct Discovery {
    source: orlop_client::Discovery,
    served: RwLock<Served>,
    /// Notified when the first discovery has ended.
    started: Notify,
}

impl Discovery {
    /// Returns the latest result, which must not be held for long.
    pub fn served(&self) -> impl Deref<Target = Served> {
        self.served.read()
    }

    /// Waits for the first discovery, but not indefinitely. Cancel-safe.
    pub async fn started(&self) {
        let started = self.started.notified();
        if !self.served.read().is_discovered() {
            // The plugin then starts without the resources of its kinds, and gets them later.
            let _either = tokio::time::timeout(START_TIMEOUT, started).await;
        }
    }

    /// Returns what is not true of a custom plugin's manifest, and keeps looking for the resources that it lacks.
    pub fn mismatches(&self, plugin: &ActivePlugin) -> Vec<Mismatch> {
        // Built-in plugins are designed to work without their optional resources.
        if plugin.builtin {
            return Vec::new();
        }

        let served = self.served.read();
        let mut found = served.check(plugin.manifest());
        if found.iter().any(Mismatch::is_error) {
            // Only a controller waits until its own CRDs are updated.
            found = served.after_installation(&plugin.object, plugin.manifest()).check(plugin.manifest());
        }
        if found.iter().any(|it| !it.is_error()) {
            self.source.look_again();
        }
        found
    }

    /// Whether a resource is namespaced, or `None` if it is not known to be served.
    pub fn is_namespaced(&self, gvr: &Gvr) -> Option<bool> {
        let built_in =
            orlop_registry::find(&gvr.group, &gvr.version, &gvr.resource).map(|row| row.namespaced);
        let is_namespaced = built_in.or_else(|| self.served.read().is_namespaced(gvr));
        if is_namespaced.is_none() {
            self.source.look_again();
        }
        is_namespaced
    }

    /// Returns what has no effect in a custom plugin's manifest, including what depends on the scope of a custom
    /// resource.
    pub fn ineffective(&self, plugin: &ActivePlugin) -> Vec<String> {
        let mut found = plugin.facts.unknown.clone();
        if !plugin.builtin {
            let served = self.served.read();
            let mismatches = scope_mismatches(plugin.manifest(), &|gvr| served.is_namespaced(gvr));
            found.extend(mismatches.into_iter().filter(|message| !plugin.facts.unknown.contains(message)));
        }
        found
    }

    /// Keeps the result up to date until `cancel` fires, and notifies `changed` of changes.
    pub async fn follow(
        self: Arc<Self>,
        client: Arc<dyn ApiClient>,
        changed: Arc<Notify>,
        cancel: CancellationToken,
    ) {
        let mut resources = self.source.changes();
        let mut definitions = self.source.definitions();
        let publishing = async {
            loop {
                tokio::select! {
                    _ = resources.changed() => {}
                    _ = definitions.changed() => {}
                }

                let discovered = resources.borrow_and_update().clone();
                let served = Served::of_cluster(&discovered, &definitions.borrow_and_update());
                *self.served.write() = served;
                if discovered.is_discovered() {
                    self.started.notify_waiters();
                }

                // Even without a change, the manager must ask again for the resources that are still missing.
                changed.notify_one();
            }
        };

        let tasks = TaskTracker::new();
        let caches = Caches::new(client, tasks.clone(), cancel.clone());
        tokio::select! {
            () = cancel.cancelled() => {}
            () = self.source.follow(&caches, Coverage::CustomResources) => {}
            () = publishing => {}
        }
        tasks.close();
        tasks.wait().await;
    }
}
