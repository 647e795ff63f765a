//! Runs a plugin outside a cluster, in the same runtime that a cluster uses.

use crate::interpreters::InterpreterStore;
use orlop_config_schema::ConfigError;
use orlop_controller_manager::plan::{Response, check_write};
use orlop_plugin::admission::AdmissionWorld;
use orlop_plugin::cloud::CloudWorld;
use orlop_plugin::controller::ControllerWorld;
use orlop_plugin::planner::PlannerWorld;
use orlop_plugin::{
    Compiled, Kind, Manifest, ModuleParts, Observer, PluginError, PluginOptions, Runtime, RuntimeError,
    RuntimeOptions, Slot, World,
};
use orlop_plugin_set::interpreter::Interpreters;
use orlop_plugin_set::monitor::{answers, reconciled};
use orlop_plugin_set::record::{Call, Failure, Outcome, perform};
use orlop_plugin_set::results;
use orlop_plugin_set::vocabulary::NameError;
use orlop_scheduler::framework::{self, PluginFactory, SchedulerPlugin};
use orlop_scheduler::{Engine, SchedulerError, standalone};
use orlop_simulator::{Error as SimulatorError, Modules};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Wraps a scheduler plugin in the host's trait. The host's real adapter is injected, so tests run the same code as a
/// cluster.
pub type OpenScheduler = fn(
    &Runtime,
    &Compiled,
    PluginOptions,
    CallMode,
) -> Result<Box<dyn SchedulerPlugin>, framework::PluginError>;

/// Which calls reach a scheduler plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallMode {
    /// Only those whose result the host has not cached, as in a cluster.
    Cached,
    /// Every call.
    Uncached,
}

/// Checks an object, given its `apiVersion` and plural resource name. Fails for an unknown field or an unknown
/// resource.
pub type CheckObject = fn(&str, &str, &Value) -> Result<(), NameError>;

/// Why the host would reject a plugin's configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigRejection {
    /// The configuration is not a JSON object.
    #[error("spec.config: must be an object")]
    NotAnObject,
    /// The configuration does not match the manifest's `configSchema`.
    #[error("spec.config")]
    Invalid(#[source] ConfigError),
    /// The manifest's `configSchema` is itself invalid.
    #[error(transparent)]
    Schema(ConfigError),
    /// The field that `exemptNamespacesFrom` names is not a list of namespaces.
    #[error(transparent)]
    Exemptions(orlop_plugin_set::object::SpecError),
}

/// The host's adapters and checks. They are injected, so that tests can replace them.
#[derive(Clone, Copy)]
pub struct Host {
    /// Opens a scheduler plugin.
    pub open_scheduler: OpenScheduler,
    /// Validates a configuration, which is null if absent, against the manifest's `configSchema`.
    pub check_config: fn(&Manifest, &Value) -> Result<(), ConfigRejection>,
    /// Checks a controller's response for one key.
    pub check_plan: fn(&Manifest, &Value) -> Result<(), PlanRejection>,
    /// See [`CheckObject`].
    pub check_object: CheckObject,
    /// Loads the built-in scheduler plugins, which evaluate the steps of a planner.
    pub scheduler_plugins: fn() -> Result<Modules, SimulatorError>,
    /// The interpreters in the binary.
    pub interpreters: Interpreters,
    /// The native code in the binary, which may include theirs.
    pub precompiled: Option<orlop_plugin::Precompiled>,
}

/// Why the host would reject a controller's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlanRejection {
    /// The response is not a plan, so the call counts as failed. Holds the host's message.
    Invalid(String),
    /// The plan has a write that the manifest does not permit. Holds the host's message.
    Refused(String),
}

/// The fuel granted per millisecond of a deadline: several times what fast code consumes.
const FUEL_PER_MILLISECOND: u64 = 4_000_000;

