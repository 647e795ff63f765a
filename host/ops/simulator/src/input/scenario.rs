//! A scenario: nodes, generated workloads and variants, in YAML.

mod cluster;
mod queues;
mod values;
mod workloads;

use super::{InputError, nodes};
use crate::span::{EPOCH, Span};
use crate::variant::Variant;
use crate::workload::{ContextObject, MAX_NODES, NodeEvent, Workload, ZONE_LABEL, node};
pub use cluster::ScenarioCluster;
use orlop_apimachinery::patch::merge_patch;
use orlop_types::nullable;
pub use queues::Queue;
use queues::Reservation;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use values::{Amount, Labels, Name, Resources, check_fields};
use workloads::Generator;

/// The label that holds the name of a node's group.
const GROUP_LABEL: &str = "group";

/// See the module.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Scenario {
    /// How long jobs arrive.
    duration: Option<Span>,
    #[serde(default)]
    nodes: Vec<NodeGroup>,
    #[serde(default)]
    workloads: Vec<Generator>,
    #[serde(default)]
    pub(super) objects: Vec<Manifest>,
    #[serde(default)]
    queues: Vec<Queue>,
    #[serde(default)]
    reservations: Vec<Reservation>,
    #[serde(default)]
    pub(super) variants: Vec<Variant>,
    #[serde(skip)]
    cluster: Vec<NodeEvent>,
}

/// Identical nodes.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct NodeGroup {
    name: Name,
    count: Option<usize>,
    resources: Resources<Amount>,
    #[serde(default)]
    labels: Labels,
    #[serde(default)]
    zones: Vec<Name>,
    #[serde(default)]
    taints: Vec<Taint>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Taint {
    key: String,
    #[serde(default)]
    value: String,
    effect: Effect,
}

#[derive(Debug, Deserialize)]
enum Effect {
    NoSchedule,
    PreferNoSchedule,
    NoExecute,
}

impl Taint {
    fn on_node(&self) -> orlop_history::node::Taint {
        let effect = match self.effect {
            Effect::NoSchedule => "NoSchedule",
            Effect::PreferNoSchedule => "PreferNoSchedule",
            Effect::NoExecute => "NoExecute",
        };
        orlop_history::node::Taint {
            effect: effect.to_owned(),
            key: self.key.clone(),
            value: Some(self.value.clone()),
        }
    }
}

/// What is checked of every object.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Header {
    #[serde(deserialize_with = "nullable")]
    api_version: String,
    #[serde(deserialize_with = "nullable")]
    kind: String,
    #[serde(deserialize_with = "nullable")]
    metadata: HeaderMetadata,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct HeaderMetadata {
    #[serde(deserialize_with = "nullable")]
    name: String,
    namespace: Option<IgnoredAny>,
}

/// The field that a PodDisruptionBudget must have.
#[derive(Deserialize)]
struct Budget {
    #[serde(rename = "status")]
    _status: BudgetStatus,
}

#[derive(Deserialize)]
struct BudgetStatus {
    #[serde(rename = "disruptionsAllowed")]
    _disruptions_allowed: i64,
}

/// An object with its `apiVersion` and `kind`.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Value")]
pub(super) struct Manifest(pub(super) ContextObject);

impl Manifest {
    /// Parses YAML documents, each an object or a List.
    pub(super) fn parse_all(file: &str) -> Result<Vec<Self>, InputError> {
        let mut objects = Vec::new();
        for document in orlop_yaml::documents(file.as_bytes()) {
            let mut object: Value = document.and_then(|it| it.parse()).map_err(InputError::new)?;
            match object.get_mut("items").and_then(Value::as_array_mut) {
                Some(items) => objects.append(items),
                None => objects.push(object),
            }
        }

        objects.retain(|object| !object.is_null());
        if objects.is_empty() {
            return Err(InputError::new("the file has no objects"));
        }
        objects.into_iter().map(Self::try_from).collect()
    }
}

impl TryFrom<Value> for Manifest {
    type Error = InputError;

    fn try_from(mut object: Value) -> Result<Self, InputError> {
        let incomplete = || InputError::new("an object needs apiVersion, kind and metadata.name");
        let Header { api_version, kind, metadata } =
            Header::deserialize(&object).map_err(|_| incomplete())?;
        if api_version.is_empty() || kind.is_empty() || metadata.name.is_empty() {
            return Err(incomplete());
        }

        let kind = kind.to_lowercase();
        // As kubectl guesses it without a server.
        let resource = match kind.strip_suffix('y') {
            _ if kind == "endpoints" => kind,
            Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{stem}ies"),
            _ if kind.ends_with('s') => format!("{kind}es"),
            _ => format!("{kind}s"),
        };
        check_fields(&api_version, &resource, &object)?;
        match resource.as_str() {
            "pods" | "nodes" => {
                return Err(InputError::new("describe pods in `workloads`, and nodes in `nodes`"));
            }
            "poddisruptionbudgets" if Budget::deserialize(&object).is_err() => {
                return Err(InputError::new(
                    "controllers are not simulated, so a budget needs status.disruptionsAllowed",
                ));
            }
            "poddisruptionbudgets" | "services" | "configmaps" if metadata.namespace.is_none() => {
                merge_patch(&mut object, &json!({ "metadata": { "namespace": "default" } }));
            }
            _ => {}
        }
        Ok(Self(ContextObject { api_version, resource, object }))
    }
}

