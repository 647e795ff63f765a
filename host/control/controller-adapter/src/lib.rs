//! The adapter that provides active controller plugins to the controller manager.
//!
//! [`follow`] watches the set of active plugins, links each controller's module, and gives it to the controller manager,
//! which makes all reads and writes. The adapter passes batches of keys in and plans out, and records each call in the
//! plugin's health. A failure counts against the whole plugin only if it then fails a `probe` too.
//!
//! A candidate is called through the running controller and gets the active revision's keys and objects, so the manager
//! refuses a candidate that selects other objects. It may read other [`fields`] of them. For a new plugin that starts in
//! shadow, empty plans take the place of the active revision's.
#![forbid(unsafe_code)]

mod candidate;
pub mod fields;
mod probe;
mod trial;

use candidate::LinkedCandidate;
use fields::Narrowing;
use futures::future::BoxFuture;
use orlop_apimachinery::UserInfo;
use orlop_controller_manager::plan::Response;
use orlop_controller_manager::{
    ControllerCandidate, ControllerInstance, ControllerManager, ControllerPlugin, ControllerSpec,
    Declaration, PluginFailure,
};
use orlop_plugin::controller::ControllerWorld;
use orlop_plugin::{Kind, Plugin, PluginError, Runtime, Slot, hinted};
use orlop_plugin_set::access::{self, both};
use orlop_plugin_set::comparison::{Candidate, Mode};
use orlop_plugin_set::health::{Health, MemoryUse, ORDINARY_BYTES};
use orlop_plugin_set::{ActivePlugin, PluginSets};
use orlop_queries::Outbound;
use orlop_queries::steps::Perform;
use parking_lot::RwLock;
use probe::Probe;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trial::Trial;

/// The maximum length of a plan's failure in the status, in characters.
const MAX_MESSAGE: usize = 1024;

/// The candidate of a running controller.
#[derive(Default)]
struct TrialSlot {
    /// The candidate that was last started.
    started: RwLock<Option<Arc<Candidate>>>,
    /// For a handler.
    for_handler: watch::Sender<Option<Arc<dyn ControllerCandidate>>>,
    /// For a controller with batches.
    current: RwLock<Option<Arc<Trial>>>,
    /// Asks the controller to reconcile the existing objects, which a promotion would hand to the candidate at once.
    resync: watch::Sender<()>,
}

/// A linked revision.
#[derive(Clone)]
struct Linked {
    plugin: Arc<Plugin<ControllerWorld>>,
    health: Arc<Health>,
    probe: Arc<Probe>,
    narrowing: Arc<Narrowing>,
    /// The revision's own declaration.
    declaration: Arc<Declaration>,
    source: Arc<ActivePlugin>,
    is_shadow: bool,
}

/// A linked plugin, behind the controller manager's trait.
struct WasmController {
    declaration: Declaration,
    /// `None` if the plugin has no active revision yet.
    active: Option<Linked>,
    /// The memory limit of an instance in bytes.
    memory: usize,
    trial: Arc<TrialSlot>,
}

/// An instance, with its plugin's health and its memory use.
struct LoadedController {
    slot: Slot<ControllerWorld>,
    linked: Linked,
    memory: MemoryUse,
}

struct WasmInstance {
    active: Option<LoadedController>,
    canary: Option<LoadedController>,
    trial: Arc<TrialSlot>,
}

/// Converts a failure to the controller manager's type.
#[must_use]
pub fn convert_error(error: &PluginError) -> PluginFailure {
    match error {
        PluginError::Deadline { .. } => PluginFailure::Deadline,
        PluginError::MemoryLimit { .. } => PluginFailure::MemoryLimit,
        PluginError::Trap { message } => PluginFailure::Trap(message.clone()),
        PluginError::Denied { message } => PluginFailure::Denied(message.clone()),
        PluginError::BadOutput { message } => PluginFailure::Invalid(message.clone()),
        _ => PluginFailure::Invalid(error.to_string()),
    }
}

