//! Simulates which keys a sequence of object changes enqueues, without a cluster.
//!
//! The declaration's real watches and caches run against a scripted API.

use crate::cache::Caches;
use crate::declaration::{Declaration, KeyRule};
use crate::desired::Kinds;
use crate::desired::ownership::{OWNER, Owner, child_manager};
use crate::framework::{ControllerInstance, ControllerPlugin, PluginFailure};
use crate::keys::Key;
use crate::watches::Watches;
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use orlop_apimachinery::json::text;
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::{
    ApiClient, ApiError, ApiResource, DeleteOptions, Delta, ListOptions, ObjectList, PatchType, ResourceRef,
    WatchEvent, WatchOptions, WatchStream, WorkQueue, WriteOptions,
};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The time limit for the simulation. It does not wait for anything external.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A change to an object.
#[derive(Clone, Debug)]
pub enum Change {
    /// The object is added or updated.
    Updated(Object),
    /// The object is deleted, with this final state.
    Removed(Object),
}

/// A key that was enqueued.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EnqueuedKey {
    /// The object's resource, if keys span several resources.
    pub resource: Option<Gvr>,
    /// Empty for a key without a namespace.
    pub namespace: String,
    /// The name of the object or of a fixed key.
    pub name: String,
}

impl From<&Key> for EnqueuedKey {
    fn from(key: &Key) -> Self {
        Self {
            resource: key.resource.as_deref().cloned(),
            namespace: key.namespace.to_string(),
            name: key.name.to_string(),
        }
    }
}

/// Returns the resources that a declaration names, or `None` if it watches all.
#[must_use]
pub fn named_resources(declaration: &Declaration) -> Option<Vec<Gvr>> {
    if declaration.needs_all_resources() {
        return None;
    }
    let gvr = |api_version: &str, resource: &str| Gvr::from_api_version(api_version, resource);
    let mut all: Vec<Gvr> =
        declaration.read_resources().into_iter().filter(|it| it.resource != "*").collect();
    for watch in &declaration.watches {
        for rule in &watch.keys {
            if let KeyRule::Controller { then: Some(then), .. } = rule {
                all.push(gvr(&then.api_version, &then.resource));
            }
        }
    }
    all.sort();
    all.dedup();
    Some(all)
}

/// A simulation of a controller's watches could not finish.
#[derive(Debug, thiserror::Error)]
pub enum SimulationError {
    /// The async runtime could not be created.
    #[error("cannot start the async runtime")]
    Runtime(#[source] std::io::Error),
    /// The watches did not process all changes in time.
    #[error("the watches did not settle within {TIMEOUT:?}")]
    Timeout,
    /// The watches stopped before they were synced.
    #[error("the watches stopped unexpectedly")]
    Stopped,
}

/// Returns the keys that each of `changes` enqueues, starting from the objects in `before`. `served` lists the
/// resources of all these objects.
///
/// # Errors
/// See [`SimulationError`].
pub fn wakes(
    declaration: &Declaration,
    served: Vec<ApiResource>,
    before: Vec<(Gvr, Object)>,
    changes: Vec<(Gvr, Change)>,
) -> Result<Vec<Vec<EnqueuedKey>>, SimulationError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .map_err(SimulationError::Runtime)?;
    runtime.block_on(async {
        let simulation = simulate(declaration.clone(), served, before, changes);
        tokio::time::timeout(TIMEOUT, simulation).await.map_err(|_| SimulationError::Timeout)?
    })
}

async fn simulate(
    declaration: Declaration,
    served: Vec<ApiResource>,
    before: Vec<(Gvr, Object)>,
    changes: Vec<(Gvr, Change)>,
) -> Result<Vec<Vec<EnqueuedKey>>, SimulationError> {
    let (tasks, cancel) = (TaskTracker::new(), CancellationToken::new());
    let _ends = cancel.clone().drop_guard();
    let script = Arc::new(ScriptedApi::default());
    let caches = Arc::new(Caches::new(script.clone(), served, tasks, cancel));
    let queue = WorkQueue::default();
    for (gvr, object) in before {
        script.tell(&caches, &gvr, Change::Updated(object)).await;
    }
    let enqueue = {
        let queue = queue.clone();
        move |key, _: &Delta| queue.add(key)
    };
    let kinds = Arc::new(Kinds::new(&declaration, &declaration.name, "", &caches));
    let _primaries = kinds.watch_primaries(enqueue).await;

    let name = declaration.name.clone();
    let watches = Watches::start(&name, Arc::new(NoopPlugin(declaration)), caches.clone(), queue.clone());
    let _watches = watches.await.ok_or(SimulationError::Stopped)?;
    // Discard the initial keys, which cover every existing object.
    take(&queue).await;
    let mut woken = Vec::with_capacity(changes.len());
    for (gvr, change) in changes {
        script.tell(&caches, &gvr, change).await;
        woken.push(take(&queue).await);
    }
    Ok(woken)
}

