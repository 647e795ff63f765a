//! The objects of a cluster without an API server, for simulations and for the tests of plugins.
//!
//! It passes each change to the scheduler's engine, and to the plugins' watches that select the object, as informers do.
//! A write is applied as it is: there is no admission, validation or authorization, and no controller reacts to it.

use orlop_apimachinery::patch::{json_patch, merge_patch};
use orlop_apimachinery::selector::Selector;
use orlop_apimachinery::{ErrorChain, Gvr, Object, Reason, Status};
use orlop_client::ApiError;
use orlop_client::write::{Op, Write};
use orlop_scheduler::Engine;
use orlop_scheduler::action::WriteError;
use orlop_scheduler::engine::BatchKind;
use orlop_scheduler::objects::WatchKey;
use orlop_scheduler::pod::PodFacts;
use orlop_scheduler::surroundings::Surrounding;
use orlop_types::nullable;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

/// Identifies an object.
#[derive(Clone, Copy, Debug)]
pub struct ObjectKey<'a> {
    /// Such as `apps/v1`.
    pub api_version: &'a str,
    /// The plural name.
    pub resource: &'a str,
    /// Empty for a cluster-scoped object.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
}

type OwnedKey = [String; 4];

impl<'a> ObjectKey<'a> {
    /// Returns the key of an object of a resource.
    #[must_use]
    pub fn of(api_version: &'a str, resource: &'a str, object: &'a Object) -> Self {
        Self { api_version, resource, namespace: object.namespace(), name: object.name() }
    }

    /// Returns the key of a pod.
    #[must_use]
    pub const fn pod(namespace: &'a str, name: &'a str) -> Self {
        Self { api_version: "v1", resource: "pods", namespace, name }
    }

    /// Returns the key of a node.
    #[must_use]
    pub const fn node(name: &'a str) -> Self {
        Self { api_version: "v1", resource: "nodes", namespace: "", name }
    }

    fn owned(self) -> OwnedKey {
        [self.api_version, self.resource, self.namespace, self.name].map(str::to_owned)
    }

    fn is_of(self, gvr: &Gvr) -> bool {
        gvr.resource == self.resource && gvr.api_version() == self.api_version
    }
}

/// See the module.
pub struct Store {
    watches: Vec<(WatchKey, Selector)>,
    objects: BTreeMap<OwnedKey, Arc<Object>>,
    /// The objects that only the watches receive.
    withheld: BTreeSet<OwnedKey>,
    /// Whether plugins have yet to be told about a change.
    is_changed: bool,
    generated_names: u64,
}

impl Store {
    /// Starts the watches of an engine's plugins.
    pub fn new(engine: &mut Engine) -> Self {
        let mut watches = Vec::new();
        for watch in engine.watches() {
            engine.plugins().watch_permitted(&watch, true);
            let selector = Selector::parse(&watch.label_selector).unwrap_or_else(|_| Selector::nothing());
            watches.push((watch, selector));
        }

        Self {
            watches,
            objects: BTreeMap::new(),
            withheld: BTreeSet::new(),
            is_changed: true,
            generated_names: 0,
        }
    }

    /// Returns a stored object.
    #[must_use]
    pub fn get(&self, key: ObjectKey<'_>) -> Option<&Arc<Object>> {
        self.objects.get(&key.owned())
    }

    /// Stores or deletes an object, and publishes the change.
    pub fn set(
        &mut self,
        engine: &mut Engine,
        key: ObjectKey<'_>,
        object: Option<Arc<Object>>,
        now: Instant,
    ) {
        let owned = key.owned();
        if self.objects.get(&owned).map(|old| old.bytes()) == object.as_ref().map(|new| new.bytes()) {
            return;
        }

        if self.withheld.contains(&owned) {
            self.notify_watches(engine, key, object.as_ref());
        } else {
            self.publish(engine, key, object.as_ref(), now);
        }

        match object {
            Some(object) => self.objects.insert(owned, object),
            None => self.objects.remove(&owned),
        };
    }

    /// Keeps a pod or a node from the scheduler, while the plugins' watches still have it.
    pub fn withhold(&mut self, engine: &mut Engine, key: ObjectKey<'_>, now: Instant) {
        if self.withheld.insert(key.owned()) && self.get(key).is_some() {
            notify_engine(engine, key, None, now);
        }
    }

    /// Undoes [`Self::withhold`].
    pub fn release(&mut self, engine: &mut Engine, key: ObjectKey<'_>, now: Instant) {
        if self.withheld.remove(&key.owned()) {
            notify_engine(engine, key, self.get(key), now);
        }
    }

