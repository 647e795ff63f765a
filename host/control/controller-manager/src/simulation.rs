//! Runs one part of a controller at a time, for the tests of a plugin: the decision about a key, a write, or its watches.

use crate::apply::{Applier, WriteGuard};
use crate::cache::{Caches, Subscription};
use crate::controller::Controller;
use crate::declaration::{Declaration, KeyRule};
use crate::desired::Kinds;
use crate::desired::ownership::{OWNER, Owner, child_manager};
use crate::framework::{ControllerInstance, ControllerPlugin, ControllerSpec, PluginFailure};
use crate::handlers;
use crate::header::Header;
use crate::keys::Key;
use crate::manager::{Clock, StatusHandle};
use crate::plan::PlannedWrite;
use crate::watches::Watches;
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{
    ApiClient, ApiError, Delta, EventRecorder, EventSource, LeaderConfig, LeaderElector, Leadership,
    WorkQueue,
};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// The namespace of the Lease that a [`Simulation`] holds.
pub const LEASE_NAMESPACE: &str = "orlop-simulation";

/// The time limit for a wait. The API server is in this process.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A key of a controller.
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

impl From<&EnqueuedKey> for Key {
    fn from(key: &EnqueuedKey) -> Self {
        Self {
            resource: key.resource.clone().map(Box::new),
            namespace: key.namespace.as_str().into(),
            name: key.name.as_str().into(),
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

/// A part of a controller could not run.
#[derive(Debug, thiserror::Error)]
pub enum SimulationError {
    /// The API server does not list its resources.
    #[error("cannot discover the resources")]
    Discovery(#[source] ApiError),
    /// The controller would wait for this resource for ever. The author must fix the manifest or the CRD.
    #[error("the controller needs {0}, which is not served; check its version and its plural in the CRD")]
    NotServed(Gvr),
    /// The caches or the election did not finish in time.
    #[error("the controller manager did not get ready within {TIMEOUT:?}")]
    Timeout,
    /// The caches or the election stopped.
    #[error("the controller manager stopped unexpectedly")]
    Stopped,
}

/// Waits for something that returns `None` if it has stopped.
pub(crate) async fn in_time<T>(wait: impl Future<Output = Option<T>>) -> Result<T, SimulationError> {
    tokio::time::timeout(TIMEOUT, wait)
        .await
        .map_err(|_| SimulationError::Timeout)?
        .ok_or(SimulationError::Stopped)
}

async fn start_caches(
    client: Arc<dyn ApiClient>,
    cancel: &CancellationToken,
) -> Result<Arc<Caches>, SimulationError> {
    let resources = client.resources().await.map_err(SimulationError::Discovery)?;
    Ok(Arc::new(Caches::new(client, resources, TaskTracker::new(), cancel.clone())))
}

fn check_served(declaration: &Declaration, caches: &Caches) -> Result<(), SimulationError> {
    let served = caches.served();
    let mut needed = declaration.input_resources().into_iter().filter(|gvr| gvr.resource != "*");
    needed.find(|gvr| !served.serves(gvr)).map_or(Ok(()), |gvr| Err(SimulationError::NotServed(gvr)))
}

/// Why the host could not do what a plugin has decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejected {
    /// The API server's reason, such as `Invalid`.
    pub reason: String,
    /// It may quote a Secret.
    pub message: String,
}

/// A controller that does only what it is asked to, and records no Events. It stops when it is dropped.
pub struct Simulation {
    controller: Arc<Controller>,
    cancel: CancellationToken,
    _stop: DropGuard,
}

impl Simulation {
    /// Becomes the leader.
    ///
    /// # Errors
    /// See [`SimulationError`].
    pub async fn start(
        spec: ControllerSpec,
        client: Arc<dyn ApiClient>,
        clock: Clock,
    ) -> Result<Self, SimulationError> {
        let cancel = CancellationToken::new();
        let stop = cancel.clone().drop_guard();
        let caches = start_caches(client.clone(), &cancel).await?;

        let name = spec.plugin.declaration().name.clone();
        let lease =
            LeaderConfig { release_on_cancel: false, ..LeaderConfig::new(LEASE_NAMESPACE, "leader", &name) };
        let (leader, elect) = LeaderElector::start(client.clone(), lease, cancel.clone());
        tokio::spawn(elect);
        let elected = async {
            leader.watch().wait_for(|it| matches!(it, Leadership::Leading(_))).await.ok()?;
            leader.fence()
        };
        let fence = in_time(elected).await?;

        let source = EventSource { component: name.clone(), host: String::new() };
        let (events, _never_written) = EventRecorder::new(client.clone(), source);
        let tenure = WriteGuard { leader, fence, stopped: cancel.clone() };
        let applier = Applier::new(client, &spec, events, caches.clone(), tenure, name);
        let controller =
            Controller::new(spec, applier, caches.clone(), caches, StatusHandle::default(), clock);
        Ok(Self { controller, cancel, _stop: stop })
    }

    /// Reconciles a key of a handler once. The plugin is not called if the key needs no decision.
    ///
    /// The result leaves out what the plugin itself knows: that its call has failed, or that it has returned an error.
    ///
    /// # Errors
    /// See [`SimulationError`].
    pub async fn reconcile(&self, key: &EnqueuedKey) -> Result<Option<Rejected>, SimulationError> {
        check_served(self.controller.declaration(), &self.controller.caches)?;

        // Boxed, so that this crate compiles the future, and not the one that polls it.
        let key = Key::from(key);
        let run: futures::future::BoxFuture<'_, _> =
            Box::pin(handlers::run_once(&self.controller, &key, &self.cancel));
        run.await
    }

    /// Performs one write of a plan.
    pub async fn apply(&self, write: &PlannedWrite) -> Option<Rejected> {
        let failure = self.controller.applier.apply(None, std::slice::from_ref(write)).await.failure?;
        Some(Rejected { reason: failure.reason, message: failure.message })
    }
}

/// The watches of a controller, which is never called. They stop when this is dropped.
pub struct Watcher {
    caches: Arc<Caches>,
    queue: WorkQueue<Key>,
    _primaries: Vec<Subscription>,
    _watches: Watches,
    _stop: DropGuard,
}

impl Watcher {
    /// Starts the watches, and discards the keys of the existing objects.
    ///
    /// # Errors
    /// See [`SimulationError`].
    pub async fn start(
        declaration: Declaration,
        client: Arc<dyn ApiClient>,
    ) -> Result<Self, SimulationError> {
        let cancel = CancellationToken::new();
        let stop = cancel.clone().drop_guard();
        let caches = start_caches(client, &cancel).await?;
        check_served(&declaration, &caches)?;

        let queue = WorkQueue::default();
        let enqueue = {
            let queue = queue.clone();
            move |key, _: &Delta| queue.add(key)
        };
        let name = declaration.name.clone();
        let kinds = Arc::new(Kinds::new(&declaration, &name, "", &caches));
        let plugin = Arc::new(NoopPlugin(declaration));
        let watches = in_time(Watches::start(&name, plugin, caches.clone(), queue.clone())).await?;
        let primaries = kinds.watch_primaries(enqueue).await;

        take(&queue).await;
        Ok(Self { caches, queue, _primaries: primaries, _watches: watches, _stop: stop })
    }

    /// Waits for the change of a resource at this revision, and returns the keys that were enqueued since the last call.
    ///
    /// # Errors
    /// See [`SimulationError`].
    pub async fn keys_until(&self, gvr: &Gvr, revision: u64) -> Result<Vec<EnqueuedKey>, SimulationError> {
        let shared = self.caches.resource(gvr);
        in_time(async { shared.cache.reached(revision).await.then_some(()) }).await?;
        Ok(take(&self.queue).await)
    }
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
    let Header { api_version, metadata, .. } = Header::of(child);
    let at = orlop_client::ResourceRef::new(child_gvr, metadata.namespace.text(), metadata.name.text());
    let annotation =
        Owner { user, plugin_uid: "", gvr, primary, selector: "", is_selected: true }.annotation(at);

    let mut fields = json!({});
    for field in ["data", "binaryData"] {
        for key in child[field].as_object().into_iter().flat_map(|data| data.keys()) {
            fields[format!("f:{field}")][format!("f:{key}")] = json!({});
        }
    }

    let entry = json!({
        "manager": child_manager(user), "operation": "Apply", "apiVersion": api_version.get(),
        "fieldsType": "FieldsV1", "fieldsV1": fields,
    });
    merge_patch(
        child,
        &json!({ "metadata": { "managedFields": [entry], "annotations": { OWNER: annotation } } }),
    );
}

/// Whether an object is a child that the host keeps when its primary is deleted.
#[must_use]
pub fn is_retained_child(user: &str, object: &Object) -> bool {
    object.annotation(OWNER).is_some()
        && crate::desired::retention::check_live(object, &child_manager(user)).is_err()
}

#[cfg(test)]
mod tests;
