//! Connects the engine to an API server: informers provide the input, and bindings, conditions and events are the
//! output.

mod binding;
mod claims;
mod events;
mod fairness;
mod inbox;
mod informers;
mod node_metrics;
mod publisher;
mod thread;

use crate::batch::PassLimit;
use crate::config::{ConfigError, Overlays, PluginSpec, SchedulerConfig};
use crate::decisions::Decisions;
use crate::engine::Engine;
use crate::error::{SchedulerError, TrialFailures};
use crate::framework::planner::Role;
use crate::framework::{PluginError, PluginFactory};
use crate::objects::WatchKey;
use crate::plan::{InstalledPlugins, UnusablePlugins, prepare};
use crate::sources::{EffectiveConfig, Sources};
use binding::Executor;
use events::Recorder;
use futures::future::BoxFuture;
use inbox::Inbox;
use informers::Informers;
use orlop_apimachinery::ErrorChain;
use orlop_client::{ApiClient, Delta, Informer, ListOptions};
use orlop_policy_file::{POLL_INTERVAL, PolicyFile};
use orlop_types::resources::{NODES, PODS};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The maximum number of rounds whose actions are queued for execution.
const QUEUED_ROUNDS: usize = 64;
/// How long the host may answer a planner's questions in one pass, during which no other pod is scheduled.
const PASS_BUDGET: Duration = Duration::from_secs(1);
/// How long the last usage may take to be written when the scheduler stops.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the client for a user. The empty name is the scheduler's own user.
pub type Clients = Arc<dyn Fn(&str) -> Arc<dyn ApiClient> + Send + Sync>;

/// The result of a [`PluginCheck`].
pub enum Checked {
    /// Nothing has failed.
    Passed,
    /// The configuration is accepted with a warning.
    Tolerated(TrialFailures),
    /// The configuration is rejected.
    Refused(TrialFailures),
}

/// Can reject the plugins that a user adds to a profile, or configures differently.
pub trait PluginCheck: Send + Sync {
    /// `previous` has the plugin's current settings in the profile. The call may block; scheduling continues meanwhile.
    ///
    /// # Errors
    /// Fails if the plugin cannot be checked now, which also rejects the configuration.
    fn check(
        &self,
        profile: &str,
        plugin: &PluginSpec,
        previous: Option<&PluginSpec>,
    ) -> Result<Checked, PluginError>;
}

/// The scheduler's dependencies and settings.
#[derive(Clone)]
pub struct SchedulerOptions {
    /// The API server, as the scheduler's own user.
    pub client: Arc<dyn ApiClient>,
    /// The API server, as the user that a plugin names.
    pub clients: Clients,
    /// The API server, as a user that may watch CustomResourceDefinitions.
    pub definitions: Arc<dyn ApiClient>,
    /// The factory for plugins.
    pub plugins: Arc<dyn PluginFactory>,
    /// A `KubeSchedulerConfiguration` file; see [`Scheduler::watch_file`].
    pub config_file: PolicyFile,
    /// Breaks ties between equally good nodes.
    pub seed: u64,
    /// Its name, if it runs beside the cluster's own scheduler. A secondary scheduler accepts only the profiles `NAME`
    /// and `NAME-…`, and respects the nominations of other schedulers. It has no batch queue and allocates no devices.
    pub secondary: Option<String>,
}

struct Running {
    inbox: Arc<Inbox>,
    informers: Informers,
    /// The stamps of the active planner and the shadow, once they are installed.
    planners: [Option<Option<String>>; 2],
}

/// The scheduler. It can be started and stopped repeatedly as leadership changes.
#[derive(Clone)]
pub struct Scheduler {
    options: SchedulerOptions,
    /// The last valid configuration.
    config: Arc<Mutex<SchedulerConfig>>,
    /// The most recently installed plugins. The lock is held during an installation.
    installed: Arc<Mutex<InstalledPlugins>>,
    running: Arc<Mutex<Option<Running>>>,
    /// The last valid sources. The lock is held during a configuration change.
    sources: Arc<Mutex<Sources>>,
    effective_config: watch::Sender<EffectiveConfig>,
    decisions: Decisions,
    check: Option<Arc<dyn PluginCheck>>,
}

