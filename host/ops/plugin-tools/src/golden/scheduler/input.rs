//! The input of a scheduler test. Reading its objects adds what every object in a cluster has.

use super::moves::Move;
use crate::golden::error::OBJECTS_BY_RESOURCE;
use crate::golden::format::{check_names, described, time_in_milliseconds};
use crate::golden::objects::{ByResource, each, each_resource};
use crate::golden::{InputError, TestInput, defaults};
use crate::head::{Metadata, lenient};
use crate::workbench::CheckObject;
use orlop_apimachinery::Object;
use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::patch::merge_patch;
use orlop_plugin::{Manifest, did_you_mean};
use orlop_plugin_set::access;
use orlop_scheduler::engine::NodeUsage;
use orlop_scheduler::objects::WatchKey;
use orlop_simulator::ObjectKey;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The start of the uid of an object for which the input has none.
pub(super) const GENERATED_UID_PREFIX: &str = "00000000-0000-4000-8000-";

described! {
    by_resource = OBJECTS_BY_RESOURCE;
    measurements = "a map from node names to their cpu and memory";
}

/// See the module.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct SchedulerInput {
    #[serde(rename = "config")]
    _config: IgnoredAny,
    #[serde(deserialize_with = "time_in_milliseconds")]
    pub(super) now: Option<u64>,
    pub(crate) nodes: Vec<Value>,
    pub(crate) placed: Vec<Value>,
    #[serde(deserialize_with = "by_resource")]
    pub(in crate::golden) objects: ByResource,
    pub(crate) pods: Vec<Value>,
    /// Whether each pod is placed on its best node.
    pub(super) place: bool,
    #[serde(deserialize_with = "measurements")]
    pub(super) usage: Option<Map<String, Value>>,
    pub(crate) moves: Vec<Move>,
    namespaces: Vec<Value>,
    services: Vec<Value>,
    replicationcontrollers: Vec<Value>,
    replicasets: Vec<Value>,
    statefulsets: Vec<Value>,
    deviceclasses: Vec<Value>,
    pub(super) devices: Vec<Value>,
}

/// A field of the input that lists objects.
struct List<'a> {
    field: &'static str,
    api_version: &'static str,
    resource: &'static str,
    objects: &'a mut Vec<Value>,
}

impl SchedulerInput {
    fn lists(&mut self) -> [List<'_>; 9] {
        [
            ("nodes", "v1", "nodes", &mut self.nodes),
            ("placed", "v1", "pods", &mut self.placed),
            ("pods", "v1", "pods", &mut self.pods),
            ("namespaces", "v1", "namespaces", &mut self.namespaces),
            ("services", "v1", "services", &mut self.services),
            ("replicationcontrollers", "v1", "replicationcontrollers", &mut self.replicationcontrollers),
            ("replicasets", "apps/v1", "replicasets", &mut self.replicasets),
            ("statefulsets", "apps/v1", "statefulsets", &mut self.statefulsets),
            ("deviceclasses", "resource.k8s.io/v1", "deviceclasses", &mut self.deviceclasses),
        ]
        .map(|(field, api_version, resource, objects)| List {
            field,
            api_version,
            resource,
            objects,
        })
    }
}

impl TestInput for SchedulerInput {
    fn prepare(&mut self, _: &Manifest, check: CheckObject) -> Result<(), InputError> {
        let further = self.objects.clone();
        for mut list in self.lists() {
            list.merge_copies(&further);
            each(list.field, (list.api_version, list.resource), list.objects, check)?;
            if list.resource == "pods" {
                list.objects.iter_mut().for_each(defaults::complete_pod);
            }
        }
        each_resource(&mut self.objects, check)
    }
}

/// A view of the fields of a pod's spec that say where it runs, and which profile decides that.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PodPlacement<'a> {
    #[serde(deserialize_with = "lenient")]
    node_name: &'a str,
    #[serde(deserialize_with = "lenient")]
    pub(super) scheduler_name: &'a str,
}

impl<'a> PodPlacement<'a> {
    /// The types of the pod's fields have been checked.
    pub(super) fn of(pod: &'a Value) -> Self {
        #[derive(Deserialize)]
        struct Pod<'a> {
            #[serde(borrow)]
            spec: PodPlacement<'a>,
        }

        Pod::deserialize(pod).map(|pod| pod.spec).unwrap_or_default()
    }
}

/// An object of the input.
#[derive(Clone)]
pub(super) struct InputObject {
    /// Its path in the input.
    pub(super) at: String,
    /// The field of the input that has it.
    pub(super) list: &'static str,
    api_version: String,
    resource: String,
    pub(super) object: Arc<Object>,
    /// The node of a pod.
    pub(super) node: String,
}

impl InputObject {
    pub(super) fn key(&self) -> ObjectKey<'_> {
        ObjectKey::of(&self.api_version, &self.resource, &self.object)
    }

    fn identity(&self) -> [String; 4] {
        [&self.api_version, &self.resource, self.object.namespace(), self.object.name()].map(str::to_owned)
    }
}

impl List<'_> {
    /// Gives each object the further fields of its copy under `objects`. This must precede the defaults, which would
    /// override those fields.
    fn merge_copies(&mut self, further: &ByResource) {
        let Some(copies) = further.get(&format!("{}/{}", self.api_version, self.resource)) else { return };
        let identity = |object: &Value| {
            let metadata = Metadata::of(object);
            [metadata.namespace_or("default"), metadata.name].map(str::to_owned)
        };

        for object in &mut *self.objects {
            let Some(mut merged) = copies.iter().find(|copy| identity(copy) == identity(object)).cloned()
            else {
                continue;
            };
            if self.field == "pods" {
                // The test decides whether and where the pod runs.
                merge_patch(&mut merged, &json!({ "spec": { "nodeName": null }, "status": null }));
            }
            merge_patch(&mut merged, object);
            *object = merged;
        }
    }
}

