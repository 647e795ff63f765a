//! A local, indexed cache of one resource, kept current by list and watch.
//!
//! The cache holds the `Arc<Object>`s that the client returns. In the API server's process these are shared with its
//! watch cache, so an informer costs only its maps.
//!
//! Handlers run on the informer's task, in revision order, after the cache has been updated. They must be fast (enqueue
//! a key, apply a delta to a table) and must never block.
//!
//! A cache lags behind the API server, unless its reader [refreshes](Cache::refresh) it first. An informer outlasts its
//! resource: while that is not served, the informer waits for it.

mod barrier;
mod index;
mod reflector;
mod services;
mod shared;

pub use barrier::RefreshError;
pub use index::Index;
pub use services::{ServiceCaches, ServiceInformers, ServiceSubscriber};
pub use shared::{Caches, SharedCache};

use crate::api::{ApiClient, ApiResource, ListOptions};
use crate::confinement::Confinement;
use crate::discovery::Discovery;
use barrier::Barrier;
use orlop_apimachinery::{Gvr, Object};
use parking_lot::{Mutex, RwLock};
use reflector::{Reflector, Source};
use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Namespace and name.
pub type Key = (Box<str>, Box<str>);

/// Maps an object to the values under which an index finds it.
pub type IndexFn = Box<dyn Fn(&Object) -> Vec<String> + Send + Sync>;

/// Called once for every change.
pub type Handler = Box<dyn Fn(&Delta) + Send + Sync>;

/// Called with the description of an informer's resource.
pub type ResourceHandler = Box<dyn Fn(&ApiResource) + Send + Sync>;

type Subscriber = dyn Fn(&Delta) + Send + Sync;

/// Ends a [subscription](Cache::subscribe) when dropped. A call that is in progress still finishes.
#[must_use]
pub struct Subscription {
    _subscriber: Arc<Subscriber>,
}

/// One change. `old` and `new` are never both `None`.
#[derive(Clone, Debug)]
pub struct Delta {
    /// The previous state; `None` if the object is new.
    pub old: Option<Arc<Object>>,
    /// The new state; `None` if the object was deleted.
    pub new: Option<Arc<Object>>,
}

impl Delta {
    /// The newer of the two states.
    #[must_use]
    pub fn latest(&self) -> Option<&Arc<Object>> {
        self.new.as_ref().or(self.old.as_ref())
    }
}

struct State {
    objects: HashMap<Key, Arc<Object>>,
    indexes: Vec<Index>,
    resource_version: u64,
    changes: u64,
}

/// Whether an informer follows the changes of its resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// See [`Cache::relist`].
    Outdated,
    Listing,
    Current,
    Interrupted,
    NotServed,
    Forbidden,
}

/// Read side of an informer; cheap to clone.
#[derive(Clone)]
pub struct Cache {
    state: Arc<RwLock<State>>,
    index_fns: Arc<Vec<(&'static str, IndexFn)>>,
    revision: watch::Receiver<u64>,
    phase: watch::Sender<Phase>,
    /// Locked for the whole of a change, so that a new subscriber gets each change exactly once.
    subscribers: Arc<Mutex<Vec<Weak<Subscriber>>>>,
    barrier: Barrier,
}

/// Keeps a [`Cache`] current. Build it, add indexes and handlers, then [`Informer::run`] it.
pub struct Informer {
    source: Source,
    index_fns: Vec<(&'static str, IndexFn)>,
    handlers: Vec<Handler>,
}

/// Returns the key under which a cache holds an object.
#[must_use]
pub fn key_of(object: &Object) -> Key {
    (object.namespace().into(), object.name().into())
}

impl Informer {
    /// An informer of all objects of `gvr` that match `options` (its `resource_version` is ignored).
    #[must_use]
    pub fn new(client: Arc<dyn ApiClient>, gvr: Gvr, options: ListOptions) -> Self {
        Self { source: Source::new(client, gvr, options), index_fns: Vec::new(), handlers: Vec::new() }
    }

    /// Declares that only these fields of the cached objects must be current. See [`crate::WatchOptions::changed`].
    #[must_use]
    pub const fn with_fields_of_interest(mut self, paths: &'static str) -> Self {
        self.source.hints.changed = paths;
        self
    }

    /// Asks for changes as deltas, which suits large objects that every node watches. See
    /// [`crate::WatchOptions::delta_bases`].
    #[must_use]
    pub const fn with_deltas(mut self) -> Self {
        self.source.hints.deltas = true;
        self
    }

    /// Adds an index, read by [`Cache::by_index`].
    #[must_use]
    pub fn with_index(mut self, name: &'static str, f: IndexFn) -> Self {
        self.index_fns.push((name, f));
        self
    }

    /// Adds a handler; handlers are called in the order in which they were added.
    #[must_use]
    pub fn with_handler(mut self, f: Handler) -> Self {
        self.handlers.push(f);
        self
    }

