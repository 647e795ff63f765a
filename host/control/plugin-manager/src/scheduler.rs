//! Gives the scheduler its plugins: whatever the set of active plugins holds, by name.

#[cfg(test)]
mod tests;
mod trial;
pub mod wasm;

use super::access;
use super::comparison::{Candidate, Mode};
use super::health::{Health, MemoryUse};
use super::sections;
use super::set::{ActivePlugin, FailurePolicy, PluginSets};
use crate::monitor::Monitor;
use orlop_apimachinery::{ErrorChain, UserInfo};
use orlop_controller_manager::Grant;
use orlop_plugin::scheduler::SchedulerWorld;
use orlop_plugin::{Kind, Plugin, PluginOptions, Runtime};
use orlop_scheduler::Scheduler;
use orlop_scheduler::framework::{Hooks, PluginError, PluginFactory, SchedulerPlugin};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;
use trial::{Absent, Canary, Shadow};
use wasm::{Supervisor, WasmPlugin};

/// Opens scheduler plugins out of the active set.
pub(crate) struct ActiveSchedulerPlugins {
    runtime: Arc<Runtime>,
    sets: PluginSets,
    monitor: Arc<Monitor>,
    /// By object: how many recordings had begun when the last one of it was seen. A recording starts with a new instance.
    recorded: Mutex<HashMap<String, u64>>,
}

impl ActiveSchedulerPlugins {
    pub(crate) fn new(runtime: Arc<Runtime>, sets: PluginSets, monitor: Arc<Monitor>) -> Self {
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

/// The configuration of the `Plugin` object, overlaid by the arguments of the profile.
fn configuration(options: &PluginOptions, args: &Value) -> Vec<u8> {
    let mut config: Map<String, Value> = serde_json::from_slice(&options.config).unwrap_or_default();
    if let Value::Object(args) = args {
        config.extend(args.clone());
    }
    Value::Object(config).to_string().into_bytes()
}

/// The record of a revision, and what it may do.
pub(crate) struct Record {
    health: Arc<Health>,
    memory: MemoryUse,
    /// Empty for what came with the program: it acts as the scheduler.
    user: String,
    /// What its manifest asks for; the API server knows what it was given.
    permissions: Vec<Grant>,
}

impl Record {
    /// Of a plugin that came with the program.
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

    fn admits(&self) -> bool {
        self.health.admits(Instant::now())
    }

    fn took(&mut self, duration: Duration) {
        self.health.latency.add(duration);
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
        let newcomers = set.newcomers_of_kind(Kind::Scheduler).map(|c| &c.plugin);
        set.of_kind(Kind::Scheduler).chain(newcomers).map(|p| p.name().to_owned()).collect()
    }

    fn off(&self) -> Vec<String> {
        self.sets.borrow().off.iter().cloned().collect()
    }

    fn stamp(&self, name: &str) -> Option<String> {
        let set = self.sets.borrow().clone();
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
        let active = set.of_kind(Kind::Scheduler).find(|p| p.name() == name).cloned();
        let Some(active) = active else {
            let candidate = set.newcomers_of_kind(Kind::Scheduler).find(|c| c.plugin.name() == name);
            let candidate =
                candidate.ok_or_else(|| PluginError::Refused { message: "it is not active".to_owned() })?;
            return try_out(&self.runtime, candidate, Box::new(absence(candidate)?), args);
        };
        let config = configuration(&active.options, args);
        let opened = Box::new(start(&self.runtime, &active, config.clone()).map_err(|error| error.1)?);
        let opened = self.monitor.tap(&active.object, &active.digest().to_string(), &config, opened);
        let candidate = set.candidates_of_kind(Kind::Scheduler).find(|c| c.plugin.object == active.object);
        let Some(candidate) = candidate else { return Ok(opened) };
        try_out(&self.runtime, candidate, opened, args)
    }

    fn implements(&self, name: &str, hook: Hooks) -> bool {
        let set = self.sets.borrow().clone();
        // A newcomer is asked once it is active, and a configuration must be good then, too.
        let newcomers = set.newcomers_of_kind(Kind::Scheduler).map(|c| &c.plugin);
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
            // The record learns why, and so does whoever waits for the plugin.
            _ = plugin.reset();
            Some(Box::new(plugin))
        };
        let candidate = set.candidates_of_kind(Kind::Scheduler).find(|c| c.plugin.object == active.object);
        let Some(candidate) = candidate else { return unstarted() };
        // A trial that cannot begin must not keep the plugin from its work.
        try_out(&self.runtime, candidate, unstarted()?, args).ok().or_else(unstarted)
    }
}

/// Links a revision. The error comes in the terms of the runtime and of the scheduler.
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

/// Links a revision and starts an instance. The error comes in the terms of the runtime and of the scheduler.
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

/// What stands beside a candidate of a plugin that has no active revision.
fn absence(candidate: &Candidate) -> Result<Absent, PluginError> {
    let plugin = &candidate.plugin;
    let descriptor = sections::descriptor(plugin.manifest())
        .map_err(|error| PluginError::Refused { message: error.to_string() })?;
    Ok(Absent::new(descriptor, Record::of(plugin).user))
}

/// Puts a candidate beside the active revision, or beside its absence.
fn try_out(
    runtime: &Arc<Runtime>,
    candidate: &Arc<Candidate>,
    active: Box<dyn SchedulerPlugin>,
    args: &Value,
) -> Result<Box<dyn SchedulerPlugin>, PluginError> {
    let open: trial::Open = {
        let (runtime, plugin) = (runtime.clone(), candidate.plugin.clone());
        let config = configuration(&plugin.options, args);
        Box::new(move || match start(&runtime, &plugin, config.clone()) {
            Ok(started) => Ok(Box::new(started)),
            Err((error, converted)) => {
                plugin.health.failed(Instant::now(), &error);
                Err(converted)
            }
        })
    };
    let comparison = candidate.comparison.clone();
    Ok(match candidate.mode {
        Mode::Shadow => {
            Box::new(Shadow::start(active, comparison, open).map_err(|error| PluginError::Refused {
                message: format!("the thread of its shadow could not be started: {error}"),
            })?)
        }
        Mode::Canary { .. } => {
            let candidate = candidate.clone();
            Box::new(Canary::new(active, comparison, open, Box::new(move |pod| candidate.decides(pod))))
        }
    })
}

/// What a scheduler was built from: it has to change when this does.
struct Stamp {
    active: Vec<(String, u64)>,
    candidates: Vec<Arc<Candidate>>,
}

impl Stamp {
    fn of(sets: &PluginSets) -> Self {
        let set = sets.borrow();
        let key = |p: &Arc<ActivePlugin>| (p.name().to_owned(), p.revision);
        Self {
            active: set.of_kind(Kind::Scheduler).map(key).collect(),
            candidates: set.candidates_of_kind(Kind::Scheduler).cloned().collect(),
        }
    }