/// Returns all objects: those of the lists, and then the others under `objects`.
pub(super) fn objects(mut input: SchedulerInput) -> Result<Vec<InputObject>, InputError> {
    let mut all = Vec::new();
    for List { field, api_version, resource, objects } in input.lists() {
        for (i, object) in objects.iter().enumerate() {
            all.push(read(format!("{field}[{i}]"), field, (api_version, resource), object, all.len())?);
        }
    }
    check_pods(&all, input.place)?;

    let listed: BTreeSet<_> = all.iter().map(InputObject::identity).collect();
    for (kind, objects) in &input.objects {
        let resource = kind.rsplit_once('/').ok_or_else(InputError::invalid_objects)?;
        for (i, object) in objects.iter().enumerate() {
            let object = read(format!("objects.{kind}[{i}]"), "objects", resource, object, all.len())?;
            if !listed.contains(&object.identity()) {
                all.push(object);
            }
        }
    }
    Ok(all)
}

/// `number` makes its uid.
fn read(
    at: String,
    list: &'static str,
    (api_version, resource): (&str, &str),
    given: &Value,
    number: usize,
) -> Result<InputObject, InputError> {
    if Metadata::of(given).name.is_empty() {
        return Err(InputError::missing(format!("{at}.metadata.name")));
    }

    let uid = format!("{GENERATED_UID_PREFIX}{number:012}");
    let (group, version) = split_api_version(api_version);
    let row = orlop_registry::find(group, version, resource);
    let namespace = row.filter(|row| row.namespaced).map(|_| "default");

    let node = PodPlacement::of(given).node_name;
    let phase = if node.is_empty() { "Pending" } else { "Running" };
    let status = ((api_version, resource) == ("v1", "pods")).then(|| json!({ "phase": phase }));

    // As a patch, these defaults leave out the fields that do not apply.
    let defaults = json!({
        "apiVersion": api_version,
        "kind": row.map(|row| &*row.kind),
        "metadata": { "uid": uid, "namespace": namespace },
        "status": status,
    });
    let mut object = Value::Null;
    merge_patch(&mut object, &defaults);
    merge_patch(&mut object, given);

    match Object::from_value(&object) {
        Ok(object) => Ok(InputObject {
            at,
            list,
            api_version: api_version.to_owned(),
            resource: resource.to_owned(),
            object: Arc::new(object),
            node: node.to_owned(),
        }),
        Err(source) => Err(InputError::Object { at, source }),
    }
}

/// Rejects pods that cannot exist together. A pod that is only evaluated may have a successor with its name.
fn check_pods(objects: &[InputObject], places_pods: bool) -> Result<(), InputError> {
    let mut names = BTreeSet::new();
    let mut uids = BTreeSet::new();

    for pod in objects.iter().filter(|it| it.resource == "pods") {
        let at = |field: &str| format!("{}.{field}", pod.at);
        let is_placed = pod.list == "placed";
        match (is_placed, pod.node.is_empty()) {
            (true, true) => return Err(InputError::missing(at("spec.nodeName"))),
            (false, false) => {
                return Err(InputError::mismatch(
                    at("spec.nodeName"),
                    "omitted; list the pod under `placed`",
                ));
            }
            _ => {}
        }

        if names.contains(&pod.identity()) {
            return Err(InputError::mismatch(at("metadata.name"), "unique in its namespace"));
        }
        if uids.contains(pod.object.uid()) {
            return Err(InputError::mismatch(at("metadata.uid"), "unique"));
        }
        if is_placed || places_pods {
            names.insert(pod.identity());
            uids.insert(pod.object.uid());
        }
    }
    Ok(())
}

/// Rejects the resources under `objects` that the plugin can neither read nor write.
pub(super) fn check_resources(
    input: &SchedulerInput,
    watches: &BTreeSet<WatchKey>,
    manifest: &Manifest,
) -> Result<(), InputError> {
    let watched: Vec<String> =
        watches.iter().map(|it| format!("{}/{}", it.api_version, it.resource)).collect();
    let grants = access::grants(&manifest.permissions);
    let is_written = |kind: &str| {
        let Some((api_version, resource)) = kind.rsplit_once('/') else { return false };
        let (group, _) = split_api_version(api_version);
        let allows = |verb: &str, subresource: &str| {
            grants.iter().any(|grant| grant.allows(verb, group, resource, subresource))
        };
        ["create", "update", "patch", "delete"].iter().any(|verb| allows(verb, "") || allows(verb, "status"))
    };

    match input.objects.keys().find(|kind| !watched.contains(kind) && !is_written(kind)) {
        Some(kind) => Err(InputError::NotWatched {
            at: "objects".to_owned(),
            resource: kind.clone(),
            suggestion: did_you_mean(kind, watched.iter().map(String::as_str)),
        }),
        None => Ok(()),
    }
}

/// Returns the measurements by node. Nodes without one are unknown.
pub(super) fn usage(input: &SchedulerInput) -> Result<Vec<(&str, NodeUsage)>, InputError> {
    let mut measurements = Vec::new();
    for (node, measured) in input.usage.iter().flatten() {
        let at = format!("usage.{node}");
        check_names(measured, &at, &["cpu", "memory"])?;
        let measured = NodeUsage::from_value(measured)
            .ok_or_else(|| InputError::mismatch(&at, "two quantities, such as {cpu: 500m, memory: 1Gi}"))?;
        measurements.push((node.as_str(), measured));
    }
    Ok(measurements)
}