    /// Creates a namespace unless it exists.
    ///
    /// # Errors
    /// 400 if the object cannot be built.
    pub fn ensure_namespace(&mut self, engine: &mut Engine, name: &str, now: Instant) -> Result<(), Status> {
        let key = ObjectKey { api_version: "v1", resource: "namespaces", namespace: "", name };
        if self.get(key).is_some() {
            return Ok(());
        }

        let namespace = json!({
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": { "name": name, "labels": { "kubernetes.io/metadata.name": name } },
            "status": { "phase": "Active" },
        });
        self.set_value(engine, key, &namespace, now)
    }

    /// Publishes the change of an object that the caller stores.
    pub(crate) fn publish(
        &mut self,
        engine: &mut Engine,
        key: ObjectKey<'_>,
        object: Option<&Arc<Object>>,
        now: Instant,
    ) {
        notify_engine(engine, key, object, now);
        self.notify_watches(engine, key, object);
    }

    fn notify_watches(&mut self, engine: &mut Engine, key: ObjectKey<'_>, object: Option<&Arc<Object>>) {
        for (watch, selector) in &self.watches {
            let is_in_scope = watch.namespace.is_empty() || watch.namespace == key.namespace;
            if watch.resource == key.resource && watch.api_version == key.api_version && is_in_scope {
                let selected = object.filter(|object| selector.matches_with(|label| object.label(label)));
                engine.plugins().watched(watch, key.namespace, key.name, selected.cloned());
                self.is_changed = true;
            }
        }
    }

    /// Tells the plugins about the changes since the last call.
    pub fn flush(&mut self, engine: &mut Engine, now: Instant) {
        if std::mem::take(&mut self.is_changed) {
            engine.objects_changed(now);
        }
    }

    /// Binds a stored pod.
    ///
    /// # Errors
    /// 404 if the pod does not exist, and 409 if it has a node.
    pub fn bind(
        &mut self,
        engine: &mut Engine,
        key: ObjectKey<'_>,
        node: &str,
        now: Instant,
    ) -> Result<(), Status> {
        let stored = self.get(key).ok_or_else(|| not_found(key))?;
        if !PodFacts::from_object(stored).node.is_empty() {
            return Err(Status::failure(Reason::Conflict, format!("pod {:?} is already bound", key.name)));
        }

        let mut pod = stored.to_value();
        merge_patch(&mut pod, &json!({ "spec": { "nodeName": node } }));
        self.set_value(engine, key, &pod, now)
    }

    /// Performs a write that a plugin has requested.
    ///
    /// # Errors
    /// If it is malformed, or fails with a reason that the plugin does not ignore.
    pub fn write(&mut self, engine: &mut Engine, write: &[u8], now: Instant) -> Result<(), WriteError> {
        perform(write, |write| self.apply(engine, write, now))
    }

    pub(crate) fn apply(&mut self, engine: &mut Engine, write: &Write, now: Instant) -> Result<(), Status> {
        let name = self.name_of(write)?;
        let Write { api_version, resource, namespace, .. } = write;
        let key = ObjectKey { api_version, resource, namespace, name: &name };

        match (write.op, write.subresource.as_str(), self.get(key).cloned()) {
            (Op::Event, ..) => Ok(()),
            (Op::DeleteCollection, ..) => {
                self.delete_collection(engine, key, now);
                Ok(())
            }
            (Op::Create, "", Some(_)) => {
                Err(Status::failure(Reason::AlreadyExists, format!("{name:?} already exists")))
            }
            (Op::Create, "", None) => {
                // Nothing schedules the pods that a plugin creates.
                if resource == "pods" {
                    self.withhold(engine, key, now);
                }
                self.replace(engine, key, write.body.clone(), now)
            }
            (.., None) => Err(not_found(key)),
            (Op::Create, "binding", _) => self.bind(engine, key, binding_target(write)?, now),
            (Op::Create, "eviction", _) | (Op::Delete, ..) => {
                self.set(engine, key, None, now);
                Ok(())
            }
            (Op::Create, other, _) => Err(Status::bad_request(format!("`{other}` needs a real cluster"))),
            (Op::Update, ..) => self.replace(engine, key, write.body.clone(), now),
            (Op::Patch, _, Some(object)) => self.set_value(engine, key, &patched(&object, write)?, now),
        }
    }

    fn name_of(&mut self, write: &Write) -> Result<String, Status> {
        let Names { name, generate_name } = Names::of(write)?;
        if !name.is_empty() || write.op != Op::Create {
            return Ok(name.to_owned());
        }

        self.generated_names += 1;
        Ok(format!("{generate_name}{}", self.generated_names))
    }

