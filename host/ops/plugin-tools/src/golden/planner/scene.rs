//! The scheduler's engine with the nodes, queues and jobs of an input.

use super::jobs::{self, DEFAULT, Job};
use super::{PlannerInput, WaitingJob};
use crate::golden::InputError;
use crate::head::Metadata;
use crate::workbench::{Workbench, failure};
use jiff::Timestamp;
use orlop_apimachinery::Object;
use orlop_apimachinery::patch::merge_patch;
use orlop_batch::{AdvanceReservation, BatchQueue, QueueUsage, reason};
use orlop_plugin::Plugin;
use orlop_plugin::planner::PlannerWorld;
use orlop_plugin_set::record::Failure;
use orlop_scheduler::Engine;
use orlop_scheduler::batch::record_name;
use orlop_scheduler::framework::PluginError;
use orlop_scheduler::planner::{PassRecord, Planner, Role};
use orlop_scheduler_adapter::planner::WasmPlanner;
use orlop_scheduler_adapter::wasm::Supervisor;
use orlop_simulator::{ObjectKey, Store};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The default of `now`: 2026-01-01T00:00:00Z.
const DEFAULT_TIME: Timestamp = Timestamp::constant(1_767_225_600, 0);
/// The reasons for which the host keeps a job from the planner.
const WITHHELD: [&str; 3] = [reason::UNKNOWN_QUEUE, reason::INVALID_QUEUE, reason::TIME_LIMIT_TOO_LONG];

/// A pass that the host accepted.
pub(crate) struct Pass {
    pub(super) record: PassRecord,
    /// What the planner received.
    pub(crate) requests: Vec<Vec<u8>>,
}

/// The calls of the current pass.
#[derive(Default)]
struct Calls {
    requests: Vec<Vec<u8>>,
    failure: Option<Failure>,
}

/// Keeps the failure of a call.
struct Failures(Arc<Mutex<Calls>>);

impl Supervisor for Failures {
    fn ended(&self, outcome: Result<(), &orlop_plugin::PluginError>) {
        if let Err(error) = outcome {
            self.0.lock().failure = Some(failure(error));
        }
    }

    fn admits(&self) -> bool {
        true
    }
}

/// Keeps the requests to the planner.
struct Observed {
    planner: WasmPlanner,
    calls: Arc<Mutex<Calls>>,
}

impl Planner for Observed {
    fn name(&self) -> &str {
        self.planner.name()
    }

    fn exchange(&mut self, request: &[u8]) -> Result<Vec<u8>, PluginError> {
        self.calls.lock().requests.push(request.to_vec());
        self.planner.exchange(request)
    }

    fn reject_output(&mut self, message: String) -> PluginError {
        self.planner.reject_output(message)
    }
}

/// See the module. Nothing carries out the engine's actions.
pub(crate) struct Scene {
    engine: Engine,
    store: Store,
    calls: Arc<Mutex<Calls>>,
    instant: Instant,
    now: Timestamp,
    nodes: BTreeSet<String>,
    jobs: Vec<Job>,
    names: BTreeSet<String>,
}

impl Scene {
    /// `input` has been prepared.
    pub(crate) fn new(
        input: &PlannerInput,
        workbench: &Workbench,
        planner: Plugin<PlannerWorld>,
    ) -> Result<Self, InputError> {
        let now = input.now.unwrap_or(DEFAULT_TIME);
        let instant = Instant::now();

        let calls = Arc::<Mutex<Calls>>::default();
        let planner = WasmPlanner::new(planner, Box::new(Failures(calls.clone())));
        let mut engine = workbench.engine().map_err(|error| InputError::Scheduler(Box::new(error)))?;
        engine.set_clock(instant, now.as_millisecond());
        engine.batch_mut().keep_passes();
        engine
            .batch_mut()
            .set_planner(Role::Active, Some(Box::new(Observed { planner, calls: calls.clone() })));

        let nodes = objects("nodes", &input.nodes, |given| {
            let mut node = json!({ "status": { "allocatable": { "pods": "110" } } });
            merge_patch(&mut node, given);
            node
        })?;
        let node_names = nodes.iter().map(|node| node.name().to_owned()).collect();
        let default = [json!({ "metadata": { "name": DEFAULT } })];
        let queues = input.queues.as_deref().unwrap_or(&default);

        let mut store = Store::new(&mut engine);
        for (api_version, resource, objects) in [
            ("v1", "nodes", nodes),
            ("orlop.dev/v1", "batchqueues", typed::<BatchQueue>("queues", queues)?),
            (
                "orlop.dev/v1",
                "advancereservations",
                typed::<AdvanceReservation>("reservations", &input.reservations)?,
            ),
            ("orlop.dev/v1", "queueusages", typed::<QueueUsage>("usage", &usage(&input.usage, now)?)?),
        ] {
            for object in objects.into_iter().map(Arc::new) {
                let key = ObjectKey { api_version, resource, namespace: "", name: object.name() };
                store.set(&mut engine, key, Some(object.clone()), instant);
            }
        }

        let mut scene = Self {
            engine,
            store,
            calls,
            instant,
            now,
            nodes: node_names,
            jobs: Vec::new(),
            names: BTreeSet::new(),
        };
        jobs::read(input)?.into_iter().try_for_each(|job| scene.add(job))?;
        Ok(scene)
    }