    /// Looks the resource up in discovery before each list, and passes it to `f` ahead of the objects.
    #[must_use]
    pub fn with_resource_handler(mut self, f: ResourceHandler) -> Self {
        self.source.on_resource = Some(f);
        self
    }

    /// Lists a resource that is not served as soon as `discovery` learns of it.
    #[must_use]
    pub fn with_discovery(mut self, discovery: Discovery) -> Self {
        self.source.discovery = Some(discovery);
        self
    }

    /// Sets how often a resource that is not served is tried. The default is once a second.
    #[must_use]
    pub const fn with_not_served_retry(mut self, interval: Duration) -> Self {
        self.source.not_served_retry = interval;
        self
    }

    /// Leaves out the objects that a plugin may not read.
    #[must_use]
    pub fn confined_to(mut self, confinement: Confinement) -> Self {
        self.source.confinement = confinement;
        self
    }

    /// Splits into the read side and the future that keeps it current until `cancel`.
    /// The future must be spawned on a tracked task.
    pub fn start(self, cancel: CancellationToken) -> (Cache, impl Future<Output = ()> + Send + 'static) {
        let (barrier, waiters) = barrier::channel();
        let writer = Writer::new(self.index_fns, self.handlers, barrier);
        let cache = writer.cache.clone();
        let reflector = Reflector::new(self.source, writer, waiters);
        // Boxed, so that it is compiled once, in this crate.
        (cache, futures::FutureExt::boxed(reflector.run(cancel)))
    }
}

struct Writer {
    cache: Cache,
    handlers: Vec<Handler>,
    revision: watch::Sender<u64>,
}

impl Writer {
    fn new(index_fns: Vec<(&'static str, IndexFn)>, handlers: Vec<Handler>, barrier: Barrier) -> Self {
        let revision = watch::Sender::new(0);
        let state = State {
            objects: HashMap::new(),
            indexes: index_fns.iter().map(|_| Index::default()).collect(),
            resource_version: 0,
            changes: 0,
        };
        let cache = Cache {
            state: Arc::new(RwLock::new(state)),
            index_fns: Arc::new(index_fns),
            revision: revision.subscribe(),
            phase: watch::Sender::new(Phase::Listing),
            subscribers: Arc::default(),
            barrier,
        };
        Self { cache, handlers, revision }
    }

    fn change(&self, key: Key, new: Option<Arc<Object>>) {
        let mut subscribers = self.cache.subscribers.lock();
        let old = {
            let mut state = self.cache.state.write();
            state.changes += 1;
            let old = match &new {
                Some(object) => state.objects.insert(key.clone(), object.clone()),
                None => state.objects.remove(&key),
            };
            if !state.indexes.is_empty() {
                let key = Arc::new(key);
                for ((_, f), index) in self.cache.index_fns.iter().zip(&mut state.indexes) {
                    let before = old.iter().flat_map(|old| f(old)).map(Cow::Owned).collect();
                    let after = new.iter().flat_map(|new| f(new)).map(Cow::Owned).collect();
                    index.update(&key, before, after);
                }
            }
            old
        };
        if old.is_none() && new.is_none() {
            return;
        }
        let delta = Delta { old, new };
        for handler in &self.handlers {
            handler(&delta);
        }
        subscribers.retain(|subscriber| subscriber.upgrade().map(|subscriber| subscriber(&delta)).is_some());
    }

    fn advance(&self, revision: u64) {
        self.cache.state.write().resource_version = revision;
        self.revision.send_replace(revision);
    }

    /// A request to list again stays until the reflector takes it.
    fn enter(&self, phase: Phase) {
        self.cache.phase.send_if_modified(|current| {
            *current != Phase::Outdated && std::mem::replace(current, phase) != phase
        });
    }

    /// With `compares_content`, an object can change without a new resourceVersion.
    async fn replace(&self, items: Vec<Arc<Object>>, revision: u64, compares_content: bool) {
        let fresh: HashSet<Key> = items.iter().map(|o| key_of(o)).collect();
        let gone: Vec<Key> =
            self.cache.state.read().objects.keys().filter(|k| !fresh.contains(*k)).cloned().collect();
        for key in gone {
            self.change(key, None);
        }
        for object in items {
            // This takes seconds in a large cluster, and the same threads must keep renewing Leases.
            tokio::task::coop::consume_budget().await;
            let key = key_of(&object);
            let known = self.cache.state.read().objects.get(&key).cloned();
            let is_known = known.is_some_and(|known| {
                known.meta().resource_version == object.meta().resource_version
                    && (!compares_content || has_same_content(&known, &object))
            });
            if !is_known {
                self.change(key, Some(object));
            }
        }
        self.advance(revision);
    }
}

/// Whether two objects are equal, however their JSON is formatted.
#[must_use]
pub fn has_same_content(a: &Object, b: &Object) -> bool {
    a.bytes() == b.bytes() || a.to_value() == b.to_value()
}

impl Cache {
    /// Makes the informer list its objects again, because they may have changed without events. A new default in a CRD
    /// does that.
    pub fn relist(&self) {
        self.phase.send_replace(Phase::Outdated);
    }