/// All keys that are ready.
async fn take(queue: &WorkQueue<Key>) -> Vec<EnqueuedKey> {
    let ready = queue.len();
    if ready == 0 {
        return Vec::new();
    }
    let keys = queue.get_batch(ready).await.unwrap_or_default();
    keys.iter().for_each(|key| queue.done(key));
    let mut woken: Vec<EnqueuedKey> = keys.iter().map(EnqueuedKey::from).collect();
    woken.sort();
    woken
}

/// A plugin that is never called.
struct NoopPlugin(Declaration);

impl ControllerPlugin for NoopPlugin {
    fn declaration(&self) -> &Declaration {
        &self.0
    }

    fn instantiate(&self) -> Result<Box<dyn ControllerInstance>, PluginFailure> {
        Err(PluginFailure::Denied("the simulation runs only the plugin's watches".to_owned()))
    }
}

/// An API that serves only scripted changes.
#[derive(Default)]
struct ScriptedApi {
    told: Mutex<HashMap<Gvr, Channel>>,
    revision: Mutex<u64>,
}

/// The events of one resource. Its informer takes the receiving end.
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

impl ScriptedApi {
    /// Emits a change and waits until caches and watches have seen it.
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
            Change::Updated(object) => WatchEvent::Modified(at(object)),
            Change::Removed(object) => WatchEvent::Deleted(at(object)),
        };
        // Sending fails only if the cache has stopped.
        let _ = self.told.lock().entry(gvr.clone()).or_default().events.unbounded_send(event);
        caches.resource(gvr).cache.reached(revision).await;
    }
}

fn unable() -> ApiError {
    ApiError::Transport { message: "there is no cluster".to_owned() }
}

#[async_trait]
impl ApiClient for ScriptedApi {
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

/// Returns the part of an object that a controller receives in an input that declares `fields`.
#[must_use]
pub fn project_input(fields: &[String], object: &Object) -> serde_json::Value {
    serde_json::from_slice(&crate::inputs::passed_paths(fields).pick(object)).unwrap_or_default()
}

/// Returns the entries that a controller receives for these objects in an input of the rule `ownedCounts`.
#[must_use]
pub fn count_input(group_by: &[String], objects: &[Object]) -> Vec<serde_json::Value> {
    let (fields, mut groups) = (crate::paths::Paths::new(group_by), BTreeMap::<_, usize>::new());
    for object in objects {
        *groups.entry(fields.pick(object)).or_default() += 1;
    }
    let entry = |(fields, count): (Vec<u8>, usize)| {
        serde_json::from_slice(&crate::inputs::count_entry(&fields, count)).unwrap_or_default()
    };
    groups.into_iter().map(entry).collect()
}

/// Adds what makes an object a child of a primary, as if the plugin with this user had written it.
pub fn mark_as_child(
    user: &str,
    (gvr, primary): (&Gvr, &Object),
    (child_gvr, child): (&Gvr, &mut serde_json::Value),
) {
    let metadata = &child["metadata"];
    let at = orlop_client::ResourceRef::new(child_gvr, text(&metadata["namespace"]), text(&metadata["name"]));
    let annotation = Owner { user, plugin_uid: "", gvr, primary }.annotation(at);

    let mut fields = json!({});
    for field in ["data", "binaryData"] {
        for key in child[field].as_object().into_iter().flat_map(|data| data.keys()) {
            fields[format!("f:{field}")][format!("f:{key}")] = json!({});
        }
    }
    child["metadata"]["managedFields"] = json!([{
        "manager": child_manager(user), "operation": "Apply", "apiVersion": child["apiVersion"],
        "fieldsType": "FieldsV1", "fieldsV1": fields,
    }]);
    child["metadata"]["annotations"][OWNER] = annotation.into();
}

/// Whether an object is a child that the host keeps when its primary is deleted.
#[must_use]
pub fn is_retained_child(user: &str, object: &Object) -> bool {
    object.annotation(OWNER).is_some()
        && crate::desired::retention::check_live(object, &child_manager(user)).is_err()
}

#[cfg(test)]
mod tests;