    /// Lets a second pass, and submits a job.
    pub(crate) fn submit(&mut self, job: WaitingJob) -> Result<(), InputError> {
        const SECOND: Duration = Duration::from_secs(1);
        self.instant += SECOND;
        self.now = self.now.checked_add(SECOND).unwrap_or(self.now);
        self.add(Job::waiting("waiting".to_owned(), job)?)
    }

    fn add(&mut self, job: Job) -> Result<(), InputError> {
        if !self.names.insert(job.name.clone()) {
            return Err(InputError::mismatch(format!("{}.name", job.at), "unique"));
        }
        if !job.nodes.iter().all(|node| self.nodes.contains(node)) {
            return Err(InputError::mismatch(format!("{}.nodes", job.at), "a list of names from `nodes`"));
        }
        for pod in job.pods(self.now)? {
            self.store.set(
                &mut self.engine,
                ObjectKey::pod(DEFAULT, pod.name()),
                Some(pod.clone()),
                self.instant,
            );
        }
        self.jobs.push(job);
        Ok(())
    }

    /// Runs the engine until the planner has made one pass, or has failed.
    pub(crate) fn pass(&mut self) -> Result<Result<Pass, Failure>, InputError> {
        let is_done = |engine: &Engine, now: Timestamp| {
            engine.batch().last_pass().is_some_and(|pass| pass.now == now.as_millisecond())
        };
        self.store.flush(&mut self.engine, self.instant);
        while self.engine.cycle(self.instant)
            && !is_done(&self.engine, self.now)
            && self.calls.lock().failure.is_none()
        {}
        for job in self.jobs.iter().filter(|job| job.nodes.is_empty()) {
            let status = self.engine.job_status(DEFAULT, &job.name);
            if let Some(status) = status.filter(|status| WITHHELD.contains(&status.reason.as_str())) {
                return Err(InputError::Withheld { at: job.at.clone(), message: status.message });
            }
        }
        let Calls { requests, failure } = std::mem::take(&mut *self.calls.lock());
        match (failure, self.engine.batch().last_pass()) {
            (Some(failure), _) => Ok(Err(failure)),
            (None, Some(record)) => Ok(Ok(Pass { record: record.clone(), requests })),
            (None, None) => Err(InputError::missing("waiting")),
        }
    }
}

/// Whose usage a record has.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Account {
    queue: String,
    user: String,
}

/// Turns the records in `usage` into objects with the names that the scheduler gives them.
fn usage(records: &[Value], now: Timestamp) -> Result<Vec<Value>, InputError> {
    let mut names = BTreeSet::new();
    let mut objects = Vec::new();
    for (i, record) in records.iter().enumerate() {
        let mut usage = json!({ "queue": DEFAULT, "user": DEFAULT, "asOf": now });
        merge_patch(&mut usage, record);

        let Account { queue, user } = Account::deserialize(&usage)
            .map_err(|source| InputError::Value { at: format!("usage[{i}]"), source })?;
        let name = record_name(&(queue, user));
        if !names.insert(name.clone()) {
            return Err(InputError::mismatch(format!("usage[{i}]"), "the only record of its queue and user"));
        }
        objects.push(json!({ "metadata": { "name": name }, "usage": usage }));
    }
    Ok(objects)
}

/// Returns the objects of a list. The engine would ignore those that it cannot read as a `T`.
fn typed<T: DeserializeOwned>(field: &str, given: &[Value]) -> Result<Vec<Object>, InputError> {
    for (i, object) in given.iter().enumerate() {
        T::deserialize(object).map_err(|source| InputError::Value { at: format!("{field}[{i}]"), source })?;
    }
    objects(field, given, Value::clone)
}

/// Returns the objects of a list, as `complete` returns them.
fn objects(field: &str, given: &[Value], complete: fn(&Value) -> Value) -> Result<Vec<Object>, InputError> {
    let mut names = BTreeSet::new();
    let mut all = Vec::new();
    for (i, object) in given.iter().enumerate() {
        let name = Metadata::of(object).name;
        if name.is_empty() || !names.insert(name) {
            return Err(InputError::mismatch(format!("{field}[{i}].metadata.name"), "set and unique"));
        }
        all.push(
            Object::from_value(&complete(object))
                .map_err(|source| InputError::Object { at: format!("{field}[{i}]"), source })?,
        );
    }
    Ok(all)
}
