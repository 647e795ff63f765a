//! Joins the engine to an API server: informers in, bindings, conditions and events out.

use crate::binding::{Executor, NODES, PODS};
use crate::config::{ConfigError, Overlays, SchedulerConfig};
use crate::decisions::Decisions;
use crate::engine::{Action, Engine};
use crate::events::Recorder;
use crate::framework::{PluginError, PluginFactory};
use crate::inbox::{Batch, Inbox, Report};
use crate::informers::Informers;
use crate::objects::WatchKey;
use crate::plan::{Faults, InstalledPlugins, prepare};
use crate::sources::{InForce, Sources, read};
use orlop_apimachinery::ErrorChain;
use orlop_client::{ApiClient, Delta, Informer, ListOptions};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Rounds whose actions wait to be carried out.
const QUEUED_ROUNDS: usize = 64;
/// Bindings under way before the engine pauses.
const MAX_IN_FLIGHT: usize = 1024;
/// Pods that are scheduled before the inbox is looked at again.
const CYCLES_PER_ROUND: usize = 64;
/// How often the configuration file is looked at.
const FILE_CHECK: Duration = Duration::from_secs(1);

/// Why the scheduler does not start, or goes on as before.
#[derive(Debug, thiserror::Error)]
pub enum SchedulerError {
    /// The configuration is refused. The user must repair it.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The file cannot be read.
    #[error("the scheduler configuration {path:?} cannot be read")]
    Unreadable {
        /// Its path.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// A plugin does not start.
    #[error("scheduler plugin {plugin:?} of profile {profile:?} cannot be used")]
    Plugin {
        /// Its name.
        plugin: String,
        /// `spec.schedulerName`
        profile: String,
        /// What it or the runtime says.
        #[source]
        source: PluginError,
    },
    /// The operating system refuses a thread.
    #[error("the scheduling thread could not be started")]
    Thread(#[source] std::io::Error),
}

/// The client of a user; the empty one is the scheduler's own.
pub type Clients = Arc<dyn Fn(&str) -> Arc<dyn ApiClient> + Send + Sync>;

/// What a scheduler is made of.
#[derive(Clone)]
pub struct SchedulerOptions {
    /// The API server, as the scheduler's own user.
    pub client: Arc<dyn ApiClient>,
    /// The API server, as the user that a plugin names.
    pub clients: Clients,
    /// Where plugins come from.
    pub plugins: Arc<dyn PluginFactory>,
    /// A `KubeSchedulerConfiguration`; looked at every second for changes. `None`, or a file that is
    /// not there, means the default.
    pub config_file: Option<PathBuf>,
    /// Decides among nodes that are equally good.
    pub seed: u64,
}

struct Running {
    inbox: Arc<Inbox>,
    informers: Informers,
}

/// The scheduler. It may be started, stopped and started again, as leadership comes and goes.
#[derive(Clone)]
pub struct Scheduler {
    options: SchedulerOptions,
    /// The configuration that was last found good.
    config: Arc<Mutex<SchedulerConfig>>,
    /// What was put to work last; whoever puts something to work holds it meanwhile.
    installed: Arc<Mutex<InstalledPlugins>>,
    running: Arc<Mutex<Option<Running>>>,
    /// What was last found good; whoever changes the configuration holds it meanwhile.
    sources: Arc<Mutex<Sources>>,
    in_force: watch::Sender<InForce>,
    decisions: Decisions,
}

impl Scheduler {
    /// Reads the configuration; starts nothing. Plugins that it names and that do not exist are left out until they do.
    ///
    /// # Errors
    /// Where the configuration is refused for another reason. It may be repaired.
    pub fn new(options: SchedulerOptions) -> Result<Self, SchedulerError> {
        let sources = Sources { file: read(options.config_file.as_deref())?, overlays: Overlays::default() };
        let (config, in_force) = sources.resolve(options.plugins.as_ref(), Faults::Bear, Faults::Bear)?;
        let (sources, in_force) = (Arc::new(Mutex::new(sources)), watch::Sender::new(in_force));
        let config = Arc::new(Mutex::new(config));
        let (installed, running, decisions) = Default::default();
        Ok(Self { options, config, installed, running, sources, in_force, decisions })
    }

    /// The same scheduler, which writes its decisions into this book and answers its questions.
    #[must_use]
    pub fn explaining_to(self, decisions: Decisions) -> Self {
        Self { decisions, ..self }
    }

    /// Follows what is in force.
    #[must_use]
    pub fn in_force(&self) -> watch::Receiver<InForce> {
        self.in_force.subscribe()
    }

    /// Puts the spec of a SchedulerProfile to work, or takes it away. Blocks while plugins start.
    ///
    /// # Errors
    /// Where it is refused. What ran before goes on.
    pub fn set_profile(
        &self,
        name: &str,
        spec: Option<&serde_json::Value>,
        faults: Faults,
    ) -> Result<(), SchedulerError> {
        let mut sources = self.sources.lock();
        let mut new = sources.clone();
        new.overlays.set(name, spec)?;
        if new != *sources {
            let (config, in_force) = new.resolve(self.options.plugins.as_ref(), Faults::Bear, faults)?;
            self.put_to_work(config, faults)?;
            *sources = new;
            self.in_force.send_modify(|old| *old = InForce { refusal: old.refusal.take(), ..in_force });
        }
        Ok(())
    }

    /// Puts the file to work as it is now, or else as it was last found good. `failing` is about plugins that do not start.
    fn read_again(&self, failing: Faults) -> Result<(), SchedulerError> {
        let (mut sources, plugins) = (self.sources.lock(), self.options.plugins.as_ref());
        let taken = read(self.options.config_file.as_deref()).and_then(|file| {
            let new = Sources { file, ..sources.clone() };
            let (config, in_force) = new.resolve(plugins, Faults::Refuse, Faults::Refuse)?;
            self.put_to_work(config, failing)?;
            *sources = new;
            Ok(in_force)
        });
        let in_force = match taken {
            Ok(in_force) => in_force,
            Err(error) => {
                let error = ErrorChain(&error).to_string();
                tracing::warn!(error, "scheduler configuration refused, the previous one stays");
                let (config, in_force) = sources.resolve(plugins, Faults::Bear, Faults::Bear)?;
                self.put_to_work(config, Faults::Bear)?;
                InForce { refusal: Some(error), ..in_force }
            }
        };
        self.in_force.send_replace(in_force);
        Ok(())
    }

    /// Puts another configuration to work, between two scheduling cycles. Plugins that stay as they are go on with
    /// all that they know. What ran before goes on where this fails. Blocks while plugins start.
    ///
    /// # Errors
    /// Where one of its plugins does not start.
    pub fn reload(&self, config: SchedulerConfig) -> Result<(), SchedulerError> {
        self.put_to_work(config, Faults::Refuse)
    }

    fn put_to_work(&self, config: SchedulerConfig, faults: Faults) -> Result<(), SchedulerError> {
        let mut installed = self.installed.lock();
        let prepared = prepare(&config, self.options.plugins.as_ref(), &installed, faults)?;
        let backoff = config.backoff;
        *self.config.lock() = config;
        if prepared.is_news
            && let Some(running) = &*self.running.lock()
        {
            let (opened, profiles) = (prepared.opened.join(" "), prepared.installed.summary());
            *installed = prepared.installed;
            running.informers.follow(installed.watches());
            running.inbox.profiles(prepared.plans, backoff);
            tracing::info!(opened, profiles, "scheduler profiles put to work");
        }
        Ok(())
    }

    /// To be called when the factory would give other plugins than before: puts them to work
    /// between two scheduling cycles. A configuration file that was refused for a plugin that was
    /// not there gets another chance. A plugin that does not start fails until it does, and the others are
    /// put to work. Blocks while plugins start.
    ///
    /// # Errors
    /// Where the factory has no plugin for one that does not start. What ran before goes on.
    pub fn plugins_changed(&self) -> Result<(), SchedulerError> {
        self.read_again(Faults::Bear)
    }

    /// Schedules until `cancel`. Bindings that have begun are brought to their end before it
    /// returns. Not cancel-safe: let it return.
    ///
    /// # Errors
    /// Where a plugin does not start, or the system gives no thread.
    pub async fn run(&self, cancel: CancellationToken) -> Result<(), SchedulerError> {
        let (engine, watched) = self.begin()?;
        let inbox = Arc::new(Inbox::default());
        let inner = cancel.child_token();
        let tracker = TaskTracker::new();
        let client = self.options.client.clone();

        let (pods, run_pods) = pod_informer(client.clone(), inbox.clone()).start(inner.clone());
        let (nodes, run_nodes) = node_informer(client.clone(), inbox.clone()).start(inner.clone());
        tracker.spawn(run_pods);
        tracker.spawn(run_nodes);
        let informers = Informers::new(self.clients(), inbox.clone(), tracker.clone(), inner.clone());
        informers.follow_surroundings();
        informers.follow(watched);
        let synced = tokio::select! {
            () = cancel.cancelled() => false,
            (nodes, pods) = async {
                informers.settled().await;
                (nodes.synced().await, pods.synced().await)
            } => nodes && pods,
        };
        if synced {
            tracing::info!(nodes = nodes.len(), pods = pods.len(), "scheduler caches are synced");
            *self.running.lock() = Some(Running { inbox: inbox.clone(), informers: informers.clone() });
            // What came while the caches were synced.
            let newest = self.config.lock().clone();
            self.put_to_work(newest, Faults::Bear)?;
            self.decisions.answer_by(Some(inbox.clone()));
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

    /// Opens all plugins. Also says what they watch.
    fn begin(&self) -> Result<(Engine, BTreeSet<WatchKey>), SchedulerError> {
        let mut installed = self.installed.lock();
        let config = self.config.lock().clone();
        let prepared =
            prepare(&config, self.options.plugins.as_ref(), &InstalledPlugins::default(), Faults::Bear)?;
        *installed = prepared.installed.clone();
        tracing::info!(profiles = installed.summary(), "scheduler profiles put to work");
        let mut engine = Engine::new(prepared.into_profiles(), config.backoff, self.options.seed);
        engine.explain_to(self.decisions.clone());
        Ok((engine, installed.watches()))
    }

    /// A client for each user; the empty one is the scheduler's own.
    fn clients(&self) -> Clients {
        let (own, clients) = (self.options.client.clone(), self.options.clients.clone());
        Arc::new(move |user| if user.is_empty() { own.clone() } else { clients(user) })
    }

    async fn work(
        &self,
        engine: Engine,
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
        let executor = Executor { client, clients, inbox: inbox_of, recorder, tracker: tracker.clone() };
        tracker.spawn(executor.run(actions, inner.clone()));
        if self.options.config_file.is_some() {
            tracker.spawn(self.clone().watch_file(inner.clone()));
        }
        let (ended, end) = oneshot::channel();
        let thread_inbox = inbox.clone();
        std::thread::Builder::new()
            .name("scheduler".to_owned())
            .spawn(move || {
                drive(engine, &thread_inbox, &sender);
                crate::metrics::pending([0; 4]);
                _ = ended.send(());
            })
            .map_err(SchedulerError::Thread)?;
        let mut end = std::pin::pin!(end);
        let gone = tokio::select! {
            () = cancel.cancelled() => false,
            _ = &mut end => true,
        };
        if !gone {
            inbox.stop();
            _ = end.await;
        }
        Ok(())
    }

    /// Puts a changed file to work; a bad one is warned of once and what ran before goes on.
    async fn watch_file(self, cancel: CancellationToken) {
        let Some(path) = self.options.config_file.clone() else { return };
        // It may have changed while another master was leading.
        let mut seen =
            read(Some(&path)).is_ok_and(|now| now == self.sources.lock().file).then(|| stamp(&path));
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(FILE_CHECK) => {}
            }
            let now = Some(stamp(&path));
            if now == seen {
                continue;
            }
            seen = now;
            let this = self.clone();
            match tokio::task::spawn_blocking(move || this.read_again(Faults::Refuse)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::warn!(error = %ErrorChain(&error), "scheduler configuration could not be loaded")
                }
                Err(error) => tracing::warn!(%error, "scheduler configuration could not be loaded"),
            }
        }
    }
}

/// What changes when a file is written.
fn stamp(path: &Path) -> Option<(SystemTime, u64)> {
    let meta = std::fs::metadata(path).ok()?;
    Some((meta.modified().ok()?, meta.len()))
}

fn pod_informer(client: Arc<dyn ApiClient>, inbox: Arc<Inbox>) -> Informer {
    // As upstream: pods that have ended take nothing and need nothing.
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

/// The scheduling thread.
fn drive(mut engine: Engine, inbox: &Inbox, actions: &mpsc::Sender<Vec<Action>>) {
    let mut until = Some(Instant::now());
    loop {
        let batch = inbox.take(until);
        if batch.stop {
            return;
        }
        take_in(&mut engine, batch);
        let mut idle = false;
        for _ in 0..CYCLES_PER_ROUND {
            let now = Instant::now();
            if engine.in_flight() >= MAX_IN_FLIGHT || !engine.cycle(now) {
                idle = true;
                break;
            }
        }
        crate::metrics::pending(engine.queue().depths());
        let decided = engine.take_actions();
        if !decided.is_empty() && actions.blocking_send(decided).is_err() {
            return;
        }
        // A binding that ends wakes a paused engine; only a queue that is empty now may sleep.
        let paused = engine.in_flight() >= MAX_IN_FLIGHT;
        until = match (idle, paused) {
            (false, _) if !inbox.has_some() => Some(Instant::now()),
            (false, _) => None,
            (true, true) => None,
            (true, false) => engine.next_wakeup(),
        };
    }
}

fn take_in(engine: &mut Engine, mut batch: Batch) {
    let now = Instant::now();
    if let Some((plans, backoff)) = batch.profiles.take()
        && let Err(error) = engine.follow_plans(plans, backoff, now)
    {
        tracing::error!(%error, "scheduler profiles refused, the previous ones stay; restart the server");
    }
    for (kind, changes) in batch.surroundings() {
        for ((namespace, name), object) in changes {
            engine.surrounding(kind, &namespace, &name, object.as_deref(), now);
        }
    }
    for watch in std::mem::take(&mut batch.begun) {
        engine.watch_begun(&watch);
    }
    let watched = batch.watched();
    for (watch, changes) in &watched {
        for ((namespace, name), object) in changes {
            engine.watched(watch, namespace, name, object.clone());
        }
    }
    if !watched.is_empty() {
        engine.objects_changed(now);
    }
    for ((_, name), object) in batch.nodes() {
        engine.node(&name, object.as_deref());
    }
    for ((namespace, name), object) in batch.pods() {
        engine.pod(&namespace, &name, object.as_ref(), now);
    }
    for report in std::mem::take(&mut batch.reports) {
        match report {
            Report::Bound(uid, node, result) => engine.bound(&uid, &node, result, now),
            Report::Written(uid, ticket, result) => engine.written(&uid, ticket, result, now),
            Report::NotEvicted(victim, by) => engine.eviction_failed(&victim, &by, now),
        }
    }
    for (question, answer) in batch.questions.into_iter().filter(|(_, answer)| !answer.is_closed()) {
        _ = answer.send(engine.answer(&question, now));
    }
}
