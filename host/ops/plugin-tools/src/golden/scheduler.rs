//! Runs a scheduler plugin against the nodes and pods of a golden test.
//!
//! The plugin runs alone in a profile on the host's real node table, so it receives exactly what a cluster would send.

mod moves;
mod usage;

use super::{InputError, failure, list};
use crate::workbench::{CallMode, Workbench};
use orlop_apimachinery::Object;
use orlop_apimachinery::json::pointer::text;
use orlop_plugin::{Compiled, did_you_mean};
use orlop_plugin_set::record::{Call, Failure, Outcome, perform};
use orlop_plugin_set::tap::{Sink, Tap};
use orlop_scheduler::devices::Devices;
use orlop_scheduler::framework::{Descriptor, Hooks, Placement, SchedulerPlugin};
use orlop_scheduler::objects::WatchKey;
use orlop_scheduler::pod::PodFacts;
use orlop_scheduler::profile::{Enabled, Profile};
use orlop_scheduler::surroundings::{Surrounding, Surroundings};
use orlop_scheduler::table::{NodeFacts, NodeTable, Slot};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

/// What the calls about a pod have returned, besides the results that the profile keeps.
#[derive(Default)]
struct Outcomes {
    prepare: Option<Outcome>,
    /// The first failure of each hook that has failed only for some nodes.
    failures: BTreeMap<&'static str, Failure>,
}

/// Captures the [`Outcomes`].
#[derive(Clone, Default)]
struct Prepared(Arc<Mutex<Outcomes>>);

impl Sink for Prepared {
    fn put(&mut self, call: Call, outcome: Outcome) -> bool {
        let mut outcomes = self.0.lock();
        match (call, outcome) {
            (Call::Prepare { .. }, outcome) => {
                *outcomes = Outcomes { prepare: Some(outcome), ..Outcomes::default() }
            }
            (call, Outcome::Failure(failure)) if failure.reason == "RuleFailed" => {
                let hook = if matches!(call, Call::Filter { .. }) { "filter" } else { "score" };
                outcomes.failures.entry(hook).or_insert(failure);
            }
            _ => {}
        }
        true
    }
}

/// One plugin and a simulated cluster.
pub(crate) struct SimulatedCluster {
    pub(crate) profile: Profile,
    pub(crate) table: NodeTable,
    surroundings: Surroundings,
    devices: Devices,
    /// The devices for `score-devices`.
    offered: Vec<Value>,
    prepared: Prepared,
    placed: u64,
}

/// The result of evaluating a pod.
pub(crate) enum Evaluation {
    /// The plugin failed with this message.
    Failed(String),
    /// The pod's class, and the result of `prepare`.
    Open(u32, Value),
}

impl SimulatedCluster {
    /// Builds the nodes, placed pods and watched objects of an input.
    pub(crate) fn new(plugin: Box<dyn SchedulerPlugin>, input: &Value) -> Result<Self, InputError> {
        let prepared = Prepared::default();
        let tapped = Box::new(Tap::new(plugin, Box::new(prepared.clone())));
        Self::build(tapped, prepared, input)
    }

    fn build(
        mut plugin: Box<dyn SchedulerPlugin>,
        prepared: Prepared,
        input: &Value,
    ) -> Result<Self, InputError> {
        if let Some(now) = super::time(input)? {
            plugin.set_time(now);
        }

        let profile = Profile::new("default-scheduler".to_owned(), vec![Enabled::new(plugin)]);
        let mut table = NodeTable::new();
        table.placed_mut().read(profile.placed_pod_fields().map(str::to_owned).collect());
        for (i, node) in list(input, "nodes")?.iter().enumerate() {
            table.set_node(named(node, "nodes", i)?, &NodeFacts::from_value(node));
        }
        let mut this = Self {
            profile,
            table,
            surroundings: Surroundings::default(),
            devices: Devices::default(),
            offered: list(input, "devices")?.to_vec(),
            prepared,
            placed: 0,
        };
        this.surround(input)?;
        this.watched(input)?;
        this.measure(input)?;
        for (i, pod) in list(input, "placed")?.iter().enumerate() {
            named(pod, "placed", i)?;
            let facts = this.facts(pod);
            if facts.node.is_empty() {
                return Err(InputError::missing(format!("placed[{i}].spec.nodeName")));
            }
            let footprint = facts.footprint(&mut this.table);
            let slot = this.table.add_pod(&facts.node, &footprint);
            if text(pod, "/status/phase") == "Pending" {
                this.table.add_unmeasured(slot, &footprint, 1);
            }
        }
        Ok(this)
    }

