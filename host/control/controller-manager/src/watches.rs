//! The watches of one controller: the resources that it names, or all currently served resources.
//!
//! A controller starts once all its named resources are served and synced. A resource may become served later.

use crate::cache::{Caches, IndexKind, Shared, Subscription};
use crate::collectable::{collectable, is_collectable};
use crate::declaration::{Declaration, Watch};
use crate::framework::ControllerPlugin;
use crate::inputs;
use crate::keys::{Key, Mapper};
use orlop_apimachinery::Gvr;
use orlop_client::{Served, WorkQueue};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How often a waiting controller logs a reminder.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);

/// A subscription that maps a resource's changes to keys until it is dropped.
struct Watched {
    _subscriptions: Vec<Subscription>,
    shared: Arc<Shared>,
}

/// The watches of one controller.
pub(crate) struct Watches {
    name: String,
    plugin: Arc<dyn ControllerPlugin>,
    caches: Arc<Caches>,
    queue: WorkQueue<Key>,
    changes: watch::Receiver<Arc<Served>>,
    named: Vec<Watched>,
    /// The watches of all resources, each with whether an aggregated API server serves it.
    everything: HashMap<Gvr, (Watched, bool)>,
}

impl Watches {
    /// Starts all informers and indexes, waits for them to sync, and subscribes. Returns `None` if the term ended
    /// first.
    pub(crate) async fn start(
        name: &str,
        plugin: Arc<dyn ControllerPlugin>,
        caches: Arc<Caches>,
        queue: WorkQueue<Key>,
    ) -> Option<Self> {
        let changes = caches.discovery.changes();
        let mut watches = Self {
            name: name.to_owned(),
            plugin,
            caches,
            queue,
            changes,
            named: Vec::new(),
            everything: HashMap::new(),
        };
        let declaration = watches.plugin.declaration();
        let used = inputs::prepare(declaration, &watches.caches);
        let mut mapped = Vec::new();
        for watch in declaration.watches.iter().filter(|w| !w.resource.is_empty()) {
            let gvr = Gvr::from_api_version(&watch.api_version, &watch.resource);
            let shared = watches.caches.resource(&gvr);
            mapped.push((shared, vec![watches.mapper(watch, gvr)]));
        }
        if watches.watches_all_resources() {
            for resource in collectable(&watches.caches.served()) {
                watches.caches.resource(&resource.gvr);
            }
        }
        for shared in used.iter().chain(mapped.iter().map(|(shared, _)| shared)) {
            if !watches.read(shared).await {
                return None;
            }
        }
        for name in &watches.plugin.declaration().start {
            watches.queue.add(Key::named(name));
        }
        mapped.extend(used.into_iter().map(|shared| (shared, Vec::new())));
        for (shared, mappers) in mapped {
            watches.named.push(subscribe(shared, mappers).await);
        }
        watches.changes.mark_changed();
        watches.follow().await.then_some(watches)
    }

    /// Waits until the served resources change, if that affects these watches. Cancel-safe.
    pub(crate) async fn changed(&mut self) {
        if !self.watches_all_resources() || self.changes.changed().await.is_err() {
            std::future::pending().await
        }
    }

    /// Updates the watches to the served resources. Returns `false` if the term ended first.
    pub(crate) async fn follow(&mut self) -> bool {
        if !self.watches_all_resources() {
            return true;
        }
        loop {
            let served = self.changes.borrow_and_update().clone();
            let is_collected = |gvr: &Gvr| served.find(gvr).is_some_and(is_collectable);
            for (gvr, (watched, aggregated)) in self.everything.extract_if(|gvr, _| !is_collected(gvr)) {
                // Another version may be the preferred one now.
                if !aggregated && !served.serves_any_version(&gvr) {
                    watched.shared.type_removed();
                }
            }
            let mut fresh = Vec::new();
            for resource in collectable(&served) {
                if self.everything.contains_key(&resource.gvr) {
                    continue;
                }
                let shared = self.caches.resource(&resource.gvr);
                if inputs::reads_everything(self.plugin.declaration()) {
                    shared.ensure_index(&IndexKind::Owners);
                }
                let watches = self.plugin.declaration().watches.iter().filter(|w| w.resource.is_empty());
                let mappers: Vec<Mapper> = watches.map(|w| self.mapper(w, resource.gvr.clone())).collect();
                if resource.aggregated {
                    // An unavailable aggregated API server must not block work on other types.
                    self.everything.insert(resource.gvr.clone(), (subscribe(shared, mappers).await, true));
                    continue;
                }
                fresh.push((resource.gvr.clone(), shared, mappers));
            }
            let mut changes = self.changes.clone();
            let read = async {
                for (_, shared, _) in &fresh {
                    if !self.read(shared).await {
                        return false;
                    }
                }
                true
            };
            tokio::select! {
                read = read => if !read { return false },
                // A type that is removed meanwhile would never sync.
                Ok(()) = changes.changed() => continue,
            }
            for (gvr, shared, mappers) in fresh {
                self.everything.insert(gvr, (subscribe(shared, mappers).await, false));
            }
            self.caches.sweep();
            return true;
        }
    }

    fn watches_all_resources(&self) -> bool {
        let declaration: &Declaration = self.plugin.declaration();
        inputs::reads_everything(declaration) || declaration.watches.iter().any(|w| w.resource.is_empty())
    }

    fn mapper(&self, watch: &Watch, gvr: Gvr) -> Mapper {
        Mapper::new(self.plugin.declaration(), watch, gvr, &self.caches, &self.queue)
    }

    /// Waits for the first list.
    async fn read(&self, shared: &Shared) -> bool {
        let mut first = std::pin::pin!(shared.cache.synced());
        let mut reported = false;
        loop {
            if let Ok(read) = tokio::time::timeout(REMINDER_INTERVAL, &mut first).await {
                return read;
            }
            if self.caches.served().serves(&shared.gvr) {
                tracing::warn!(plugin = %self.name, gvk = %shared.gvr, "still waiting for the cache");
            } else if !reported {
                tracing::info!(plugin = %self.name, gvk = %shared.gvr, "the controller waits for a resource that is not served");
                reported = true;
            }
        }
    }
}

async fn subscribe(shared: Arc<Shared>, mappers: Vec<Mapper>) -> Watched {
    let mut subscriptions = Vec::new();
    for mapper in mappers {
        subscriptions.push(shared.subscribe(move |delta| mapper.change(delta)).await);
    }
    Watched { _subscriptions: subscriptions, shared }
}
