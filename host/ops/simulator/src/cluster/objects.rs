//! The objects that the scheduler and its plugins watch, and the writes that plugins request.
//!
//! A write is applied as it is: there is no admission, validation or authorization, and no controller reacts to it.

use super::{Cluster, Setup};
use crate::error::Error;
use orlop_apimachinery::json::text;
use orlop_apimachinery::patch::{json_patch, merge_patch};
use orlop_apimachinery::selector::Selector;
use orlop_apimachinery::{ErrorChain, Gvr, Object, Reason, Status};
use orlop_batch::{ADVANCE_RESERVATIONS, BATCH_QUEUES};
use orlop_client::ApiError;
use orlop_client::write::{Op, Write};
use orlop_scheduler::Engine;
use orlop_scheduler::action::WriteError;
use orlop_scheduler::engine::BatchKind;
use orlop_scheduler::objects::WatchKey;
use orlop_scheduler::pod::Uid;
use orlop_scheduler::surroundings::Surrounding;
use serde_json::Value;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

/// The API version, resource, namespace and name of an object.
type Key = [String; 4];

/// All objects except pods and nodes.
pub(super) struct Objects {
    watches: Vec<(WatchKey, Selector)>,
    stored: BTreeMap<Key, Value>,
    /// Whether plugins have yet to be told about a change.
    is_changed: bool,
    pub(super) has_reservations: bool,
    generated_names: u64,
    /// The namespaces and names of the recorded pods that exist.
    pod_names: HashSet<(String, String)>,
}

pub(super) fn to_object(value: &Value) -> Result<Arc<Object>, Error> {
    let invalid = |error| {
        Error::Invalid(format!("the object {} is invalid: {}", value["metadata"]["name"], ErrorChain(&error)))
    };
    Object::from_value(value).map(Arc::new).map_err(invalid)
}

impl Objects {
    pub(super) fn new(engine: &mut Engine) -> Self {
        for watch in engine.watches() {
            engine.plugins().watch_permitted(&watch, true);
        }

        let selector =
            |watch: &WatchKey| Selector::parse(&watch.label_selector).unwrap_or_else(|_| Selector::nothing());
        let watches = engine.watches().into_iter().map(|watch| (watch.clone(), selector(&watch))).collect();
        Self {
            watches,
            stored: BTreeMap::new(),
            is_changed: true,
            has_reservations: false,
            generated_names: 0,
            pod_names: HashSet::new(),
        }
    }

    /// Reserves the name of a recorded pod, and returns whether it was free.
    pub(super) fn claim_name(&mut self, namespace: &str, name: &str) -> bool {
        self.pod_names.insert((namespace.to_owned(), name.to_owned()))
    }

    /// Passes a change to the watches that it concerns.
    pub(super) fn notify(
        &mut self,
        engine: &mut Engine,
        (api_version, resource): (&str, &str),
        (namespace, name): (&str, &str),
        object: Option<&Arc<Object>>,
    ) {
        for (watch, selector) in &self.watches {
            let is_in_scope = watch.namespace.is_empty() || watch.namespace == namespace;
            if watch.resource == resource && watch.api_version == api_version && is_in_scope {
                let selected = object.filter(|object| selector.matches_with(|key| object.label(key)));
                engine.plugins().watched(watch, namespace, name, selected.cloned());
                self.is_changed = true;
            }
        }
    }

    /// Tells the plugins about the changes since the last call.
    pub(super) fn flush(&mut self, engine: &mut Engine, now: Instant) {
        if std::mem::take(&mut self.is_changed) {
            engine.objects_changed(now);
        }
    }
}

