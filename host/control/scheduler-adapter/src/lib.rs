//! The adapter that provides active scheduler plugins to the scheduler, by name, and also its [`planner`].
//!
//! The scheduler asks [`ActiveSchedulerPlugins`] for each plugin that a profile names. That looks the name up in the set
//! of active plugins, and returns the module behind the scheduler's trait ([`wasm`]), which records each call in the
//! plugin's health. A plugin that this master has not loaded gets a placeholder, for which pods wait.
//!
//! During a rollout, a wrapper in `trial` passes the calls to the candidate too, and [`views`] gives each revision only
//! the fields that it declares. [`DryRuns`] tries a revision on the cluster's pods before it decides, without the
//! scheduler.
#![forbid(unsafe_code)]

mod dry_run;
pub mod planner;
#[cfg(test)]
mod tests;
mod trial;
mod unloaded;
pub mod views;
pub mod wasm;

pub use dry_run::DryRuns;
use futures::future::BoxFuture;
use orlop_apimachinery::{ErrorChain, UserInfo};
use orlop_controller_manager::Grant;
use orlop_plugin::scheduler::SchedulerWorld;
use orlop_plugin::{Kind, Plugin, PluginOptions, Runtime};
use orlop_plugin_set::access;
use orlop_plugin_set::comparison::{Candidate, Mode};
use orlop_plugin_set::health::{Call, Health, MemoryUse};
use orlop_plugin_set::monitor::Monitor;
use orlop_plugin_set::sections;
use orlop_plugin_set::{ActivePlugin, FailurePolicy, PluginSet, PluginSets, Unloaded};
use orlop_scheduler::Scheduler;
use orlop_scheduler::framework::{Cost, Hooks, PluginError, PluginFactory, SchedulerPlugin};
use orlop_scheduler::planner::{Planner, Role};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;
use trial::{Absent, Canary, Shadow};
use unloaded::Placeholder;
use wasm::{Supervisor, WasmPlugin};

/// Opens scheduler plugins from the active set.
pub struct ActiveSchedulerPlugins {
    runtime: Arc<Runtime>,
    sets: PluginSets,
    monitor: Arc<Monitor>,
    /// For each object, the recording counter when its latest recording was seen. A recording needs a new instance.
    recorded: Mutex<HashMap<String, u64>>,
}

impl ActiveSchedulerPlugins {
    pub fn new(runtime: Arc<Runtime>, sets: PluginSets, monitor: Arc<Monitor>) -> Self {
        Self { runtime, sets, monitor, recorded: Mutex::default() }
    }

    fn recording(&self, object: &str) -> u64 {
        let begun = *self.monitor.begun().borrow();
        let mut recorded = self.recorded.lock();
        if self.monitor.records(object) {
            recorded.insert(object.to_owned(), begun);
        }
        recorded.get(object).copied().unwrap_or(0)
    }
}

/// Returns the object name and the profile name of each plugin that profiles can enable.
fn enableable(set: &PluginSet) -> impl Iterator<Item = (&str, &str)> {
    let newcomers = set.first_candidates_of_kind(Kind::Scheduler).map(|c| &c.plugin);
    let loaded = set.of_kind(Kind::Scheduler).chain(newcomers).map(|p| (p.object.as_str(), p.name()));
    let unloaded =
        set.unloaded_of_kind(Kind::Scheduler).map(|(object, p)| (object.as_str(), p.plugin.as_str()));
    loaded.chain(unloaded)
}

/// Returns the object and the plugin with this profile name if pods wait for it. Its candidate does not decide in its place.
fn unloaded<'s>(set: &'s PluginSet, name: &str) -> Option<(&'s String, &'s Unloaded)> {
    set.unloaded_of_kind(Kind::Scheduler).find(|(_, it)| it.plugin == name)
}

/// The configuration of the `Plugin` object, overlaid by the arguments of the profile.
fn configuration(options: &PluginOptions, args: &Value) -> Vec<u8> {
    let mut config: Map<String, Value> = serde_json::from_slice(&options.config).unwrap_or_default();
    if let Value::Object(args) = args {
        config.extend(args.clone());
    }
    Value::Object(config).to_string().into_bytes()
}

/// The health and permissions of a revision.
pub(crate) struct Record {
    health: Arc<Health>,
    memory: MemoryUse,
    /// Empty for a built-in plugin, which acts as the scheduler.
    user: String,
    /// The permissions that its manifest requests. The API server checks the actual grants.
    permissions: Vec<Grant>,
}