impl Linked {
    /// Links a revision whose requests are built by the declaration `shared`.
    fn new(runtime: &Runtime, active: &Arc<ActivePlugin>, shared: &Declaration) -> Result<Self, LinkError> {
        let declaration = Arc::new(declaration(active)?);
        let narrowing = Arc::new(Narrowing::new(&declaration, shared));
        let plugin = Arc::new(runtime.link(&active.compiled, active.options.clone())?);
        let probe = Arc::new(Probe::new(&declaration));
        Ok(Self {
            plugin,
            health: active.health.clone(),
            probe,
            narrowing,
            declaration,
            source: active.clone(),
            is_shadow: false,
        })
    }

    fn loaded(&self) -> LoadedController {
        LoadedController {
            slot: Slot::new(self.plugin.clone()),
            linked: self.clone(),
            memory: MemoryUse::new(self.health.clone()),
        }
    }
}

impl LoadedController {
    /// Returns the plans for a request with `items` items. A failure is blamed on the plugin only if it fails the probe
    /// too.
    fn reconcile(&mut self, request: &[u8], items: usize) -> Result<Vec<u8>, PluginError> {
        self.reconcile_with(request, items, None)
    }

    /// `perform` is for a handler.
    fn reconcile_with(
        &mut self,
        request: &[u8],
        items: usize,
        perform: Option<Perform>,
    ) -> Result<Vec<u8>, PluginError> {
        let narrowed = self.linked.narrowing.apply(request);
        let request = narrowed.as_deref().unwrap_or(request);
        let began = Instant::now();
        let answer = self.call(request, items, perform);
        self.linked.health.latency.add(began.elapsed().saturating_sub(self.slot.suspended()));
        match &answer {
            Ok(_) => {
                if !self.linked.source.builtin && !self.linked.is_shadow {
                    self.linked.source.record_samples(self.slot.take_samples());
                }
                self.linked.health.succeeded();
                self.linked.probe.handled(request, items);
                self.memory.set(self.slot.instance().map_or(0, |(i, _)| i.memory_bytes()));
            }
            Err(error) => {
                let keys = trial::describe_keys(request);
                self.slot.plugin().log_error(&format!("{}: {error}", keys.as_deref().unwrap_or("a call")));
                if request.len() > ORDINARY_BYTES * items.max(1) {
                    self.linked.health.count_oversized(error, keys.as_deref());
                } else {
                    self.linked.health.count(error, keys.as_deref());
                }
                let probe = self.linked.probe.clone();
                if !probe.requests().any(|(request, items)| self.call(request, items, None).is_ok()) {
                    self.linked.health.blame(Instant::now());
                }
                self.slot.clear();
                self.memory.set(0);
            }
        }
        answer
    }

    /// Calls the instance. A response that is not a list of plans is a failure, like a trap.
    fn call(
        &mut self,
        request: &[u8],
        items: usize,
        perform: Option<Perform>,
    ) -> Result<Vec<u8>, PluginError> {
        let answer = match perform {
            Some(perform) => self.slot.reconcile_with(request, perform)?,
            None if self.slot.plugin().manifest().is_handler() => self.slot.probe(request)?,
            None => self.slot.reconcile(request)?,
        };
        self.check(&answer, items).inspect_err(|_| self.slot.clear())?;
        Ok(answer)
    }

    fn check(&self, answer: &[u8], items: usize) -> Result<(), PluginError> {
        let response = Response::parse(answer, items).map_err(|failure| match failure {
            PluginFailure::Invalid(message) => PluginError::bad_output(hinted(message)),
            other => PluginError::bad_output(other.to_string()),
        })?;

        // The controller manager checks a handler's children one at a time.
        let declaration = &self.linked.declaration;
        if declaration.is_handler {
            return Ok(());
        }
        let checked = response.plans.iter().try_for_each(|plan| plan.check(declaration));
        checked.map_err(|error| PluginError::bad_output(error.to_string()))
    }
}

impl WasmController {
    /// Returns the revision that decides for a key.
    fn deciding<'a>(&'a self, trial: Option<&'a Trial>, key: &str) -> Option<&'a Linked> {
        let canary = trial.filter(|trial| !trial.is_shadow() && trial.candidate.decides(key));
        canary.map(|trial| &trial.linked).or(self.active.as_ref())
    }
}

impl ControllerPlugin for WasmController {
    fn declaration(&self) -> &Declaration {
        &self.declaration
    }

