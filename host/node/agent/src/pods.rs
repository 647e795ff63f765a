//! Which pods there are, and a worker for each.
//!
//! Sources (the API, the folder of static pods) put keys on a queue; a key is compared with what
//! its sources say now. Nothing here depends on the order or the number of notifications.
//!
//! While the API cannot be reached, what it said last holds; after a start without it, what the [`Checkpoint`] has of that.

use crate::api::{PODS, delete_pod};
use crate::checkpoint::Checkpoint;
use crate::pod::actions::{Shared, instance_of, log_link};
use crate::pod::backoff;
use crate::pod::model::Sandbox;
use crate::pod::worker::{ApiSide, Failure, Handle, Seed, Update, Worker};
use crate::server::health::Health;
use crate::static_pods::{self, StaticPod};
use crate::{logs, volumes};
use bytes::Bytes;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use orlop_apimachinery::Object;
use orlop_client::{ApiError, Cache, ResourceRef, WriteOptions};
use orlop_container::RuntimeError;
use orlop_container::cri::{
    ContainerEventType, ContainerFilter, ContainerState, PodSandboxFilter, PodSandboxState,
};
use orlop_telemetry::metrics::{Histogram, exponential, histogram};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) mod admission;

use admission::Refusal;

/// How often what the runtime has is compared with what the workers know, should an event have
/// been lost.
const RELIST: Duration = Duration::from_secs(60);

/// How long such a comparison takes, and the time between two.
static RELIST_METRICS: LazyLock<[Histogram; 2]> = LazyLock::new(|| {
    let buckets = exponential(0.005, 2.0, 16);
    [
        histogram(
            "kubelet_pleg_relist_duration_seconds",
            "How long it took to list the runtime's pods.",
            &buckets,
        ),
        histogram(
            "kubelet_pleg_relist_interval_seconds",
            "Time between two lists of the runtime's pods.",
            &buckets,
        ),
    ]
});

/// How long a starting agent waits for the API before it goes on with the pods that it knows from disk.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How often a pod that waits for the end of others looks whether they have ended.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// Namespace and name.
pub(crate) type Key = (Box<str>, Box<str>);

/// Keys to look at, each once.
#[derive(Default)]
pub(crate) struct Queue {
    keys: Mutex<HashSet<Key>>,
    wake: Notify,
}

impl Queue {
    pub(crate) fn push(&self, namespace: &str, name: &str) {
        self.keys.lock().insert((namespace.into(), name.into()));
        self.wake.notify_one();
    }

    async fn take(&self) -> HashSet<Key> {
        loop {
            let keys = std::mem::take(&mut *self.keys.lock());
            if !keys.is_empty() {
                return keys;
            }
            self.wake.notified().await;
        }
    }
}

/// The workers of a node, for those who look from outside.
#[derive(Default)]
pub(crate) struct Registry {
    handles: Mutex<HashMap<Box<str>, Arc<Handle>>>,
    pub(crate) health: Health,
}

impl Registry {
    pub(crate) fn get(&self, uid: &str) -> Option<Arc<Handle>> {
        self.handles.lock().get(uid).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Handle>> {
        self.handles.lock().values().cloned().collect()
    }

    /// A pod with one running container, without a worker.
    #[cfg(test)]
    pub(crate) fn put_for_tests(&self, uid: &str, pod: Arc<Pod>, container: &str, id: &str) {
        let handle = Handle::new(uid, false, pod, false);
        handle.publish_for_tests(container, id);
        self.handles.lock().insert(uid.into(), handle);
    }

    /// A pod by name; of several with the same name the one that is not over.
    pub(crate) fn find(&self, namespace: &str, name: &str) -> Option<Arc<Handle>> {
        let named: Vec<Arc<Handle>> = self
            .all()
            .into_iter()
            .filter(|h| {
                let p = h.published();
                p.pod.metadata.namespace.as_deref() == Some(namespace)
                    && p.pod.metadata.name.as_deref() == Some(name)
            })
            .collect();
        named.iter().find(|h| !h.published().over).or(named.first()).cloned()
    }
}

/// Static pods as last read from their folder, by namespace and full name.
pub(crate) type Statics = watch::Receiver<Option<Arc<HashMap<Key, StaticPod>>>>;

/// See the module.
pub(crate) struct Pods {
    pub(crate) shared: Arc<Shared>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) queue: Arc<Queue>,
    /// The pods of this node in the API.
    pub(crate) cache: Cache,
    /// This node's own object.
    pub(crate) node: Cache,
    pub(crate) statics: Statics,
    /// Copies of `cache` for the next start.
    pub(crate) checkpoint: Arc<Checkpoint>,
    /// Uid of the Node object, for the owner of mirror pods; empty until it is registered.
    pub(crate) node_uid: watch::Receiver<String>,
    pub(crate) tasks: TaskTracker,
    pub(crate) cancel: CancellationToken,
    /// What the runtime had when the agent started, by pod uid.
    seeds: HashMap<Box<str>, Found>,
    /// Pods as the API last had them, until it has been heard of.
    remembered: HashMap<Key, Arc<Object>>,
    /// What the checkpoint has: uid and resource version.
    recorded: HashMap<Key, (Box<str>, u64)>,
    /// Pods whose worker is done while their object (with finalizers) remains.
    done: HashMap<Box<str>, Key>,
    /// Pods that fit once others have ended that are about to.
    waiting: HashSet<Key>,
    /// Writes of mirror pods that failed in a row.
    mirror_failures: HashMap<Key, u32>,
    swept: bool,
    /// The API was not there when the agent started.
    goes_alone: bool,
}