/// The factor by which deadlines are extended while time is measured, so that a call delayed by a busy host is reported
/// as slow instead of failing.
const DEADLINE_FACTOR: u32 = 100;

/// The factor by which deadlines are extended for a test that does not count fuel, so that a slow host passes it.
const UNMETERED_DEADLINE_FACTOR: u32 = 10;

/// Code of this size takes seconds to compile.
const SLOW_COMPILATION_BYTES: usize = 1 << 20;

/// The maximum number of log lines kept.
const MAX_LOG_LINES: usize = 1000;

/// Collects the cost of calls and the log lines of plugins.
#[derive(Debug, Default)]
struct Meter {
    fuel: AtomicU64,
    memory: AtomicUsize,
    lines: Mutex<VecDeque<String>>,
    dropped_lines: AtomicUsize,
    ignored: Mutex<BTreeSet<String>>,
}

impl Observer for Meter {
    fn compiling(&self, bytes: usize) {
        if bytes >= SLOW_COMPILATION_BYTES {
            eprintln!("compiling {} MiB of WebAssembly to native code, which is then cached", bytes >> 20);
        }
    }

    fn log(&self, _plugin: &str, level: u32, message: &str) {
        let level = ["error", "warn", "info", "debug"].get(level as usize).unwrap_or(&"trace");
        let mut lines = self.lines.lock();
        if lines.len() == MAX_LOG_LINES {
            lines.pop_front();
            self.dropped_lines.fetch_add(1, Ordering::Relaxed);
        }
        lines.push_back(format!("{level}: {message}"));
    }

    fn ignored(&self, _plugin: &str, message: &str) {
        let mut ignored = self.ignored.lock();
        if ignored.len() < MAX_LOG_LINES {
            ignored.insert(message.to_owned());
        }
    }

    fn called(&self, _plugin: &str, fuel: u64, memory_bytes: usize) {
        self.fuel.fetch_add(fuel, Ordering::Relaxed);
        self.memory.fetch_max(memory_bytes, Ordering::Relaxed);
    }
}

/// A plugin runtime with a meter and the host's checks.
pub struct Workbench {
    runtime: Arc<Runtime>,
    /// If set, it runs the modules that have a source section.
    unmetered: Option<Arc<Runtime>>,
    meter: Arc<Meter>,
    host: Host,
    deadline_factor: u32,
    /// Loaded when a planner first needs them.
    scheduler_plugins: Mutex<Option<Modules>>,
}

/// An instance of a plugin.
pub enum Guest {
    /// A scheduler plugin, behind the host's trait.
    Scheduler(Box<dyn SchedulerPlugin>),
    /// An admission plugin.
    Admission(Box<Slot<AdmissionWorld>>),
    /// A controller plugin.
    Controller(Box<Slot<ControllerWorld>>),
}

impl Workbench {
    /// Creates a workbench whose deadlines count fuel, so calls have the same result on every host. `cache` is a
    /// directory for compiled code.
    ///
    /// Modules with a source section are limited by CPU time instead. They take long to compile, and can then share their
    /// native code with builds and with `orlop dev`.
    ///
    /// # Errors
    /// If the runtime cannot start.
    pub fn deterministic(host: Host, cache: Option<PathBuf>) -> Result<Self, RuntimeError> {
        let workbench = Self::new(host, cache.clone(), Some(FUEL_PER_MILLISECOND), 1)?;
        Ok(Self { unmetered: Some(runtime(&host, &workbench.meter, cache, None)?), ..workbench })
    }

    /// Creates a workbench for measuring the fuel of any module.
    pub(crate) fn metered(host: Host, cache: Option<PathBuf>) -> Result<Self, RuntimeError> {
        Self::new(host, cache, Some(FUEL_PER_MILLISECOND), 1)
    }

    /// Creates a workbench for measuring time, with deadlines long enough for a busy host.
    ///
    /// # Errors
    /// If the runtime cannot start.
    pub fn timed(host: Host, cache: Option<PathBuf>) -> Result<Self, RuntimeError> {
        Self::new(host, cache, None, DEADLINE_FACTOR)
    }

