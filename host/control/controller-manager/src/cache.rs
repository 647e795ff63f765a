//! One shared informer per resource, with dynamic indexes and subscribers.
//!
//! Invariant: when [`Shared::cache`] reports a revision as reached, indexes and subscribers have seen everything up to
//! it, because the informer advances only after its handlers ran.

use crate::api_service::Registration;
use crate::counts::{Group, OwnedCounts};
use crate::desired::ownership;
use crate::filter::Filter;
use crate::names::{self, Name};
use crate::paths;
use crate::read_view::index_values;
use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::{Gvr, Object, OwnerReference, Selector};
pub(crate) use orlop_client::informer::key_of as object_key;
use orlop_client::informer::{self, Index, Key as ObjectKey};
use orlop_client::{
    ApiClient, ApiResource, Coverage, Delta, Discovery, DynamicApi, ListOptions, Served, SharedCache,
};
use orlop_queries::Read;
use orlop_types::definition::Definition;
use orlop_types::prelude::*;
use orlop_types::resources::{API_SERVICES, CUSTOM_RESOURCE_DEFINITIONS, NAMESPACES};
use parking_lot::{Mutex, RwLock};
use serde_json::Value;
use std::borrow::{Borrow, Cow};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The maximum number of label indexes per resource. They speed up selectors.
const MAX_LABELS: usize = 8;

/// The key of an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum IndexKind {
    /// Namespace.
    Namespace,
    /// The UID of the controller owner.
    Controller,
    /// The namespace, for objects without a controller owner.
    Orphans,
    /// Uid of any owner.
    Owners,
    /// `namespace/value` of a label.
    Label(String),
    /// The names at a path, as `namespace/name` if `namespaced`.
    Field { path: String, namespaced: bool },
    /// `key=value` of every label. Queries use it, so that they cannot use up the [`MAX_LABELS`] of built-in controllers.
    Labels,
    /// The strings, numbers and booleans at a path.
    Scalars(String),
    /// The primary whose child the object claims to be.
    Primary,
}

impl IndexKind {
    pub(crate) fn field(path: &str, namespaced: bool) -> Self {
        Self::Field { path: path.to_owned(), namespaced }
    }

    pub(crate) fn values<'o>(&self, object: &'o Object) -> Vec<Cow<'o, str>> {
        match self {
            Self::Namespace => vec![object.namespace().into()],
            Self::Controller => object.controller_ref().map(|r| r.uid.as_ref().into()).into_iter().collect(),
            Self::Orphans if object.controller_ref().is_none() => vec![object.namespace().into()],
            Self::Orphans => Vec::new(),
            Self::Owners => object.meta().owner_references.iter().map(|r| r.uid.as_ref().into()).collect(),
            Self::Label(key) => {
                object.label(key).map(|v| format!("{}/{v}", object.namespace()).into()).into_iter().collect()
            }
            Self::Labels => {
                object.meta().labels.iter().map(|(key, value)| format!("{key}={value}").into()).collect()
            }
            Self::Scalars(path) => index_values(object, path).into_iter().map(Cow::from).collect(),
            Self::Primary => ownership::claimed_primary(object).into_iter().map(Cow::from).collect(),
            Self::Field { path, namespaced } => {
                names::at(object, path).into_iter().map(|name| name.indexed(*namespaced).into()).collect()
            }
        }
    }
}

type Selectors = HashMap<ObjectKey, (u64, Arc<Selector>)>;
type Subscriber = Arc<dyn Fn(&Delta) + Send + Sync>;

#[derive(Default)]
struct Hub {
    indexes: RwLock<Vec<(IndexKind, Index)>>,
    counts: RwLock<Vec<Arc<OwnedCounts>>>,
    subscribers: RwLock<Arc<Vec<(u64, Subscriber)>>>,
    /// Parsed selectors by path, then object; valid for one resourceVersion.
    selectors: Mutex<HashMap<String, Selectors>>,
    /// The controller owners of recently deleted objects, by UID. `None` unless a watch needs them.
    gone: Mutex<Option<Recent<Arc<str>, OwnerReference>>>,
    serial: AtomicU64,
}