    fn instantiate(&self) -> Result<Box<dyn ControllerInstance>, PluginFailure> {
        let mut active = self.active.as_ref().map(Linked::loaded);
        if let Some(loaded) = &mut active
            && let Err(error) = loaded.slot.instance()
        {
            loaded.linked.health.failed(Instant::now(), &error);
            return Err(convert_error(&error));
        }
        Ok(Box::new(WasmInstance { active, canary: None, trial: self.trial.clone() }))
    }

    fn max_input_bytes(&self) -> usize {
        self.memory
    }

    fn failed(&self, failure: &PluginFailure) {
        if let Some(active) = &self.active {
            active.health.count_oversized(&PluginError::InputTooLarge { message: failure.to_string() }, None);
        }
    }

    fn plan_failed(&self, key: &str, message: &str) {
        let trial = self.trial.current.read().clone();
        let Some(linked) = self.deciding(trial.as_deref(), key) else { return };

        linked.plugin.log_error(&format!("{key}: {message}"));
        // Built-in controllers meet quotas and policies all the time, and report that on the object.
        if !linked.source.builtin {
            let message = message.chars().take(MAX_MESSAGE).collect();
            linked.health.count(&PluginError::PlanFailed { message }, Some(key));
        }
    }

    fn set_degraded(&self, is_degraded: bool) {
        if let Some(active) = self.active.as_ref().filter(|active| !active.source.builtin) {
            active.health.set_degraded(is_degraded);
        }
    }

    fn resync_requests(&self) -> Option<watch::Receiver<()>> {
        Some(self.trial.resync.subscribe())
    }

    fn has_resync_capacity(&self) -> bool {
        self.trial.current.read().as_ref().is_none_or(|trial| trial.has_capacity())
    }

    fn is_broken(&self) -> bool {
        self.active.as_ref().is_some_and(|active| active.health.is_open())
    }

    fn outbound(&self) -> Option<Arc<dyn Outbound>> {
        self.active.as_ref()?.source.outbound.clone()
    }

    fn is_active(&self) -> bool {
        self.active.is_some()
    }

    fn candidates(&self) -> watch::Receiver<Option<Arc<dyn ControllerCandidate>>> {
        self.trial.for_handler.subscribe()
    }
}

impl WasmInstance {
    /// Returns the active revision's plans, or empty plans if there is none.
    fn decide(&mut self, request: &[u8], items: usize) -> Result<Vec<u8>, PluginError> {
        match &mut self.active {
            Some(loaded) => loaded.reconcile(request, items),
            None => trial::idle(request),
        }
    }

    /// Lets the candidate decide its share of the keys.
    fn share(&mut self, trial: &Trial, request: &[u8], items: usize) -> Result<Vec<u8>, PluginError> {
        let Some(split) = trial::split(request, |key| trial.candidate.decides(key)) else {
            return self.decide(request, items);
        };
        let loaded = match self.canary.take() {
            Some(loaded) if loaded.linked.source.revision == trial.linked.source.revision => loaded,
            _ => trial.linked.loaded(),
        };
        let loaded = self.canary.insert(loaded);
        let began = Instant::now();
        let answer = loaded.reconcile(&split.candidates, split.count);
        match answer.and_then(|answer| trial::plans(&answer, split.count)) {
            Ok(plans) => {
                let comparison = &trial.candidate.comparison;
                comparison.candidate.add(began.elapsed());
                let Some(others) = &split.others else { return Ok(split.merge(plans, Vec::new())) };
                let began = Instant::now();
                let rest = self.decide(others, split.others_count)?;
                comparison.active.add(began.elapsed());
                Ok(split.merge(plans, trial::plans(&rest, split.others_count)?))
            }
            // Fall back to the active revision, so that users are not affected.
            Err(_) => self.decide(request, items),
        }
    }
}

