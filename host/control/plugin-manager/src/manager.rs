//! Turns `Plugin` objects and embedded modules into the set of active plugins.
//!
//! ```text
//! runner       informers, staging, status writes, the clock
//!    │ events in, actions out
//! lifecycle    a state machine for one plugin: revisions, rollout, agreement between masters
//!    │ publishes
//! set          the immutable snapshot that the adapters read
//! ```
//!
//! A built-in plugin is active without an object; one is created so that users can see it. An object with a built-in
//! plugin's name and another source replaces it if the module is a replacement. Deleting that object restores it.

mod builds;
mod builtins;
mod confinement;
mod declarations;
mod endpoints;
mod exceptions;
mod hooks;
mod jobs;
mod leadership;
mod lifecycle;
mod metrics;
mod observed;
mod programs;
mod publication;
mod reconfiguration;
mod replacement;
mod report;
pub(crate) mod revisions;
mod runner;
mod stage;
mod status;
mod trials;

pub(crate) use report::MANAGER;
pub(crate) use stage::check_settings;
pub(crate) use stage::verify;

use super::endpoints::Endpoints;
use super::environment::Environment;
use super::modules::ModuleStore;
use leadership::Leadership;
use lifecycle::{Action, Context, Event, Lifecycle, Records};
use metrics::Counts;
use observed::Observed;
use orlop_client::admission::PolicyVersion;
use orlop_plugin::{Kind, Runtime};
use orlop_plugin_set::access::{Access, PluginAuthorizer};
use orlop_plugin_set::masters::Masters;
use orlop_plugin_set::names::NameRegistry;
use orlop_plugin_set::object::Builtins;
use orlop_plugin_set::policy::PluginPolicy;
use orlop_plugin_set::{PluginProvider, PluginSet, PluginSets};
use orlop_scheduler::EffectiveConfig;
use parking_lot::Mutex;
use reconfiguration::Reconfiguration;
use stage::{RevisionFactory, Stager, StagingLimits};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use trials::TrialRunners;

/// How long startup waits for existing user plugins whose modules are not on this node.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

/// What the runner shares with the adapters. It is public for the tests of admission; others use [`crate::PluginSystem`].
pub struct PluginManager {
    stager: Arc<Stager>,
    factory: RevisionFactory,
    /// The embedded plugins that are not loaded on demand.
    builtins: Builtins,
    leadership: Leadership,
    policy: watch::Receiver<Arc<PluginPolicy>>,
    plugins: Mutex<BTreeMap<String, Lifecycle>>,
    /// The latest version of each object. Lock it after `plugins`.
    observed: Mutex<BTreeMap<String, Arc<Observed>>>,
    /// Lock it after `plugins`.
    reconfiguration: Mutex<Reconfiguration>,
    sets: watch::Sender<Arc<PluginSet>>,
    versions: watch::Sender<PolicyVersion>,
    startup: Startup,
    /// Wakes the runner.
    changed: Arc<Notify>,
    counts: Counts,
    trial_runners: TrialRunners,
    /// Which scheduler profiles enable which plugin.
    profiles: Mutex<EffectiveConfig>,
    /// `None` if the API server calls the whole admission chain, so that no hook must be registered.
    registrations: Mutex<Option<Vec<orlop_admission_adapter::hooks::Registration>>>,
}

struct Startup {
    builtins_loaded: watch::Sender<bool>,
    exceptions_loaded: watch::Sender<bool>,
    users_loaded: watch::Sender<bool>,
    complete: watch::Sender<bool>,
    timeout: Duration,
}

impl PluginManager {
    /// Creates a manager without plugins. User plugins may read only what their `spec.grants` allow.
    pub fn new(
        runtime: Arc<Runtime>,
        builtins: Builtins,
        policy: watch::Receiver<Arc<PluginPolicy>>,
    ) -> Self {
        let access = Arc::new(orlop_plugin_set::access::GrantsOnly);
        Self::with_access(
            runtime,
            builtins,
            policy,
            access,
            ModuleStore::default(),
            "local",
            Environment::default(),
        )
    }

    /// Creates a manager without plugins. `access` checks roles, `modules` stores fetched modules, and `identity` names
    /// this process in statuses.
    pub fn with_access(
        runtime: Arc<Runtime>,
        builtins: Builtins,
        policy: watch::Receiver<Arc<PluginPolicy>>,
        access: Arc<dyn Access>,
        modules: ModuleStore,
        identity: &str,
        environment: Environment,
    ) -> Self {
        let sets = watch::Sender::new(Arc::default());
        let changed = Arc::<Notify>::default();
        let embedded = environment.select_builtins(builtins);
        let builtins = builtins::standing(embedded);
        let reconfiguration = Mutex::new(Reconfiguration::new(policy.borrow().clone()));

        Self {
            leadership: Leadership::new(identity, environment.leases.clone()),
            stager: Arc::new(Stager {
                runtime,
                builtins: embedded,
                endpoints: Arc::default(),
                names: NameRegistry::new(builtins, sets.subscribe()),
                replaceable: replacement::Replaceable::new(embedded),
                access,
                discovery: Arc::default(),
                client: std::sync::OnceLock::new(),
                modules: Arc::new(modules),
                interpreters: programs::LoadedInterpreters::default(),
                builds: builds::Builds::default(),
                room: StagingLimits::default(),
                environment,
            }),
            factory: RevisionFactory::new(changed.clone()),
            builtins,
            policy,
            plugins: Mutex::default(),
            observed: Mutex::default(),
            reconfiguration,
            sets,
            versions: watch::Sender::default(),
            startup: Startup {
                builtins_loaded: watch::Sender::new(false),
                exceptions_loaded: watch::Sender::new(false),
                users_loaded: watch::Sender::new(false),
                complete: watch::Sender::new(false),
                timeout: STARTUP_TIMEOUT,
            },
            changed,
            counts: Counts::default(),
            trial_runners: TrialRunners::default(),
            profiles: Mutex::default(),
            registrations: Mutex::default(),
        }
    }