impl Hub {
    fn change(&self, delta: &Delta) {
        let Some(latest) = delta.latest() else { return };
        let key = Arc::new(object_key(latest));
        for (kind, index) in self.indexes.write().iter_mut() {
            reindex(kind, index, &key, delta.old.as_deref(), delta.new.as_deref());
        }
        for counts in self.counts.read().iter() {
            counts.change(&key, delta);
        }
        if delta.new.is_none() {
            for known in self.selectors.lock().values_mut() {
                known.remove(&*key);
            }
            if let (Some(gone), Some(owner)) = (self.gone.lock().as_mut(), latest.controller_ref()) {
                gone.add(latest.uid().into(), owner.clone());
            }
        }
        // Clone the list, because a subscriber may subscribe again.
        let subscribers = self.subscribers.read().clone();
        for (_, subscriber) in subscribers.iter() {
            subscriber(delta);
        }
    }
}

fn reindex(
    kind: &IndexKind,
    index: &mut Index,
    key: &Arc<ObjectKey>,
    old: Option<&Object>,
    new: Option<&Object>,
) {
    if let (IndexKind::Field { path, .. }, Some(old), Some(new)) = (kind, old, new)
        && names::is_plain(path)
        && old.written(path) == new.written(path)
    {
        return;
    }
    if let (IndexKind::Labels, Some(old), Some(new)) = (kind, old, new)
        && old.meta().labels == new.meta().labels
    {
        return;
    }

    let before = old.map(|old| kind.values(old)).unwrap_or_default();
    let after = new.map(|new| kind.values(new)).unwrap_or_default();
    index.update(key, before, after);
}

/// The shared cache of one resource.
pub(crate) struct Shared {
    pub(crate) gvr: Gvr,
    pub(crate) cache: SharedCache,
    hub: Arc<Hub>,
    _subscription: informer::Subscription,
}

/// Ends a subscription when dropped.
pub(crate) struct Subscription {
    hub: Arc<Hub>,
    id: u64,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        Arc::make_mut(&mut self.hub.subscribers.write()).retain(|(id, _)| *id != self.id);
    }
}

impl Shared {
    /// Builds the index if it does not exist.
    pub(crate) fn ensure_index(&self, kind: &IndexKind) {
        let mut indexes = self.hub.indexes.write();
        if indexes.iter().any(|(k, _)| k == kind) {
            return;
        }
        let mut index = Index::default();
        for object in self.cache.list() {
            reindex(kind, &mut index, &Arc::new(object_key(&object)), None, Some(&object));
        }
        indexes.push((kind.clone(), index));
    }

    /// Treats all objects as deleted after their type was removed, including those whose deletion was not observed.
    pub(crate) fn type_removed(&self) {
        for object in self.cache.list() {
            self.hub.change(&Delta { old: Some(object), new: None });
        }
    }

    /// Starts recording the controller owners of deleted objects.
    pub(crate) fn track_deleted(&self) {
        self.hub.gone.lock().get_or_insert_default();
    }

    /// Returns the controller owner of a recently deleted object. The object's dependents may be deleted later, and
    /// their events must still reach that owner.
    pub(crate) fn controller_of_deleted(&self, uid: &str) -> Option<OwnerReference> {
        self.hub.gone.lock().as_ref()?.get(uid).cloned()
    }

    /// Returns the objects with this index value, or none if the index was never built.
    pub(crate) fn by_index(&self, kind: &IndexKind, value: &str) -> Vec<Arc<Object>> {
        self.keys_by_index(kind, value).iter().filter_map(|key| self.cache.get(&key.0, &key.1)).collect()
    }

