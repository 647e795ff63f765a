//! Runs a handler in a test. Its writes change a copy of the test's objects, which its later reads see.

use super::fixtures::Fixtures;
use super::writes;
use orlop_apimachinery::json::pointer::{items, text};
use orlop_apimachinery::{Gvr, Status};
use orlop_plugin::controller::ControllerWorld;
use orlop_plugin::{PluginError, Slot};
use orlop_queries::steps::{Droppable, Rejection, Reply, Step, Verb, Write};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::mpsc;

/// Calls a handler. `perform` borrows the test, so the guest runs on another thread.
pub(super) fn run(
    slot: &mut Slot<ControllerWorld>,
    request: &str,
    mut perform: impl FnMut(Step) -> Reply,
) -> Result<Vec<u8>, PluginError> {
    let (send_step, steps) = mpsc::channel();
    let (send_reply, replies) = mpsc::channel();
    let forward = move |step| send_step.send(step).ok().and_then(|()| replies.recv().ok());

    std::thread::scope(|scope| {
        let guest = scope.spawn(move || {
            slot.reconcile_with(
                request.as_bytes(),
                Box::new(move |step| forward(step).unwrap_or(Reply::Interrupted)),
            )
        });
        for step in steps {
            // The guest has failed if it no longer listens, and its result says why.
            let _ = send_reply.send(perform(step));
        }
        guest.join().unwrap_or(Err(PluginError::Gone))
    })
}

/// The objects that a run has written, by `apiVersion`, resource, namespace and name. Null means deleted.
#[derive(Default)]
pub(super) struct Changes(BTreeMap<[String; 4], Value>);

impl Changes {
    pub(super) fn get(&self, key: [&str; 4]) -> Option<&Value> {
        self.0.get(&key.map(str::to_owned))
    }

    /// Applies the changes to a sorted list. An empty namespace stands for all.
    pub(super) fn update_list<'v>(
        &'v self,
        [api_version, resource, namespace]: [&str; 3],
        list: &mut Vec<&'v Value>,
    ) {
        let identity =
            |object: &'v Value| [text(object, "/metadata/namespace"), text(object, "/metadata/name")];
        list.retain(|object| {
            let [namespace, name] = identity(object);
            self.get([api_version, resource, namespace, name]).is_none()
        });

        for ([written_version, written_resource, written_namespace, _], object) in &self.0 {
            let is_listed = written_version == api_version
                && written_resource == resource
                && (namespace.is_empty() || written_namespace == namespace);
            if is_listed && !object.is_null() {
                list.push(object);
            }
        }
        list.sort_by_key(|object| identity(object));
    }

    /// Rejects only the creation of an existing object, and a field that would be dropped. A test need not have the target of a
    /// write.
    pub(super) fn write(&mut self, fixtures: Fixtures<'_>, write: &Write) -> Reply {
        if let Some(sent) = write.droppable().into_iter().find(|sent| self.drops(fixtures, write, *sent)) {
            let Status { code, reason, message, .. } = Status::bad_request(sent.message());
            return Reply::Rejected(Rejection { code, reason, message });
        }

        let existing = self.existing(fixtures, write).cloned();
        let mut stored = match (write.verb, existing) {
            (Verb::Delete(_), _) => Value::Null,
            (Verb::Create, Some(_)) if write.subresource.is_empty() => {
                let gvr = Gvr::from_api_version(&write.api_version, &write.resource);
                let Status { code, reason, message, .. } = Status::already_exists(&gvr, &write.name);
                return Reply::Rejected(Rejection { code, reason, message });
            }
            (Verb::Create | Verb::Apply, None) if write.subresource.is_empty() => write.body.clone(),
            (_, Some(old)) if matches!(write.subresource.as_str(), "" | "status") => {
                let row = fixtures.resources.find(&write.api_version, &write.resource);
                let is_strategic = matches!(write.verb, Verb::Apply | Verb::StrategicMergePatch);
                writes::patched(row, &old, &write.body, is_strategic).unwrap_or(old)
            }
            _ => return Reply::Objects(vec![write.body.to_string()]),
        };

        let mut name = write.name.clone();
        if let Some(metadata) = stored.get_mut("metadata").filter(|metadata| metadata.is_object()) {
            if name.is_empty() {
                name = format!("{}{:05}", text(metadata, "/generateName"), self.0.len());
            }
            metadata["name"] = name.as_str().into();
            if !write.namespace.is_empty() {
                metadata["namespace"] = write.namespace.as_str().into();
            }
        }

        let reply = Reply::Objects(vec![stored.to_string()]);
        self.0.insert(
            [write.api_version.clone(), write.resource.clone(), write.namespace.clone(), name],
            stored,
        );
        reply
    }

    fn drops(&self, fixtures: Fixtures<'_>, write: &Write, sent: Droppable<'_>) -> bool {
        let row = fixtures.resources.find(&write.api_version, &write.resource);
        let Some(row) = row.filter(|row| row.subresource("status").is_some()) else { return false };

        // Some built-in types keep these, as a Node does with the status that it is created with.
        let depends_on_type = write.verb == Verb::Create || sent.field().starts_with("metadata.");
        if depends_on_type && row.custom.is_none() {
            return false;
        }

        let mut sources: Vec<&Value> = self.existing(fixtures, write).into_iter().collect();
        if sent.may_be_from_another_object() {
            sources.extend(items(fixtures.request, "/children").chain([&fixtures.request["object"]]));
            sources.extend(fixtures.list(&write.api_version, &write.resource, None));
        }
        !sources.iter().any(|object| sent.is_in(&object[sent.field()]))
    }

    fn existing<'v>(&'v self, fixtures: Fixtures<'v>, write: &Write) -> Option<&'v Value> {
        let Write { api_version, resource, namespace, name, .. } = write;
        if let Some(written) = self.get([api_version, resource, namespace, name]) {
            return Some(written).filter(|written| !written.is_null());
        }

        let kind = fixtures.resources.find(api_version, resource).map(|row| &*row.kind);
        let is_target = |object: &&Value| {
            object["apiVersion"] == *api_version
                && kind.is_none_or(|kind| object["kind"] == kind)
                && text(object, "/metadata/namespace") == namespace
                && text(object, "/metadata/name") == name
        };
        let sent = items(fixtures.request, "/children").chain([&fixtures.request["object"]]).find(is_target);
        sent.or_else(|| fixtures.get(api_version, resource, namespace, name))
    }
}
