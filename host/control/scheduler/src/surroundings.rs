//! Pod fields that are computed from other objects: `computed.namespaceLabels` from the namespace, and
//! `computed.defaultSelector` from the pod's Services and controller.
//!
//! [`Affected`] describes the pods that a change affects, so that only those are parsed again.

use orlop_apimachinery::{Gvr, Object};
use orlop_types::meta::v1::{LabelSelector, LabelSelectorRequirement};
use orlop_types::{decode_or_warn, kind, nullable, resources};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap, HashSet};

/// The kinds of objects that affect a pod's scheduling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Surrounding {
    /// Provides its labels.
    Namespace,
    /// Provides its selector.
    Service,
    /// Provides its selector.
    ReplicationController,
    /// Provides its selector.
    ReplicaSet,
    /// Provides its selector.
    StatefulSet,
    /// Affects only preemption, not computed fields.
    PodDisruptionBudget,
    /// Can back extended resources.
    DeviceClass,
    /// Affects only the capacity that a planner sees.
    ResourceSlice,
    /// Affects only the requests of queued pods, and is released after a failed placement.
    ResourceClaim,
    /// Can name a batch queue. Only a secondary scheduler needs it, to keep such pods pending.
    Job,
}

impl Surrounding {
    /// The kinds that a cluster's own scheduler needs.
    pub const ALL: [Self; 9] = [
        Self::Namespace,
        Self::Service,
        Self::ReplicationController,
        Self::ReplicaSet,
        Self::StatefulSet,
        Self::PodDisruptionBudget,
        Self::DeviceClass,
        Self::ResourceSlice,
        Self::ResourceClaim,
    ];

    /// Returns the resource of this kind.
    #[must_use]
    pub fn gvr(self) -> Gvr {
        let resource = match self {
            Self::Namespace => &resources::NAMESPACES,
            Self::Service => &resources::SERVICES,
            Self::ReplicationController => &resources::REPLICATION_CONTROLLERS,
            Self::ReplicaSet => &resources::REPLICA_SETS,
            Self::StatefulSet => &resources::STATEFUL_SETS,
            Self::PodDisruptionBudget => &resources::POD_DISRUPTION_BUDGETS,
            Self::DeviceClass => &resources::DEVICE_CLASSES,
            Self::ResourceSlice => &resources::RESOURCE_SLICES,
            Self::ResourceClaim => &resources::RESOURCE_CLAIMS,
            Self::Job => &resources::JOBS,
        };
        resource.clone()
    }

    /// The kind of controller that an owner reference names.
    fn of_owner(api_version: &str, kind: &str) -> Option<Self> {
        match (api_version, kind) {
            ("v1", "ReplicationController") => Some(Self::ReplicationController),
            ("apps/v1", "ReplicaSet") => Some(Self::ReplicaSet),
            ("apps/v1", "StatefulSet") => Some(Self::StatefulSet),
            _ => None,
        }
    }
}

/// The pods that a change affects.
#[derive(Clone, Debug, PartialEq)]
pub struct Affected {
    kind: Surrounding,
    namespace: String,
    name: String,
    /// The old and new selectors of a Service.
    selectors: Vec<Labels>,
}

impl Affected {
    /// Whether placed pods are affected too, rather than only waiting ones.
    #[must_use]
    pub fn placed(&self) -> bool {
        self.kind == Surrounding::Namespace
    }

    /// Whether the pod is one of them.
    #[must_use]
    pub fn concerns(&self, pod: &Object) -> bool {
        if pod.namespace() != self.namespace {
            return false;
        }
        match self.kind {
            Surrounding::Namespace => true,
            Surrounding::Service => self.selectors.iter().any(|s| selects(s, pod)),
            kind => pod.controller_ref().is_some_and(|owner| {
                Surrounding::of_owner(&owner.api_version, &owner.kind) == Some(kind)
                    && *owner.name == *self.name
            }),
        }
    }
}