/// Whether the API says that the pod is over.
fn has_ended(update: &Update) -> bool {
    let phase = update.api.as_ref().and_then(|a| a.status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

#[derive(Default)]
struct Found {
    namespace: String,
    name: String,
    grace: Option<i64>,
    seed: Seed,
}

impl Pods {
    #[expect(clippy::too_many_arguments, reason = "the parts that Node::run has put together")]
    pub(crate) fn new(
        shared: Arc<Shared>,
        registry: Arc<Registry>,
        queue: Arc<Queue>,
        cache: Cache,
        node: Cache,
        statics: Statics,
        checkpoint: Arc<Checkpoint>,
        node_uid: watch::Receiver<String>,
        tasks: TaskTracker,
        cancel: CancellationToken,
    ) -> Self {
        Self {
            shared,
            registry,
            queue,
            cache,
            node,
            statics,
            checkpoint,
            node_uid,
            tasks,
            cancel,
            seeds: HashMap::new(),
            remembered: HashMap::new(),
            recorded: HashMap::new(),
            done: HashMap::new(),
            waiting: HashSet::new(),
            mirror_failures: HashMap::new(),
            swept: false,
            goes_alone: false,
        }
    }

    /// Reads what the runtime and the disk have from before.
    pub(crate) async fn recover(&mut self) -> Result<(), RuntimeError> {
        let checkpoint = self.checkpoint.clone();
        for pod in tokio::task::spawn_blocking(move || checkpoint.pods()).await.unwrap_or_default() {
            let key = (pod.namespace().into(), pod.name().into());
            self.recorded.insert(key.clone(), (pod.uid().into(), pod.meta().resource_version));
            self.remembered.insert(key, pod);
        }
        let runtime = &self.shared.runtime;
        for sandbox in runtime.list_pod_sandbox(PodSandboxFilter::default()).await? {
            let status = match runtime.pod_sandbox_status(&sandbox.id).await {
                Ok(status) => status,
                Err(e) if e.is_not_found() => continue,
                Err(e) => return Err(e),
            };
            let found = self.seeds.entry(status.metadata.uid.as_str().into()).or_default();
            found.namespace.clone_from(&status.metadata.namespace);
            found.name.clone_from(&status.metadata.name);
            found.seed.sandboxes.push(Sandbox {
                ready: status.state == PodSandboxState::Ready,
                stopped: false,
                attempt: status.metadata.attempt,
                ips: status.ips,
                id: status.id.into(),
            });
        }
        for container in runtime.list_containers(ContainerFilter::default()).await? {
            let Some(uid) = container.labels.get(crate::container::sandbox::POD_UID) else { continue };
            let status = match runtime.container_status(&container.id).await {
                Ok(status) => status,
                Err(e) if e.is_not_found() => continue,
                Err(e) => return Err(e),
            };
            let label = |name: &str| status.labels.get(name).cloned().unwrap_or_default();
            let grace =
                status.annotations.get(crate::container::config::POD_GRACE).and_then(|g| g.parse().ok());
            let (namespace, pod_name) =
                (label(crate::container::sandbox::POD_NAMESPACE), label(crate::container::sandbox::POD_NAME));
            let name = status.metadata.name.clone();
            if let Some(link) = log_link(&self.shared, uid, &status) {
                link.create();
            }
            let instance = instance_of(&self.shared, uid, status).await;
            let found = self.seeds.entry(uid.as_str().into()).or_default();
            found.namespace = namespace;
            found.name = pod_name;
            found.grace = grace.or(found.grace);
            found.seed.containers.push((name, instance));
        }
        if !self.seeds.is_empty() {
            tracing::info!(pods = self.seeds.len(), "pods found in the runtime");
        }
        Ok(())
    }

    /// Runs until `cancel`.
    pub(crate) async fn run(mut self) {
        let queue = self.queue.clone();
        let cache = self.cache.clone();
        let mut statics = self.statics.clone();
        let mut node_uid = self.node_uid.clone();
        let cancel = self.cancel.clone();
        let mut alone = std::pin::pin!(tokio::time::sleep(TIMEOUT));
        loop {
            let synced = async {
                if self.swept || !cache.synced().await {
                    std::future::pending::<()>().await;
                }
            };
            let waits = !self.goes_alone && !self.swept && !self.remembered.is_empty();
            let mut keys = tokio::select! {
                () = cancel.cancelled() => return,
                keys = queue.take() => keys,
                // The end of containers alone puts no key on the queue.
                () = tokio::time::sleep(LOOK_AGAIN), if !self.waiting.is_empty() => HashSet::new(),
                Ok(()) = statics.changed() => self.static_keys(),
                Ok(()) = node_uid.changed() => self.static_keys(),
                () = synced, if self.statics_loaded() => {
                    self.sweep().await;
                    self.static_keys()
                }
                () = alone.as_mut(), if waits => {
                    let pods = self.remembered.len();
                    tracing::warn!(pods, "no API server has answered yet, going on with the pods known from disk");
                    self.goes_alone = true;
                    self.remembered.keys().cloned().collect()
                }
            };
            // Whatever happened may have made room.
            keys.extend(std::mem::take(&mut self.waiting));
            *self.registry.health.round_began.lock() = Some(Instant::now());
            for key in self.by_age(keys) {
                self.reconcile(&key).await;
            }
            *self.registry.health.round_began.lock() = None;
            self.shared.pods_changed.notify_one();
        }
    }

    /// Static pods first, then the oldest: of two that do not fit beside each other, the older one runs.
    fn by_age(&self, keys: HashSet<Key>) -> Vec<Key> {
        let mut keys: Vec<Key> = keys.into_iter().collect();
        if keys.len() > 1 {
            keys.sort_by_cached_key(|key| {
                self.cache.get(&key.0, &key.1).map(|pod| pod.meta().creation_timestamp.clone())
            });
        }
        keys
    }

    fn statics_loaded(&self) -> bool {
        self.statics.borrow().is_some()
    }

    fn static_pod(&self, key: &Key) -> Option<StaticPod> {
        self.statics.borrow().as_ref().and_then(|all| all.get(key).cloned())
    }

    /// Keys of all static pods, present and past.
    fn static_keys(&self) -> HashSet<Key> {
        let mut keys: HashSet<Key> =
            self.statics.borrow().as_ref().map(|all| all.keys().cloned().collect()).unwrap_or_default();
        for handle in self.registry.all().into_iter().filter(|h| h.is_static) {
            keys.insert(key_of(&handle.published().pod));
        }
        keys
    }

    /// A pod as the API has it, or last had it.
    fn api_pod(&mut self, key: &Key) -> Option<(Arc<Pod>, ApiSide)> {
        if self.cache.resource_version() == 0 {
            let remembered = self.remembered.get(key).filter(|_| self.goes_alone);
            return remembered.and_then(|object| parse(object));
        }
        let object = self.cache.get(&key.0, &key.1);
        let recorded = self.recorded.get(key).map(|(uid, version)| (uid.as_ref(), *version));
        let now = object.as_ref().map(|o| (o.uid(), o.meta().resource_version));
        if recorded != now {
            if let Some((uid, _)) = recorded.filter(|(uid, _)| now.is_none_or(|(now, _)| now != *uid)) {
                self.checkpoint.remove(uid);
            }
            match &object {
                Some(pod) => {
                    self.checkpoint.put_pod(pod);
                    self.recorded.insert(key.clone(), (pod.uid().into(), pod.meta().resource_version));
                }
                None => drop(self.recorded.remove(key)),
            }
        }
        object.and_then(|object| parse(&object))
    }

    async fn reconcile(&mut self, key: &Key) {
        let api = self.api_pod(key);
        let wanted = match (self.static_pod(key), api) {
            (Some(static_pod), api) => {
                let api = self.mirror(key, &static_pod, api).await;
                Some((static_pod.uid.clone(), true, Update { pod: static_pod.pod, api }))
            }
            (None, Some((pod, side))) if is_mirror(&pod) => {
                if self.statics_loaded() {
                    tracing::info!(namespace = %key.0, name = %key.1, "deleting a mirror pod without a static pod");
                    self.delete_mirror(key, &side.uid).await;
                }
                None
            }
            (None, Some((pod, side))) => {
                Some((side.uid.clone().into(), false, Update { pod, api: Some(side) }))
            }
            (None, None) => None,
        };
        let uid = wanted.as_ref().map(|(uid, ..)| uid.clone());
        // Whoever has the name without being wanted goes.
        let mut waits = false;
        for handle in self.registry.all() {
            if key_of(&handle.published().pod) == *key && Some(&handle.uid) != uid.as_ref() {
                handle.gone();
                waits |= handle.is_static;
            }
        }
        self.done.retain(|done, k| k != key || Some(done) == uid.as_ref());
        let Some((uid, is_static, update)) = wanted else { return };
        if let Some(handle) = self.registry.get(&uid) {
            handle.update(update);
            return;
        }
        // A static pod takes over from its former version only when that has ended.
        if self.done.contains_key(&uid) || (is_static && waits) {
            return;
        }
        let known = self.seeds.get(&uid).is_some_and(|f| !f.seed.is_empty());
        let refusal = if known { Ok(()) } else { self.admit(&update, is_static).await };
        let refusal = match refusal {
            Ok(()) => None,
            Err(Refusal::Waits) => {
                tracing::debug!(namespace = %key.0, name = %key.1, "a pod waits for the end of others");
                self.waiting.insert(key.clone());
                return;
            }
            Err(Refusal::Final { reason, message }) => {
                Some(Failure { reason, message: message.into(), disruption: None, grace: None })
            }
        };
        let seed = self.seeds.remove(&uid).map(|f| f.seed).unwrap_or_default();
        self.spawn(&uid, is_static, update, seed, refusal);
    }

    fn spawn(
        &mut self,
        uid: &str,
        is_static: bool,
        update: Update,
        seed: Seed,
        refusal: Option<Failure>,
    ) -> Arc<Handle> {
        let over = refusal.is_some() || (seed.is_empty() && has_ended(&update));
        let handle = Handle::new(uid, is_static, update.pod.clone(), over);
        if let Some(failure) = refusal {
            handle.fail(failure);
        }
        self.registry.handles.lock().insert(uid.into(), handle.clone());
        let key = key_of(&update.pod);
        if !is_static {
            self.done.insert(uid.into(), key.clone());
        }
        let worker = Worker::new(self.shared.clone(), handle.clone(), update, seed);
        let (registry, queue, cancel) = (self.registry.clone(), self.queue.clone(), self.cancel.clone());
        let uid: Box<str> = uid.into();
        self.tasks.spawn(async move {
            worker.run(cancel).await;
            registry.handles.lock().remove(&uid);
            queue.push(&key.0, &key.1);
        });
        handle
    }

    // === mirror pods ===

    /// Makes sure that a static pod has its mirror; the mirror's API side where it is there.
    async fn mirror(
        &mut self,
        key: &Key,
        static_pod: &StaticPod,
        api: Option<(Arc<Pod>, ApiSide)>,
    ) -> Option<ApiSide> {
        if let Some((pod, side)) = api {
            let current = is_mirror(&pod)
                && annotation(&pod, static_pods::MIRROR) == Some(&static_pod.uid)
                && pod.metadata.deletion_timestamp.is_none();
            if current {
                return Some(side);
            }
            if !is_mirror(&pod) {
                tracing::warn!(namespace = %key.0, name = %key.1, "a pod of the API has the name of a static pod; it gives way");
            }
            self.delete_mirror(key, &side.uid).await;
            return None;
        }
        // Before the first list nobody knows whether there is one.
        if self.cache.resource_version() == 0 {
            return None;
        }
        // A mirror is owned by its Node, so it waits until the Node is registered, as the kubelet's
        // does; every static pod is looked at again then.
        let node_uid = self.node_uid.borrow().clone();
        if node_uid.is_empty() {
            return None;
        }
        let body = static_pods::mirror_of(static_pod, &self.shared.config.node_name, &node_uid);
        let at = ResourceRef::new(&PODS, &key.0, "");
        match self.shared.client.create(at, Bytes::from(body.to_string()), &WriteOptions::default()).await {
            Ok(object) => {
                self.mirror_failures.remove(key);
                parse(&object).map(|(_, side)| side)
            }
            Err(e) => {
                if !e.is(orlop_apimachinery::Reason::AlreadyExists) {
                    self.retry_later(key, &e, "a mirror pod could not be created");
                }
                None
            }
        }
    }

    async fn delete_mirror(&mut self, key: &Key, uid: &str) {
        match delete_pod(self.shared.client.as_ref(), &key.0, &key.1, uid).await {
            Ok(()) => drop(self.mirror_failures.remove(key)),
            Err(error) => self.retry_later(key, &error, "a mirror pod could not be deleted"),
        }
    }

    /// Looks at the key again after a pause that grows with its failures; the first one is news.
    fn retry_later(&mut self, key: &Key, error: &ApiError, what: &'static str) {
        let failures = self.mirror_failures.entry(key.clone()).or_default();
        *failures = failures.saturating_add(1);
        let pause = backoff::repeated(*failures).unsigned_abs();
        if *failures == 1 {
            tracing::warn!(namespace = %key.0, name = %key.1, %error, "{what}");
        }
        let (queue, key, cancel) = (self.queue.clone(), key.clone(), self.cancel.clone());
        self.tasks.spawn(async move {
            tokio::select! {
                () = cancel.cancelled() => {}
                () = tokio::time::sleep(pause) => queue.push(&key.0, &key.1),
            }
        });
    }

    // === orphans ===

    /// Both sources are known: what the runtime and the disk have of pods that neither knows goes.
    async fn sweep(&mut self) {
        self.swept = true;
        self.remembered.clear();
        let mut keys: HashSet<Key> =
            self.cache.list().iter().map(|o| (o.namespace().into(), o.name().into())).collect();
        // Those that the API no longer has end.
        keys.extend(self.recorded.keys().cloned());
        for key in keys {
            self.reconcile(&key).await;
        }
        for key in self.static_keys() {
            self.reconcile(&key).await;
        }
        for (uid, found) in std::mem::take(&mut self.seeds) {
            tracing::info!(namespace = found.namespace, name = found.name, %uid, "ending a pod that is no longer wanted");
            let names: HashSet<&String> = found.seed.containers.iter().map(|(name, _)| name).collect();
            let containers =
                names.into_iter().map(|n| Container { name: n.clone(), ..Container::default() }).collect();
            let pod = Pod {
                metadata: ObjectMeta {
                    name: Some(found.name),
                    namespace: Some(found.namespace),
                    uid: Some(uid.to_string()),
                    ..ObjectMeta::default()
                },
                spec: Some(PodSpec {
                    containers,
                    termination_grace_period_seconds: found.grace,
                    ..PodSpec::default()
                }),
                status: None,
            };
            let update = Update { pod: Arc::new(pod), api: None };
            self.spawn(&uid, false, update, found.seed, None).gone();
        }
        self.sweep_directories().await;
    }

    /// Folders that a crash has left behind.
    async fn sweep_directories(&self) {
        let config = &self.shared.config;
        let directories = [
            (config.root_dir.join("pods"), false),
            (config.checkpoint_dir(), false),
            (config.log_dir.clone(), true),
        ];
        for (dir, of_uid) in directories {
            let Ok(mut entries) = tokio::fs::read_dir(&dir).await else { continue };
            while let Ok(Some(entry)) = entries.next_entry().await {
                let name = entry.file_name().to_string_lossy().into_owned();
                let uid = if of_uid { name.rsplit('_').next().unwrap_or_default() } else { &name };
                if self.registry.get(uid).is_some() {
                    continue;
                }
                let remove = if of_uid { logs::layout::remove } else { volumes::layout::remove };
                let path = entry.path();
                if let Ok(Err(error)) = tokio::task::spawn_blocking(move || remove(&path)).await {
                    tracing::warn!(%error, path = %entry.path().display(), "a folder of a past pod stayed");
                }
            }
        }
    }
}

fn key_of(pod: &Pod) -> Key {
    let meta = &pod.metadata;
    (meta.namespace.as_deref().unwrap_or_default().into(), meta.name.as_deref().unwrap_or_default().into())
}

fn annotation<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    pod.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

fn is_mirror(pod: &Pod) -> bool {
    annotation(pod, static_pods::MIRROR).is_some()
}

fn parse(object: &Object) -> Option<(Arc<Pod>, ApiSide)> {
    let mut pod: Pod = match object.parse() {
        Ok(pod) => pod,
        Err(error) => {
            tracing::warn!(namespace = object.namespace(), name = object.name(), %error, "a pod cannot be read");
            return None;
        }
    };
    let status = pod.status.take().unwrap_or_default();
    pod.metadata.managed_fields = None;
    let side =
        ApiSide { uid: object.uid().to_owned(), resource_version: object.meta().resource_version, status };
    Some((Arc::new(pod), side))
}

// === runtime events ===

/// Passes the runtime's events on to the workers, until `cancel`.
pub(crate) async fn follow_runtime(shared: Arc<Shared>, registry: Arc<Registry>, cancel: CancellationToken) {
    let mut relist = tokio::time::interval(RELIST);
    relist.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut events = shared.runtime.get_container_events();
    let mut last_relist: Option<Instant> = None;
    loop {
        tokio::select! {
            () = cancel.cancelled() => return,
            event = events.next() => match event {
                Some(event) => {
                    let ends = matches!(
                        event.container_event_type,
                        ContainerEventType::Stopped | ContainerEventType::Deleted
                    );
                    if !ends {
                        continue;
                    }
                    let Some(handle) = registry.get(&event.pod.uid) else { continue };
                    if event.is_sandbox() {
                        handle.sandbox_changed(&event.pod_sandbox_id);
                    } else {
                        handle.container_changed(&event.container_id);
                    }
                }
                None => {
                    tracing::warn!("the runtime's event stream ended, subscribing again");
                    tokio::select! {
                        () = cancel.cancelled() => return,
                        () = tokio::time::sleep(Duration::from_secs(1)) => {}
                    }
                    events = shared.runtime.get_container_events();
                    compare(&shared, &registry).await;
                }
            },
            _ = relist.tick() => {
                let ([duration, interval], began) = (&*RELIST_METRICS, Instant::now());
                if let Some(last) = last_relist.replace(began) {
                    interval.observe(began.duration_since(last).as_secs_f64());
                }
                compare(&shared, &registry).await;
                duration.observe(began.elapsed().as_secs_f64());
            }
        }
    }
}

/// Tells workers of containers and sandboxes that are not as they believe.
async fn compare(shared: &Shared, registry: &Registry) {
    let containers = shared.runtime.list_containers(ContainerFilter::default()).await;
    let sandboxes = shared.runtime.list_pod_sandbox(PodSandboxFilter::default()).await;
    let (containers, sandboxes) = match (containers, sandboxes) {
        (Ok(containers), Ok(sandboxes)) => (containers, sandboxes),
        (Err(error), _) | (_, Err(error)) => {
            tracing::warn!(%error, "the runtime could not be listed");
            return;
        }
    };
    let running: HashSet<&str> =
        containers.iter().filter(|c| c.state == ContainerState::Running).map(|c| c.id.as_str()).collect();
    let ready: HashSet<&str> =
        sandboxes.iter().filter(|s| s.state == PodSandboxState::Ready).map(|s| s.id.as_str()).collect();
    for handle in registry.all() {
        let published = handle.published();
        for (id, _, believed) in published.containers.iter().filter_map(|c| c.current.as_ref()) {
            if *believed && !running.contains(id.as_ref()) {
                handle.container_changed(id);
            }
        }
        if let Some(id) = published.sandbox_id.filter(|id| !ready.contains(id.as_ref())) {
            handle.sandbox_changed(&id);
        }
    }
}