impl ControllerInstance for WasmInstance {
    fn reconcile(&mut self, request: &[u8], items: usize) -> Result<Vec<u8>, PluginFailure> {
        let trial = self.trial.current.read().clone();
        let answer = match trial {
            None => {
                self.canary = None;
                self.decide(request, items)
            }
            Some(trial) if trial.is_shadow() => {
                let began = Instant::now();
                let answer = self.decide(request, items);

                // Otherwise the repair of a degraded controller would be compared on no object that matters.
                let is_degraded =
                    || self.active.as_ref().is_some_and(|active| active.linked.health.report().degraded);
                let failed = || (items == 1 && is_degraded()).then_some(trial::FAILED);
                if let Some(answer) = answer.as_deref().ok().or_else(failed) {
                    let seed = self.active.as_ref().and_then(|active| active.slot.last_seed());
                    // A controller that starts reconciles all objects at once, which can overrun its shadow.
                    if !trial.watch(request, answer, seed, began.elapsed()) && trial.take_first_drop() {
                        self.trial.resync.send_replace(());
                    }
                }
                answer
            }
            Some(trial) => self.share(&trial, request, items),
        };
        answer.map_err(|e| convert_error(&e))
    }

    fn run_handler(&mut self, request: &[u8], perform: Perform) -> Result<Vec<u8>, PluginFailure> {
        let answer = match &mut self.active {
            Some(loaded) => loaded.reconcile_with(request, 1, Some(perform)),
            None => trial::idle(request),
        };
        answer.map_err(|e| convert_error(&e))
    }
}

/// Reads the declaration of a revision.
fn declaration(plugin: &ActivePlugin) -> Result<Declaration, LinkError> {
    Ok(orlop_plugin_set::sections::declaration(plugin.manifest())?)
}

/// Returns the declaration by which the requests for a revision and its candidate are built.
fn shared_declaration(
    described: &ActivePlugin,
    candidate: Option<&ActivePlugin>,
) -> Result<Declaration, LinkError> {
    let mut shared = declaration(described)?;
    if let Some(candidate) = candidate {
        fields::widen(&mut shared, &declaration(candidate)?);
    }
    Ok(shared)
}

/// Links the active revision, or otherwise the candidate.
///
/// # Errors
/// Fails if the plugin was built for another host, or declares something that this host does not support.
fn spec(
    runtime: &Runtime,
    active: Option<&Arc<ActivePlugin>>,
    described: &ActivePlugin,
    declaration: Declaration,
    trial: Arc<TrialSlot>,
) -> Result<ControllerSpec, LinkError> {
    let manifest = described.manifest();
    let active = active.map(|a| Linked::new(runtime, a, &declaration)).transpose()?;
    let memory = described.options.limits.memory_bytes;
    let plugin = Arc::new(WasmController { declaration, active, memory, trial });
    // For a user plugin, the API server checks the actual grants, because it knows the roles.
    let spec = if described.builtin {
        ControllerSpec::new(plugin, both(&manifest.permissions, &described.grants))
    } else {
        let user = UserInfo::plugin(&described.object).name;
        ControllerSpec {
            user,
            is_strict: true,
            ..ControllerSpec::new(plugin, access::grants(&manifest.permissions))
        }
    };
    Ok(ControllerSpec { uid: described.uid.clone(), namespaces: described.namespaces().cloned(), ..spec })
}