    fn new(
        host: Host,
        cache: Option<PathBuf>,
        fuel_per_millisecond: Option<u64>,
        deadline_factor: u32,
    ) -> Result<Self, RuntimeError> {
        let meter = Arc::new(Meter::default());
        Ok(Self {
            runtime: runtime(&host, &meter, cache, fuel_per_millisecond)?,
            unmetered: None,
            meter,
            host,
            deadline_factor,
            scheduler_plugins: Mutex::default(),
        })
    }

    /// Compiles a module.
    ///
    /// # Errors
    /// If the host would reject it.
    pub fn load(&self, wasm: &[u8]) -> Result<Compiled, PluginError> {
        let has_source = ModuleParts::split(wasm).is_ok_and(|parts| parts.source.is_some());
        let compiled =
            self.unmetered.as_ref().filter(|_| has_source).unwrap_or(&self.runtime).compile(wasm)?;
        Ok(compiled
            .with_manifest(orlop_plugin_set::declarations::resolve_without_cluster(compiled.manifest())))
    }

    /// Returns the manifest that a module with a source section generates.
    pub(crate) fn describe(&self, wasm: &[u8]) -> Result<String, PluginError> {
        self.unmetered.as_ref().unwrap_or(&self.runtime).describe(wasm)
    }

    fn unmetered(&self, compiled: &Compiled) -> Option<&Arc<Runtime>> {
        self.unmetered.as_ref().filter(|_| compiled.source().is_some())
    }

    /// Returns the runtime that has compiled a module.
    pub(crate) fn runtime(&self, compiled: &Compiled) -> &Arc<Runtime> {
        self.unmetered(compiled).unwrap_or(&self.runtime)
    }

    /// Links a module, creates an instance and runs its self-test.
    ///
    /// # Errors
    /// If the host would reject it.
    pub fn self_test(&self, compiled: &Compiled, config: &Value) -> Result<(), PluginError> {
        let options = self.options(compiled, config);
        let runtime = self.runtime(compiled);
        match compiled.manifest().kind {
            Kind::Scheduler => runtime
                .link::<orlop_plugin::scheduler::SchedulerWorld>(compiled, options)?
                .self_test()
                .map(drop),
            Kind::Admission => runtime.link::<AdmissionWorld>(compiled, options)?.self_test().map(drop),
            Kind::Cloud => runtime.link::<CloudWorld>(compiled, options)?.self_test().map(drop),
            Kind::Planner => runtime.link::<PlannerWorld>(compiled, options)?.self_test().map(drop),
            Kind::Controller => runtime.link::<ControllerWorld>(compiled, options)?.self_test().map(drop),
        }
    }

    /// Creates an instance.
    ///
    /// # Errors
    /// The failure, in the form that recordings use.
    pub fn open(&self, compiled: &Compiled, config: &Value) -> Result<Guest, Failure> {
        match compiled.manifest().kind {
            Kind::Scheduler => {
                Ok(Guest::Scheduler(self.open_scheduler(compiled, config, CallMode::Cached)?))
            }
            Kind::Cloud => Err(failure(&PluginError::Incompatible {
                message: "the calls of a cloud plugin are neither recorded nor replayed".to_owned(),
            })),
            Kind::Planner => Err(failure(&PluginError::Incompatible {
                message: "the calls of a planner are meaningful only as part of a pass".to_owned(),
            })),
            Kind::Admission => Ok(Guest::Admission(Box::new(self.open_slot(compiled, config)?))),
            Kind::Controller => Ok(Guest::Controller(Box::new(self.open_slot(compiled, config)?))),
        }
    }

