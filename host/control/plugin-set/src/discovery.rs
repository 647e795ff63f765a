//! Tracks the resources that the API serves.
//!
//! Discovery runs once, again when CustomResourceDefinitions change, and periodically while a plugin lacks a resource.
//! A resource is served only some time after its definition changes, and an aggregated API has no definition.

use crate::crds::CRDS;
use crate::manifest_names::scope_mismatches;
use crate::set::ActivePlugin;
use orlop_apimachinery::Gvr;
use orlop_client::{ApiClient, Informer, ListOptions};
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The delay before failed discovery is retried, and between two looks for a missing resource.
const RETRY: Duration = Duration::from_secs(2);
/// A resource that is still missing after this many looks is looked for once in [`SLOW_RETRY`].
const FAST_RETRIES: u32 = 30;
const SLOW_RETRY: Duration = Duration::from_secs(30);

/// The latest discovery result.
#[derive(Default)]
pub struct Discovery {
    /// The served resources, and whether each is namespaced.
    served: RwLock<Option<HashMap<Gvr, bool>>>,
    /// Whether a resource was found missing since the last discovery.
    is_wanted: AtomicBool,
}

impl Discovery {
    /// Whether the API is known not to serve a resource.
    pub fn lacks(&self, gvr: &Gvr) -> bool {
        let lacks = self.served.read().as_ref().is_some_and(|served| !served.contains_key(gvr));
        self.is_wanted.fetch_or(lacks, Ordering::Relaxed);
        lacks
    }

    /// Whether a resource is namespaced, or `None` if it is not known to be served.
    pub fn is_namespaced(&self, gvr: &Gvr) -> Option<bool> {
        let built_in =
            orlop_registry::find(&gvr.group, &gvr.version, &gvr.resource).map(|row| row.namespaced);
        let is_namespaced = built_in.or_else(|| self.served.read().as_ref()?.get(gvr).copied());
        self.is_wanted.fetch_or(is_namespaced.is_none(), Ordering::Relaxed);
        is_namespaced
    }

    /// Returns what has no effect in a custom plugin's manifest, including what depends on the scope of a custom
    /// resource.
    pub fn ineffective(&self, plugin: &ActivePlugin) -> Vec<String> {
        let mut found = plugin.facts.unknown.clone();
        if let Some(served) = self.served.read().as_ref().filter(|_| !plugin.builtin) {
            let mismatches = scope_mismatches(plugin.manifest(), &|gvr| served.get(gvr).copied());
            found.extend(mismatches.into_iter().filter(|message| !plugin.facts.unknown.contains(message)));
        }
        found
    }

    /// Waits until discovery is due. Takes and returns the number of consecutive looks without a changed definition.
    async fn wait(&self, defined: &Notify, mut retries: u32) -> u32 {
        loop {
            let delay = if retries < FAST_RETRIES { RETRY } else { SLOW_RETRY };
            if tokio::time::timeout(delay, defined.notified()).await.is_ok() {
                return 0;
            }

            // The first look after a change may have come too early.
            if retries == 0 || self.is_wanted.load(Ordering::Relaxed) {
                return retries.saturating_add(1);
            }
            retries = 1;
        }
    }

    /// Keeps the result up to date until `cancel` fires, and notifies `changed` of changes.
    pub async fn follow(&self, client: Arc<dyn ApiClient>, changed: &Notify, cancel: CancellationToken) {
        let defined = Arc::new(Notify::new());
        let definitions = Informer::new(client.clone(), CRDS.clone(), ListOptions::default()).with_handler({
            let defined = defined.clone();
            Box::new(move |_| defined.notify_one())
        });
        let (_cache, following) = definitions.start(cancel);
        let discovering = async {
            let mut retries = 0;
            loop {
                match client.resources().await {
                    Ok(resources) => {
                        let served = Some(resources.into_iter().map(|it| (it.gvr, it.namespaced)).collect());
                        // The manager then asks again for the resources that are still missing.
                        if self.is_wanted.swap(false, Ordering::Relaxed) || *self.served.read() != served {
                            *self.served.write() = served;
                            changed.notify_one();
                        }
                        retries = self.wait(&defined, retries).await;
                    }
                    Err(error) => {
                        tracing::warn!(%error, "the resources of the API could not be discovered, retrying");
                        tokio::time::sleep(RETRY).await;
                    }
                }
            }
        };
        tokio::select! {
            () = following => {}
            () = discovering => {}
        }
    }
}