impl Record {
    /// Creates the record of a built-in plugin.
    pub(crate) fn new(health: Arc<Health>) -> Self {
        let memory = MemoryUse::new(health.clone());
        Self { health, memory, user: String::new(), permissions: Vec::new() }
    }

    fn of(plugin: &ActivePlugin) -> Self {
        let this = Self::new(plugin.health.clone());
        if plugin.builtin {
            return this;
        }
        let permissions = access::grants(&plugin.manifest().permissions);
        Self { user: UserInfo::plugin(&plugin.object).name, permissions, ..this }
    }
}

impl Supervisor for Record {
    fn ended(&self, outcome: Result<(), &orlop_plugin::PluginError>) {
        match outcome {
            Ok(()) => self.health.succeeded(),
            Err(error) => self.health.count(error, None),
        }
    }

    fn blame(&self) {
        self.health.blame(Instant::now());
    }

    fn is_proven(&self, call: Call) -> bool {
        self.health.is_proven(call)
    }

    fn set_proven(&self, call: Call) {
        self.health.set_proven(call);
    }

    fn set_failing(&self, is_failing: bool) {
        self.health.set_degraded(is_failing);
    }

    fn admits(&self) -> bool {
        self.health.admits(Instant::now())
    }

    fn took(&mut self, duration: Duration) {
        self.health.latency.add(duration);
    }

    fn costs(&self, cost: &Cost) {
        if !self.user.is_empty() {
            self.health.set_cost(cost.to_string());
        }
    }

    fn holds(&mut self, bytes: usize) {
        self.memory.set(bytes);
    }

    fn user(&self) -> &str {
        &self.user
    }

    fn refuses(&self, write: &[u8]) -> Option<String> {
        if self.user.is_empty() { None } else { access::refused_write(&self.permissions, write) }
    }
}

impl PluginFactory for ActiveSchedulerPlugins {
    fn names(&self) -> Vec<String> {
        let set = self.sets.borrow().clone();
        enableable(&set).map(|(_, name)| name.to_owned()).collect()
    }

    fn off(&self) -> Vec<String> {
        self.sets.borrow().off.iter().cloned().collect()
    }

    fn aliases(&self) -> BTreeMap<String, String> {
        let set = self.sets.borrow().clone();
        let mut aliases = set.off_objects.clone();
        aliases.extend(enableable(&set).map(|(object, name)| (object.to_owned(), name.to_owned())));

        // The name in a manifest refers to that plugin, unless it is the name of a built-in plugin's object.
        let is_builtin = |object: &str| {
            !set.unloaded.contains_key(object) && set.plugins.get(object).is_some_and(|plugin| plugin.builtin)
        };
        let is_taken =
            |name: &str| set.off.contains(name) || enableable(&set).any(|(_, other)| other == name);
        aliases.retain(|object, _| is_builtin(object) || !is_taken(object));
        aliases
    }

    fn stamp(&self, name: &str) -> Option<String> {
        let set = self.sets.borrow().clone();
        if let Some((_, unloaded)) = unloaded(&set, name) {
            return Some(unloaded.message.clone());
        }

        let candidate = set.candidates_of_kind(Kind::Scheduler).find(|c| c.plugin.name() == name);
        let trial = candidate.map_or(0, |c| c.serial);
        let Some(active) = set.of_kind(Kind::Scheduler).find(|p| p.name() == name) else {
            return candidate.map(|_| format!("trial {trial}"));
        };
        let recording = self.recording(&active.object);
        Some(format!("revision {}, trial {trial}, recording {recording}", active.revision))
    }

    fn open(&self, name: &str, args: &Value) -> Result<Box<dyn SchedulerPlugin>, PluginError> {
        let set = self.sets.borrow().clone();
        if let Some((object, unloaded)) = unloaded(&set, name) {
            return Ok(Box::new(Placeholder::of_plugin(object, unloaded)));
        }

        let active = set.of_kind(Kind::Scheduler).find(|p| p.name() == name).cloned();
        let Some(active) = active else {
            let candidate = set.first_candidates_of_kind(Kind::Scheduler).find(|c| c.plugin.name() == name);
            let candidate = candidate
                .ok_or_else(|| PluginError::Refused { message: "the plugin is not active".to_owned() })?;
            return start_trial(&self.runtime, candidate, Box::new(absence(candidate)?), args);
        };
        let config = configuration(&active.options, args);
        let opened = start(&self.runtime, &active, config.clone()).map_err(|error| error.1)?.boxed();
        let opened = self.monitor.tap(&active.object, &active.digest().to_string(), &config, opened);
        let candidate = set.candidates_of_kind(Kind::Scheduler).find(|c| c.plugin.object == active.object);
        let Some(candidate) = candidate else { return Ok(opened) };
        start_trial(&self.runtime, candidate, opened, args)
    }