    /// Like [`Self::by_index`], for one namespace. An empty one stands for all.
    pub(crate) fn by_index_in(&self, kind: &IndexKind, value: &str, namespace: &str) -> Vec<Arc<Object>> {
        let indexes = self.hub.indexes.read();
        let keys = indexes.iter().find(|(known, _)| known == kind).and_then(|(_, index)| index.get(value));
        let Some(keys) = keys else { return Vec::new() };

        keys.range::<ObjectKey, _>((namespace.into(), "".into())..)
            .take_while(|key| namespace.is_empty() || *key.0 == *namespace)
            .filter_map(|key| self.cache.get(&key.0, &key.1))
            .collect()
    }

    fn keys_by_index(&self, kind: &IndexKind, value: &str) -> Vec<Arc<ObjectKey>> {
        let indexes = self.hub.indexes.read();
        let index = indexes.iter().find(|(k, _)| k == kind).map(|(_, i)| i);
        index.and_then(|i| i.get(value)).into_iter().flatten().cloned().collect()
    }

    /// Counts the objects of a controller owner by the fields at `group_by`. Requires [`IndexKind::Controller`].
    pub(crate) fn owned_counts(&self, owner: &str, group_by: &[String]) -> Vec<(Group, usize)> {
        let counts = {
            let mut all = self.hub.counts.write();
            all.iter().find(|counts| counts.group_by == group_by).cloned().unwrap_or_else(|| {
                let counts = Arc::new(OwnedCounts::new(group_by));
                all.push(counts.clone());
                counts
            })
        };
        counts.of(owner, || {
            let keys = self.keys_by_index(&IndexKind::Controller, owner);
            keys.into_iter()
                .filter_map(|key| self.cache.get(&key.0, &key.1).map(|object| (key, object)))
                .collect()
        })
    }

    /// Returns the objects in a namespace that match a selector. If it requires a label value, only objects with that
    /// value are scanned.
    pub(crate) fn selected(&self, namespace: &str, selector: &Selector) -> Vec<Arc<Object>> {
        if selector.is_nothing() {
            return Vec::new();
        }
        let narrowest = selector
            .required_labels()
            .map(|(key, value)| (IndexKind::Label(key.to_owned()), format!("{namespace}/{value}")))
            .filter(|(kind, _)| self.indexes_label(kind))
            .min_by_key(|(kind, value)| self.count(kind, value))
            .unwrap_or_else(|| (IndexKind::Namespace, namespace.to_owned()));
        let mut found = self.by_index(&narrowest.0, &narrowest.1);
        found.retain(|object| selector.matches(&object.meta().labels));
        found
    }

    /// Whether this label index exists. It is created if the limit allows.
    fn indexes_label(&self, kind: &IndexKind) -> bool {
        let indexes = self.hub.indexes.read();
        if indexes.iter().any(|(known, _)| known == kind) {
            return true;
        }
        let has_capacity =
            indexes.iter().filter(|(known, _)| matches!(known, IndexKind::Label(_))).count() < MAX_LABELS;
        drop(indexes);
        if has_capacity {
            self.ensure_index(kind);
        }
        has_capacity
    }

    /// Returns the object with this name, whether or not the resource is namespaced.
    pub(crate) fn named(&self, name: &Name) -> Option<Arc<Object>> {
        self.cache.get("", &name.name).or_else(|| self.cache.get(&name.namespace, &name.name))
    }

    /// The objects that have one of `names` at `path`, each once.
    pub(crate) fn referencing(
        &self,
        path: &str,
        namespaced: bool,
        names: impl IntoIterator<Item = Name>,
    ) -> Vec<Arc<Object>> {
        let index = IndexKind::field(path, namespaced);
        let values: BTreeSet<String> = names.into_iter().map(|name| name.indexed(namespaced)).collect();
        let mut found: Vec<_> = values.iter().flat_map(|value| self.by_index(&index, value)).collect();
        if values.len() > 1 {
            found.sort_by_cached_key(|object| object_key(object));
            found.dedup_by_key(|object| object_key(object));
        }
        found
    }