impl Scheduler {
    /// Reads the configuration without starting anything. Plugins that do not exist are omitted until they appear.
    ///
    /// If the file has changed since it was last valid, this takes that version. The change is then checked like any
    /// other, by [`Self::plugins_changed`] or [`Self::watch_file`].
    ///
    /// # Errors
    /// Fails if the configuration is invalid for another reason. The call can be retried once it is fixed.
    pub fn new(options: SchedulerOptions) -> Result<Self, SchedulerError> {
        let resolve = |text: Option<&str>| {
            let sources = Sources {
                file: text.map(str::to_owned),
                overlays: Overlays::default(),
                secondary: options.secondary.clone(),
            };
            let resolved = sources.resolve(
                options.plugins.as_ref(),
                UnusablePlugins::Tolerate,
                UnusablePlugins::Tolerate,
            );
            resolved.map(|resolved| (sources, resolved))
        };
        let previous = options.config_file.replaced_version().and_then(|text| resolve(Some(&text)).ok());
        let (sources, (config, effective_config)) = match previous {
            Some(previous) => previous,
            None => options.config_file.load(resolve)?,
        };

        let (sources, effective_config) =
            (Arc::new(Mutex::new(sources)), watch::Sender::new(effective_config));
        let config = Arc::new(Mutex::new(config));
        let (installed, running, decisions) = Default::default();
        Ok(Self { options, config, installed, running, sources, effective_config, decisions, check: None })
    }

    /// Makes the scheduler record its decisions in this log and answer its queries.
    #[must_use]
    pub fn explaining_to(self, decisions: Decisions) -> Self {
        Self { decisions, ..self }
    }

    /// Makes the scheduler check each change of its configuration. What it has accepted before is not checked again.
    #[must_use]
    pub fn checking_with(self, check: Arc<dyn PluginCheck>) -> Self {
        Self { check: Some(check), ..self }
    }

    /// Returns the profiles that would enable a plugin if it were active, each with the plugin's settings there. `object`
    /// is the name of its Plugin object. Blocks during a change of the configuration.
    ///
    /// # Errors
    /// Fails if the configuration would be invalid with that plugin.
    pub fn uses_of(&self, object: &str, name: &str) -> Result<Vec<(String, PluginSpec)>, ConfigError> {
        self.sources.lock().uses_of(self.options.plugins.as_ref(), object, name)
    }

    /// Subscribes to the effective configuration.
    #[must_use]
    pub fn effective_config(&self) -> watch::Receiver<EffectiveConfig> {
        self.effective_config.subscribe()
    }

    /// Applies or removes the spec of a SchedulerProfile, and returns the failures that its check has tolerated. Blocks
    /// while plugins start.
    ///
    /// # Errors
    /// Fails if the spec is rejected. The previous configuration keeps running.
    pub fn set_profile(
        &self,
        name: &str,
        spec: Option<&serde_json::Value>,
        faults: UnusablePlugins,
    ) -> Result<Vec<TrialFailures>, SchedulerError> {
        let mut sources = self.sources.lock();
        let mut new = sources.clone();
        new.set_profile(name, spec)?;
        if new == *sources {
            return Ok(Vec::new());
        }

        // A rejected file may be valid together with this spec.
        let is_rejected = self.effective_config.borrow().refusal.is_some();
        if is_rejected
            && let Ok((effective_config, tolerated)) = self.load_file(&mut sources, new.overlays.clone())
        {
            self.effective_config.send_replace(effective_config);
            return Ok(tolerated);
        }

        let (config, effective_config) =
            new.resolve(self.options.plugins.as_ref(), UnusablePlugins::Tolerate, faults)?;
        let tolerated = self.install(config, faults)?;
        *sources = new;
        self.effective_config
            .send_modify(|old| *old = EffectiveConfig { refusal: old.refusal.take(), ..effective_config });
        Ok(tolerated)
    }