    fn implements(&self, name: &str, hook: Hooks) -> bool {
        let set = self.sets.borrow().clone();
        // A new plugin in its first rollout is called once it is active, so configurations may already name it.
        let newcomers = set.first_candidates_of_kind(Kind::Scheduler).map(|c| &c.plugin);
        let mut named = set.of_kind(Kind::Scheduler).chain(newcomers).filter(|p| p.name() == name);
        named.any(|p| sections::descriptor(p.manifest()).is_ok_and(|declared| declared.hooks.has(hook)))
    }

    fn open_later(&self, name: &str, args: &Value) -> Option<Box<dyn SchedulerPlugin>> {
        let set = self.sets.borrow().clone();
        let active = set.of_kind(Kind::Scheduler).find(|p| p.name() == name)?;
        let unstarted = || -> Option<Box<dyn SchedulerPlugin>> {
            let linked = link(&self.runtime, active, configuration(&active.options, args)).ok()?;
            let required = active.failure_policy == FailurePolicy::Fail;
            let mut plugin = WasmPlugin::unstarted(linked, required, Box::new(Record::of(active))).ok()?;
            // This records the error in the plugin's health, and for pods that wait for it.
            _ = plugin.reset();
            Some(plugin.boxed())
        };
        let candidate = set.candidates_of_kind(Kind::Scheduler).find(|c| c.plugin.object == active.object);
        let Some(candidate) = candidate else { return unstarted() };
        // A trial that cannot start must not block the plugin.
        start_trial(&self.runtime, candidate, unstarted()?, args).ok().or_else(unstarted)
    }

    fn planner_stamp(&self, role: Role) -> Option<String> {
        let set = self.sets.borrow().clone();
        if let Some(unloaded) = set.planners.unloaded().filter(|_| role == Role::Active) {
            return Some(unloaded.message.clone());
        }

        let planner = set.planners.with_role(role)?;
        let recording = if set.is_recordable(planner) { self.recording(&planner.object) } else { 0 };
        Some(format!("revision {}, recording {recording}", planner.revision))
    }

    fn open_planner(&self, role: Role) -> Option<Box<dyn Planner>> {
        planner::open(&self.runtime, &self.sets, &self.monitor, role)
    }
}

/// Links a revision. The error is returned in both the runtime's and the scheduler's type.
fn link(
    runtime: &Runtime,
    plugin: &ActivePlugin,
    config: Vec<u8>,
) -> Result<Plugin<SchedulerWorld>, (orlop_plugin::PluginError, PluginError)> {
    let options = PluginOptions { config, ..plugin.options.clone() };
    runtime.link(&plugin.compiled, options).map_err(|error| {
        let converted = wasm::convert_error(&error);
        (error, converted)
    })
}

/// Links a revision and starts an instance. The error is returned in both the runtime's and the scheduler's type.
fn start(
    runtime: &Runtime,
    plugin: &ActivePlugin,
    config: Vec<u8>,
) -> Result<WasmPlugin, (orlop_plugin::PluginError, PluginError)> {
    let linked = link(runtime, plugin, config)?;
    let required = plugin.failure_policy == FailurePolicy::Fail;
    WasmPlugin::new(linked, required, Box::new(Record::of(plugin)))
        .map_err(|error| (orlop_plugin::PluginError::bad_output(error.to_string()), error))
}

/// Returns the baseline for a candidate without an active revision.
fn absence(candidate: &Candidate) -> Result<Absent, PluginError> {
    let plugin = &candidate.plugin;
    let mut descriptor = sections::descriptor(plugin.manifest())
        .map_err(|error| PluginError::Refused { message: error.to_string() })?;
    // A plugin that is not active yet neither moves pods nor keeps other plugins from moving them.
    descriptor.hooks.0 &= !Hooks::REBALANCE.0;
    Ok(Absent::new(descriptor, Record::of(plugin).user))
}