    /// Loads the namespaces and selectors that feed the computed fields of pods.
    fn surround(&mut self, input: &Value) -> Result<(), InputError> {
        let reads = |field| self.profile.reads(field);
        self.surroundings.read(reads("computed.namespaceLabels"), reads("computed.defaultSelector"));
        for kind in Surrounding::ALL {
            let resource = kind.gvr().resource.to_string();
            for (i, object) in list(input, &resource)?.iter().enumerate() {
                let name = named(object, &resource, i)?;
                let parsed = Object::from_value(object)
                    .map_err(|source| InputError::Object { at: format!("{resource}: {name}"), source })?;
                let namespace = if kind == Surrounding::Namespace { "" } else { namespace(object) };
                match kind {
                    Surrounding::DeviceClass => _ = self.devices.set_class(name, Some(&parsed)),
                    _ => _ = self.surroundings.change(kind, namespace, name, Some(&parsed)),
                }
            }
        }
        Ok(())
    }

    /// Parses a pod as the scheduler does. The namespace defaults to `default`.
    pub(crate) fn facts(&mut self, pod: &Value) -> PodFacts {
        let mut pod = pod.clone();
        let named = namespace(&pod).to_owned();
        if let Some(metadata) = pod.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.insert("namespace".to_owned(), named.into());
        }
        let object = Object::from_value(&pod);
        let mut facts = PodFacts::from_value(pod);
        object.iter().for_each(|object| self.devices.complete(object, &mut facts.value));
        self.surroundings.complete(&mut facts.value);
        facts
    }

    /// Loads the objects that the plugin watches, and rejects any others.
    fn watched(&mut self, input: &Value) -> Result<(), InputError> {
        let none = Map::new();
        let objects = match input.get("objects") {
            None | Some(Value::Null) => &none,
            Some(Value::Object(objects)) => objects,
            Some(_) => return Err(InputError::invalid_objects()),
        };
        let keys: Vec<WatchKey> = self.profile.watches().cloned().collect();
        let kind = |key: &WatchKey| format!("{}/{}", key.api_version, key.resource);
        if let Some(unknown) = objects.keys().find(|k| !keys.iter().any(|key| kind(key) == **k)) {
            let known: Vec<String> = keys.iter().map(kind).collect();
            let suggestion = did_you_mean(unknown, known.iter().map(String::as_str));
            return Err(InputError::NotWatched {
                at: "objects".to_owned(),
                resource: unknown.clone(),
                suggestion,
            });
        }
        for key in keys {
            for (i, object) in list(&input["objects"], &kind(&key))?.iter().enumerate() {
                let name = named(object, &format!("objects.{}", kind(&key)), i)?;
                let namespace = text(object, "/metadata/namespace");
                if !key.namespace.is_empty() && key.namespace != namespace {
                    continue;
                }
                let parsed = Object::from_value(object)
                    .map_err(|source| InputError::Object { at: format!("objects: {name}"), source })?;
                self.table.objects_mut().change(&key, namespace, name, Some(Arc::new(parsed)));
            }
        }
        Ok(())
    }

    fn descriptor(&self) -> Option<&Descriptor> {
        self.profile.descriptor(0)
    }

    fn has(&self, hook: Hooks) -> bool {
        self.descriptor().is_some_and(|d| d.hooks.has(hook))
    }

    /// Syncs the plugin, then makes a call.
    pub(crate) fn call(&mut self, call: &Call) -> Outcome {
        let asked =
            self.profile.ask(0, &self.table, true, Instant::now(), |plugin| Ok(perform(plugin, call)));
        asked.unwrap_or_else(|e| Outcome::Failure(orlop_plugin_set::record::failure_of(&e)))
    }

    /// Returns the fields of a pod that the plugin receives.
    pub(crate) fn fields(&self, pod: &PodFacts) -> String {
        String::from_utf8_lossy(&self.profile.fields(0, &pod.value)).into_owned()
    }

    /// Opens the class of a pod and evaluates it.
    pub(crate) fn evaluate(&mut self, pod: &PodFacts) -> Evaluation {
        *self.prepared.0.lock() = Outcomes::default();
        let def = self.profile.define(&pod.value);
        let class = self.profile.open(&def);
        if let Err(failed) = self.profile.evaluate(class, &self.table, Instant::now()) {
            if self.profile.take_outdated_definitions() {
                return self.evaluate(pod);
            }
            return Evaluation::Failed(failed.message);
        }
        match self.prepared.0.lock().prepare.take() {
            Some(Outcome::Answer(answer)) => Evaluation::Open(class, answer),
            Some(Outcome::Failure(Failure { message, .. })) => Evaluation::Failed(message),
            None => Evaluation::Open(class, Value::Null),
        }
    }

    /// Returns the hooks that have failed for some nodes in the last evaluation.
    pub(crate) fn take_failures(&mut self) -> BTreeMap<&'static str, Failure> {
        std::mem::take(&mut self.prepared.0.lock().failures)
    }

    /// Returns all of the plugin's decisions about a pod, and places the pod if `place` is set.
    fn pod(&mut self, pod: &PodFacts, place: bool) -> Value {
        let mut out = Map::new();
        out.insert("pod".to_owned(), full_name(&pod.value).into());
        let fields = self.fields(pod);
        if self.has(Hooks::PRE_ENQUEUE) {
            let held = self.call(&Call::PreEnqueue { pod: fields.clone() });
            out.insert("preEnqueue".to_owned(), plain(held));
        }
        if self.has(Hooks::QUEUE_SORT) {
            out.insert("sortKey".to_owned(), plain(self.call(&Call::SortKey { pod: fields.clone() })));
        }
        match self.evaluate(pod) {
            Evaluation::Failed(message) => _ = out.insert("failure".to_owned(), message.into()),
            Evaluation::Open(class, prepared) => {
                out.extend(
                    self.take_failures().iter().map(|(hook, error)| ((*hook).to_owned(), failure(error))),
                );
                let skips: Vec<&str> = [("skipFilter", "filter"), ("skipScore", "score")]
                    .into_iter()
                    .filter(|(field, _)| prepared[field] == true)
                    .map(|(_, hook)| hook)
                    .collect();
                if !skips.is_empty() {
                    out.insert("skips".to_owned(), json!(skips));
                }
                if !prepared["rejected"].is_null() {
                    out.insert("rejected".to_owned(), prepared["rejected"].clone());
                } else if self.has(Hooks::FILTER) || self.has(Hooks::SCORE) {
                    self.nodes(class, &mut out);
                }
                if self.has(Hooks::SCORE_DEVICES)
                    && !self.offered.is_empty()
                    && let Some(slot) = self.best(class)
                {
                    let call = Call::ScoreDevices {
                        pod: fields.clone(),
                        slot,
                        offer: json!(self.offered).to_string(),
                    };
                    out.insert("deviceScores".to_owned(), plain(self.call(&call)));
                }
                if place && let Some(slot) = self.best(class) {
                    let placing = self.place(pod, fields, slot, class);
                    out.insert("placing".to_owned(), placing);
                }
            }
        }
        Value::Object(out)
    }

    /// Returns the live slots by node name.
    fn slots(&self) -> BTreeMap<String, Slot> {
        let live = (0..self.table.slots()).filter(|slot| self.table.is_live(*slot));
        live.filter_map(|slot| Some((self.table.name(slot)?.to_string(), slot))).collect()
    }

    fn nodes(&mut self, class: u32, out: &mut Map<String, Value>) {
        let Some(open) = self.profile.class(class) else { return };
        let fits =
            |slot: Slot| open.feasible().get(slot as usize / 64).is_some_and(|w| w >> (slot % 64) & 1 == 1);
        let (mut good, mut bad) = (Map::new(), Vec::new());
        let scores = self.has(Hooks::SCORE);
        for (name, slot) in self.slots() {
            if fits(slot) {
                good.insert(name, if scores { open.total(slot).into() } else { Value::Bool(true) });
            } else {
                bad.push((name, slot));
            }
        }
        out.insert("fits".to_owned(), Value::Object(good));
        if bad.is_empty() {
            return;
        }
        bad.sort_by_key(|(_, slot)| *slot);
        let rows = bad.iter().map(|(_, slot)| *slot).collect();
        let explained = self.call(&Call::Explain { class, rows });
        let rejected: Map<String, Value> = match explained {
            Outcome::Failure(failure) => {
                bad.into_iter().map(|(name, _)| (name, json!({ "failure": failure }))).collect()
            }
            Outcome::Answer(reasons) => {
                bad.into_iter().enumerate().map(|(i, (name, _))| (name, reasons[i].clone())).collect()
            }
        };
        out.insert("rejected".to_owned(), Value::Object(rejected));
    }

    /// Returns the best node. Ties of the exact scores go to the first name in alphabetical order.
    fn best(&self, class: u32) -> Option<Slot> {
        let open = self.profile.class(class)?;
        let fits = |slot: &Slot| {
            open.feasible().get(*slot as usize / 64).is_some_and(|w| w >> (*slot % 64) & 1 == 1)
        };
        let slots = self.slots();
        let best = slots.values().filter(|s| fits(s)).map(|s| open.total(*s)).max()?;
        let mut equals = slots.values().copied().filter(|s| fits(s) && open.total(*s) == best).collect();
        open.break_ties(&mut equals);
        equals.first().copied()
    }

    fn place(&mut self, pod: &PodFacts, fields: String, slot: Slot, class: u32) -> Value {
        let node = self.table.name(slot).map(ToString::to_string).unwrap_or_default();
        let mut out = Map::new();
        out.insert("node".to_owned(), node.clone().into());
        let footprint = pod.footprint(&mut self.table);
        self.table.add_pod_at(slot, &footprint);
        self.table.add_unmeasured(slot, &footprint, 1);
        self.placed += 1;
        if self.profile.skips_placing(class, 0) {
            return Value::Object(out);
        }
        let placement = Placement {
            pod: self.placed,
            namespace: namespace(&pod.value).into(),
            name: text(&pod.value, "/metadata/name").into(),
            uid: text(&pod.value, "/metadata/uid").into(),
            fields: fields.into_bytes().into(),
            slot,
            node: node.as_str().into(),
        };
        let placement = orlop_plugin_set::record::Placement::from(&placement);
        let hooks = [
            (Hooks::RESERVE, "reserve", Call::Reserve { placement: placement.clone() }),
            (Hooks::PERMIT, "permit", Call::Permit { placement: placement.clone() }),
            (Hooks::PRE_BIND, "preBind", Call::PreBind { placement: placement.clone() }),
            (Hooks::BIND, "bind", Call::Bind { placement: placement.clone() }),
            (Hooks::POST_BIND, "postBind", Call::PostBind { placement: placement.clone() }),
        ];
        for (hook, name, call) in hooks {
            if !self.has(hook) {
                continue;
            }
            let outcome = self.call(&call);
            let waits = !outcome_allows(&outcome);
            let failed = matches!(outcome, Outcome::Failure(_)) || rejects(&outcome);
            out.insert(name.to_owned(), plain(outcome));
            if failed {
                if self.has(Hooks::RESERVE) || self.has(Hooks::PERMIT) {
                    let undone = self.call(&Call::Unreserve { placement: placement.clone() });
                    out.insert("unreserve".to_owned(), plain(undone));
                }
                self.table.remove_pod(slot, &footprint);
                self.table.add_unmeasured(slot, &footprint, -1);
            }
            if waits {
                break;
            }
        }
        Value::Object(out)
    }
}