    /// Sets the interpreters that this master stores in the cluster when a program names them.
    pub(crate) fn with_interpreters(self, embedded: orlop_plugin_set::interpreter::Interpreters) -> Self {
        self.stager.interpreters.set_embedded(embedded);
        self
    }

    /// See [`crate::Options::interpreter_builder`].
    pub(crate) fn with_interpreter_builder(self, command: Vec<std::ffi::OsString>) -> Self {
        self.stager.builds.set_command(command);
        self
    }

    /// Sets how long startup waits for modules that must be fetched.
    pub const fn with_startup_timeout(mut self, timeout: Duration) -> Self {
        self.startup.timeout = timeout;
        self
    }

    /// Returns a copy of a revision, with a new number and a new health.
    pub fn renew(&self, plugin: &orlop_plugin_set::ActivePlugin) -> orlop_plugin_set::ActivePlugin {
        self.factory.renew(plugin)
    }

    /// Returns the authorizer for the `spec.grants` of plugins.
    pub(crate) fn authorizer(&self) -> PluginAuthorizer {
        PluginAuthorizer::new(self.sets(), self.stager.discovery.clone())
    }

    pub(crate) fn names(&self) -> &NameRegistry {
        &self.stager.names
    }

    pub(crate) fn endpoints(&self) -> Arc<Endpoints> {
        self.stager.endpoints.clone()
    }

    /// Records which scheduler profiles enable each plugin.
    pub(crate) fn set_profiles(&self, profiles: EffectiveConfig) {
        let mut known = self.profiles.lock();
        if *known != profiles {
            *known = profiles;
            self.changed.notify_one();
        }
    }

    fn context<'c>(&'c self, records: Option<&'c dyn Records>) -> Context<'c> {
        Context {
            now: Instant::now(),
            identity: self.masters().identity(),
            role: self.leadership.role(),
            other_masters: self.masters().others(),
            policy: self.policy.borrow().clone(),
            set: self.sets.borrow().clone(),
            names: &self.stager.names,
            records,
            factory: &self.factory,
            trial_runners: &self.trial_runners,
        }
    }

    /// Passes an event to a plugin. Returns the actions that need more than this process's memory.
    fn handle(&self, name: &str, event: Event, records: Option<&dyn Records>) -> Vec<Action> {
        let cx = self.context(records);
        let mut plugins = self.plugins.lock();
        if matches!(event, Event::Started | Event::Observed(_) | Event::Missing)
            && !plugins.contains_key(name)
        {
            let has_builtin = self.builtins.iter().any(|(builtin, _)| *builtin == name);
            plugins.insert(name.to_owned(), Lifecycle::new(name, has_builtin));
        }
        let actions = plugins.get_mut(name).map(|life| life.handle(event, &cx)).unwrap_or_default();
        drop(plugins);

        let mut must_publish = false;
        let mut remaining = Vec::new();
        for action in actions {
            match action {
                Action::Publish => must_publish = true,
                Action::Wake => self.changed.notify_one(),
                Action::CountRefusal(reason) => self.counts.refused(name, reason),
                Action::CountRollback(reason) => self.counts.rolled_back(name, reason),
                other => remaining.push(other),
            }
        }
        if must_publish {
            self.publish();
        }
        remaining
    }

    fn inspect<T>(&self, name: &str, read: impl FnOnce(&Lifecycle) -> T) -> Option<T> {
        self.plugins.lock().get(name).map(read)
    }
}

impl PluginProvider for PluginManager {
    fn sets(&self) -> PluginSets {
        self.sets.subscribe()
    }

    fn builtins_loaded(&self) -> watch::Receiver<bool> {
        self.startup.builtins_loaded.subscribe()
    }

    fn users_loaded(&self) -> watch::Receiver<bool> {
        self.startup.users_loaded.subscribe()
    }

    fn complete(&self) -> watch::Receiver<bool> {
        self.startup.complete.subscribe()
    }

    fn policy_versions(&self) -> watch::Receiver<PolicyVersion> {
        self.versions.subscribe()
    }

    fn masters(&self) -> &Masters {
        &self.leadership.masters
    }

    fn leads_for(&self, kind: Kind) -> bool {
        self.leadership.role().leads_for(Some(kind))
    }
}

#[cfg(test)]
mod tests;