impl NodeGroup {
    /// Returns the nodes, named `NAME-0`, `NAME-1` and so on, which take their group's zones in turn.
    pub(super) fn expand(groups: &[Self]) -> Result<Vec<NodeEvent>, InputError> {
        let mut nodes = Vec::new();
        for group in groups {
            let count = group.count.unwrap_or(1);
            if count > MAX_NODES - nodes.len() {
                return Err(InputError::new(format!("there are more than {MAX_NODES} nodes")));
            }
            let allocatable: BTreeMap<String, i64> =
                group.resources.0.iter().map(|(name, amount)| (name.clone(), amount.of(name))).collect();
            let mut zones = group.zones.iter().cycle();
            for number in 0..count {
                let name = format!("{}-{number}", group.name.0);
                let mut node = node(&name, &allocatable);
                let labels = node.labels_mut();
                labels.insert(GROUP_LABEL.to_owned(), group.name.0.clone());
                labels.extend(zones.next().map(|zone| (ZONE_LABEL.to_owned(), zone.0.clone())));
                labels.extend(group.labels.0.clone());
                node.spec.taints = group.taints.iter().map(Taint::on_node).collect();
                nodes.push(NodeEvent { at: 0, name, node: Some(node) });
            }
        }
        Ok(nodes)
    }
}

impl Scenario {
    fn parse_with_nodes(text: &str, nodes: Option<Vec<NodeEvent>>) -> Result<Self, InputError> {
        let mut scenario: Self = orlop_yaml::from_str(text)
            .map_err(|error| InputError::new(orlop_plugin::hinted(error.to_string())))?;
        scenario.cluster = nodes.map_or_else(|| NodeGroup::expand(&scenario.nodes), Ok)?;
        nodes::check(&scenario.cluster)?;
        Ok(scenario)
    }

    /// `nodes` replace the scenario's own.
    pub(super) fn parse(text: &str, nodes: Option<Vec<NodeEvent>>) -> Result<Self, InputError> {
        let mut scenario = Self::parse_with_nodes(text, nodes)?;
        if scenario.workloads.is_empty() {
            return Err(InputError::new("`workloads` is empty or missing"));
        }
        scenario.workloads.iter().try_for_each(|workload| workload.check(scenario.duration))?;
        scenario.add_batch_objects(EPOCH)?;
        Ok(scenario)
    }

    /// Turns `queues` and `reservations` into objects, and checks the names of queues.
    fn add_batch_objects(&mut self, epoch_millis: i64) -> Result<(), InputError> {
        let mut seen = BTreeSet::new();
        let reservations = self.reservations.iter().map(|reservation| reservation.object(epoch_millis));
        for object in self.queues.iter().map(|queue| Ok(queue.object.clone())).chain(reservations) {
            let object = object?;
            let name = object.identity().map_err(InputError::new)?.name;
            if !seen.insert((object.resource.clone(), name.to_owned())) {
                return Err(InputError::new(format!("two queues or two reservations are named {name:?}")));
            }
            self.objects.push(Manifest(object));
        }
        let defined = crate::queues::names(self.objects.iter().map(|manifest| &manifest.0));
        let parents = self.queues.iter().map(|queue| queue.parent.as_str());
        let reserved =
            self.reservations.iter().flat_map(|reservation| &reservation.queues).map(|name| &*name.0);
        let mut used = self.workloads.iter().filter_map(Generator::queue).chain(parents).chain(reserved);
        match used.find(|name| !name.is_empty() && !defined.contains(name)) {
            Some(name) => {
                let hint = orlop_plugin::did_you_mean(name, defined.iter().copied());
                Err(InputError::new(format!("`queues` has no queue {name:?}{hint}")))
            }
            None => Ok(()),
        }
    }

    pub(super) fn generate(&self, seed: u64) -> Result<Workload, InputError> {
        let mut workload = Workload::default();
        workload.duration = self.duration.map(|duration| duration.0);
        workload.nodes.clone_from(&self.cluster);
        workload.objects = self.objects.iter().map(|manifest| manifest.0.clone()).collect();
        for (generator, position) in self.workloads.iter().zip(0_u64..) {
            // Each has its own random numbers, so that changing one workload leaves the others as they are.
            generator.generate(seed ^ (position + 1).rotate_right(20), self.duration, &mut workload)?;
        }
        workload.sort();
        Ok(workload)
    }
}
