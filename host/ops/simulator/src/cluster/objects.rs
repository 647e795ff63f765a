//! The objects that a simulation begins with, and the writes that plugins request.

use super::{Cluster, Setup};
use crate::error::Error;
use crate::store::{self, ObjectKey};
use orlop_apimachinery::{ErrorChain, Object, Reason, Status};
use orlop_client::write::{Op, Write};
use orlop_scheduler::action::WriteError;
use orlop_scheduler::pod::Uid;
use orlop_types::resources::ADVANCE_RESERVATIONS;
use serde_json::Value;
use std::sync::Arc;

pub(super) fn to_object(value: &Value) -> Result<Arc<Object>, Error> {
    let invalid = |error| {
        Error::Invalid(format!("the object {} is invalid: {}", value["metadata"]["name"], ErrorChain(&error)))
    };
    Object::from_value(value).map(Arc::new).map_err(invalid)
}

impl Cluster<'_> {
    pub(super) fn load_objects(&mut self) -> Result<(), Error> {
        let Setup { workload, queued, queues, .. } = self.setup;
        let now = self.instant();

        let implied = queued.implied_queues(workload);
        for context in workload.objects.iter().chain(&implied).chain(queues.iter().map(|queue| &queue.object))
        {
            let object = to_object(&context.object)?;
            let key = ObjectKey::of(&context.api_version, &context.resource, &object);
            self.store.set(&mut self.engine, key, Some(object.clone()), now);
            self.has_reservations |= context.resource == *ADVANCE_RESERVATIONS.resource;
        }

        for template in &workload.templates {
            self.store
                .ensure_namespace(&mut self.engine, &template.namespace, now)
                .map_err(|status| Error::Invalid(status.message))?;
        }
        Ok(())
    }

    pub(super) fn publish_pod(&mut self, pod: &Arc<Object>, exists: bool) {
        let key = ObjectKey::pod(pod.namespace(), pod.name());
        let now = self.instant();
        self.store.publish(&mut self.engine, key, exists.then_some(pod), now);

        if !exists && !self.recorded_names.is_empty() {
            self.recorded_names.remove(&(key.namespace.to_owned(), key.name.to_owned()));
        }
    }

    /// Performs a write that a plugin requested while the pod `placed` was being placed.
    pub(super) fn write(&mut self, write: &[u8], placed: &Uid) -> Result<(), WriteError> {
        let now = self.instant();
        store::perform(write, |write| match write.resource.as_str() {
            _ if write.op == Op::Event => Ok(()),
            "pods" => self.write_pod(write, placed),
            "nodes" => Err(unsupported("a write to a node")),
            resource => {
                self.has_reservations |= resource == ADVANCE_RESERVATIONS.resource;
                self.store.apply(&mut self.engine, write, now)
            }
        })
    }

    fn write_pod(&mut self, write: &Write, uid: &Uid) -> Result<(), Status> {
        let name = store::Names::of(write)?.name;
        let Some(pod) = self
            .pods
            .get_mut(uid)
            .filter(|pod| (pod.object.namespace(), pod.object.name()) == (&write.namespace, name))
        else {
            return Err(unsupported("a write to a pod other than the one being placed"));
        };
        match (write.op, write.subresource.as_str()) {
            (Op::Create, "binding") => match self.bind(uid, store::binding_target(write)?) {
                true => Ok(()),
                false => Err(Status::failure(
                    Reason::Conflict,
                    "the pod is already bound, or the node does not exist",
                )),
            },
            (Op::Patch, "" | "status") => {
                let object = to_object(&store::patched(&pod.object, write)?).map_err(bad_request)?;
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
}

fn bad_request(error: impl ToString) -> Status {
    Status::bad_request(error.to_string())
}

fn unsupported(what: &str) -> Status {
    Status::bad_request(format!("the simulator does not support {what}"))
}