    /// Number of objects that an index finds.
    pub(crate) fn count(&self, kind: &IndexKind, value: &str) -> usize {
        let indexes = self.hub.indexes.read();
        let index = indexes.iter().find(|(k, _)| k == kind).map(|(_, i)| i);
        index.and_then(|i| i.get(value)).map_or(0, BTreeSet::len)
    }

    /// Calls the subscriber for every change from now on.
    pub(crate) fn subscribe_to_changes(&self, subscriber: Subscriber) -> Subscription {
        let id = self.hub.serial.fetch_add(1, Ordering::Relaxed);
        Arc::make_mut(&mut self.hub.subscribers.write()).push((id, subscriber));
        Subscription { hub: self.hub.clone(), id }
    }

    /// Calls `f` once for every existing object, and then for every change.
    pub(crate) async fn subscribe(&self, f: impl Fn(&Delta) + Send + Sync + 'static) -> Subscription {
        let subscriber: Subscriber = Arc::new(f);
        let subscription = self.subscribe_to_changes(subscriber.clone());
        for object in self.cache.list() {
            subscriber(&Delta { old: None, new: Some(object) });
            // This takes seconds in a large cluster, and the same threads must renew Leases meanwhile.
            tokio::task::coop::consume_budget().await;
        }
        subscription
    }

    /// Returns the object's selector at `path`, parsed once per revision. A missing or malformed selector matches
    /// nothing.
    pub(crate) fn selector(&self, object: &Object, path: &str) -> Arc<Selector> {
        let version = object.meta().resource_version;
        let key = object_key(object);
        let mut all = self.hub.selectors.lock();
        if let Some((known, selector)) = all.get(path).and_then(|by| by.get(&key))
            && *known == version
        {
            return selector.clone();
        }
        let selector = Arc::new(parse_selector(&self.gvr, paths::field(object, path)));
        all.entry(path.to_owned()).or_default().insert(key, (version, selector.clone()));
        selector
    }
}

/// The core group uses plain maps, of which an empty one matches nothing. Other groups use `LabelSelector`s.
fn parse_selector(gvr: &Gvr, selector: Option<Value>) -> Selector {
    match selector {
        Some(Value::Object(map)) if gvr.group.is_empty() && map.is_empty() => Selector::nothing(),
        Some(map @ Value::Object(_)) if gvr.group.is_empty() => Selector::from_map(&map),
        Some(selector @ Value::Object(_)) => {
            Selector::from_label_selector(&selector).unwrap_or_else(|_| Selector::nothing())
        }
        _ => Selector::nothing(),
    }
}

fn owner_key(group: &str, kind: &str, uid: &str) -> String {
    format!("{group}/{kind}/{uid}")
}

/// A bounded map of the most recently added entries.
pub(crate) struct Recent<K, V> {
    all: HashMap<K, V>,
    order: VecDeque<K>,
}

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Self { all: HashMap::new(), order: VecDeque::new() }
    }
}

impl<K: Clone + Eq + Hash, V> Recent<K, V> {
    const MAX_ENTRIES: usize = 4096;

    pub(crate) fn add(&mut self, key: K, value: V) {
        if self.all.insert(key.clone(), value).is_some() {
            return;
        }
        self.order.push_back(key);
        if self.order.len() > Self::MAX_ENTRIES
            && let Some(oldest) = self.order.pop_front()
        {
            self.all.remove(&oldest);
        }
    }

    pub(crate) fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.all.get(key)
    }
}

/// All resources that any controller watches or reads, for one term of leadership.
pub(crate) struct Caches {
    pub(crate) client: Arc<dyn ApiClient>,
    /// Whether watches go over the network.
    pub(crate) is_remote: bool,
    pub(crate) discovery: Discovery,
    informers: informer::Caches,
    /// A cache stays here after its last user, until it is swept, so that a controller's successor finds it filled.
    shared: Mutex<HashMap<Gvr, Arc<Shared>>>,
    /// The caches of the reads that are limited to a namespace or a name.
    limited: Mutex<Vec<(Read, Arc<Shared>)>>,
    /// Recently deleted owners.
    gone: Mutex<Recent<Arc<str>, ()>>,
    tasks: TaskTracker,
}