fn outcome_allows(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Failure(_) => false,
        Outcome::Answer(answer) => answer.get("verdict").is_none_or(|v| v["allow"] == true),
    }
}

fn rejects(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Answer(answer) if !answer["verdict"]["reject"].is_null())
}

fn plain(outcome: Outcome) -> Value {
    match outcome {
        Outcome::Answer(answer) => answer,
        Outcome::Failure(error) => failure(&error),
    }
}

fn namespace(pod: &Value) -> &str {
    match text(pod, "/metadata/namespace") {
        "" => "default",
        namespace => namespace,
    }
}

fn full_name(pod: &Value) -> String {
    format!("{}/{}", namespace(pod), text(pod, "/metadata/name"))
}

fn named<'v>(object: &'v Value, list: &str, i: usize) -> Result<&'v str, InputError> {
    match text(object, "/metadata/name") {
        "" => Err(InputError::missing(format!("{list}[{i}].metadata.name"))),
        name => Ok(name),
    }
}

pub(super) fn run(
    input: &Value,
    config: &Value,
    workbench: &Workbench,
    plugin: &Compiled,
) -> Result<Value, InputError> {
    let opened = match workbench.open_scheduler(plugin, config, CallMode::Cached) {
        Ok(opened) => opened,
        Err(error) => return Ok(failure(&error)),
    };
    let mut stage = SimulatedCluster::new(opened, input)?;
    let place = input.get("place").and_then(Value::as_bool).unwrap_or(false);
    let mut out = Vec::new();
    for (i, pod) in list(input, "pods")?.iter().enumerate() {
        named(pod, "pods", i)?;
        let facts = stage.facts(pod);
        out.push(stage.pod(&facts, place));
    }
    if !stage.has(Hooks::REBALANCE) {
        return match list(input, "moves")? {
            [] => Ok(json!({ "pods": out })),
            _ => {
                Err(InputError::mismatch("moves", "omitted, because the manifest lacks the hook `rebalance`"))
            }
        };
    }
    // Moves start from the cluster of the input, without the pods that were placed above.
    let mut stage = match workbench.open_scheduler(plugin, config, CallMode::Cached) {
        Ok(opened) => SimulatedCluster::build(opened, Prepared::default(), input)?,
        Err(error) => return Ok(failure(&error)),
    };
    let settings = match stage.rebalance_settings() {
        Outcome::Answer(settings) => settings,
        Outcome::Failure(error) => return Ok(failure(&error)),
    };
    out.extend(stage.moves(input)?);
    Ok(json!({ "pods": out, "rebalanceSettings": settings }))
}