/// Pairs a candidate with the active revision or the baseline.
fn start_trial(
    runtime: &Arc<Runtime>,
    candidate: &Arc<Candidate>,
    active: Box<dyn SchedulerPlugin>,
    args: &Value,
) -> Result<Box<dyn SchedulerPlugin>, PluginError> {
    let open: trial::Open = {
        let (runtime, plugin) = (runtime.clone(), candidate.plugin.clone());
        let config = configuration(&plugin.options, args);
        Box::new(move || match start(&runtime, &plugin, config.clone()) {
            Ok(started) => Ok(started.boxed()),
            Err((error, converted)) => {
                plugin.health.failed(Instant::now(), &error);
                Err(converted)
            }
        })
    };
    let comparison = candidate.comparison.clone();
    Ok(match candidate.mode {
        Mode::Shadow => Box::new(Shadow::start(active, comparison, open).map_err(|error| {
            PluginError::Refused { message: format!("failed to start the shadow's thread: {error}") }
        })?),
        Mode::Canary { .. } => {
            let candidate = candidate.clone();
            Box::new(Canary::new(active, comparison, open, Box::new(move |pod| candidate.decides(pod))))
        }
    })
}

/// The inputs from which the scheduler's plugins were built. A change triggers a reload.
struct Stamp {
    active: Vec<(String, u64)>,
    candidates: Vec<Arc<Candidate>>,
    unloaded: BTreeMap<String, Unloaded>,
    planners: [Option<u64>; 2],
}

impl Stamp {
    fn of(sets: &PluginSets) -> Self {
        let set = sets.borrow();
        let key = |p: &Arc<ActivePlugin>| (p.name().to_owned(), p.revision);
        Self {
            active: set.of_kind(Kind::Scheduler).map(key).collect(),
            candidates: set.candidates_of_kind(Kind::Scheduler).cloned().collect(),
            unloaded: set.unloaded.clone(),
            planners: set.planners.revisions(),
        }
    }

    fn is(&self, other: &Self) -> bool {
        let same = |(a, b): (&Arc<Candidate>, &Arc<Candidate>)| Arc::ptr_eq(a, b);
        self.active == other.active
            && self.unloaded == other.unloaded
            && self.planners == other.planners
            && self.candidates.len() == other.candidates.len()
            && self.candidates.iter().zip(&other.candidates).all(same)
    }
}

/// Reloads the scheduler's plugins when the active set changes or a recording starts, until `cancel` fires. On failure,
/// a warning is logged and the previous plugins keep running.
pub fn follow(
    sets: PluginSets,
    scheduler: Scheduler,
    monitor: Arc<Monitor>,
    cancel: CancellationToken,
) -> BoxFuture<'static, ()> {
    // Boxed, so that this crate compiles the future, and not the one that polls it.
    Box::pin(follow_sets(sets, scheduler, monitor, cancel))
}

async fn follow_sets(
    mut sets: PluginSets,
    scheduler: Scheduler,
    monitor: Arc<Monitor>,
    cancel: CancellationToken,
) {
    let mut seen = Stamp::of(&sets);
    // The set may have changed after the scheduler read its configuration.
    let mut overlooked = sets.has_changed().unwrap_or(false);
    let mut recordings = monitor.begun();
    loop {
        let recorded = tokio::select! {
            () = cancel.cancelled() => return,
            changed = sets.changed() => if changed.is_err() { return } else { false },
            changed = recordings.changed() => {
                let set = sets.borrow().clone();
                let planners = [Role::Active, Role::Shadow].into_iter().filter_map(|role| set.planners.with_role(role));
                changed.is_ok() && set.of_kind(Kind::Scheduler).chain(planners).any(|p| monitor.records(&p.object))
            }
        };
        let now = Stamp::of(&sets);
        if now.is(&seen) && !recorded && !std::mem::take(&mut overlooked) {
            continue;
        }
        seen = now;
        let scheduler = scheduler.clone();
        let swapped = tokio::task::spawn_blocking(move || scheduler.plugins_changed());
        match swapped.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                let error = ErrorChain(&error).to_string();
                tracing::warn!(error, "scheduler plugins refused; keeping the previous ones");
            }
            Err(error) => tracing::warn!(%error, "failed to replace the scheduler plugins"),
        }
    }
}