impl Caches {
    pub(crate) fn new(
        client: Arc<dyn ApiClient>,
        resources: Vec<ApiResource>,
        tasks: TaskTracker,
        cancel: CancellationToken,
    ) -> Self {
        let discovery = Discovery::default();
        discovery.set(resources);
        Self::with_discovery(client, discovery, tasks, cancel)
    }

    pub(crate) fn with_discovery(
        client: Arc<dyn ApiClient>,
        discovery: Discovery,
        tasks: TaskTracker,
        cancel: CancellationToken,
    ) -> Self {
        Self {
            informers: informer::Caches::new(client.clone(), tasks.clone(), cancel)
                .with_discovery(discovery.clone()),
            is_remote: client.prefers_watch_list(),
            client,
            discovery,
            shared: Mutex::default(),
            limited: Mutex::default(),
            gone: Mutex::default(),
            tasks,
        }
    }

    /// Returns separate caches that read through another client until `cancel` fires. They share the served resources.
    pub(crate) fn with_client(&self, client: Arc<dyn ApiClient>, cancel: CancellationToken) -> Self {
        Self::with_discovery(client, self.discovery.clone(), self.tasks.clone(), cancel)
    }

    /// Keeps [`Self::served`] current until the future is dropped.
    pub(crate) async fn follow_discovery(&self) {
        self.discovery.follow(&self.informers, Coverage::AllResources).await;
    }

    /// Returns the cache of a resource, starting its informer if necessary.
    pub(crate) fn resource(&self, gvr: &Gvr) -> Arc<Shared> {
        let mut all = self.shared.lock();
        if let Some(shared) = all.get(gvr) {
            return shared.clone();
        }
        let shared = self.start_informer(gvr, ListOptions::default());
        all.insert(gvr.clone(), shared.clone());
        shared
    }

    /// Returns the cache for a declared read. A limited one has its own, because an attached host may watch no more.
    pub(crate) fn for_read(&self, read: &Read) -> Arc<Shared> {
        let gvr = Gvr::from_api_version(&read.api_version, &read.resource);
        if !read.is_limited() {
            return self.resource(&gvr);
        }

        let mut all = self.limited.lock();
        let same = all.iter().find(|(other, shared)| {
            shared.gvr == gvr && other.namespace == read.namespace && other.name == read.name
        });
        if let Some((_, shared)) = same {
            return shared.clone();
        }

        let filter = match read.name.as_str() {
            "" => Filter::in_namespace(&read.namespace),
            name => Filter::named(&read.namespace, name),
        };
        let shared = self.start_informer(&gvr, filter.list_options());
        all.push((read.clone(), shared.clone()));
        shared
    }

    /// Returns the existing caches of a resource's limited reads.
    pub(crate) fn limited(&self, gvr: &Gvr) -> Vec<(Read, Arc<Shared>)> {
        self.limited.lock().iter().filter(|(_, shared)| shared.gvr == *gvr).cloned().collect()
    }

    /// Lists a resource again in each of its caches.
    pub(crate) fn relist(&self, gvr: &Gvr) {
        let limited = self.limited(gvr).into_iter().map(|(_, shared)| shared);
        for shared in self.existing(gvr).into_iter().chain(limited) {
            shared.cache.relist();
        }
    }

    fn start_informer(&self, gvr: &Gvr, options: ListOptions) -> Arc<Shared> {
        let hub = Arc::new(Hub::default());
        let handler = hub.clone();
        let cache = self.informers.matching(gvr, options);
        let _subscription = cache.subscribe(move |delta| handler.change(delta));
        Arc::new(Shared { gvr: gvr.clone(), cache, hub, _subscription })
    }

    /// Returns the cache of a resource if it exists.
    pub(crate) fn existing(&self, gvr: &Gvr) -> Option<Arc<Shared>> {
        self.shared.lock().get(gvr).cloned()
    }

