//! The sync loop, which keeps one worker running for each pod.
//!
//! The sources (the API and the static pod manifests) put keys on a queue. Each key is reconciled with the current
//! state of the sources, so nothing depends on the order or number of notifications.
//!
//! While the API server is unreachable, the last known pods apply. After a start without it, they are those that
//! the previous process has saved.

use crate::admission::{Admitter, Rejection};
use crate::config::NodeConfig;
use crate::dra::Dra;
use crate::events::{Severity, Subject};
use crate::health::Health;
use crate::pod::actions::containers::Containers;
use crate::pod::backoff;
use crate::pod::handle::{ApiObject, Failure, Handle, Update};
use crate::pod::model::{PodKey, Sandbox};
use crate::pod::worker::{RecoveredPod, Worker, WorkerDeps};
use crate::registry::Registry;
use crate::static_pods::{self, StaticPod};
use crate::{logs, volumes};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{Api, ApiClient, ApiError, Cache, DeleteOptions, Delta};
use orlop_container::cri::{ContainerFilter, PodSandboxFilter, PodSandboxState};
use orlop_container::{Runtime, RuntimeError};
use orlop_types::core::v1::{Container, Pod, PodSpec};
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::prelude::*;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) mod runtime_events;

/// How long a starting agent waits for the API server before it runs the saved pods.
const API_WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a deferred admission is retried.
const ADMISSION_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The keys to reconcile, without duplicates.
#[derive(Default)]
pub(crate) struct Queue {
    keys: Mutex<HashSet<PodKey>>,
    /// The keys of pods whose deletion the watch has delivered.
    deleted: Mutex<HashSet<PodKey>>,
    wake: Notify,
}

impl Queue {
    pub(crate) fn push(&self, namespace: &str, name: &str) {
        self.keys.lock().insert((namespace.into(), name.into()));
        self.wake.notify_one();
    }

    /// Queues a change of `cache`. A pod that is missing from a new list need not have been deleted by anyone: the store
    /// may have been restored from a backup.
    pub(crate) fn push_change(&self, delta: &Delta, cache: Option<&Cache>) {
        let Some(pod) = delta.latest() else { return };
        if delta.new.is_none() && cache.is_some_and(Cache::is_watching) {
            self.deleted.lock().insert((pod.namespace().into(), pod.name().into()));
        }
        self.push(pod.namespace(), pod.name());
    }

    async fn take(&self) -> HashSet<PodKey> {
        loop {
            let keys = std::mem::take(&mut *self.keys.lock());
            if !keys.is_empty() {
                return keys;
            }
            self.wake.notified().await;
        }
    }
}

/// The static pods as last read from their manifests, by namespace and full name.
pub(crate) type Statics = watch::Receiver<Option<Arc<HashMap<PodKey, StaticPod>>>>;

/// Starts, updates and stops pod workers.
pub(crate) struct Pods {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) containers: Arc<Containers>,
    pub(crate) dra: Arc<Dra>,
    pub(crate) admitter: Admitter,
    pub(crate) health: Arc<Health>,
    /// Passed on to each new worker.
    pub(crate) worker_deps: Arc<WorkerDeps>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) queue: Arc<Queue>,
    /// The pods of this node in the API.
    pub(crate) cache: Cache,

    pub(crate) statics: Statics,
    /// The UID of the Node object, which owns the mirror pods. Empty until the node is registered.
    pub(crate) node_uid: watch::Receiver<String>,
    pub(crate) tasks: TaskTracker,
    pub(crate) cancel: CancellationToken,
    pub(crate) state: SyncState,
}

/// What [`Pods`] remembers between two rounds.
#[derive(Default)]
pub(crate) struct SyncState {
    /// The pods that the runtime had when the agent started and that have no worker yet, by UID.
    recovered: HashMap<Box<str>, Recovered>,
    /// The saved pods, which are used until the API server responds.
    saved: HashMap<PodKey, Arc<Object>>,
    /// Pods that have had a worker. This keeps a pod from running again while finalizers hold its object.
    done: HashMap<Box<str>, PodKey>,
    /// Pods whose admission is deferred.
    waiting: HashSet<PodKey>,
    /// The number of consecutive failed writes of each mirror pod.
    mirror_failures: HashMap<PodKey, u32>,
    swept: bool,
    /// The API server was unreachable when the agent started.
    is_offline: bool,
}