    /// Installs the current file with these objects. `sources` changes only if that succeeds.
    fn load_file(
        &self,
        sources: &mut Sources,
        overlays: Overlays,
    ) -> Result<(EffectiveConfig, Vec<TrialFailures>), SchedulerError> {
        self.options.config_file.load(|text| {
            let new = Sources { file: text.map(str::to_owned), overlays, ..sources.clone() };
            let (config, effective_config) =
                new.resolve(self.options.plugins.as_ref(), UnusablePlugins::Refuse, UnusablePlugins::Refuse)?;

            let failing = if new == *sources { UnusablePlugins::Tolerate } else { UnusablePlugins::Refuse };
            let tolerated = self.install(config, failing)?;
            *sources = new;
            Ok((effective_config, tolerated))
        })
    }

    /// Applies the current file, or its last valid version. A changed file is rejected if one of its plugins does not start.
    fn reload_sources(&self) -> Result<(), SchedulerError> {
        let mut sources = self.sources.lock();
        let plugins = self.options.plugins.as_ref();
        let overlays = sources.overlays.clone();
        let effective_config = match self.load_file(&mut sources, overlays) {
            Ok((effective_config, _)) => effective_config,
            Err(error) => {
                let error = ErrorChain(&error).to_string();
                tracing::warn!(error, "scheduler configuration rejected; keeping the previous one");
                let (config, effective_config) =
                    sources.resolve(plugins, UnusablePlugins::Tolerate, UnusablePlugins::Tolerate)?;
                self.install(config, UnusablePlugins::Tolerate)?;
                EffectiveConfig { refusal: Some(error), ..effective_config }
            }
        };
        self.effective_config.send_replace(effective_config);
        Ok(())
    }

    /// Applies a new configuration between two scheduling cycles. Unchanged plugins keep their state. Blocks while
    /// plugins start.
    ///
    /// # Errors
    /// Fails if a plugin does not start. The previous configuration keeps running.
    pub fn reload(&self, config: SchedulerConfig) -> Result<(), SchedulerError> {
        self.install(config, UnusablePlugins::Refuse).map(drop)
    }

    fn check_changes(&self, config: &SchedulerConfig) -> Result<Vec<TrialFailures>, SchedulerError> {
        let Some(check) = &self.check else { return Ok(Vec::new()) };
        let current = self.config.lock().clone();

        let mut tolerated = Vec::new();
        for profile in &config.profiles {
            let name = &profile.scheduler_name;
            let before = current.profiles.iter().find(|it| it.scheduler_name == *name);
            for plugin in &profile.plugins {
                let previous = before.and_then(|it| it.plugins.iter().find(|it| it.name == plugin.name));
                if previous.is_some_and(|it| it.args == plugin.args && it.hooks == plugin.hooks) {
                    continue;
                }

                let checked = check.check(name, plugin, previous).map_err(|source| {
                    SchedulerError::Plugin { plugin: plugin.name.clone(), profile: name.clone(), source }
                })?;
                match checked {
                    Checked::Passed => {}
                    Checked::Tolerated(failures) => {
                        tracing::warn!(plugin = plugin.name, profile = name, error = %failures, "a trial had failures");
                        tolerated.push(failures);
                    }
                    Checked::Refused(source) => {
                        return Err(SchedulerError::Trial { profile: name.clone(), source });
                    }
                }
            }
        }
        Ok(tolerated)
    }

    /// Returns the failures that the check has tolerated.
    fn install(
        &self,
        config: SchedulerConfig,
        faults: UnusablePlugins,
    ) -> Result<Vec<TrialFailures>, SchedulerError> {
        let tolerated =
            if faults == UnusablePlugins::Refuse { self.check_changes(&config)? } else { Vec::new() };

        let mut installed = self.installed.lock();
        let prepared = prepare(&config, self.options.plugins.as_ref(), &installed, faults)?;
        let backoff = config.backoff;
        *self.config.lock() = config;
        if prepared.changed
            && let Some(running) = &*self.running.lock()
        {
            let (opened, profiles) = (prepared.opened.join(" "), prepared.installed.summary());
            *installed = prepared.installed;
            running.informers.follow(installed.watches());
            running.inbox.profiles(prepared.plans, backoff);
            tracing::info!(opened, profiles, "scheduler profiles installed");
        }
        Ok(tolerated)
    }

