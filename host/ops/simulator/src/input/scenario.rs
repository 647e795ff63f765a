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
use orlop_apimachinery::json::text;
pub use queues::Queue;
use queues::Reservation;
use serde::Deserialize;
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

#[derive(Debug, Deserialize, serde::Serialize)]
#[serde(deny_unknown_fields)]
struct Taint {
    key: String,
    #[serde(default)]
    value: String,
    effect: Effect,
}

#[derive(Debug, Deserialize, serde::Serialize)]
enum Effect {
    NoSchedule,
    PreferNoSchedule,
    NoExecute,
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
        let (api_version, kind) =
            (text(&object["apiVersion"]).to_owned(), text(&object["kind"]).to_lowercase());
        if api_version.is_empty() || kind.is_empty() || text(&object["metadata"]["name"]).is_empty() {
            return Err(InputError::new("an object needs apiVersion, kind and metadata.name"));
        }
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
            "poddisruptionbudgets" if !object["status"]["disruptionsAllowed"].is_i64() => {
                return Err(InputError::new(
                    "controllers are not simulated, so a budget needs status.disruptionsAllowed",
                ));
            }
            "poddisruptionbudgets" | "services" | "configmaps"
                if object["metadata"]["namespace"].is_null() =>
            {
                object["metadata"]["namespace"] = "default".into();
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
                let labels = &mut node["metadata"]["labels"];
                labels[GROUP_LABEL] = group.name.0.as_str().into();
                zones.next().into_iter().for_each(|zone| labels[ZONE_LABEL] = zone.0.as_str().into());
                group.labels.0.iter().for_each(|(key, value)| labels[key] = value.as_str().into());
                node["spec"] = json!({ "taints": group.taints });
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
        for object in self.queues.iter().map(|queue| Ok(queue.0.clone())).chain(reservations) {
            let object = object?;
            let name = text(&object.object["metadata"]["name"]);
            if !seen.insert((object.resource.clone(), name.to_owned())) {
                return Err(InputError::new(format!("two queues or two reservations are named {name:?}")));
            }
            self.objects.push(Manifest(object));
        }
        let defined = crate::queues::names(self.objects.iter().map(|manifest| &manifest.0));
        let parents = self.queues.iter().filter_map(|queue| queue.0.object["spec"]["parent"].as_str());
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