#[derive(Default)]
struct Recovered {
    namespace: String,
    name: String,
    grace: Option<i64>,
    /// The saved pod.
    last_known: Option<Arc<Object>>,
    runtime_state: RecoveredPod,
}

/// What a new worker does with its pod.
enum Fate {
    Runs,
    Rejected(Failure),
    Orphaned,
}

impl Pods {
    /// Loads the pods that exist in the runtime, and the `saved` ones.
    pub(crate) async fn recover(&mut self, saved: &[Arc<Object>]) -> Result<(), RuntimeError> {
        for pod in saved {
            self.state.saved.insert((pod.namespace().into(), pod.name().into()), pod.clone());
        }

        let runtime = &self.runtime;
        for sandbox in runtime.list_pod_sandbox(PodSandboxFilter::default()).await? {
            let status = match runtime.pod_sandbox_status(&sandbox.id).await {
                Ok(status) => status,
                Err(e) if e.is_not_found() => continue,
                Err(e) => return Err(e),
            };
            let found = self.state.recovered.entry(status.metadata.uid.as_str().into()).or_default();
            found.namespace.clone_from(&status.metadata.namespace);
            found.name.clone_from(&status.metadata.name);
            found.runtime_state.sandboxes.push(Sandbox {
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
            if let Some(link) = self.containers.log_link(uid, &status) {
                link.create();
            }
            let instance = self.containers.instance_of(uid, status).await;
            let found = self.state.recovered.entry(uid.as_str().into()).or_default();
            found.namespace = namespace;
            found.name = pod_name;
            found.grace = grace.or(found.grace);
            found.runtime_state.containers.push((name, instance));
        }
        for pod in self.state.saved.values() {
            if let Some(found) = self.state.recovered.get_mut(pod.uid()) {
                found.last_known = Some(pod.clone());
            }
        }
        if !self.state.recovered.is_empty() {
            tracing::info!(pods = self.state.recovered.len(), "pods found in the runtime");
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
        let mut api_wait = std::pin::pin!(tokio::time::sleep(API_WAIT_TIMEOUT));
        loop {
            let synced = async {
                if self.state.swept || !cache.synced().await {
                    std::future::pending::<()>().await;
                }
            };
            let waits = !self.state.is_offline && !self.state.swept && !self.state.saved.is_empty();
            let mut keys = tokio::select! {
                () = cancel.cancelled() => return,
                keys = queue.take() => keys,
                // Poll, because the exit of a container does not queue a key.
                () = tokio::time::sleep(ADMISSION_RETRY_INTERVAL), if !self.state.waiting.is_empty() => HashSet::new(),
                Ok(()) = statics.changed() => self.static_keys(),
                Ok(()) = node_uid.changed() => self.static_keys(),
                () = synced, if self.statics_loaded() => {
                    self.sweep().await;
                    self.static_keys()
                }
                () = api_wait.as_mut(), if waits => {
                    let pods = self.state.saved.len();
                    tracing::warn!(pods, "no API server has responded yet, continuing with the checkpointed pods");
                    self.state.is_offline = true;
                    self.state.saved.keys().cloned().collect()
                }
            };
            // Any event may have freed resources.
            keys.extend(std::mem::take(&mut self.state.waiting));
            *self.health.round_began.lock() = Some(Instant::now());
            for key in self.by_age(keys) {
                self.reconcile(&key).await;
            }
            *self.health.round_began.lock() = None;
            self.registry.changed.notify_one();
        }
    }

    /// Sorts static pods first, then by age. If only one of two pods fits, the older one runs.
    fn by_age(&self, keys: HashSet<PodKey>) -> Vec<PodKey> {
        let mut keys: Vec<PodKey> = keys.into_iter().collect();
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

    fn static_pod(&self, key: &PodKey) -> Option<StaticPod> {
        self.statics.borrow().as_ref().and_then(|all| all.get(key).cloned())
    }

    /// Keys of all static pods, present and past.
    fn static_keys(&self) -> HashSet<PodKey> {
        let mut keys: HashSet<PodKey> =
            self.statics.borrow().as_ref().map(|all| all.keys().cloned().collect()).unwrap_or_default();
        for handle in self.registry.all().into_iter().filter(|h| h.is_static) {
            keys.insert(key_of(&handle.published().pod));
        }
        keys
    }

    /// Returns a pod from the API cache, or a saved one while offline.
    fn api_pod(&mut self, key: &PodKey) -> Option<(Arc<Pod>, ApiObject)> {
        if self.cache.resource_version() == 0 {
            let saved = self.state.saved.get(key).filter(|_| self.state.is_offline);
            return saved.and_then(|object| parse(object));
        }

        let object = self.cache.get(&key.0, &key.1)?;
        let parsed = parse(&object);
        if parsed.is_none() {
            let pod = Pod { metadata: metadata(&key.0, &key.1, object.uid()), ..Pod::default() };
            let message = "The node cannot decode this pod, and leaves its containers and volumes as they are; \
                           see the node's log";
            let subject = Subject::pod(&pod, object.uid(), None);
            self.worker_deps.recorder.record(subject, Severity::Warning, "FailedValidation", message);
        }
        parsed
    }

    async fn reconcile(&mut self, key: &PodKey) {
        // The pods of a deleted Node are deleted by force too, but their owners did not ask for that.
        let is_forced = self.queue.deleted.lock().remove(key)
            && self.admitter.node.get("", &self.config.node_name).is_some();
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
        // A pod whose new version cannot be decoded has not been deleted.
        let stored = self.cache.get(&key.0, &key.1).filter(|pod| !pod.is_being_deleted());
        let uid = wanted.as_ref().map(|(uid, ..)| uid.clone()).or_else(|| stored.map(|pod| pod.uid().into()));
        // Terminate any other pod with this name.
        let mut waits = false;
        for handle in self.registry.all() {
            if key_of(&handle.published().pod) == *key && Some(&handle.uid) != uid.as_ref() {
                if is_forced {
                    handle.force_deleted()
                } else {
                    handle.gone()
                }
                waits |= handle.is_static;
            }
        }
        if self.state.swept {
            self.terminate_orphans(|found_uid, found| {
                *found.namespace == *key.0 && *found.name == *key.1 && Some(found_uid) != uid.as_deref()
            });
        }
        self.state.done.retain(|done, k| k != key || Some(done) == uid.as_ref());
        let Some((uid, is_static, update)) = wanted else { return };
        if let Some(handle) = self.registry.get(&uid) {
            handle.update(update);
            return;
        }
        // A static pod replaces its previous version only after that has stopped.
        if self.state.done.contains_key(&uid) || (is_static && waits) {
            return;
        }
        let known = self.state.recovered.get(&uid).is_some_and(|f| !f.runtime_state.is_empty())
            || !self.dra.checkpoint.of_pod(&uid).is_empty();
        let refusal =
            if known { Ok(()) } else { self.admitter.admit(&update, is_static, self.state.is_offline).await };
        let refusal = match refusal {
            Ok(()) => None,
            Err(Rejection::Deferred) => {
                tracing::debug!(namespace = %key.0, name = %key.1, "admission is deferred");
                self.state.waiting.insert(key.clone());
                return;
            }
            Err(Rejection::Final { reason, message }) => {
                Some(Failure { reason, message: message.into(), disruption: None, grace: None })
            }
        };
        let runtime_state = self.state.recovered.remove(&uid).map(|f| f.runtime_state).unwrap_or_default();
        self.spawn(&uid, is_static, update, runtime_state, refusal.map_or(Fate::Runs, Fate::Rejected));
    }

    fn spawn(&mut self, uid: &str, is_static: bool, update: Update, runtime_state: RecoveredPod, fate: Fate) {
        let is_finished =
            matches!(fate, Fate::Rejected(_)) || (runtime_state.is_empty() && update.has_ended());
        let handle = Handle::new(uid, is_static, update.pod.clone(), is_finished);
        match fate {
            Fate::Runs => {}
            Fate::Rejected(failure) => handle.fail(failure),
            Fate::Orphaned => handle.gone(),
        }
        self.registry.insert(handle.clone());
        let key = key_of(&update.pod);
        if !is_static {
            self.state.done.insert(uid.into(), key.clone());
        }
        let worker = Worker::new(self.worker_deps.clone(), handle, update, runtime_state);
        let (registry, queue, cancel) = (self.registry.clone(), self.queue.clone(), self.cancel.clone());
        let uid: Box<str> = uid.into();
        self.tasks.spawn(async move {
            worker.run(cancel).await;
            registry.remove(&uid);
            queue.push(&key.0, &key.1);
        });
    }

    // === mirror pods ===

    /// Ensures that a static pod has a mirror pod. Returns the mirror if it exists.
    async fn mirror(
        &mut self,
        key: &PodKey,
        static_pod: &StaticPod,
        api: Option<(Arc<Pod>, ApiObject)>,
    ) -> Option<ApiObject> {
        if let Some((pod, side)) = api {
            let current = is_mirror(&pod)
                && pod.annotation(static_pods::MIRROR) == Some(&static_pod.uid)
                && pod.metadata.deletion_timestamp.is_none();
            if current {
                return Some(side);
            }
            if !is_mirror(&pod) {
                tracing::warn!(namespace = %key.0, name = %key.1, "deleting an API pod that has the name of a static pod");
            }
            self.delete_mirror(key, &side.uid).await;
            return None;
        }
        // Before the first list, it is unknown whether a mirror exists.
        if self.cache.resource_version() == 0 {
            return None;
        }
        // A mirror pod is owned by its Node, so it waits until the Node is registered, as in the kubelet. All static
        // pods are reconciled again then.
        let node_uid = self.node_uid.borrow().clone();
        if node_uid.is_empty() {
            return None;
        }
        let body = static_pods::mirror_of(static_pod, &self.config.node_name, &node_uid);
        match Api::<Pod>::namespaced(&*self.client, &key.0).create(&body).await {
            Ok(object) => {
                self.state.mirror_failures.remove(key);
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

    async fn delete_mirror(&mut self, key: &PodKey, uid: &str) {
        match delete_pod(self.client.as_ref(), &key.0, &key.1, uid).await {
            Ok(()) => drop(self.state.mirror_failures.remove(key)),
            Err(error) => self.retry_later(key, &error, "a mirror pod could not be deleted"),
        }
    }

    /// Requeues the key with exponential back-off. Only the first failure is logged.
    fn retry_later(&mut self, key: &PodKey, error: &ApiError, what: &'static str) {
        let failures = self.state.mirror_failures.entry(key.clone()).or_default();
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

    /// Once both sources have been read, removes the pods in the runtime and on disk that neither source has.
    async fn sweep(&mut self) {
        let mut keys: HashSet<PodKey> =
            self.cache.list().iter().map(|o| (o.namespace().into(), o.name().into())).collect();
        // Include the saved pods, so that those deleted from the API terminate.
        keys.extend(std::mem::take(&mut self.state.saved).into_keys());
        for key in keys {
            self.reconcile(&key).await;
        }
        for key in self.static_keys() {
            self.reconcile(&key).await;
        }
        self.recover_claim_holders();
        self.state.swept = true;

        // A pod that cannot be decoded has no worker, but is not an orphan until it is deleted.
        let mut in_api = HashSet::new();
        for pod in self.cache.list().iter().filter(|pod| !pod.is_being_deleted()) {
            in_api.insert(pod.uid().to_owned());
            if self.registry.get(pod.uid()).is_none() && self.config.pod_dir(pod.uid()).exists() {
                let found = self.state.recovered.entry(pod.uid().into()).or_default();
                pod.namespace().clone_into(&mut found.namespace);
                pod.name().clone_into(&mut found.name);
            }
        }

        self.terminate_orphans(|uid, _| !in_api.contains(uid));
        self.sweep_directories(&in_api).await;
    }

    /// Starts workers that stop and remove the selected pods among those that were found at startup.
    fn terminate_orphans(&mut self, is_orphan: impl Fn(&str, &Recovered) -> bool) {
        let orphans: Vec<_> = self.state.recovered.extract_if(|uid, found| is_orphan(uid, found)).collect();
        for (uid, found) in orphans {
            tracing::info!(namespace = found.namespace, name = found.name, %uid, "terminating an orphaned pod");
            let names: HashSet<&String> =
                found.runtime_state.containers.iter().map(|(name, _)| name).collect();
            let containers =
                names.into_iter().map(|n| Container { name: n.clone(), ..Container::default() }).collect();
            let pod = Pod {
                metadata: metadata(&found.namespace, &found.name, &uid),
                spec: Some(PodSpec {
                    containers,
                    termination_grace_period_seconds: found.grace,
                    ..PodSpec::default()
                }),
                status: None,
            };
            // Only the saved pod has its hooks, and tells its sidecars from its other containers.
            let last_known = found.last_known.as_deref().and_then(parse);
            let update = Update { pod: last_known.map_or_else(|| Arc::new(pod), |(pod, _)| pod), api: None };
            self.spawn(&uid, false, update, found.runtime_state, Fate::Orphaned);
        }
    }

    /// Treats a deleted pod of which only prepared claims remain as an orphan, whose worker unprepares them.
    fn recover_claim_holders(&mut self) {
        for claim in self.dra.checkpoint.all() {
            for (uid, name) in &claim.pods {
                let exists = self.cache.get(&claim.namespace, name).is_some_and(|pod| pod.uid() == uid);
                if !exists && self.registry.get(uid).is_none() {
                    let found = self.state.recovered.entry(uid.as_str().into()).or_default();
                    (found.namespace, found.name) = (claim.namespace.clone(), name.clone());
                }
            }
        }
    }

    /// Removes the pod directories that a crash has left behind.
    async fn sweep_directories(&self, in_api: &HashSet<String>) {
        let config = &self.config;
        let directories = [(config.root_dir.join("pods"), false), (config.log_dir.clone(), true)];
        for (dir, of_uid) in directories {
            let Ok(mut entries) = tokio::fs::read_dir(&dir).await else { continue };
            while let Ok(Some(entry)) = entries.next_entry().await {
                let name = entry.file_name().to_string_lossy().into_owned();
                let uid = if of_uid { name.rsplit('_').next().unwrap_or_default() } else { &name };
                if self.registry.get(uid).is_some() || in_api.contains(uid) {
                    continue;
                }
                let remove = if of_uid { logs::layout::remove } else { volumes::layout::remove };
                let path = entry.path();
                if let Ok(Err(error)) = tokio::task::spawn_blocking(move || remove(&path)).await {
                    tracing::warn!(%error, path = %entry.path().display(), "cannot remove the directory of an orphaned pod");
                }
            }
        }
    }
}

/// Deletes a pod without a grace period. It is not an error if the pod is gone or has another UID.
pub(crate) async fn delete_pod(
    client: &dyn ApiClient,
    namespace: &str,
    name: &str,
    uid: &str,
) -> Result<(), ApiError> {
    let options = DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::if_uid(uid) };
    match Api::<Pod>::namespaced(client, namespace).delete_with(name, &options).await {
        Err(error) if error.is_conflict() => Ok(()),
        other => other.map(drop),
    }
}

fn metadata(namespace: &str, name: &str, uid: &str) -> ObjectMeta {
    ObjectMeta {
        name: Some(name.to_owned()),
        namespace: Some(namespace.to_owned()),
        uid: Some(uid.to_owned()),
        ..ObjectMeta::default()
    }
}

fn key_of(pod: &Pod) -> PodKey {
    let meta = &pod.metadata;
    (meta.namespace.as_deref().unwrap_or_default().into(), meta.name.as_deref().unwrap_or_default().into())
}

fn is_mirror(pod: &Pod) -> bool {
    pod.annotation(static_pods::MIRROR).is_some()
}

fn parse(object: &Object) -> Option<(Arc<Pod>, ApiObject)> {
    let mut pod = match Pod::decode(object) {
        Ok(pod) => pod,
        Err(error) => {
            tracing::warn!(namespace = object.namespace(), name = object.name(), error = %ErrorChain(&error), "cannot decode a pod");
            return None;
        }
    };
    let status = pod.status.take().unwrap_or_default();
    pod.status = crate::dra::references::in_status(&status);
    let side =
        ApiObject { uid: object.uid().to_owned(), resource_version: object.meta().resource_version, status };
    Some((Arc::new(pod), side))
}