/// Whether a Service's selector, a map, selects labels. An empty one selects nothing.
fn selects(selector: &Labels, pod: &Object) -> bool {
    !selector.is_empty() && selector.iter().all(|(key, value)| pod.label(key) == Some(value))
}

type Labels = BTreeMap<String, String>;

/// A label selector, as `computed.defaultSelector` has it.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct PodSelector {
    #[serde(skip_serializing_if = "Labels::is_empty")]
    match_labels: Labels,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    match_expressions: Vec<LabelSelectorRequirement>,
}

/// An object that selects pods. `S` is its kind of selector.
#[derive(Default, Deserialize)]
#[serde(default, bound = "S: Default + Deserialize<'de>")]
struct Selecting<S> {
    #[serde(deserialize_with = "nullable")]
    spec: SelectingSpec<S>,
}

#[derive(Default, Deserialize)]
#[serde(default, bound = "S: Default + Deserialize<'de>")]
struct SelectingSpec<S> {
    selector: Option<S>,
    #[serde(deserialize_with = "nullable")]
    template: Template,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Template {
    #[serde(deserialize_with = "nullable")]
    spec: TemplateSpec,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TemplateSpec {
    #[serde(deserialize_with = "nullable")]
    node_name: String,
}

/// Declares the view of a kind that selects pods.
macro_rules! selecting {
    ($($name:ident($selector:ty): $resource:path,)+) => {$(
        #[derive(Deserialize)]
        struct $name(Selecting<$selector>);
        kind!($name, $resource);
    )+};
}

selecting! {
    Service(Labels): resources::SERVICES,
    ReplicationController(Labels): resources::REPLICATION_CONTROLLERS,
    ReplicaSet(LabelSelector): resources::REPLICA_SETS,
    StatefulSet(LabelSelector): resources::STATEFUL_SETS,
}

/// Reads a controller, and gives its selector one form for all kinds.
fn controller_spec(kind: Surrounding, object: &Object) -> Option<SelectingSpec<PodSelector>> {
    let SelectingSpec { selector, template } = match kind {
        Surrounding::ReplicationController => {
            let SelectingSpec { selector, template } =
                decode_or_warn::<ReplicationController>(object)?.0.spec;
            let selector =
                selector.map(|match_labels| PodSelector { match_labels, ..PodSelector::default() });
            return Some(SelectingSpec { selector, template });
        }
        Surrounding::ReplicaSet => decode_or_warn::<ReplicaSet>(object)?.0.spec,
        Surrounding::StatefulSet => decode_or_warn::<StatefulSet>(object)?.0.spec,
        _ => return None,
    };

    let selector = selector.map(|selector| PodSelector {
        match_labels: selector.match_labels.unwrap_or_default(),
        match_expressions: selector.match_expressions.unwrap_or_default(),
    });
    Some(SelectingSpec { selector, template })
}

type Owner = (Surrounding, String);

/// The cached labels and selectors of these objects.
#[derive(Debug, Default)]
pub struct Surroundings {
    reads_labels: bool,
    reads_selector: bool,
    labels: HashMap<String, Value>,
    /// Selectors of Services by namespace and name.
    services: HashMap<String, BTreeMap<String, Labels>>,
    /// Selectors of controllers by namespace.
    owners: HashMap<String, HashMap<Owner, PodSelector>>,
    /// The controllers that were looked up for any pod, whether or not they exist.
    sought: HashMap<String, HashSet<Owner>>,
    /// The controllers that are being deleted or whose pod template names a node, with their namespaces.
    immovable: HashSet<(String, Owner)>,
}

impl Surroundings {
    /// Sets whether plugins read `computed.namespaceLabels` and `computed.defaultSelector`.
    pub fn read(&mut self, labels: bool, selector: bool) {
        (self.reads_labels, self.reads_selector) = (labels, selector);
    }

    /// Records that an object was added, updated or deleted. Returns the pods that must be parsed again, if any.
    pub fn change(
        &mut self,
        kind: Surrounding,
        namespace: &str,
        name: &str,
        object: Option<&Object>,
    ) -> Option<Affected> {
        let affected = |namespace: &str, selectors| {
            let (namespace, name) = (namespace.to_owned(), name.to_owned());
            Some(Affected { kind, namespace, name, selectors })
        };

        match kind {
            Surrounding::Namespace => {
                let labels =
                    object.map(|it| it.meta().labels.iter().map(|(key, value)| (&**key, &**value)).collect());
                let before = replace(&mut self.labels, name, labels.clone());
                (self.reads_labels && before != labels).then(|| affected(name, Vec::new())).flatten()
            }
            Surrounding::Service => {
                let selector =
                    object.and_then(decode_or_warn).and_then(|Service(service)| service.spec.selector);
                let services = self.services.entry(namespace.to_owned()).or_default();
                let before = match &selector {
                    Some(selector) => services.insert(name.to_owned(), selector.clone()),
                    None => services.remove(name),
                };
                if services.is_empty() {
                    self.services.remove(namespace);
                }
                let changed = self.reads_selector && before != selector;
                changed.then(|| affected(namespace, before.into_iter().chain(selector).collect())).flatten()
            }
            _ => {
                let gone = object.is_none();
                let owner = (kind, name.to_owned());
                let SelectingSpec { selector, template } =
                    object.and_then(|it| controller_spec(kind, it)).unwrap_or_default();
                if !template.spec.node_name.is_empty() || object.is_some_and(Object::is_being_deleted) {
                    self.immovable.insert((namespace.to_owned(), owner.clone()));
                } else if !self.immovable.is_empty() {
                    self.immovable.remove(&(namespace.to_owned(), owner.clone()));
                }

                let owners = self.owners.entry(namespace.to_owned()).or_default();
                let before = match &selector {
                    Some(selector) => owners.insert(owner.clone(), selector.clone()),
                    None => owners.remove(&owner),
                };
                if owners.is_empty() {
                    self.owners.remove(namespace);
                }
                let mut sought = false;
                if let Some(of_namespace) = self.sought.get_mut(namespace) {
                    sought = if gone { of_namespace.remove(&owner) } else { of_namespace.contains(&owner) };
                    if of_namespace.is_empty() {
                        self.sought.remove(namespace);
                    }
                }
                (self.reads_selector && sought && before != selector)
                    .then(|| affected(namespace, Vec::new()))
                    .flatten()
            }
        }
    }

    /// Whether the pod's controller is known not to create a replacement for the scheduler to place.
    pub(crate) fn is_immovable(&self, pod: &Object) -> bool {
        let Some(owner) = pod.controller_ref() else { return true };
        Surrounding::of_owner(&owner.api_version, &owner.kind).is_some_and(|kind| {
            self.immovable.contains(&(pod.namespace().to_owned(), (kind, owner.name.to_string())))
        })
    }

    /// Adds the fields that plugins read to a pod's `computed` fields.
    pub fn complete(&mut self, object: &Object, pod: &mut Value) {
        if self.reads_labels {
            let labels = self.labels.get(object.namespace()).cloned().unwrap_or_else(|| json!({}));
            add_computed(pod, [("namespaceLabels", labels)]);
        }
        if self.reads_selector {
            let selector = Some(self.selector_of(object)).filter(|it| *it != PodSelector::default());
            add_computed(pod, [("defaultSelector", json!(selector))]);
        }
    }

    /// The selectors of the pod's Services and of its controller in one.
    ///
    /// Source: `DefaultSelector` of `pkg/scheduler/framework/plugins/helper` of Kubernetes v1.36.
    fn selector_of(&mut self, pod: &Object) -> PodSelector {
        let namespace = pod.namespace();
        let mut all = PodSelector::default();
        for selector in self.services.get(namespace).into_iter().flat_map(BTreeMap::values) {
            if selects(selector, pod) {
                all.match_labels.extend(selector.clone());
            }
        }

        let Some(owner) = pod.controller_ref() else { return all };
        let Some(kind) = Surrounding::of_owner(&owner.api_version, &owner.kind) else { return all };
        let owner = (kind, owner.name.to_string());
        if let Some(selector) = self.owners.get(namespace).and_then(|owners| owners.get(&owner)).cloned() {
            all.match_labels.extend(selector.match_labels);
            all.match_expressions = selector.match_expressions;
        }
        self.sought.entry(namespace.to_owned()).or_default().insert(owner);
        all
    }
}

fn replace(map: &mut HashMap<String, Value>, key: &str, value: Option<Value>) -> Option<Value> {
    match value {
        Some(value) => map.insert(key.to_owned(), value),
        None => map.remove(key),
    }
}

/// Adds fields that depend on other objects to the `computed` fields of a pod.
pub(crate) fn add_computed(pod: &mut Value, fields: impl IntoIterator<Item = (&'static str, Value)>) {
    if let Some(Value::Object(computed)) = pod.get_mut("computed") {
        computed.extend(fields.into_iter().map(|(name, value)| (name.to_owned(), value)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(value: &Value) -> Object {
        Object::from_value(value).unwrap()
    }

    fn pod() -> Value {
        json!({"apiVersion": "v1", "kind": "Pod", "computed": {}, "metadata": {
            "namespace": "shop", "name": "web-1", "labels": {"app": "web", "tier": "front"},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u", "controller": true}],
        }})
    }

    fn named(kind: &str, api_version: &str, spec: &Value) -> Object {
        object(&json!({"apiVersion": api_version, "kind": kind,
            "metadata": {"namespace": "shop", "name": "web", "uid": "x", "resourceVersion": "1"}, "spec": spec}))
    }

    #[test]
    fn services_and_the_owner_make_the_default_selector() {
        let mut surroundings = Surroundings::default();
        surroundings.read(true, true);
        let mut waiting = pod();
        surroundings.complete(&object(&pod()), &mut waiting);
        assert_eq!(waiting["computed"], json!({"namespaceLabels": {}, "defaultSelector": null}));

        let service = named("Service", "v1", &json!({"selector": {"tier": "front"}}));
        let affected = surroundings.change(Surrounding::Service, "shop", "web", Some(&service)).unwrap();
        assert!(affected.concerns(&object(&pod())) && !affected.placed());
        let set = named(
            "ReplicaSet",
            "apps/v1",
            &json!({"selector": {"matchLabels": {"app": "web"},
            "matchExpressions": [{"key": "x", "operator": "Exists"}]}}),
        );
        let affected = surroundings.change(Surrounding::ReplicaSet, "shop", "web", Some(&set)).unwrap();
        assert!(affected.concerns(&object(&pod())));
        // No pod refers to this one, and a status change of the other is irrelevant.
        assert_eq!(surroundings.change(Surrounding::StatefulSet, "shop", "web", Some(&set)), None);
        assert_eq!(surroundings.change(Surrounding::ReplicaSet, "shop", "web", Some(&set)), None);

        surroundings.complete(&object(&pod()), &mut waiting);
        let expected = json!({"matchLabels": {"app": "web", "tier": "front"},
            "matchExpressions": [{"key": "x", "operator": "Exists"}]});
        assert_eq!(waiting["computed"]["defaultSelector"], expected);
    }

    #[test]
    fn a_namespace_change_affects_all_its_pods() {
        let mut surroundings = Surroundings::default();
        surroundings.read(true, false);
        let namespace = object(&json!({"apiVersion": "v1", "kind": "Namespace",
            "metadata": {"name": "shop", "uid": "n", "resourceVersion": "1", "labels": {"team": "a"}}}));
        let affected = surroundings.change(Surrounding::Namespace, "", "shop", Some(&namespace)).unwrap();
        assert!(affected.placed() && affected.concerns(&object(&pod())));
        assert_eq!(surroundings.change(Surrounding::Namespace, "", "shop", Some(&namespace)), None);
        let mut pod = pod();
        surroundings.complete(&object(&pod), &mut pod);
        assert_eq!(pod["computed"], json!({"namespaceLabels": {"team": "a"}}));
    }
}
