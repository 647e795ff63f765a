//! The scheduler's engine with the objects of a test.
//!
//! All objects exist from the start, so the plugin's watches have them. The scheduler receives a pending pod only for
//! its turn, so that pods are tried once each and in the test's order. Time stands still, and ties between nodes go to
//! the first name.

use super::calls::{Calls, PlacingCall, Recorder};
use super::input::{self, GENERATED_UID_PREFIX, InputObject, PodPlacement, SchedulerInput};
use super::plain;
use crate::golden::{InputError, failure};
use orlop_apimachinery::json::text;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_plugin::Manifest;
use orlop_plugin_set::record::{Call, Failure, Outcome, failure_of, perform};
use orlop_plugin_set::tap::Tap;
use orlop_scheduler::Engine;
use orlop_scheduler::action::{Action, BindResult, PodRef};
use orlop_scheduler::decisions::ExplainError;
use orlop_scheduler::engine::Evaluation;
use orlop_scheduler::framework::{Descriptor, Hooks, PluginError, SchedulerPlugin};
use orlop_scheduler::pod::Uid;
use orlop_scheduler::profile::{Enabled, Profile};
use orlop_scheduler::queue::Backoff;
use orlop_scheduler::table::Slot;
use orlop_simulator::{ObjectKey, Store};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

const DEFAULT_PROFILE: &str = "default-scheduler";
/// The default of `now`, in milliseconds: 2000-01-01T00:00:00Z.
const DEFAULT_TIME: u64 = 946_684_800_000;
/// A PreBind hook that waits is called again after its own writes, which need not end.
const MAX_ROUNDS_OF_ACTIONS: usize = 100;

/// The profiles of a test, each with its own instance of the plugin.
pub(crate) struct Profiles {
    profiles: Vec<Profile>,
    descriptor: Descriptor,
    calls: Arc<Mutex<Calls>>,
}

/// Opens the plugin for each `schedulerName` of the pods that it is asked about.
pub(crate) fn open_profiles(
    input: &SchedulerInput,
    mut open: impl FnMut() -> Result<Box<dyn SchedulerPlugin>, Failure>,
) -> Result<Profiles, Failure> {
    let moved = if input.moves.is_empty() { &[] } else { input.placed.as_slice() };
    let mut names: BTreeSet<&str> = input.pods.iter().chain(moved).map(profile_of).collect();

    let calls = Arc::<Mutex<Calls>>::default();
    let profile = |name: &str, plugin| {
        let tapped = Tap::new(plugin, Box::new(Recorder(calls.clone())));
        Profile::new(name.to_owned(), vec![Enabled::new(Box::new(tapped))])
    };

    let first = open()?;
    let descriptor = first.descriptor().clone();
    let mut profiles = vec![profile(names.pop_first().unwrap_or(DEFAULT_PROFILE), first)];
    for name in names {
        profiles.push(profile(name, open()?));
    }
    Ok(Profiles { profiles, descriptor, calls })
}

fn profile_of(pod: &Value) -> &str {
    Some(PodPlacement::of(pod).scheduler_name).filter(|name| !name.is_empty()).unwrap_or(DEFAULT_PROFILE)
}

/// A pod of `pods` or `placed`.
#[derive(Clone)]
pub(crate) struct TestPod {
    pub(super) input: InputObject,
    pub(super) uid: Uid,
    pub(super) profile: String,
}

impl TestPod {
    fn new(input: &InputObject) -> Self {
        let profile = profile_of(&input.object.to_value()).to_owned();
        Self { input: input.clone(), uid: input.object.uid().into(), profile }
    }

    pub(super) fn full_name(&self) -> String {
        format!("{}/{}", self.input.object.namespace(), self.input.object.name())
    }

    fn ended(&self) -> InputError {
        InputError::mismatch(&self.input.at, "a pod that has neither ended nor been deleted")
    }
}

/// A view of the result of `prepare`, in the form that recordings have.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Prepared {
    pub(crate) skip_filter: bool,
    pub(crate) skip_score: bool,
    until_stale: bool,
    /// The reason for rejecting all nodes, or null.
    pub(crate) rejected: Value,
}

