//! Which keys changes of objects wake, found out without a cluster.
//!
//! A declaration's own watches and caches run, as in the manager, over an API that serves what it is told.

use crate::cache::Caches;
use crate::declaration::{Declaration, InputRule, KeyRule};
use crate::framework::{ControllerInstance, ControllerPlugin, PluginFailure};
use crate::keys::Key;
use crate::watches::Watches;
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::{
    ApiClient, ApiError, ApiResource, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef,
    WatchEvent, WatchOptions, WatchStream, WorkQueue, WriteOptions,
};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long it may take until all watches stand. They wait for nobody outside.
const TIMEOUT: Duration = Duration::from_secs(60);

/// What happens to an object.
#[derive(Clone, Debug)]
pub enum Change {
    /// It appears, or changes to this.
    Is(Object),
    /// It goes; its last state.
    Went(Object),
}

/// A key that was woken.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Woken {
    /// Where keys name objects of several resources: which.
    pub resource: Option<Gvr>,
    /// Empty where there is none.
    pub namespace: String,
    /// Of the object, or of the key alone.
    pub name: String,
}

impl From<&Key> for Woken {
    fn from(key: &Key) -> Self {
        Self {
            resource: key.resource.clone(),
            namespace: key.namespace.to_string(),
            name: key.name.to_string(),
        }
    }
}

/// The resources that a declaration names; `None` where it watches all.
#[must_use]
pub fn named_resources(declaration: &Declaration) -> Option<Vec<Gvr>> {
    if declaration.needs_all_resources() {
        return None;
    }
    let gvr = |api_version: &str, resource: &str| Gvr::from_api_version(api_version, resource);
    let mut all: Vec<Gvr> = declaration.primary.iter().map(|p| p.gvr()).collect();
    for watch in &declaration.watches {
        all.push(gvr(&watch.api_version, &watch.resource));
        for rule in &watch.keys {
            if let KeyRule::Controller { then: Some(then), .. } = rule {
                all.push(gvr(&then.api_version, &then.resource));
            }
        }
    }
    let inputs = declaration.inputs.iter().filter(|i| !matches!(i.by, InputRule::NamespaceContent {}));
    all.extend(inputs.filter(|i| !i.resource.is_empty()).map(|i| gvr(&i.api_version, &i.resource)));
    all.sort();
    all.dedup();
    Some(all)
}

/// The keys that each of `changes` wakes, when the objects of `before` are there; `served` are the resources of them all.
///
/// # Errors
/// Where the watches do not come to stand.
pub fn wakes(
    declaration: &Declaration,
    served: Vec<ApiResource>,
    before: Vec<(Gvr, Object)>,
    changes: Vec<(Gvr, Change)>,
) -> Result<Vec<Vec<Woken>>, String> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().build().map_err(|e| e.to_string())?;
    runtime.block_on(async {
        let rehearsal = rehearse(declaration.clone(), served, before, changes);
        tokio::time::timeout(TIMEOUT, rehearsal)
            .await
            .map_err(|_| "the watches do not come to stand".to_owned())?
    })
}

async fn rehearse(
    declaration: Declaration,
    served: Vec<ApiResource>,
    before: Vec<(Gvr, Object)>,
    changes: Vec<(Gvr, Change)>,
) -> Result<Vec<Vec<Woken>>, String> {
    let (tasks, cancel) = (TaskTracker::new(), CancellationToken::new());
    let _ends = cancel.clone().drop_guard();
    let script = Arc::new(Script::default());
    let caches = Arc::new(Caches::new(script.clone(), served, tasks, cancel));
    let queue = WorkQueue::default();
    for (gvr, object) in before {
        script.tell(&caches, &gvr, Change::Is(object)).await;
    }
    let name = declaration.name.clone();
    let watches = Watches::start(&name, Arc::new(Mute(declaration)), caches.clone(), queue.clone());
    let _watches = watches.await.ok_or("the watches ended")?;
    // To a controller that starts everything is new.
    take(&queue).await;
    let mut woken = Vec::with_capacity(changes.len());
    for (gvr, change) in changes {
        script.tell(&caches, &gvr, change).await;
        woken.push(take(&queue).await);
    }
    Ok(woken)
}

