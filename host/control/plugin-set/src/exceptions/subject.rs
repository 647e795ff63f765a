//! The object that a request is about, and the workloads that have made it.
//!
//! Only the request is read. The controller of an object's controller is therefore known only by the name that it has
//! given to the latter.

use crate::policy::signature::matches;
use orlop_apimachinery::{Gvr, ObjectMeta, OwnerReference};
use orlop_client::admission::AdmissionRequest;
use orlop_plugin_api::ExceptedObject;
use serde::Deserialize;
use std::cell::OnceCell;

/// The API version and the kind of each workload, and the kind of objects that its controller makes.
const WORKLOADS: [(&str, &str, &str); 9] = [
    ("apps/v1", "DaemonSet", "ControllerRevision"),
    ("apps/v1", "DaemonSet", "Pod"),
    ("apps/v1", "Deployment", "ReplicaSet"),
    ("apps/v1", "ReplicaSet", "Pod"),
    ("apps/v1", "StatefulSet", "ControllerRevision"),
    ("apps/v1", "StatefulSet", "Pod"),
    ("batch/v1", "CronJob", "Job"),
    ("batch/v1", "Job", "Pod"),
    ("v1", "ReplicationController", "Pod"),
];

/// The name of a CronJob's Job ends with its scheduled time, in minutes since 1970.
const SCHEDULED_TIME_DIGITS: usize = 8;

pub(super) struct Subject<'r> {
    request: &'r AdmissionRequest,
    /// `None` for the scale of a custom resource.
    kind: Option<&'r str>,
    /// Computed only if an exception names other objects.
    workloads: OnceCell<Vec<Workload>>,
}

struct Workload {
    kind: &'static str,
    name: String,
}

impl<'r> Subject<'r> {
    pub(super) fn of(request: &'r AdmissionRequest) -> Self {
        Self { request, kind: kind_of(request), workloads: OnceCell::new() }
    }

    /// Whether it is a namespace that matches the pattern, or is in one.
    pub(super) fn is_in(&self, pattern: &str) -> bool {
        let AdmissionRequest { gvr, name, namespace, .. } = self.request;
        let is_namespace = gvr.group.is_empty() && gvr.resource == "namespaces";
        let namespace = if is_namespace { name } else { namespace };
        !namespace.is_empty() && matches(pattern, namespace)
    }

    /// Whether it is such an object, or was made by such a workload.
    pub(super) fn belongs_to(&self, object: &ExceptedObject) -> bool {
        if self.has_kind(&object.kind) && self.has_name(&object.name) {
            return true;
        }

        let workloads = self.workloads.get_or_init(|| self.find_workloads());
        workloads.iter().any(|workload| workload.kind == object.kind && matches(&object.name, &workload.name))
    }

    fn has_kind(&self, kind: &str) -> bool {
        match self.kind {
            Some(own) => own == kind,
            None => is_plural_of(&self.request.gvr.resource, kind),
        }
    }

    fn has_name(&self, pattern: &str) -> bool {
        #[derive(Deserialize)]
        struct Unnamed<'o> {
            #[serde(borrow)]
            metadata: Prefix<'o>,
        }

        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Prefix<'o> {
            generate_name: &'o str,
        }

        if !self.request.name.is_empty() {
            return matches(pattern, &self.request.name);
        }

        // The pattern must match every name that can be generated.
        let unnamed = self.request.object.as_ref().and_then(|object| Unnamed::deserialize(object).ok());
        pattern.ends_with('*') && unnamed.is_some_and(|it| matches(pattern, it.metadata.generate_name))
    }

    /// The stored object decides, so that an update cannot claim an exception by adding an owner.
    fn find_workloads(&self) -> Vec<Workload> {
        let Some(kind) = self.kind else { return Vec::new() };
        match (&self.request.old_object, &self.request.object) {
            (Some(old), _) => workloads(kind, old.meta()),
            (None, Some(new)) => {
                ObjectMeta::from_value(new).map_or(Vec::new(), |meta| workloads(kind, &meta))
            }
            (None, None) => Vec::new(),
        }
    }
}

/// The request for a subresource can have another kind, such as `Scale` or `Eviction`.
fn kind_of(request: &AdmissionRequest) -> Option<&str> {
    if request.subresource.is_empty() {
        return Some(&request.gvk.kind);
    }

    let Gvr { group, version, resource } = &request.gvr;
    match orlop_registry::find(group, version, resource) {
        Some(row) => Some(&row.kind),
        None => (request.gvk.group == *group).then_some(&*request.gvk.kind),
    }
}

/// Follows the convention of `meta.UnsafeGuessKindToResource`.
fn is_plural_of(resource: &str, kind: &str) -> bool {
    let kind = kind.to_ascii_lowercase();
    let is_regular = resource.strip_prefix(&kind).is_some_and(|ending| matches!(ending, "s" | "es"));
    is_regular || kind.strip_suffix('y').is_some_and(|stem| resource.strip_suffix("ies") == Some(stem))
}

fn workloads(kind: &str, meta: &ObjectMeta) -> Vec<Workload> {
    let Some(controller) = meta.owner_references.iter().find(|owner| owner.controller) else {
        return Vec::new();
    };
    let OwnerReference { api_version, kind: owner_kind, name, .. } = controller;
    let Some(&(_, owner_kind, _)) =
        WORKLOADS.iter().find(|row| **row == (&**api_version, &**owner_kind, kind))
    else {
        return Vec::new();
    };

    let is_template_hash = |suffix: &str| {
        meta.labels.iter().any(|(key, value)| &**key == "pod-template-hash" && **value == *suffix)
    };
    let is_scheduled_time =
        |suffix: &str| suffix.len() == SCHEDULED_TIME_DIGITS && suffix.bytes().all(|it| it.is_ascii_digit());
    let parent = match (owner_kind, name.rsplit_once('-')) {
        ("ReplicaSet", Some((name, suffix))) if is_template_hash(suffix) => Some(("Deployment", name)),
        ("Job", Some((name, suffix))) if is_scheduled_time(suffix) => Some(("CronJob", name)),
        _ => None,
    };

    let all = [(owner_kind, &**name)].into_iter().chain(parent);
    all.map(|(kind, name)| Workload { kind, name: name.to_owned() }).collect()
}