    /// Creates an instance in a slot that replaces it after a failure.
    pub(crate) fn open_slot<W: World>(
        &self,
        compiled: &Compiled,
        config: &Value,
    ) -> Result<Slot<W>, Failure> {
        let plugin =
            self.runtime(compiled).link(compiled, self.options(compiled, config)).map_err(|e| failure(&e))?;
        let mut slot = Slot::new(Arc::new(plugin));
        slot.instance().map_err(|e| failure(&e))?;
        Ok(slot)
    }

    /// Links a planner, and checks that it starts.
    pub(crate) fn open_planner(
        &self,
        compiled: &Compiled,
        config: &Value,
    ) -> Result<orlop_plugin::Plugin<PlannerWorld>, Failure> {
        let planner =
            self.runtime(compiled).link(compiled, self.options(compiled, config)).map_err(|e| failure(&e))?;
        planner.instantiate().map_err(|e| failure(&e))?;
        Ok(planner)
    }

    /// Creates an instance of a cloud plugin.
    pub(crate) fn open_cloud(
        &self,
        compiled: &Compiled,
        config: &Value,
    ) -> Result<orlop_plugin::Instance<CloudWorld>, PluginError> {
        self.runtime(compiled).link(compiled, self.options(compiled, config))?.instantiate()
    }

    /// Creates an instance of a scheduler plugin.
    ///
    /// # Errors
    /// The failure, in the form that recordings use.
    pub fn open_scheduler(
        &self,
        compiled: &Compiled,
        config: &Value,
        call_mode: CallMode,
    ) -> Result<Box<dyn SchedulerPlugin>, Failure> {
        (self.host.open_scheduler)(
            self.runtime(compiled),
            compiled,
            self.options(compiled, config),
            call_mode,
        )
        .map_err(|e| orlop_plugin_set::record::failure_of(&e))
    }

    /// Creates a scheduler with the default profile.
    pub(crate) fn engine(&self) -> Result<Engine, SimulatorError> {
        let mut loaded = self.scheduler_plugins.lock();
        let (plugins, _) = match &mut *loaded {
            Some(modules) => modules.factory(),
            empty => empty.insert((self.host.scheduler_plugins)()?).factory(),
        };
        let config = standalone::merge(None, [], &plugins.names()).map_err(SchedulerError::from)?;
        Ok(standalone::engine(&config, &plugins, 0)?.0)
    }

    /// Validates a configuration as the host does.
    pub(crate) fn check_config(&self, manifest: &Manifest, config: &Value) -> Result<(), ConfigRejection> {
        (self.host.check_config)(manifest, config)
    }

    /// Checks a controller's response for one key as the host does.
    pub(crate) fn check_plan(&self, manifest: &Manifest, answer: &Value) -> Result<(), PlanRejection> {
        if let Ok(response) = Response::parse(answer.to_string().as_bytes(), 1) {
            let writes = response.plans.iter().flat_map(|plan| &plan.writes);
            let errors = writes.filter_map(|write| {
                check_write(write).map_err(Into::into).and_then(|()| results::check_target(write)).err()
            });
            self.meter.ignored.lock().extend(errors.map(|error| format!("refused: {error}")));
        }
        (self.host.check_plan)(manifest, answer)
    }

    /// Returns the interpreters of the host's binary and of the directory `cache`.
    #[must_use]
    pub fn interpreters(&self, cache: Option<&std::path::Path>) -> InterpreterStore {
        InterpreterStore::new(self.host.interpreters, cache.map(PathBuf::from))
    }

    /// Returns the host's check for objects.
    pub(crate) const fn object_check(&self) -> CheckObject {
        self.host.check_object
    }

    /// Returns and resets the fuel consumed by all calls. Always 0 on a workbench that measures time.
    pub fn take_fuel(&self) -> u64 {
        self.meter.fuel.swap(0, Ordering::Relaxed)
    }

    /// Returns and resets the peak linear memory of an instance, in bytes.
    pub fn take_memory(&self) -> usize {
        self.meter.memory.swap(0, Ordering::Relaxed)
    }