/// All keys that are ready.
async fn take(queue: &WorkQueue<Key>) -> Vec<Woken> {
    let ready = queue.len();
    if ready == 0 {
        return Vec::new();
    }
    let keys = queue.get_batch(ready).await.unwrap_or_default();
    keys.iter().for_each(|key| queue.done(key));
    let mut woken: Vec<Woken> = keys.iter().map(Woken::from).collect();
    woken.sort();
    woken
}

/// A plugin that is never asked.
struct Mute(Declaration);

impl ControllerPlugin for Mute {
    fn declaration(&self) -> &Declaration {
        &self.0
    }

    fn instantiate(&self) -> Result<Box<dyn ControllerInstance>, PluginFailure> {
        Err(PluginFailure::Denied("it is only rehearsed what wakes its keys".to_owned()))
    }
}

/// An API in which nothing is but what it is told.
#[derive(Default)]
struct Script {
    told: Mutex<HashMap<Gvr, Channel>>,
    revision: Mutex<u64>,
}

/// Events of one resource, whose one informer takes the other end.
struct Channel {
    events: UnboundedSender<WatchEvent>,
    unwatched: Option<UnboundedReceiver<WatchEvent>>,
}

impl Default for Channel {
    fn default() -> Self {
        let (events, unwatched) = unbounded();
        Self { events, unwatched: Some(unwatched) }
    }
}

impl Script {
    /// Returns when caches and watches have seen it.
    async fn tell(&self, caches: &Caches, gvr: &Gvr, change: Change) {
        let revision = {
            let mut revision = self.revision.lock();
            *revision += 1;
            // The empty list is revision 1.
            *revision + 1
        };
        let at = |object: Object| {
            let mut value = object.to_value();
            value["metadata"]["resourceVersion"] = revision.to_string().into();
            Arc::new(Object::from_value(&value).unwrap_or(object))
        };
        let event = match change {
            Change::Is(object) => WatchEvent::Modified(at(object)),
            Change::Went(object) => WatchEvent::Deleted(at(object)),
        };
        // Only a cache that ended does not listen.
        let _ = self.told.lock().entry(gvr.clone()).or_default().events.unbounded_send(event);
        caches.resource(gvr).cache.reached(revision).await;
    }
}

fn unable() -> ApiError {
    ApiError::Transport { message: "there is no cluster".to_owned() }
}

#[async_trait]
impl ApiClient for Script {
    async fn get(&self, at: ResourceRef<'_>) -> Result<Arc<Object>, ApiError> {
        Err(Status::not_found(at.gvr, at.name).into())
    }

    async fn list(&self, _gvr: &Gvr, _options: &ListOptions) -> Result<ObjectList, ApiError> {
        Ok(ObjectList { items: Vec::new(), resource_version: 1 })
    }

    async fn watch(&self, gvr: &Gvr, _options: &WatchOptions) -> Result<WatchStream, ApiError> {
        let events = self.told.lock().entry(gvr.clone()).or_default().unwatched.take().ok_or_else(unable)?;
        Ok(events.map(Ok).boxed())
    }

    async fn create(&self, _: ResourceRef<'_>, _: Bytes, _: &WriteOptions) -> Result<Arc<Object>, ApiError> {
        Err(unable())
    }

    async fn update(&self, _: ResourceRef<'_>, _: Bytes, _: &WriteOptions) -> Result<Arc<Object>, ApiError> {
        Err(unable())
    }

    async fn patch(
        &self,
        _: ResourceRef<'_>,
        _: PatchType,
        _: Bytes,
        _: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        Err(unable())
    }

    async fn delete(&self, _: ResourceRef<'_>, _: &DeleteOptions) -> Result<(), ApiError> {
        Err(unable())
    }
}

#[cfg(test)]
mod tests;
