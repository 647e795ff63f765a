//! Looks up the context objects that plugins declare, in informers or on request in the store.

use super::chain::{Chain, Link};
use super::namespaces;
use super::shares::{Growth, Usage};
use super::table::TableFactory;
use super::versions::Converter;
use bytes::Bytes;
use futures::FutureExt;
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::admission::AdmissionRequest;
use orlop_client::informer::Subscription;
use orlop_client::{
    ApiClient, ApiError, Cache, Caches, Confinement, DynamicApi, ListOptions, RefreshError, SharedCache,
};
use orlop_controller_manager::read_view::json_array;
use orlop_plugin::PluginError;
use orlop_plugin::manifest::admission::{ContextObject, Phase};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The total time that a request waits for objects that are about to be created.
const WAIT: Duration = Duration::from_millis(1500);
const POLL: Duration = Duration::from_millis(50);
/// The timeout of a lookup on a worker thread. It is short because there are few workers.
const LOOKUP: Duration = Duration::from_secs(1);
const INDEX: &str = "namespace";
/// The value under which the index lists every object.
const ALL_NAMESPACES: &str = "*";

/// A context object could not be looked up.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum ContextError {
    /// The API does not have the resource or rejects the request. The plugin's author must fix it.
    #[error("the context object \"{name}\" cannot be looked up: {message}")]
    Refused {
        /// The context's name in the manifest.
        name: String,
        /// The API server's message.
        message: String,
    },
    /// The API is temporarily unavailable. This is not a plugin failure, and the client may retry.
    #[error("the context object \"{name}\" cannot be looked up now: {message}")]
    Unavailable {
        /// The context's name in the manifest.
        name: String,
        /// The API server's message.
        message: String,
    },
    /// The request names an object that a confined plugin must not see. This is not a plugin failure.
    #[error("the context object \"{name}\" is outside the plugin's spec.namespaces")]
    Confined {
        /// The context's name in the manifest.
        name: String,
    },
    /// The objects do not fit in the plugin's memory. This is not a plugin failure; the request skips the plugin or is
    /// denied.
    #[error(
        "the context \"{name}\" does not fit in the plugin's memory: {resource} of the namespace \
         \"{namespace}\" have more than {limit} bytes; select one object with `objectName`, or raise \
         `limits.memoryBytes` in the manifest"
    )]
    TooLarge {
        /// The context's name in the manifest.
        name: String,
        /// The plural resource name.
        resource: String,
        /// The namespace of the objects.
        namespace: String,
        /// The plugin's remaining memory in bytes.
        limit: usize,
    },
}

/// Serialized lists shared by the requests of one batch, each with its cache version. Pods that are created together
/// get the same list.
#[derive(Default)]
pub(super) struct Lists(BTreeMap<(Gvr, String), (u64, Bytes)>);

/// The memory budget of one request, and the lists that it can share.
struct Budget<'l> {
    /// The budget in bytes.
    limit: usize,
    lists: &'l mut Lists,
    confinement: &'l Confinement,
}

impl ContextError {
    fn of(context: &ContextObject, error: &ApiError) -> Self {
        let (name, message) = (context.name.clone(), error.to_string());
        match error {
            ApiError::Status(status) if matches!(status.code, 400 | 403..=406 | 422) => {
                Self::Refused { name, message }
            }
            _ => Self::Unavailable { name, message },
        }
    }

    /// A CamelCase word for audit annotations.
    pub(super) const fn reason(&self) -> &'static str {
        match self {
            Self::Refused { .. } => "ContextRefused",
            Self::Unavailable { .. } => "ContextUnavailable",
            Self::Confined { .. } => "ContextConfined",
            Self::TooLarge { .. } => "ContextTooLarge",
        }
    }

    /// Returns the corresponding plugin failure, or `None` if the plugin is not at fault.
    pub(super) fn blame(&self) -> Option<PluginError> {
        match self {
            Self::Refused { .. } => Some(PluginError::Denied { message: self.to_string() }),
            Self::Unavailable { .. } | Self::Confined { .. } | Self::TooLarge { .. } => None,
        }
    }
}

/// The JSON of one context object, or the lookup error.
pub(super) type Fetched = Result<Bytes, ContextError>;

/// The revision for which a context object was looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    /// The active revision at this position in the chain.
    Active(usize),
    /// The candidate at this position.
    Candidate(usize),
}