    fn is(&self, other: &Self) -> bool {
        let same = |(a, b): (&Arc<Candidate>, &Arc<Candidate>)| Arc::ptr_eq(a, b);
        self.active == other.active
            && self.candidates.len() == other.candidates.len()
            && self.candidates.iter().zip(&other.candidates).all(same)
    }
}

/// Puts other plugins to work whenever the active set changes, and one of them anew when it is to be
/// recorded, until `cancel`. Where that fails the plugins that ran before go on, and a warning says why.
pub(crate) async fn follow(
    mut sets: PluginSets,
    scheduler: Scheduler,
    monitor: Arc<Monitor>,
    cancel: CancellationToken,
) {
    let mut seen = Stamp::of(&sets);
    // A change that came after the scheduler had read its configuration.
    let mut overlooked = sets.has_changed().unwrap_or(false);
    let mut recordings = monitor.begun();
    loop {
        let recorded = tokio::select! {
            () = cancel.cancelled() => return,
            changed = sets.changed() => if changed.is_err() { return } else { false },
            changed = recordings.changed() => {
                let set = sets.borrow().clone();
                changed.is_ok() && set.of_kind(Kind::Scheduler).any(|p| monitor.records(&p.object))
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
                tracing::warn!(error, "scheduler plugins refused, the previous ones stay");
            }
            Err(error) => tracing::warn!(%error, "scheduler plugins could not be exchanged"),
        }
    }
}