impl Cluster<'_> {
    pub(super) fn load_objects(&mut self) -> Result<(), Error> {
        let Setup { workload, queued, queues, .. } = self.setup;
        let implied = queued.implied_queues(workload);
        for context in workload.objects.iter().chain(&implied).chain(queues.iter().map(|queue| &queue.0)) {
            let metadata = &context.object["metadata"];
            let key = [
                &context.api_version,
                &context.resource,
                text(&metadata["namespace"]),
                text(&metadata["name"]),
            ];
            self.store(key.map(str::to_owned), Some(context.object.clone()))?;
        }
        Ok(())
    }

    fn store(&mut self, key: Key, value: Option<Value>) -> Result<(), Error> {
        let (object, now) = (value.as_ref().map(to_object).transpose()?, self.instant());
        let [api_version, resource, namespace, name] = &key;
        let is_it = |gvr: &Gvr| gvr.resource == *resource && gvr.api_version() == *api_version;
        if let Some(kind) = Surrounding::ALL.into_iter().find(|kind| is_it(&kind.gvr())) {
            self.engine.surrounding(kind, namespace, name, object.as_deref(), now);
        } else if is_it(&BATCH_QUEUES) {
            self.engine.batch_mut().object(BatchKind::Queue, namespace, name, object.as_deref(), now);
        } else if is_it(&ADVANCE_RESERVATIONS) {
            self.objects.has_reservations = true;
            self.engine.batch_mut().object(BatchKind::Reservation, namespace, name, object.as_deref(), now);
        }
        self.objects.notify(&mut self.engine, (api_version, resource), (namespace, name), object.as_ref());
        match value {
            Some(value) => self.objects.stored.insert(key, value),
            None => self.objects.stored.remove(&key),
        };
        Ok(())
    }

    pub(super) fn publish_pod(&mut self, pod: &Arc<Object>, exists: bool) {
        let (namespace, name, state) = (pod.namespace(), pod.name(), exists.then_some(pod));
        self.engine.pod(namespace, name, state, self.instant());
        self.objects.notify(&mut self.engine, ("v1", "pods"), (namespace, name), state);
        if !exists && !self.objects.pod_names.is_empty() {
            self.objects.pod_names.remove(&(namespace.to_owned(), name.to_owned()));
        }
    }

    /// Performs a write that a plugin requested while the pod `placed` was being placed.
    pub(super) fn write(&mut self, write: &[u8], placed: &Uid) -> Result<(), WriteError> {
        let write: Write = serde_json::from_slice(write).map_err(WriteError::Malformed)?;
        let result = match write.resource.as_str() {
            _ if write.op == Op::Event => Ok(()),
            "pods" => self.write_pod(&write, placed),
            _ => self.write_object(&write),
        };
        match result.map_err(ApiError::from) {
            Err(error) if !write.ignores(&error) => Err(error.into()),
            _ => Ok(()),
        }
    }

    fn write_pod(&mut self, write: &Write, uid: &Uid) -> Result<(), Status> {
        let name = if write.name.is_empty() { text(&write.body["metadata"]["name"]) } else { &write.name };
        let Some(pod) = self
            .pods
            .get_mut(uid)
            .filter(|pod| (pod.object.namespace(), pod.object.name()) == (&write.namespace, name))
        else {
            return Err(unsupported("a write to a pod other than the one being placed"));
        };
        match (write.op, write.subresource.as_str()) {
            (Op::Create, "binding") => {
                match self.bind(uid, text(&write.body["target"]["name"])).map_err(bad_request)? {
                    true => Ok(()),
                    false => Err(Status::failure(
                        Reason::Conflict,
                        "the pod is already bound, or the node does not exist",
                    )),
                }
            }
            (Op::Patch, "" | "status") => {
                let mut value = pod.object.to_value();
                patch(&mut value, write)?;
                let object = to_object(&value).map_err(bad_request)?;
                let is_same = |field| object.part(field) == pod.object.part(field);
                if !is_same("spec")
                    || (object.namespace(), object.name(), object.uid()) != (&write.namespace, name, &**uid)
                {
                    return Err(unsupported("a change of a pod's spec or identity"));
                }
                pod.object = object.clone();
                self.publish_pod(&object, true);
                Ok(())
            }
            _ => Err(unsupported("this write to a pod")),
        }
    }

    fn write_object(&mut self, write: &Write) -> Result<(), Status> {
        let mut body = write.body.clone();
        let mut name =
            if write.name.is_empty() { text(&body["metadata"]["name"]) } else { &write.name }.to_owned();
        if name.is_empty() && write.op == Op::Create {
            self.objects.generated_names += 1;
            name = format!("{}{}", text(&body["metadata"]["generateName"]), self.objects.generated_names);
        }
        let key = [write.api_version.clone(), write.resource.clone(), write.namespace.clone(), name.clone()];
        let value = match (write.op, self.objects.stored.get(&key).cloned()) {
            _ if write.resource == "nodes" => return Err(unsupported("a write to a node")),
            (Op::DeleteCollection | Op::Event, _) => return Err(unsupported("deleting a collection")),
            (Op::Create, Some(_)) => {
                return Err(Status::failure(Reason::AlreadyExists, format!("{name:?} already exists")));
            }
            (Op::Create, None) | (Op::Update, Some(_)) => {
                merge_patch(
                    &mut body,
                    &serde_json::json!({ "metadata": { "namespace": write.namespace, "name": name } }),
                );
                Some(body)
            }
            (_, None) => {
                return Err(Status::failure(
                    Reason::NotFound,
                    format!("{} {name:?} not found", write.resource),
                ));
            }
            (Op::Patch, Some(mut value)) => patch(&mut value, write).map(|()| Some(value))?,
            (Op::Delete, Some(_)) => None,
        };
        self.store(key, value).map_err(bad_request)
    }
}

fn patch(value: &mut Value, write: &Write) -> Result<(), Status> {
    if write.json_patch {
        return json_patch(value, &write.body).map_err(bad_request);
    }
    merge_patch(value, &write.body);
    Ok(())
}

fn bad_request(error: impl ToString) -> Status {
    Status::bad_request(error.to_string())
}

fn unsupported(what: &str) -> Status {
    Status::bad_request(format!("the simulator does not support {what}"))
}