    /// Waits until the cache has every write that any master acknowledged before `since`. Concurrent calls share one
    /// request, which needs the permission to `get` the resource. Cancel-safe.
    ///
    /// # Errors
    /// [`RefreshError`] if the cache may be outdated.
    pub async fn refresh(&self, since: Instant) -> Result<(), RefreshError> {
        self.barrier.pass(since).await
    }

    /// Adds a handler to a running informer. It is first called once for each cached object. A handler must not
    /// subscribe to its own cache.
    pub fn subscribe(&self, handler: impl Fn(&Delta) + Send + Sync + 'static) -> Subscription {
        let subscriber: Arc<Subscriber> = Arc::new(handler);
        let mut subscribers = self.subscribers.lock();
        for object in self.list() {
            subscriber(&Delta { old: None, new: Some(object) });
        }

        subscribers.push(Arc::downgrade(&subscriber));
        Subscription { _subscriber: subscriber }
    }

    /// Waits until the informer has listed its objects and has an open watch. Its events may still be in flight.
    /// Cancel-safe.
    pub async fn watching(&self) {
        self.entered(Phase::Current).await;
    }

    /// Waits until the informer finds that its resource is not served, and is not about to be. Cancel-safe.
    pub async fn not_served(&self) {
        self.entered(Phase::NotServed).await;
    }

    /// Waits until the informer is refused for lack of a permission. Cancel-safe.
    pub async fn forbidden(&self) {
        self.entered(Phase::Forbidden).await;
    }

    async fn entered(&self, wanted: Phase) {
        // This cannot fail, because `self` has a sender.
        let _ = self.phase.subscribe().wait_for(|phase| *phase == wanted).await;
    }

    /// In a handler, returns whether the change comes from a watch event, and not from a comparison with a new list.
    #[must_use]
    pub fn is_watching(&self) -> bool {
        *self.phase.borrow() == Phase::Current
    }

    /// One object, as last seen.
    #[must_use]
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<Object>> {
        self.state.read().objects.get(&(namespace.into(), name.into())).cloned()
    }

    /// All objects, in no particular order.
    #[must_use]
    pub fn list(&self) -> Vec<Arc<Object>> {
        self.state.read().objects.values().cloned().collect()
    }

    /// The objects that the index `name` maps to `value`, in key order; empty for an unknown index.
    #[must_use]
    pub fn by_index(&self, name: &str, value: &str) -> Vec<Arc<Object>> {
        let state = self.state.read();
        let Some(at) = self.index_fns.iter().position(|(n, _)| *n == name) else { return Vec::new() };
        let keys = state.indexes.get(at).and_then(|i| i.get(value));
        keys.into_iter().flatten().filter_map(|k| state.objects.get(&**k).cloned()).collect()
    }

    /// Number of objects.
    #[must_use]
    pub fn len(&self) -> usize {
        self.state.read().objects.len()
    }

    /// Returns whether the cache is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Revision up to which the cache has seen everything; 0 before the first list.
    #[must_use]
    pub fn resource_version(&self) -> u64 {
        *self.revision.borrow()
    }

    /// Returns a counter of changes. While it stays the same, no cached object has changed.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.state.read().changes
    }

    /// Waits for the first list. Cancel-safe. Returns `false` if the informer stopped first.
    pub async fn synced(&self) -> bool {
        self.reached(1).await
    }

    /// Waits until the cache has seen `revision`. Cancel-safe. Returns `false` if the informer stopped first.
    ///
    /// Wait only for revisions of this resource's own objects. The cache reaches a revision of another resource only
    /// through a bookmark.
    pub async fn reached(&self, revision: u64) -> bool {
        let mut seen = self.revision.clone();
        seen.wait_for(|r| *r >= revision).await.is_ok()
    }

    /// Waits until the cache has another revision, which is a lower one if the store was rolled back.
    pub async fn moved_from(&self, revision: u64) -> bool {
        let mut seen = self.revision.clone();
        seen.wait_for(|r| *r != revision).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::ObjectMeta;

    #[tokio::test]
    async fn a_long_list_yields_to_other_tasks() {
        let writer = Writer::new(Vec::new(), Vec::new(), barrier::channel().0);
        let cache = writer.cache.clone();
        let meta = |at: u32| ObjectMeta { name: at.to_string().into(), ..ObjectMeta::default() };
        let objects = (0..5_000).map(|at| Arc::new(Object::from_parts("{}".into(), meta(at)))).collect();
        let taking = tokio::spawn(async move { writer.replace(objects, 7, false).await });
        while cache.is_empty() {
            tokio::task::yield_now().await;
        }
        assert_eq!(cache.resource_version(), 0, "it is not through yet");
        taking.await.unwrap();
        assert_eq!((cache.len(), cache.resource_version()), (5_000, 7));
    }
}
