//! Caches the ConfigMaps and Secrets that pods on this node refer to. Each object has its own watch for as long as a
//! pod refers to it.

use orlop_apimachinery::Object;
use orlop_client::{ApiClient, Cache, Informer};
use orlop_types::core::v1::{ConfigMap, Secret};
use orlop_types::resources::{CONFIG_MAPS, SECRETS};
use orlop_types::{Decode, DecodeError};
use parking_lot::Mutex;
use std::any::Any;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::container::env::{Names, Sources};

/// How long the first read of an object may take.
pub(crate) const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The shorter timeout for a read that can fall back to the last known state.
pub(crate) const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a ConfigMap or Secret cannot be read. The caller retries.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ObjectError {
    #[error("failed to sync {kind} cache: timed out waiting for the condition")]
    NotSynced { kind: &'static str },
    #[error(transparent)]
    Invalid(#[from] DecodeError),
}

/// Where the node keeps a ConfigMap. Secrets are never on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Keep {
    /// For a volume, whose files outlast the agent anyway.
    InMemory,
    /// For an environment, which a container needs again after a start without an API server.
    OnDisk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Kind {
    ConfigMap(Keep),
    Secret,
}

type Key = (Kind, Box<str>, Box<str>);

struct Entry {
    cache: Cache,
    stop: CancellationToken,
    pods: Arc<Mutex<HashSet<Box<str>>>>,
    /// The parsed object and its resource version. It is shared while in use, because many containers may refer to one
    /// large object at the same time.
    parsed: Option<(u64, Weak<dyn Any + Send + Sync>)>,
}

/// Called with the UID of each pod that refers to a changed object.
pub(crate) type OnChange = Arc<dyn Fn(&str) + Send + Sync>;

/// The cache of ConfigMaps and Secrets.
pub(crate) struct Objects {
    /// For [`Keep::OnDisk`].
    saving_client: Arc<dyn ApiClient>,
    client: Arc<dyn ApiClient>,
    entries: Mutex<HashMap<Key, Entry>>,
    on_change: OnChange,
    tasks: TaskTracker,
    cancel: CancellationToken,
}

impl Objects {
    pub(crate) fn new(
        saving_client: Arc<dyn ApiClient>,
        client: Arc<dyn ApiClient>,
        on_change: OnChange,
        tasks: TaskTracker,
        cancel: CancellationToken,
    ) -> Self {
        Self { saving_client, client, entries: Mutex::new(HashMap::new()), on_change, tasks, cancel }
    }

    fn watch(&self, kind: Kind, namespace: &str, name: &str, uid: &str) -> Cache {
        let mut entries = self.entries.lock();
        let key = (kind, namespace.into(), name.into());
        if let Some(entry) = entries.get(&key) {
            entry.pods.lock().insert(uid.into());
            return entry.cache.clone();
        }
        let (client, gvr) = match kind {
            Kind::ConfigMap(Keep::OnDisk) => (&self.saving_client, &CONFIG_MAPS),
            Kind::ConfigMap(Keep::InMemory) => (&self.client, &CONFIG_MAPS),
            Kind::Secret => (&self.client, &SECRETS),
        };
        let options = crate::last_known::named(namespace, name);
        let pods = Arc::new(Mutex::new(HashSet::from([uid.into()])));
        let stop = self.cancel.child_token();
        let (users, on_change) = (pods.clone(), self.on_change.clone());
        let informer =
            Informer::new(client.clone(), gvr.clone(), options).with_handler(Box::new(move |_| {
                let users: Vec<Box<str>> = users.lock().iter().cloned().collect();
                for uid in users {
                    on_change(&uid);
                }
            }));
        let (cache, run) = informer.start(stop.clone());
        self.tasks.spawn(run);
        entries.insert(key, Entry { cache: cache.clone(), stop, pods, parsed: None });
        cache
    }

    async fn get(
        &self,
        kind: Kind,
        namespace: &str,
        name: &str,
        uid: &str,
        timeout: Duration,
    ) -> Result<Option<Arc<Object>>, ObjectError> {
        let cache = self.watch(kind, namespace, name, uid);
        match tokio::time::timeout(timeout, cache.synced()).await {
            Ok(true) => Ok(cache.get(namespace, name)),
            _ => {
                let kind = if kind == Kind::Secret { "secret" } else { "configmap" };
                Err(ObjectError::NotSynced { kind })
            }
        }
    }

    fn parse<T: Decode>(&self, kind: Kind, object: &Object) -> Result<Arc<T>, DecodeError> {
        let (key, version) =
            ((kind, object.namespace().into(), object.name().into()), object.meta().resource_version);
        let known = self.entries.lock().get(&key).and_then(|entry| entry.parsed.clone());
        if let Some(shared) =
            known.filter(|(of, _)| *of == version).and_then(|(_, it)| it.upgrade()?.downcast().ok())
        {
            return Ok(shared);
        }
        let parsed = Arc::new(T::decode(object)?);
        if let Some(entry) = self.entries.lock().get_mut(&key) {
            entry.parsed = Some((version, Arc::<T>::downgrade(&parsed)));
        }
        Ok(parsed)
    }

    /// Starts to watch `names` for the pod `uid`, so that a container can restart even if the API server is unreachable
    /// by then.
    pub(crate) fn follow(&self, namespace: &str, uid: &str, names: &Names, keep: Keep) {
        for name in &names.config_maps {
            self.watch(Kind::ConfigMap(keep), namespace, name, uid);
        }
        for name in &names.secrets {
            self.watch(Kind::Secret, namespace, name, uid);
        }
    }

    /// Reads `names` for the pod `uid` and watches them until [`Self::release`]. The first read of each object may take
    /// up to `timeout`.
    pub(crate) async fn fetch(
        &self,
        namespace: &str,
        uid: &str,
        names: &Names,
        keep: Keep,
        timeout: Duration,
    ) -> Result<Sources, ObjectError> {
        let maps = futures::future::join_all(
            names
                .config_maps
                .iter()
                .map(|name| self.get(Kind::ConfigMap(keep), namespace, name, uid, timeout)),
        );
        let secrets = futures::future::join_all(
            names.secrets.iter().map(|name| self.get(Kind::Secret, namespace, name, uid, timeout)),
        );
        let (maps, secrets) = futures::future::join(maps, secrets).await;

        let mut sources = Sources::default();
        for (name, object) in names.config_maps.iter().zip(maps) {
            let parsed = object?.map(|object| self.parse::<ConfigMap>(Kind::ConfigMap(keep), &object));
            sources.config_maps.insert(name.clone(), parsed.transpose()?);
        }
        for (name, object) in names.secrets.iter().zip(secrets) {
            let parsed = object?.map(|object| self.parse::<Secret>(Kind::Secret, &object));
            sources.secrets.insert(name.clone(), parsed.transpose()?);
        }
        Ok(sources)
    }

    /// Stops watching the objects that only the pod `uid` refers to.
    pub(crate) fn release(&self, uid: &str) {
        self.entries.lock().retain(|_, entry| {
            let mut pods = entry.pods.lock();
            pods.remove(uid);
            if pods.is_empty() {
                entry.stop.cancel();
            }
            !pods.is_empty()
        });
    }
}