/// The lookups for one request: (revision, context index) → (object name, JSON).
pub(super) type Prefetched = BTreeMap<(Place, usize), (Option<String>, Fetched)>;

/// A resource that a plugin declares.
struct Watched {
    cache: SharedCache,
    /// Only for a resource that a plugin lists in all namespaces.
    usage: Option<(Arc<Mutex<Usage>>, Subscription)>,
}

pub(super) struct ContextSource {
    client: Arc<dyn ApiClient>,
    cancel: CancellationToken,
    handle: Handle,
    informers: Arc<Caches>,
    caches: Mutex<HashMap<Gvr, Watched>>,
    /// Counts the lookups that bypassed the caches.
    lookups: AtomicU64,
    pub(super) converter: Converter,
}

/// The versions of the caches behind some context objects.
pub(super) struct Seen {
    caches: Vec<(Gvr, Cache, u64)>,
    lookups: u64,
}

fn gvr(context: &ContextObject) -> Gvr {
    Gvr::from_api_version(&context.api_version, &context.resource)
}

/// Whether lookups may use a cache. The watch of a custom resource ends with its CRD, and the informer notices a new one
/// only after a pause, in which its cache would be wrongly empty.
fn is_usable(gvr: &Gvr, cache: &Cache) -> bool {
    cache.resource_version() > 0
        && (cache.watching().now_or_never().is_some()
            || orlop_registry::find(&gvr.group, &gvr.version, &gvr.resource).is_some())
}

impl ContextSource {
    pub(super) fn new(client: Arc<dyn ApiClient>, tasks: TaskTracker, cancel: CancellationToken) -> Self {
        let informers = Caches::new(client.clone(), tasks, cancel.clone())
            .with_index(INDEX, |object| vec![object.namespace().to_owned(), ALL_NAMESPACES.to_owned()]);
        Self {
            client,
            informers: Arc::new(informers),
            cancel,
            handle: Handle::current(),
            caches: Mutex::default(),
            lookups: AtomicU64::new(0),
            converter: Converter::default(),
        }
    }

    /// Returns a factory of watched tables.
    pub(super) fn tables(&self, confinement: Confinement) -> TableFactory {
        TableFactory { client: self.client.clone(), caches: Some(self.informers.clone()), confinement }
    }