/// What the plugin has decided about the nodes for a pod.
pub(crate) struct Evaluated {
    pub(crate) nodes: Evaluation,
    /// The result of `prepare` for the pod's class.
    pub(crate) prepared: Prepared,
    /// The hooks that it skips, unless that is known from an equal pod.
    pub(super) skips: Vec<&'static str>,
    /// The hooks that have failed for some nodes.
    pub(crate) failures: Map<String, Value>,
}

/// See the module.
pub(crate) struct SchedulerTest {
    pub(crate) engine: Engine,
    pub(crate) descriptor: Descriptor,
    pub(super) calls: Arc<Mutex<Calls>>,
    pub(super) now: Instant,
    pub(super) places_pods: bool,
    store: Store,
    objects: Vec<InputObject>,
    first_profile: String,
    /// The latest result of `prepare`, by profile and class.
    prepared: BTreeMap<(String, u32), Outcome>,
    /// The pods that were given a node, in that order.
    placements: Vec<Uid>,
    /// The same pods, by the numbers under which the plugin knows them.
    placement_numbers: BTreeMap<u64, Uid>,
}

impl SchedulerTest {
    /// `input` has been prepared.
    pub(crate) fn new(
        profiles: Profiles,
        manifest: &Manifest,
        input: &SchedulerInput,
    ) -> Result<Self, InputError> {
        let Profiles { profiles, descriptor, calls } = profiles;
        let first_profile = profiles.first().map_or(DEFAULT_PROFILE, |profile| &profile.name).to_owned();
        let now = Instant::now();

        let mut engine = Engine::new(profiles, Backoff::default(), 0);
        engine.break_ties_in_order();
        engine.set_clock(now, input.now.unwrap_or(DEFAULT_TIME).cast_signed());
        input::check_resources(input, &engine.watches(), manifest)?;

        let mut test = Self {
            store: Store::new(&mut engine),
            engine,
            descriptor,
            calls,
            now,
            places_pods: input.place,
            objects: input::objects(input.clone())?,
            first_profile,
            prepared: BTreeMap::new(),
            placements: Vec::new(),
            placement_numbers: BTreeMap::new(),
        };
        test.create_objects()?;
        test.measure(input)?;
        Ok(test)
    }

    fn create_objects(&mut self) -> Result<(), InputError> {
        let Self { engine, store, now, .. } = self;

        // Nodes come by name, as in a list of the API server, and pods follow everything that affects them.
        let mut objects: Vec<&InputObject> = self.objects.iter().collect();
        objects
            .sort_by_key(|it| (it.key().resource == "pods", (it.list == "nodes").then(|| it.object.name())));

        for input in objects {
            let key = input.key();
            if !key.namespace.is_empty() {
                let invalid = |_| InputError::mismatch(format!("{}.metadata.namespace", input.at), "a name");
                store.ensure_namespace(engine, key.namespace, *now).map_err(invalid)?;
            }

            let is_withheld = match (key.api_version, key.resource) {
                ("v1", "pods") => input.node.is_empty(),
                ("v1", "nodes") => input.list == "objects",
                _ => false,
            };
            if is_withheld {
                store.withhold(engine, key, *now);
            }
            store.set(engine, key, Some(input.object.clone()), *now);
        }
        Ok(())
    }

    fn measure(&mut self, input: &SchedulerInput) -> Result<(), InputError> {
        if input.usage.is_some() && !self.engine.reads_usage() {
            return Err(InputError::mismatch(
                "usage",
                "omitted, because the manifest declares no usage column",
            ));
        }

        for (node, usage) in input::usage(input)? {
            if self.slot(node).is_none() {
                return Err(InputError::mismatch(format!("usage.{node}"), "named after a node in `nodes`"));
            }
            self.engine.node_usage(node, Some(usage), self.now);
        }
        Ok(())
    }

    /// Returns the pods to schedule.
    pub(crate) fn pods(&self) -> Vec<TestPod> {
        self.objects.iter().filter(|it| it.list == "pods").map(TestPod::new).collect()
    }