    /// Returns and clears the lines that plugins logged.
    pub fn take_log(&self) -> Vec<String> {
        let dropped = self.meter.dropped_lines.swap(0, Ordering::Relaxed);
        let note = (dropped > 0).then(|| format!("warn: ... {dropped} earlier lines were dropped"));
        note.into_iter().chain(self.meter.lines.lock().drain(..)).collect()
    }

    /// Returns a function that removes the lines which plugins log from now on.
    pub(crate) fn log_checkpoint(&self) -> impl Fn() {
        let length = self.meter.lines.lock().len();
        move || self.meter.lines.lock().truncate(length)
    }

    /// Returns and clears the parts of results that a cluster would ignore or refuse.
    pub fn take_ignored(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.meter.ignored.lock())
    }

    fn options(&self, compiled: &Compiled, config: &Value) -> PluginOptions {
        let config = if config.is_null() { "{}".to_owned() } else { config.to_string() };
        let asked = PluginOptions::from_manifest(compiled.manifest());
        let factor = self.unmetered(compiled).map_or(self.deadline_factor, |_| UNMETERED_DEADLINE_FACTOR);
        let deadline = asked.deadline.saturating_mul(factor);
        PluginOptions { config: config.into_bytes(), deadline, ..asked }
    }
}

fn runtime(
    host: &Host,
    meter: &Arc<Meter>,
    cache: Option<PathBuf>,
    fuel_per_millisecond: Option<u64>,
) -> Result<Arc<Runtime>, RuntimeError> {
    Runtime::new(&RuntimeOptions {
        cache,
        precompiled: host.precompiled.filter(|_| fuel_per_millisecond.is_none()),
        fuel_per_millisecond,
        predictable_random: true,
        observer: Some(meter.clone()),
        ..RuntimeOptions::default()
    })
    .map(Arc::new)
}

/// Converts a failure to the form that recordings use.
pub(crate) fn failure(error: &PluginError) -> Failure {
    Failure { reason: error.reason().to_owned(), message: error.to_string() }
}

impl Guest {
    /// Sets the time of the next call, in milliseconds since 1970. A scheduler plugin keeps it until the next one is set.
    pub(crate) fn set_time(&mut self, now: Option<u64>) {
        match (self, now) {
            (Self::Scheduler(plugin), Some(now)) => _ = plugin.set_time(now),
            (Self::Scheduler(_), None) => {}
            (Self::Admission(slot), now) => slot.set_next_time(now),
            (Self::Controller(slot), now) => slot.set_next_time(now),
        }
    }

    /// Makes a recorded call.
    pub fn perform(&mut self, call: &Call) -> Outcome {
        let failed = |e: PluginError| Outcome::Failure(failure(&e));
        match (self, call) {
            (Self::Scheduler(plugin), call) => perform(plugin.as_mut(), call),
            (Self::Admission(slot), Call::Mutate { requests } | Call::Validate { requests }) => {
                let requests: Vec<_> = requests.iter().map(Into::into).collect();
                let verdicts = match call {
                    Call::Mutate { .. } => slot.mutate(&requests),
                    _ => slot.validate(&requests),
                };
                verdicts.map_or_else(failed, |verdicts| {
                    for (request, verdict) in requests.iter().zip(&verdicts) {
                        if let Err(error) = results::check_verdict(request, verdict) {
                            slot.plugin().report_ignored(&format!("refused: {error}"));
                        }
                    }
                    answers(&verdicts)
                })
            }
            (Self::Controller(slot), Call::Reconcile { request }) => {
                slot.reconcile(request.as_bytes()).map_or_else(failed, |answer| reconciled(&answer))
            }
            (_, call) => Outcome::Failure(Failure {
                reason: "Incompatible".to_owned(),
                message: format!("this kind of plugin has no {} hook", call.hook()),
            }),
        }
    }
}