    /// Waits for a future. For the shadow's thread.
    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        self.handle.block_on(self.cancel.run_until_cancelled(future))
    }

    /// Keeps an informer for every resource that the chain's plugins declare, and no other.
    pub(super) fn follow(&self, chain: &Chain) {
        let candidates = chain.links().iter().filter_map(|l| Some(&l.trial.as_ref()?.link));
        let links = chain.links().iter().chain(candidates);
        let declared = links
            .flat_map(|l| l.manifest().into_iter().flat_map(|m| &m.context).chain(namespaces::wanted(l)));
        let shared: HashSet<Gvr> = chain.shared_lists().iter().map(|list| list.gvr.clone()).collect();
        let cached = declared.filter(|context| context.only_for.is_empty()).map(gvr);
        self.keep(cached.chain(shared.iter().cloned()).collect(), &shared);
    }

    /// Also counts the usage of the `shared` resources.
    fn keep(&self, wanted: HashSet<Gvr>, shared: &HashSet<Gvr>) {
        let mut caches = self.caches.lock();
        caches.retain(|gvr, _| wanted.contains(gvr));

        for gvr in wanted {
            let is_shared = shared.contains(&gvr);
            let watched = caches
                .entry(gvr)
                .or_insert_with_key(|gvr| Watched { cache: self.informers.all(gvr), usage: None });

            if !is_shared {
                watched.usage = None;
            } else if watched.usage.is_none() {
                let usage = Arc::<Mutex<Usage>>::default();
                let counted = usage.clone();
                watched.usage =
                    Some((usage, watched.cache.subscribe(move |delta| counted.lock().observe(delta))));
            }
        }
    }

    /// Waits until the caches have every earlier write.
    pub(super) async fn refresh(&self) -> Result<(), RefreshError> {
        let since = Instant::now();
        let caches: Vec<_> =
            self.caches.lock().iter().map(|(gvr, it)| (gvr.clone(), Cache::clone(&it.cache))).collect();

        for (gvr, cache) in caches {
            // Lookups bypass the cache of a resource that is not served.
            if let Err(error) = cache.refresh(since).await
                && is_usable(&gvr, &cache)
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Charges a write to its namespace's share of the lists that contain the object, or returns its denial.
    pub(super) fn charge(&self, chain: &Chain, request: &AdmissionRequest) -> Result<(), Box<Status>> {
        if !chain.fills_shared_list(request.operation, &request.gvr) {
            return Ok(());
        }
        for link in chain.readers() {
            if let Some(resolver) = &link.resolver {
                resolver.charge(link.active.name(), request)?;
            }
        }

        if chain.shared_lists().is_empty() {
            return Ok(());
        }
        let Some(growth) = Growth::from_request(request) else { return Ok(()) };

        for list in chain.shared_lists().iter().filter(|list| list.grows_by(request.operation, &request.gvr))
        {
            let usage =
                self.caches.lock().get(&list.gvr).and_then(|watched| Some(watched.usage.as_ref()?.0.clone()));
            if let Some(usage) = usage {
                usage.lock().charge(list, &growth, Instant::now())?;
            }
        }
        Ok(())
    }

    /// Returns the versions of the caches behind these objects, or `None` if one has not synced yet.
    pub(super) fn seen<'c>(&self, declared: impl Iterator<Item = &'c ContextObject>) -> Option<Seen> {
        let lookups = self.lookups.load(Ordering::Acquire);
        let caches = self.caches.lock();
        let seen = declared.map(|context| {
            let gvr = gvr(context);
            let cache = &caches.get(&gvr).filter(|f| is_usable(&gvr, &f.cache))?.cache;
            Some((gvr, Cache::clone(cache), cache.changes()))
        });
        Some(Seen { caches: seen.collect::<Option<_>>()?, lookups })
    }

    /// Whether the caches are unchanged. A lookup that bypassed them counts as a change, because it may have seen newer
    /// data.
    pub(super) fn matches_snapshot(&self, seen: &Seen) -> bool {
        seen.lookups == self.lookups.load(Ordering::Acquire)
            && seen
                .caches
                .iter()
                .all(|(gvr, cache, changes)| cache.changes() == *changes && is_usable(gvr, cache))
    }

    /// Looks up the context of `request` for the active revisions and for the canaries that decide it. Other candidates
    /// must not delay the request.
    pub(super) async fn prefetch(
        &self,
        chain: &Chain,
        phase: Phase,
        request: &AdmissionRequest,
        lists: &mut Lists,
    ) -> Prefetched {
        let mut out = Prefetched::new();
        let until = Instant::now() + WAIT;
        for (at, link) in chain.links().iter().enumerate() {
            let active = Some(link).filter(|l| l.wants(phase, request));
            let trial = link.trial.as_ref().filter(|t| t.decides(request) && t.link.wants(phase, request));
            let candidate = trial.map(|t| (Place::Candidate(at), &t.link));
            for (place, link) in active.map(|l| (Place::Active(at), l)).into_iter().chain(candidate) {
                let mut limit = link.memory();
                let declared = link.manifest().into_iter().flat_map(|m| &m.context).enumerate();
                for (i, context) in
                    declared.chain(namespaces::wanted(link).map(|it| (namespaces::NUMBER, it)))
                {
                    let name = resolve(context, request);
                    let budget =
                        Budget { limit, lists: &mut *lists, confinement: &link.selection.confinement };
                    let fetched = self.fetch(context, request, name.as_deref(), until, budget).await;
                    limit -= fetched.as_ref().map_or(0, Bytes::len).min(limit);
                    out.insert((place, i), (name, fetched));
                }
            }
        }
        out
    }

    /// Returns the prefetched object. If an earlier plugin changed the name to look up, it is fetched without waiting
    /// for its creation. For worker threads.
    pub(super) fn get(
        &self,
        prefetched: &mut Prefetched,
        place: Place,
        i: usize,
        context: &ContextObject,
        request: &AdmissionRequest,
        link: &Link,
    ) -> Fetched {
        let name = resolve(context, request);
        if let Some((before, fetched)) = prefetched.remove(&(place, i))
            && before == name
        {
            return fetched;
        }
        self.handle.block_on(async {
            let mut lists = Lists::default();
            let budget =
                Budget { limit: link.memory(), lists: &mut lists, confinement: &link.selection.confinement };
            let lookup = self.fetch(context, request, name.as_deref(), Instant::now(), budget);
            tokio::time::timeout(LOOKUP, lookup).await.unwrap_or_else(|_| {
                let message = format!("no response within {} s", LOOKUP.as_secs());
                Err(ContextError::Unavailable { name: context.name.clone(), message })
            })
        })
    }

    /// Lists the objects of all namespaces, or returns `None` if the API is unavailable. For worker threads.
    pub(super) fn list(&self, gvr: &Gvr) -> Option<Vec<Arc<Object>>> {
        let options = ListOptions { resource_version: Some(0), ..ListOptions::default() };
        let api = DynamicApi::dynamic(&*self.client, gvr, "").with_timeout(LOOKUP);
        self.handle.block_on(api.list_matching(&options)).ok()
    }

    /// Fetches a context object, waiting up to `until` for objects that are about to be created.
    async fn fetch(
        &self,
        context: &ContextObject,
        request: &AdmissionRequest,
        name: Option<&str>,
        until: Instant,
        budget: Budget<'_>,
    ) -> Fetched {
        if name == Some("") {
            return Ok(Bytes::from_static(b"null"));
        }
        let gvr = gvr(context);
        let cache =
            self.caches.lock().get(&gvr).map(|it| Cache::clone(&it.cache)).filter(|c| is_usable(&gvr, c));
        let is_of_namespace = request.gvr.group.is_empty() && request.gvr.resource == "namespaces";
        let namespace = if context.cluster_scoped {
            ""
        } else if is_of_namespace {
            &request.name
        } else {
            &request.namespace
        };
        let api = DynamicApi::dynamic(&*self.client, &gvr, namespace);
        let failed = |error: ApiError| ContextError::of(context, &error);
        let Some(name) = name else {
            let is_shown = |object: &Arc<Object>| budget.confinement.shows_object(&gvr, object);
            let at =
                (gvr.clone(), if context.cluster_scoped { ALL_NAMESPACES } else { namespace }.to_owned());
            let too_large = || ContextError::TooLarge {
                name: context.name.clone(),
                resource: gvr.resource.to_string(),
                namespace: at.1.clone(),
                limit: budget.limit,
            };
            let Some(cache) = cache.filter(|_| context.most.is_none()) else {
                self.lookups.fetch_add(1, Ordering::AcqRel);
                let mut items = api.list().await.map_err(failed)?;
                items.retain(is_shown);
                items.truncate(context.most.unwrap_or(usize::MAX));
                return array(&items, budget.limit).ok_or_else(too_large);
            };
            if budget.confinement.namespaces().is_some() {
                let mut items = cache.by_index(INDEX, &at.1);
                items.retain(is_shown);
                return array(&items, budget.limit).ok_or_else(too_large);
            }

            let changes = cache.changes();
            if let Some((_, list)) = budget.lists.0.get(&at).filter(|(seen, _)| *seen == changes) {
                return Some(list.clone()).filter(|list| list.len() <= budget.limit).ok_or_else(too_large);
            }
            let list = array(&cache.by_index(INDEX, &at.1), budget.limit).ok_or_else(too_large)?;
            budget.lists.0.insert(at, (changes, list.clone()));
            return Ok(list);
        };
        if !budget.confinement.shows(&gvr, namespace, name) {
            return Err(ContextError::Confined { name: context.name.clone() });
        }

        if let Some(object) = cache.as_ref().and_then(|c| c.get(namespace, name)) {
            return Ok(object.bytes());
        }
        if cache.is_some() && !context.live {
            return Ok(Bytes::from_static(b"null"));
        }
        let waits = context.wait_for.iter().any(|n| n == name);
        self.lookups.fetch_add(1, Ordering::AcqRel);
        loop {
            match api.get(name).await {
                Ok(object) => return Ok(object.bytes()),
                Err(error) if !error.is_not_found() => return Err(failed(error)),
                Err(_) if !waits || Instant::now() >= until => {
                    return Ok(Bytes::from_static(b"null"));
                }
                Err(_) => tokio::time::sleep(POLL).await,
            }
        }
    }
}