/// A revision could not be prepared for the controller manager.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error(transparent)]
    Declaration(#[from] orlop_controller_manager::DeclarationError),
    #[error(transparent)]
    Plugin(#[from] PluginError),
    #[error(transparent)]
    Thread(#[from] std::io::Error),
}

/// A controller that was handed to the manager.
struct Running {
    /// Identifies the active revision, or the candidate if there is none.
    revision: u64,
    /// The declaration by which its requests are built.
    declaration: Declaration,
    trial: Arc<TrialSlot>,
}

impl Running {
    /// Starts a trial of the candidate, unless it is already running.
    fn start_trial(&self, runtime: &Runtime, object: &str, candidate: Option<&Arc<Candidate>>) {
        let mut started = self.trial.started.write();
        if started.as_ref().map(Arc::as_ptr) == candidate.map(Arc::as_ptr) {
            return;
        }

        *started = candidate.cloned();
        if let Err(error) = self.replace_trial(runtime, candidate) {
            tracing::warn!(plugin = object, %error, "failed to start the candidate of a controller plugin");
            *started = None;
            self.end_trial();
        }
    }

    fn end_trial(&self) {
        *self.trial.current.write() = None;
        self.trial.for_handler.send_replace(None);
    }

    fn replace_trial(&self, runtime: &Runtime, candidate: Option<&Arc<Candidate>>) -> Result<(), LinkError> {
        let Some(candidate) = candidate.cloned() else {
            self.end_trial();
            return Ok(());
        };
        let is_shadow = candidate.mode == Mode::Shadow;
        let linked = Linked { is_shadow, ..Linked::new(runtime, &candidate.plugin, &self.declaration)? };

        if self.declaration.is_handler {
            self.trial.for_handler.send_replace(Some(Arc::new(LinkedCandidate { candidate, linked })));
            return Ok(());
        }

        *self.trial.current.write() = Some(Arc::new(Trial::start(candidate, linked)?));
        if is_shadow {
            self.trial.resync.send_replace(());
        }
        Ok(())
    }
}

/// Keeps the manager's controllers in sync with the active set until `cancel` fires. If a revision cannot be linked, a
/// warning is logged and the previous one keeps running.
pub fn follow(
    runtime: Arc<Runtime>,
    sets: PluginSets,
    manager: ControllerManager,
    cancel: CancellationToken,
) -> BoxFuture<'static, ()> {
    // Boxed, so that this crate compiles the future, and not the one that polls it.
    Box::pin(follow_sets(runtime, sets, manager, cancel))
}

async fn follow_sets(
    runtime: Arc<Runtime>,
    mut sets: PluginSets,
    manager: ControllerManager,
    cancel: CancellationToken,
) {
    let mut running: BTreeMap<String, Running> = BTreeMap::new();
    loop {
        let set = sets.borrow_and_update().clone();
        let candidates: BTreeMap<&str, &Arc<Candidate>> =
            set.candidates_of_kind(Kind::Controller).map(|c| (c.plugin.object.as_str(), c)).collect();
        let mut wanted: BTreeMap<&str, (Option<&Arc<ActivePlugin>>, &ActivePlugin)> =
            candidates.iter().map(|(object, c)| (*object, (None, c.plugin.as_ref()))).collect();
        for active in set.of_kind(Kind::Controller) {
            wanted.insert(active.object.as_str(), (Some(active), active.as_ref()));
        }
        running.retain(|object, controller| {
            let stays = wanted.contains_key(object.as_str());
            if !stays {
                manager.remove(&controller.declaration.name);
            }
            stays
        });
        for (object, (active, described)) in wanted {
            // A candidate without an active revision keeps its revision when it is promoted, so include the role.
            let revision = described.revision * 2 + u64::from(active.is_some());
            let shared = shared_declaration(described, candidates.get(object).map(|c| &*c.plugin));
            let is_current =
                |r: &Running| r.revision == revision && shared.as_ref().is_ok_and(|s| *s == r.declaration);
            if !running.get(object).is_some_and(is_current) {
                let trial = Arc::default();
                match shared.and_then(|shared| spec(&runtime, active, described, shared, Arc::clone(&trial)))
                {
                    Ok(spec) => {
                        let declaration = spec.plugin.declaration().clone();
                        let name = declaration.name.clone();
                        let made = Running { revision, declaration, trial };
                        // The candidate must not miss the keys that are reconciled at the start.
                        made.start_trial(&runtime, object, candidates.get(object).copied());
                        if let Some(before) = running.insert(object.to_owned(), made)
                            && before.declaration.name != name
                            // Another plugin may have taken the name that this one gave up.
                            && !running.values().any(|other| other.declaration.name == before.declaration.name)
                        {
                            manager.remove(&before.declaration.name);
                        }
                        manager.apply(spec);
                    }
                    Err(error) => {
                        tracing::warn!(
                            plugin = object,
                            %error,
                            "controller plugin refused; keeping the previous one"
                        );
                    }
                }
            }
            if let Some(controller) = running.get(object) {
                controller.start_trial(&runtime, object, candidates.get(object).copied());
            }
        }
        drop(set);
        tokio::select! {
            () = cancel.cancelled() => return,
            changed = sets.changed() => if changed.is_err() { return },
        }
    }
}

#[cfg(test)]
mod tests;