    fn delete_collection(&mut self, engine: &mut Engine, collection: ObjectKey<'_>, now: Instant) {
        let [prefix @ .., _] = collection.owned();
        let members = self.objects.keys().filter(|key| key.starts_with(&prefix));
        let names: Vec<String> = members.map(|[.., name]| name.clone()).collect();

        for name in &names {
            self.set(engine, ObjectKey { name, ..collection }, None, now);
        }
    }

    fn replace(
        &mut self,
        engine: &mut Engine,
        key: ObjectKey<'_>,
        mut body: Value,
        now: Instant,
    ) -> Result<(), Status> {
        let uid = self.get(key).map(|old| old.uid()).filter(|uid| !uid.is_empty());
        let metadata = json!({ "namespace": key.namespace, "name": key.name, "uid": uid });
        merge_patch(&mut body, &json!({ "metadata": metadata }));
        self.set_value(engine, key, &body, now)
    }

    fn set_value(
        &mut self,
        engine: &mut Engine,
        key: ObjectKey<'_>,
        value: &Value,
        now: Instant,
    ) -> Result<(), Status> {
        let object =
            Object::from_value(value).map_err(|error| Status::bad_request(ErrorChain(&error).to_string()))?;
        self.set(engine, key, Some(Arc::new(object)), now);
        Ok(())
    }
}

/// Passes a change to the engine, if the scheduler itself reads the resource.
fn notify_engine(engine: &mut Engine, key: ObjectKey<'_>, object: Option<&Arc<Object>>, now: Instant) {
    let ObjectKey { namespace, name, .. } = key;
    let state = object.map(|object| &**object);

    match (key.api_version, key.resource) {
        ("v1", "pods") => engine.pod(namespace, name, object, now),
        ("v1", "nodes") => engine.node(name, state),
        _ => {
            // The other kinds of the batch queue need controllers.
            let batch_kinds = [BatchKind::Queue, BatchKind::Reservation, BatchKind::Usage];
            if let Some(kind) = Surrounding::ALL.into_iter().find(|kind| key.is_of(&kind.gvr())) {
                engine.surrounding(kind, namespace, name, state, now);
            } else if let Some(kind) = batch_kinds.into_iter().find(|kind| key.is_of(kind.gvr())) {
                engine.batch_mut().object(kind, namespace, name, state, now);
            }
        }
    }
}

/// The fields by which a write or its body names an object.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Names<'a> {
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) name: &'a str,
    #[serde(borrow, deserialize_with = "nullable")]
    generate_name: &'a str,
}

impl<'a> Names<'a> {
    pub(crate) fn of(write: &'a Write) -> Result<Self, Status> {
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        struct Body<'a> {
            #[serde(borrow, deserialize_with = "nullable")]
            metadata: Names<'a>,
        }

        if !write.name.is_empty() || !write.body.is_object() {
            return Ok(Self { name: &write.name, generate_name: "" });
        }
        Ok(Body::deserialize(&write.body).map_err(|error| Status::bad_request(error.to_string()))?.metadata)
    }
}

/// Returns the node that the body of a Binding names.
pub(crate) fn binding_target(write: &Write) -> Result<&str, Status> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Binding<'a> {
        #[serde(borrow, deserialize_with = "nullable")]
        target: Names<'a>,
    }

    let binding =
        Binding::deserialize(&write.body).map_err(|error| Status::bad_request(error.to_string()))?;
    Ok(binding.target.name)
}

/// Parses a plugin's write and applies it. An error that the plugin ignores is dropped.
pub(crate) fn perform(
    write: &[u8],
    apply: impl FnOnce(&Write) -> Result<(), Status>,
) -> Result<(), WriteError> {
    let write: Write = serde_json::from_slice(write).map_err(WriteError::Malformed)?;
    match apply(&write).map_err(ApiError::from) {
        Err(error) if !write.ignores(&error) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Returns an object with the patch of a write applied.
pub(crate) fn patched(object: &Object, write: &Write) -> Result<Value, Status> {
    let mut value = object.to_value();
    if write.json_patch {
        json_patch(&mut value, &write.body).map_err(|error| Status::bad_request(error.to_string()))?;
    } else {
        merge_patch(&mut value, &write.body);
    }
    Ok(value)
}

fn not_found(key: ObjectKey<'_>) -> Status {
    Status::failure(Reason::NotFound, format!("{} {:?} not found", key.resource, key.name))
}