/// Returns the prefetched object, unless it is missing or an earlier plugin changed the name to look up.
pub(super) fn prefetched(
    prefetched: &Prefetched,
    place: Place,
    i: usize,
    context: &ContextObject,
    request: &AdmissionRequest,
) -> Option<Bytes> {
    let (name, fetched) = prefetched.get(&(place, i))?;
    fetched.as_ref().ok().filter(|_| *name == resolve(context, request)).cloned()
}

pub(super) fn resolve(context: &ContextObject, request: &AdmissionRequest) -> Option<String> {
    if !context.is_for(&request.gvr.resource, &request.subresource) {
        return Some(String::new());
    }
    context.resolve(&request.namespace, &request.name, request.object.as_ref().unwrap_or(&Value::Null))
}

/// Serializes the items as an array, or returns `None` if that exceeds `limit` bytes.
fn array(items: &[Arc<Object>], limit: usize) -> Option<Bytes> {
    // Compressed objects are not unpacked for a list that cannot fit.
    if items.iter().map(|item| item.size()).sum::<usize>() > limit {
        return None;
    }
    json_array(items.iter().map(|item| item.bytes()), limit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::Reason;
    use serde_json::json;

    #[test]
    fn invalid_lookups_are_blamed_on_the_plugin_but_api_outages_are_not() {
        let context = json!({ "name": "quotas", "apiVersion": "v1", "resource": "quotas" });
        let context: ContextObject = serde_json::from_value(context).unwrap();
        let blame = |error: &ApiError| ContextError::of(&context, error).blame().map(|e| e.to_string());
        let status = |reason| ApiError::Status(Status::failure(reason, "no"));
        for reason in [Reason::NotFound, Reason::Forbidden, Reason::BadRequest, Reason::MethodNotAllowed] {
            let said = blame(&status(reason)).unwrap();
            assert_eq!(said, "denied: the context object \"quotas\" cannot be looked up: no");
        }
        for reason in [Reason::TooManyRequests, Reason::InternalError, Reason::Timeout, Reason::Expired] {
            assert_eq!(blame(&status(reason)), None, "{reason:?}");
        }
        assert_eq!(blame(&ApiError::Transport { message: "reset".into() }), None);
    }

    #[test]
    fn a_list_is_serialized_only_if_it_fits() {
        let item = Arc::new(Object::from_value(&json!({ "metadata": { "name": "a" } })).unwrap());
        let items = [item.clone(), item];
        let whole = array(&items, 1000).unwrap();
        let read: Value = serde_json::from_slice(&whole).unwrap();
        assert_eq!(read.as_array().unwrap().len(), 2);
        assert_eq!(array(&items, whole.len()).as_ref(), Some(&whole));
        assert_eq!(array(&items, whole.len() - 1), None);
        assert_eq!(array(&[], 1000).unwrap().as_ref(), b"[]");
    }

    #[tokio::test]
    async fn the_cache_of_a_custom_resource_is_not_used_while_its_crd_is_gone() {
        let api = orlop_testkit::MemoryApi::new();
        let source = ContextSource::new(api.client(), TaskTracker::new(), CancellationToken::new());
        let context = json!({ "name": "bookings", "apiVersion": "example.org/v1", "resource": "bookings" });
        let context: ContextObject = serde_json::from_value(context).unwrap();
        let seen = || source.seen([&context].into_iter());

        api.put(&gvr(&context), json!({ "metadata": { "name": "red" } })).unwrap();
        source.keep(HashSet::from([gvr(&context)]), &HashSet::new());
        orlop_testkit::eventually("the cache is used", || seen().is_some()).await.unwrap();
        let before = seen().unwrap();

        api.intercept(|_| Err(Status::failure(Reason::NotFound, "not served").into()));
        api.disconnect();
        orlop_testkit::eventually("the cache is bypassed", || seen().is_none()).await.unwrap();
        assert!(!source.matches_snapshot(&before));
    }

    #[tokio::test]
    async fn resources_that_no_plugin_reads_are_no_longer_watched() {
        let (tasks, cancel) = (TaskTracker::new(), CancellationToken::new());
        let client = orlop_testkit::MemoryApi::new().client();
        let source = ContextSource::new(client, tasks.clone(), cancel.clone());
        let quotas = Gvr::new("", "v1", "quotas");
        let limits = orlop_types::resources::LIMIT_RANGES.clone();
        source.keep(HashSet::from([quotas.clone(), limits.clone()]), &HashSet::new());
        assert_eq!(tasks.len(), 2);
        source.keep(HashSet::from([limits.clone()]), &HashSet::new());
        orlop_testkit::eventually("one informer ends", || tasks.len() == 1).await.unwrap();
        assert!(source.caches.lock().contains_key(&limits));
        source.keep(HashSet::from([limits, quotas]), &HashSet::new());
        assert_eq!(tasks.len(), 2);
        source.keep(HashSet::new(), &HashSet::new());
        orlop_testkit::eventually("all end", || tasks.is_empty()).await.unwrap();
        assert!(!cancel.is_cancelled());
    }
}
