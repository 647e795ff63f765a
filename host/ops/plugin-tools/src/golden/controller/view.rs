//! Translates between the objects of a test and those of its cluster. Pure.
//!
//! A stored object has more than the test gave it, such as a UID. The plugin does not see those fields, so that an expected
//! output depends only on its test. It sees no real resourceVersion either, because the leader's Lease advances them.

use crate::golden::scenario::{ObjectId, Scenario};
use crate::head::{Head, Metadata};
use orlop_apimachinery::Gvr;
use orlop_apimachinery::json::text;
use orlop_apimachinery::patch::merge_patch;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The resourceVersions that the plugin's writes cause are counted from here.
const FIRST_VERSION: usize = 1000;
/// No object of a test has this resourceVersion.
const STALE_VERSION: &str = "1000000000";

const VERSION: &str = "/metadata/resourceVersion";

struct Version {
    id: ObjectId,
    shown: String,
    real: String,
}

pub(super) struct View {
    scenario: Arc<Scenario>,
    /// The test's objects as they are stored when the decision starts.
    initial: BTreeMap<ObjectId, Value>,
    /// The versions after that.
    versions: Vec<Version>,
}

impl View {
    pub(super) fn new(scenario: Arc<Scenario>, revisions: &BTreeMap<ObjectId, u64>) -> Self {
        let mut initial = scenario.objects.clone();
        for (id, object) in &mut initial {
            set_version(object, revisions.get(id).map(ToString::to_string).as_deref());
        }
        Self { scenario, initial, versions: Vec::new() }
    }

    /// Notes the primary as the host has it, which may have added a finalizer.
    pub(super) fn note_primary(&mut self, object: &Value) {
        if let Some(id) = &self.scenario.primary {
            self.initial.insert(id.clone(), object.clone());
        }
    }

    /// Changes an object of the cluster to the form in which the plugin receives it.
    pub(super) fn show(&mut self, gvr: &Gvr, object: &mut Value) {
        let metadata = Metadata::of(object);
        let id = self.id(gvr, metadata.namespace, metadata.name);
        let real = metadata.resource_version.to_owned();
        if real.is_empty() {
            return;
        }

        let initial = self.initial.get(&id).filter(|it| Metadata::of(it).uid == metadata.uid);
        if let Some((initial, given)) = initial.zip(self.scenario.given.get(&id)) {
            restore(object, initial, given);
            if version_of(initial) == real {
                return;
            }
            if version_of(given).is_empty() {
                set_version(object, None);
                return;
            }
        }

        let known = self.versions.iter().position(|version| version.id == id && version.real == real);
        let shown = (FIRST_VERSION + known.unwrap_or(self.versions.len())).to_string();
        set_version(object, Some(&shown));
        if known.is_none() {
            self.versions.push(Version { id, shown, real });
        }
    }

    /// Adds the namespace that the plugin lacks only because the test has omitted it.
    pub(super) fn complete_namespace(&self, gvr: &Gvr, namespace: &mut String) {
        let is_omitted = |(id, given): (&ObjectId, &Value)| {
            !id.namespace.is_empty() && Metadata::of(given).namespace.is_empty()
        };
        if namespace.is_empty() && self.is_namespaced(gvr) && self.scenario.given.iter().any(is_omitted) {
            self.scenario.namespace().clone_into(namespace);
        }
    }

    pub(super) fn id(&self, gvr: &Gvr, namespace: &str, name: &str) -> ObjectId {
        let namespace = if self.is_namespaced(gvr) { namespace } else { "" };
        ObjectId { gvr: gvr.clone(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    fn is_namespaced(&self, gvr: &Gvr) -> bool {
        self.scenario.resources.find(&gvr.api_version(), &gvr.resource).is_some_and(|row| row.namespaced)
    }

    /// Returns the real resourceVersion for one that the plugin has seen. An empty one stands for the initial version of an
    /// object for which the test names none.
    pub(super) fn real_version(&self, id: &ObjectId, shown: &str) -> Option<String> {
        let later = self.versions.iter().find(|version| version.id == *id && version.shown == shown);
        let initial = || {
            let is_initial = version_of(self.scenario.given.get(id)?) == shown;
            self.initial.get(id).filter(|_| is_initial).map(version_of)
        };
        let stale = (!shown.is_empty()).then_some(STALE_VERSION);
        later.map(|version| version.real.as_str()).or_else(initial).or(stale).map(str::to_owned)
    }

    /// Changes the body of a write to the form in which the cluster receives it.
    pub(super) fn complete_body(&self, id: &ObjectId, body: &mut Value) {
        let translate = |version: Option<&mut Value>| {
            if let Some(version) = version.filter(|it| !text(it).is_empty()) {
                *version = self.real_version(id, text(version)).into();
            }
        };
        translate(body.pointer_mut(VERSION));
        for operation in body.as_array_mut().into_iter().flatten().filter(|it| it["path"] == VERSION) {
            translate(operation.get_mut("value"));
        }

        let owners = body.pointer_mut("/metadata/ownerReferences").and_then(Value::as_array_mut);
        owners.into_iter().flatten().for_each(|owner| self.complete_owner(owner));
    }

    /// Adds the fields of an owner reference that the plugin lacks only because the test has omitted them.
    fn complete_owner(&self, owner: &mut Value) {
        let Ok(reference) = OwnerReference::deserialize(&*owner) else { return };
        let is_owner = |id: &&ObjectId| {
            let is_of_kind = |kind: &str| kind.is_empty() || Head::of(&self.initial[*id]).kind == kind;
            reference.name.as_ref() == Some(&id.name)
                && is_of_kind(reference.kind.as_deref().unwrap_or_default())
        };
        let Some(id) = self.scenario.primary.iter().chain(self.initial.keys()).find(is_owner) else { return };

        let given = Head::of(&self.scenario.given[id]);
        let stored = Head::of(&self.initial[id]);
        let complete = |own: Option<String>, given: &str, stored: &str| {
            if own.as_deref().is_none_or(str::is_empty) && given.is_empty() {
                Some(stored.to_owned())
            } else {
                own
            }
        };
        let completed = OwnerReference {
            api_version: complete(reference.api_version, given.api_version, stored.api_version),
            kind: complete(reference.kind, given.kind, stored.kind),
            uid: complete(reference.uid, given.metadata.uid, stored.metadata.uid),
            name: reference.name,
        };
        merge_patch(owner, &json!(completed));
    }
}

/// An owner reference in a plugin's write, which may lack any field. The API server rejects a malformed one.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct OwnerReference {
    api_version: Option<String>,
    kind: Option<String>,
    name: Option<String>,
    uid: Option<String>,
}

fn version_of(object: &Value) -> &str {
    Metadata::of(object).resource_version
}

fn set_version(object: &mut Value, version: Option<&str>) {
    merge_patch(object, &json!({ "metadata": { "resourceVersion": version } }));
}

/// Restores the test's value of each field that still has its initial one.
fn restore(object: &mut Value, initial: &Value, given: &Value) {
    let Some(fields) = object.as_object_mut() else { return };
    fields.retain(|name, value| {
        if *value != initial[name] {
            restore(value, &initial[name], &given[name]);
            return true;
        }
        value.clone_from(&given[name]);
        given.get(name).is_some()
    });
}