    /// Reads from the API server, past the caches.
    pub(crate) fn live<'a>(&'a self, gvr: &'a Gvr, namespace: &'a str) -> DynamicApi<'a> {
        DynamicApi::dynamic(&*self.client, gvr, namespace)
    }

    /// Returns the currently served resources.
    pub(crate) fn served(&self) -> Arc<Served> {
        self.discovery.served()
    }

    /// Whether a resource that discovery lacks may have objects. Discovery is incomplete while kube-apiserver starts,
    /// and while an aggregated API server is unavailable.
    pub(crate) fn is_defined(&self, gvr: &Gvr) -> bool {
        let has = |definitions: &Gvr, name: String, defines: &dyn Fn(&Object) -> bool| {
            self.existing(definitions).is_some_and(|shared| {
                shared.cache.resource_version() == 0
                    || shared.cache.get("", &name).is_some_and(|it| defines(&it))
            })
        };

        // An object that cannot be read may define the resource.
        let serves_version = |crd: &Object| {
            Definition::decode(crd)
                .map_or(true, |crd| crd.spec.versions.iter().any(|it| it.served && it.name == gvr.version))
        };
        let is_unavailable = |service: &Object| {
            let is_aggregated = Registration::decode(service).map_or(true, |it| it.is_aggregated());
            let is_same_version =
                |it: &ApiResource| it.gvr.group == gvr.group && it.gvr.version == gvr.version;
            is_aggregated && !self.served().all().iter().any(is_same_version)
        };

        has(&CUSTOM_RESOURCE_DEFINITIONS, gvr.group_resource(), &serves_version)
            || has(&API_SERVICES, format!("{}.{}", gvr.version, gvr.group), &is_unavailable)
    }

    /// Stops the informers of resources that are neither served nor used.
    pub(crate) fn sweep(&self) {
        let served = self.served();
        self.stop_unused_except(|gvr| served.serves(gvr));
    }

    /// Stops all unused informers. The permission to watch can end with the last controller that needs it, and a
    /// later controller must not start from the cache that is left.
    pub(crate) fn stop_unused(&self) {
        self.stop_unused_except(|_| false);
    }

    fn stop_unused_except(&self, keep: impl Fn(&Gvr) -> bool) {
        self.shared.lock().retain(|gvr, shared| Arc::strong_count(shared) > 1 || keep(gvr));
        self.limited.lock().retain(|(_, shared)| Arc::strong_count(shared) > 1);
    }

    /// Whether the owner's deletion was observed. If its type was removed since, the API can no longer confirm that.
    pub(crate) fn is_gone(&self, owner: &OwnerReference) -> bool {
        let (group, _) = split_api_version(&owner.api_version);
        self.gone.lock().get(owner_key(group, &owner.kind, &owner.uid).as_str()).is_some()
    }

    /// Records that an owner was deleted.
    pub(crate) fn owner_deleted(&self, gvr: &Gvr, uid: &str) {
        if let Some(kind) = self.served().last_kind_of(gvr) {
            self.gone.lock().add(owner_key(&gvr.group, kind, uid).into(), ());
        }
    }

    /// Returns an owner's resource and namespace, given the dependent's namespace. Returns `None` if the kind is not
    /// served, or for a namespaced owner of a cluster-scoped object.
    pub(crate) fn locate(&self, owner: &OwnerReference, namespace: &str) -> Option<(Gvr, String)> {
        let served = self.served();
        let resource = served.by_kind(&owner.api_version, &owner.kind)?;
        if !resource.namespaced {
            return Some((resource.gvr.clone(), String::new()));
        }
        (!namespace.is_empty()).then(|| (resource.gvr.clone(), namespace.to_owned()))
    }

    /// Whether an owner that was not found in its dependent's scope is in another namespace. The lookup is skipped for
    /// owners known to be deleted, which may have many dependents.
    pub(crate) fn is_elsewhere(&self, owner: &OwnerReference, namespace: &str) -> bool {
        let served = self.served();
        let Some(resource) = served.by_kind(&owner.api_version, &owner.kind).filter(|r| r.namespaced) else {
            return false;
        };
        if namespace.is_empty() {
            return true;
        }
        if self.is_gone(owner) {
            return false;
        }
        let (Some(owners), Some(namespaces)) = (self.existing(&resource.gvr), self.existing(&NAMESPACES))
        else {
            return false;
        };
        let is_in = |namespace: Arc<Object>| {
            owners
                .cache
                .get(namespace.name(), &owner.name)
                .is_some_and(|found| found.uid() == owner.uid.as_ref())
        };
        namespaces.cache.list().into_iter().any(is_in)
    }

    /// Returns the cached owner if its UID matches.
    pub(crate) fn cached_owner(&self, owner: &OwnerReference, namespace: &str) -> Option<Arc<Object>> {
        let (gvr, namespace) = self.locate(owner, namespace)?;
        let found = self.existing(&gvr)?.cache.get(&namespace, &owner.name)?;
        (found.uid() == owner.uid.as_ref()).then_some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_types::resources::PODS;

    #[tokio::test]
    async fn a_resource_may_exist_until_the_crds_are_known() {
        let client = orlop_testkit::MemoryApi::new().client();
        let caches = Caches::new(client, Vec::new(), TaskTracker::new(), CancellationToken::new());

        let _unsynced = caches.resource(&CUSTOM_RESOURCE_DEFINITIONS);
        assert!(caches.is_defined(&Gvr::new("example.com", "v1", "widgets")));
    }

    #[tokio::test]
    async fn resources_neither_served_nor_used_are_not_watched() {
        static WIDGETS: Gvr = Gvr::new("example.com", "v1", "widgets");
        let (tasks, cancel) = (TaskTracker::new(), CancellationToken::new());
        let client = orlop_testkit::MemoryApi::new().client();
        let caches = Caches::new(client, Vec::new(), tasks.clone(), cancel.clone());
        let used = caches.resource(&WIDGETS);
        caches.sweep();
        assert!(caches.existing(&WIDGETS).is_some());
        drop(used);
        caches.sweep();
        assert!(caches.existing(&WIDGETS).is_none());
        tasks.close();
        tokio::time::timeout(std::time::Duration::from_secs(30), tasks.wait()).await.unwrap();
        assert!(!cancel.is_cancelled());
    }

    #[tokio::test]
    async fn selectors_match_the_same_objects_with_and_without_a_label_index() {
        let api = orlop_testkit::MemoryApi::new();
        let put = |namespace: &str, name: &str, value: &str| {
            let labels: Value = (0..=MAX_LABELS).map(|at| (format!("l{at}"), value)).collect();
            let metadata = serde_json::json!({"namespace": namespace, "name": name, "labels": labels});
            let changed = api.modify(&PODS, namespace, name, |pod| pod["metadata"]["labels"] = labels);
            let pod = changed.or_else(|| api.put(&PODS, serde_json::json!({"metadata": metadata})).ok());
            pod.unwrap().meta().resource_version
        };
        let caches = Caches::new(api.client(), Vec::new(), TaskTracker::new(), CancellationToken::new());
        let pods = caches.resource(&PODS);
        pods.ensure_index(&IndexKind::Namespace);
        let found = |selector: &str| -> String {
            pods.selected("here", &Selector::parse(selector).unwrap()).iter().map(|pod| pod.name()).collect()
        };
        put("here", "a", "x");
        put("there", "b", "x");
        for (value, wanted) in [("y", "a"), ("x", "ac"), ("z", "a")] {
            assert!(pods.cache.reached(put("here", "c", value)).await);
            (0..=MAX_LABELS).for_each(|at| assert_eq!(found(&format!("l{at}=x")), wanted, "l{at}"));
        }
        assert_eq!(
            [found("l0=x,l1=z"), found("l0 in (x,z)"), found("l0!=x"), found("")],
            ["", "ac", "c", "ac"]
        );
        assert_eq!(pods.hub.indexes.read().len(), 1 + MAX_LABELS);
    }
}