    /// Must be called when the factory's plugins have changed. Installs them between two scheduling cycles, and retries
    /// a configuration file that was rejected because of a missing plugin. A plugin that does not start counts as
    /// failing until it does, and does not block the others. Blocks while plugins start.
    ///
    /// # Errors
    /// Fails if the factory has no placeholder for a plugin that does not start. The previous plugins keep running.
    pub fn plugins_changed(&self) -> Result<(), SchedulerError> {
        self.install_planners();
        self.reload_sources()
    }

    fn install_planners(&self) {
        let Some(running) = &mut *self.running.lock() else { return };
        for (role, installed) in [Role::Active, Role::Shadow].into_iter().zip(&mut running.planners) {
            let stamp = Some(self.options.plugins.planner_stamp(role));
            if *installed != stamp {
                *installed = stamp;
                running.inbox.planner(role, self.options.plugins.open_planner(role));
            }
        }
    }

    /// Schedules until `cancel` fires, then waits for bindings in progress. Not cancel-safe: let it return.
    ///
    /// # Errors
    /// Fails if a plugin does not start or the thread cannot be created.
    pub fn run(&self, cancel: CancellationToken) -> BoxFuture<'_, Result<(), SchedulerError>> {
        // Boxed, so that this crate compiles the future, and not the one that polls it.
        Box::pin(self.run_until(cancel))
    }

    async fn run_until(&self, cancel: CancellationToken) -> Result<(), SchedulerError> {
        let (engine, watched) = self.begin()?;
        let inbox = Arc::new(Inbox::default());
        let inner = cancel.child_token();
        let tracker = TaskTracker::new();
        let client = self.options.client.clone();

        let (pods, run_pods) = pod_informer(client.clone(), inbox.clone()).start(inner.clone());
        let (nodes, run_nodes) = node_informer(client.clone(), inbox.clone()).start(inner.clone());
        tracker.spawn(run_pods);
        tracker.spawn(run_nodes);
        let is_secondary = self.options.secondary.is_some();
        let informers = Informers::new(
            self.clients(),
            self.options.definitions.clone(),
            inbox.clone(),
            tracker.clone(),
            inner.clone(),
            is_secondary,
        );
        informers.follow_surroundings();
        informers.follow(watched);
        let synced = tokio::select! {
            () = cancel.cancelled() => false,
            (nodes, pods) = async {
                informers.settled().await;
                let synced = (nodes.synced().await, pods.synced().await);
                if !is_secondary { informers.follow_batch().await; }
                synced
            } => nodes && pods,
        };
        if synced {
            tracing::info!(nodes = nodes.len(), pods = pods.len(), "scheduler caches are synced");
            *self.running.lock() =
                Some(Running { inbox: inbox.clone(), informers: informers.clone(), planners: [None, None] });
            self.install_planners();
            // Apply changes that arrived while the caches were syncing.
            let newest = self.config.lock().clone();
            self.install(newest, UnusablePlugins::Tolerate)?;
            let queries = inbox.clone();
            self.decisions.answer_by(Some(Box::new(move |query| queries.ask(query))));
            let worked = self.work(engine, inbox, &tracker, &cancel, &inner).await;
            self.decisions.answer_by(None);
            worked?;
            *self.running.lock() = None;
        }
        inner.cancel();
        tracker.close();
        tracker.wait().await;
        Ok(())
    }

    /// Opens all plugins, and returns the engine and the plugins' watches.
    fn begin(&self) -> Result<(Engine, BTreeSet<WatchKey>), SchedulerError> {
        let mut installed = self.installed.lock();
        let config = self.config.lock().clone();
        let prepared = prepare(
            &config,
            self.options.plugins.as_ref(),
            &InstalledPlugins::default(),
            UnusablePlugins::Tolerate,
        )?;
        *installed = prepared.installed.clone();
        tracing::info!(profiles = installed.summary(), "scheduler profiles installed");
        let mut engine = Engine::new(prepared.into_profiles(), config.backoff, self.options.seed);
        engine.explain_to(self.decisions.clone());
        engine.batch_mut().enable_publishing();
        engine.batch_mut().limit_passes(PassLimit { budget: PASS_BUDGET, clock: Instant::now });
        if self.options.secondary.is_some() {
            engine.make_secondary();
        }
        Ok((engine, installed.watches()))
    }

    /// A client for each user; the empty one is the scheduler's own.
    fn clients(&self) -> Clients {
        let (own, clients) = (self.options.client.clone(), self.options.clients.clone());
        Arc::new(move |user| if user.is_empty() { own.clone() } else { clients(user) })
    }

    async fn work(
        &self,
        mut engine: Engine,
        inbox: Arc<Inbox>,
        tracker: &TaskTracker,
        cancel: &CancellationToken,
        inner: &CancellationToken,
    ) -> Result<(), SchedulerError> {
        let client = self.options.client.clone();
        let (recorder, run_recorder) = Recorder::new(client.clone(), inner.clone());
        tracker.spawn(run_recorder);
        let (sender, actions) = mpsc::channel(QUEUED_ROUNDS);
        let (clients, inbox_of) = (self.clients(), inbox.clone());
        let executor = Executor {
            client,
            clients,
            inbox: inbox_of,
            recorder: recorder.clone(),
            tracker: tracker.clone(),
            cancel: inner.clone(),
        };
        tracker.spawn(executor.run(actions));
        let (reads_usage, wanted) = watch::channel(false);
        tracker.spawn(node_metrics::follow(self.options.client.clone(), inbox.clone(), wanted));
        let (ended, end) = oneshot::channel();
        let thread_inbox = inbox.clone();
        std::thread::Builder::new()
            .name("scheduler".to_owned())
            .spawn(move || {
                thread::drive(&mut engine, &thread_inbox, &sender, &reads_usage);
                crate::metrics::pending([0; 4]);
                _ = ended.send(engine.batch_mut().final_usage(Instant::now()));
            })
            .map_err(SchedulerError::Thread)?;
        let mut end = std::pin::pin!(end);
        let gone = tokio::select! {
            () = cancel.cancelled() => false,
            _ = &mut end => true,
        };
        if !gone {
            inbox.stop();
            let usage = end.await.unwrap_or_default();
            let write = publisher::publish(self.options.client.as_ref(), &recorder, usage);
            _ = tokio::time::timeout(FINAL_WRITE_TIMEOUT, write).await;
        }
        Ok(())
    }

    /// Applies changes to the file. An invalid file is logged once, and the previous configuration keeps running.
    /// Runs until `cancel` fires, whether or not this master leads.
    pub async fn watch_file(self, cancel: CancellationToken) {
        while cancel.run_until_cancelled(orlop_polling::tick(POLL_INTERVAL)).await.is_some() {
            if !self.options.config_file.has_changed() {
                continue;
            }

            let this = self.clone();
            match tokio::task::spawn_blocking(move || this.reload_sources()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::warn!(error = %ErrorChain(&error), "scheduler configuration could not be loaded")
                }
                Err(error) => tracing::warn!(%error, "scheduler configuration could not be loaded"),
            }
        }
    }
}

fn pod_informer(client: Arc<dyn ApiClient>, inbox: Arc<Inbox>) -> Informer {
    // As upstream, ignore terminated pods, which use no resources.
    let options = ListOptions {
        field_selector: "status.phase!=Succeeded,status.phase!=Failed".to_owned(),
        ..ListOptions::default()
    };
    Informer::new(client, PODS.clone(), options).with_handler(Box::new(move |delta: &Delta| {
        if let Some(object) = delta.latest() {
            inbox.pod(object.namespace(), object.name(), delta.new.clone());
        }
    }))
}

fn node_informer(client: Arc<dyn ApiClient>, inbox: Arc<Inbox>) -> Informer {
    Informer::new(client, NODES.clone(), ListOptions::default()).with_handler(Box::new(
        move |delta: &Delta| {
            if let Some(object) = delta.latest() {
                inbox.node(object.name(), delta.new.clone());
            }
        },
    ))
}