    /// Returns the pod of `placed` with this `namespace/name`.
    pub(super) fn placed(&self, name: &str) -> Option<TestPod> {
        let is_named = |pod: &Object| name.split_once('/') == Some((pod.namespace(), pod.name()));
        self.objects.iter().find(|it| it.list == "placed" && is_named(&it.object)).map(TestPod::new)
    }

    pub(crate) fn has(&self, hook: Hooks) -> bool {
        self.descriptor.hooks.has(hook)
    }

    /// Returns the slot of one of the `nodes`.
    pub(super) fn slot(&self, node: &str) -> Option<Slot> {
        let table = self.engine.table();
        table.slot(node).filter(|slot| table.is_live(*slot))
    }

    pub(super) fn node_name(&self, slot: Slot) -> String {
        self.engine.table().name(slot).map(ToString::to_string).unwrap_or_default()
    }

    /// Returns the fields of a pod that the plugin receives.
    pub(crate) fn fields(&mut self, pod: &TestPod) -> Result<String, InputError> {
        let fields = self.engine.pod_fields(&pod.uid, 0).map_err(|_| pod.ended())?;
        Ok(String::from_utf8_lossy(&fields).into_owned())
    }

    /// Calls the plugin of the first profile.
    pub(crate) fn ask<T>(
        &mut self,
        call: impl FnOnce(&mut dyn SchedulerPlugin) -> Result<T, PluginError>,
    ) -> Result<T, PluginError> {
        self.engine.plugins().ask(&self.first_profile, 0, self.now, call)
    }

    /// Calls the plugin of a pod's profile.
    pub(super) fn call(&mut self, pod: &TestPod, call: &Call) -> Outcome {
        let outcome =
            self.engine.plugins().ask(&pod.profile, 0, self.now, |plugin| Ok(perform(plugin, call)));
        outcome.unwrap_or_else(|error| Outcome::Failure(failure_of(&error)))
    }

    /// Begins a pod's turn.
    pub(crate) fn enqueue(&mut self, pod: &TestPod) {
        let key = pod.input.key();
        if !self.places_pods {
            // Several pods may then have its name.
            self.store.set(&mut self.engine, key, Some(pod.input.object.clone()), self.now);
        }
        self.store.release(&mut self.engine, key, self.now);
    }

    /// Filters and scores the nodes. The inner error is the message of a failure that keeps the pod pending.
    pub(crate) fn evaluate(&mut self, pod: &TestPod) -> Result<Result<Evaluated, String>, InputError> {
        self.calls.lock().prepare = None;
        self.calls.lock().failures.clear();
        let nodes = match self.engine.evaluate(&pod.uid, self.now) {
            Ok(nodes) => nodes,
            Err(ExplainError::Plugin(failed)) => return Ok(Err(failed.message)),
            Err(_) => return Err(pod.ended()),
        };

        let class = (pod.profile.clone(), nodes.class);
        let mut calls = self.calls.lock();
        let latest = calls.prepare.take();
        let was_called = latest.is_some();
        let has_changed = latest
            .is_some_and(|outcome| self.prepared.insert(class.clone(), outcome.clone()) != Some(outcome));
        let prepared = match self.prepared.get(&class) {
            Some(Outcome::Failure(failure)) => return Ok(Err(failure.message.clone())),
            Some(Outcome::Answer(answer)) => Prepared::deserialize(answer)
                .map_err(|source| InputError::Value { at: pod.input.at.clone(), source })?,
            None => Prepared::default(),
        };

        let is_new = has_changed || was_called && prepared.until_stale;
        let hooks = [(prepared.skip_filter, "filter"), (prepared.skip_score, "score")].into_iter();
        let skips = hooks.filter(|(is_skipped, _)| is_new && *is_skipped).map(|(_, hook)| hook).collect();
        Ok(Ok(Evaluated { nodes, prepared, skips, failures: std::mem::take(&mut calls.failures) }))
    }

    /// Lets the scheduler place a pod. Returns its node and the results of the hooks, unless it gets no node.
    pub(super) fn place(&mut self, pod: &TestPod) -> Option<Value> {
        while self.engine.cycle(self.now) && self.engine.finish_attempt(false).is_none() {}

        let mut out = Map::new();
        self.perform_actions(pod, &mut out);

        let calls = std::mem::take(&mut self.calls.lock().placing);
        if let Some(own) = calls.iter().find(|call| call.placement.uid == *pod.uid) {
            out.insert("node".to_owned(), own.placement.node.as_str().into());
            self.placement_numbers.insert(own.placement.pod, pod.uid.clone());
        }
        if !out.contains_key("node") {
            return None;
        }
        self.placements.push(pod.uid.clone());

        for PlacingCall { hook, placement, outcome } in calls {
            let name = match &outcome {
                _ if placement.uid == *pod.uid && !out.contains_key(hook) => hook.to_owned(),
                // Of repeated calls and of the calls about pods that were waiting, only failures are shown.
                Outcome::Failure(_) => format!("{hook} of {}/{}", placement.namespace, placement.name),
                Outcome::Answer(_) => continue,
            };
            out.insert(name, self.with_positions(hook, without_generated_uids(plain(outcome))));
        }
        Some(Value::Object(out))
    }

    /// Names the pods in a hook's decisions by their position among the placed ones, from 1. The scheduler's own
    /// numbers depend on what else it has done.
    fn with_positions(&self, hook: &str, mut answer: Value) -> Value {
        let decisions = if hook == "unreserve" { Some(&mut answer) } else { answer.get_mut("decisions") };
        for decision in decisions.and_then(Value::as_array_mut).into_iter().flatten() {
            let uid = decision["pod"].as_u64().and_then(|number| self.placement_numbers.get(&number));
            if let Some(position) = self.placements.iter().position(|placed| Some(placed) == uid) {
                decision["pod"] = (position + 1).into();
            }
        }
        answer
    }

    /// Ends a pod's turn. If it has no node, it stays pending.
    pub(crate) fn end_turn(&mut self, pod: &TestPod) {
        if self.placements.last() != Some(&pod.uid) {
            self.store.withhold(&mut self.engine, pod.input.key(), self.now);
            // They only report why it is pending.
            self.engine.take_actions();
        }
    }

    /// Carries out the engine's actions, and adds the node of `current` and any failed write to `out`.
    fn perform_actions(&mut self, current: &TestPod, out: &mut Map<String, Value>) {
        for _ in 0..MAX_ROUNDS_OF_ACTIONS {
            self.store.flush(&mut self.engine, self.now);
            let actions = self.engine.take_actions();
            if actions.is_empty() {
                return;
            }

            for action in actions {
                self.perform(action, current, out);
            }
        }
    }

    fn perform(&mut self, action: Action, current: &TestPod, out: &mut Map<String, Value>) {
        let Self { engine, store, now, .. } = self;
        match action {
            Action::Bind { pod, node } => {
                if pod.uid == current.uid {
                    out.insert("node".to_owned(), (*node).into());
                }
                let result = match store.bind(engine, key_of(&pod), &node, *now) {
                    Ok(()) => BindResult::Bound,
                    Err(status) => BindResult::Failed(status.message),
                };
                engine.bound(&pod.uid, &node, result, *now);
            }
            Action::Write { pod, writes, ticket, .. } => {
                let result = writes.iter().try_for_each(|write| store.write(engine, write, *now));
                if let Err(error) = &result {
                    let message = ErrorChain(error).to_string();
                    out.insert(
                        "write".to_owned(),
                        failure(&Failure { reason: "WriteFailed".to_owned(), message }),
                    );
                }
                engine.written(&pod.uid, ticket, result, *now);
            }
            // The pod has lost its node, and gets no second turn.
            Action::Event { pod, reason: "FailedScheduling", .. } => {
                store.withhold(engine, key_of(&pod), *now)
            }
            _ => {}
        }
    }
}

/// Hides the preconditions of a hook's writes on uids that are not in the input.
fn without_generated_uids(mut answer: Value) -> Value {
    let writes = answer.get_mut("writes").and_then(Value::as_array_mut).into_iter().flatten();
    for write in writes.filter_map(Value::as_object_mut) {
        write.retain(|field, value| field != "uid" || !text(value).starts_with(GENERATED_UID_PREFIX));
    }
    answer
}

fn key_of(pod: &PodRef) -> ObjectKey<'_> {
    ObjectKey::pod(&pod.namespace, &pod.name)
}
