//! Turns `Plugin` objects and embedded modules into the set of active plugins.
//!
//! Every change to an object is staged off the hot threads: fetch, verify, compile, link, self-test and warm. A
//! revision that passes becomes active, after shadow and canary if `spec.rollout` requests them. If it is refused or
//! abandoned, the previous revision stays active. An active revision that keeps failing is rolled back to the previous
//! one, which is kept on standby, or suspended by a circuit breaker if there is none. The outcome is reported in the
//! object's status and in Events, and past revisions are kept as `PluginRevision`s.
//!
//! A built-in plugin is active without an object; one is created so that users can see it. An object with a built-in
//! plugin's name and another source replaces it, and deleting that object restores it.
//!
//! Cloud plugins and the cluster autoscaler are loaded *on demand*, because few clusters need them. They have no object
//! and cost nothing until a `Plugin` names one as its source, and they stop when that object is deleted.
//!
//! Invariant: a published set never changes; it is only replaced as a whole.

mod agreement;
mod audit;
mod catch_up;
mod confinement;
mod crds;
mod endpoints;
mod enforcement;
mod entry;
mod following;
mod hooks;
mod leadership;
mod metrics;
mod observed;
mod proven;
mod report;
mod revisions;
mod rollback;
mod rolling;
mod settle;
mod stage;
mod start;
mod summary;

use super::access::{Access, PluginAuthorizer};
use super::chunks::collector;
use super::environment::Environment;
use super::masters::Masters;
use super::modules::ModuleStore;
use super::names::NameRegistry;
use super::object::{
    BUILTIN_LABEL, Fetched, PLUGINS, PluginSpec, ROLLOUT_IMPOSSIBLE, StageError, is_unmodified_builtin,
};
use super::planner::Roles;
use super::policy::PluginPolicy;
use super::policy::admission::is_on_by_default;
use super::set::{ActivePlugin, PluginSet, PluginSets};
use catch_up::CaughtUp;
use enforcement::Enforcement;
use entry::{Entry, Staging};
use futures::FutureExt;
use leadership::Leadership;
use metrics::Counts;
use observed::Observed;
use orlop_apimachinery::Object;
use orlop_client::{
    ApiClient, Cache, EventRecorder, EventSource, Informer, ListOptions, ResourceRef, WriteOptions,
};
use orlop_plugin::{Kind, Runtime};
use orlop_scheduler::EffectiveConfig;
use orlop_scheduler::planner::Role;
use parking_lot::Mutex;
use report::{PluginStatus, Reporter};
pub(crate) use revisions::REVISIONS;
use revisions::RevisionStore;
use rollback::FallbackResult;
use stage::{Refusal, Stager, StagingLimits};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The plugins embedded in the binary, as object name and module.
pub type Builtins = &'static [(&'static str, crate::object::EmbeddedModule)];

/// Returns the embedded plugins that are not loaded on demand.
fn standing(embedded: Builtins) -> Builtins {
    let is_on_demand = |name: &str| name.starts_with("cloud-") || name == "cluster-autoscaler";
    // This leaks only once per process, and the source table is static too.
    embedded.iter().copied().filter(|(name, _)| !is_on_demand(name)).collect::<Vec<_>>().leak()
}

/// Built-in admission plugins that are off by default: the names of the object and in the policy. They are neither loaded
/// nor given an object until the policy lists them. An older release that finds the object of an admission plugin it
/// does not have refuses writes, so an unused one must not stand in the way of a rollback.
const OPT_IN: [(&str, &str); 1] = [("deny-service-external-ips", "DenyServiceExternalIPs")];
/// This admission plugin is on by default, but for the same reason it is loaded only once `orlop queue add-user` has
/// created its object. From then on, a deleted object comes back unless it was disabled first.
const USER_IDENTITY: &str = "user-identity";

/// The delay before a failed status write is retried.
const RETRY: Duration = Duration::from_secs(5);
/// How often candidates and stagings are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often the permissions and latency of running plugins are rechecked.
const AUDIT_INTERVAL: Duration = Duration::from_secs(10);
/// How often unreferenced modules are removed from disk.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// How long startup waits for existing user plugins whose modules are not on this node.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Manages the lifecycle of all plugins.
pub(crate) struct PluginManager {
    stager: Arc<Stager>,
    builtins: Builtins,
    identity: String,
    policy: watch::Receiver<Arc<PluginPolicy>>,
    sets: watch::Sender<Arc<PluginSet>>,
    builtins_loaded: watch::Sender<bool>,
    users_loaded: watch::Sender<bool>,
    complete: watch::Sender<bool>,
    changed: Arc<Notify>,
    /// See [`STARTUP_TIMEOUT`].
    startup_timeout: Duration,
    /// Counts revisions and stagings of this process.
    serial: AtomicU64,
    entries: Mutex<BTreeMap<String, Entry>>,
    /// The latest version of each object. Lock it after `entries`.
    observed: Mutex<BTreeMap<String, Arc<Observed>>>,
    counts: Counts,
    leadership: Leadership,
    /// Which scheduler profiles enable which plugin.
    profiles: Mutex<EffectiveConfig>,
    /// `None` if the API server calls the whole admission chain, so that no hook must be registered.
    registrations: Mutex<Option<Vec<crate::hooks::Registration>>>,
}

/// The result of a staging: the plugin's name, the staging's serial, and the outcome.
type Staged = (String, u64, Result<ActivePlugin, Refusal>);

/// The manager's state while it runs.
struct Session {
    client: Arc<dyn ApiClient>,
    cache: Cache,
    revision_store: RevisionStore,
    staging: JoinSet<Staged>,
    catching_up: JoinSet<CaughtUp>,
    fallback_not_before: JoinSet<FallbackResult>,
    /// The built-in plugins whose objects could not be created.
    uncreated: BTreeSet<String>,
}

impl PluginManager {
    /// Creates a manager without plugins. User plugins may read only what their `spec.grants` allow.
    #[cfg(test)]
    pub(crate) fn new(
        runtime: Arc<Runtime>,
        builtins: Builtins,
        policy: watch::Receiver<Arc<PluginPolicy>>,
    ) -> Self {
        let access = Arc::new(super::access::GrantsOnly);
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
    pub(crate) fn with_access(
        runtime: Arc<Runtime>,
        builtins: Builtins,
        policy: watch::Receiver<Arc<PluginPolicy>>,
        access: Arc<dyn Access>,
        modules: ModuleStore,
        identity: &str,
        environment: Environment,
    ) -> Self {
        let sets = watch::Sender::new(Arc::default());
        let embedded = environment.select_builtins(builtins);
        let builtins = standing(embedded);
        let leadership = Leadership::new(identity, environment.leases.clone());

        Self {
            stager: Arc::new(Stager {
                runtime,
                builtins: embedded,
                endpoints: Arc::default(),
                names: NameRegistry::new(builtins, sets.subscribe()),
                access,
                discovery: Arc::default(),
                client: std::sync::OnceLock::new(),
                modules: Arc::new(modules),
                room: StagingLimits::default(),
                environment,
            }),
            builtins,
            identity: identity.to_owned(),
            policy,
            sets,
            builtins_loaded: watch::Sender::new(false),
            users_loaded: watch::Sender::new(false),
            complete: watch::Sender::new(false),
            changed: Arc::default(),
            startup_timeout: STARTUP_TIMEOUT,
            serial: AtomicU64::new(0),
            entries: Mutex::default(),
            observed: Mutex::default(),
            counts: Counts::default(),
            leadership,
            profiles: Mutex::default(),
            registrations: Mutex::default(),
        }
    }

    /// Sets how long startup waits for modules that must be fetched.
    #[cfg(test)]
    pub(crate) fn with_startup_timeout(self, startup_timeout: Duration) -> Self {
        Self { startup_timeout, ..self }
    }

    /// The masters of the cluster.
    pub(crate) const fn masters(&self) -> &Masters {
        &self.leadership.masters
    }

    /// Returns the authorizer for the `spec.grants` of plugins.
    pub(crate) fn authorizer(&self) -> PluginAuthorizer {
        PluginAuthorizer::new(self.sets(), self.stager.discovery.clone())
    }

    /// The published sets.
    pub(crate) fn sets(&self) -> PluginSets {
        self.sets.subscribe()
    }

    /// Turns true when the built-in admission plugins have been staged.
    pub(crate) fn builtins_loaded(&self) -> watch::Receiver<bool> {
        self.builtins_loaded.subscribe()
    }

    /// Turns true when the built-in admission plugins and the user plugins that existed at startup have been staged.
    pub(crate) fn users_loaded(&self) -> watch::Receiver<bool> {
        self.users_loaded.subscribe()
    }

    /// Turns true when all plugins that existed at startup have been staged.
    pub(crate) fn complete(&self) -> watch::Receiver<bool> {
        self.complete.subscribe()
    }

    /// Records which scheduler profiles enable each plugin.
    pub(crate) fn set_profiles(&self, profiles: EffectiveConfig) {
        let mut known = self.profiles.lock();
        if *known != profiles {
            *known = profiles;
            self.changed.notify_one();
        }
    }

    fn next_serial(&self) -> u64 {
        self.serial.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Loads the built-in plugins of one kind concurrently. Admission plugins are loaded first, before requests are
    /// admitted.
    pub(crate) async fn load_builtins(self: &Arc<Self>, kind: Kind) {
        self.load(self.stager.names.embedded_of_kind(kind)).await;
    }

    /// Whether this is a built-in plugin that runs even if it has no object.
    fn runs_without_object(&self, name: &str) -> bool {
        let is_unused =
            |(object, plugin): &(&str, &str)| *object == name && !self.policy.borrow().calls(plugin, true);
        self.builtins.iter().any(|(builtin, _)| *builtin == name)
            && !OPT_IN.iter().any(is_unused)
            && (name != USER_IDENTITY || self.sets.borrow().plugins.contains_key(name))
    }

    async fn load(self: &Arc<Self>, names: impl Iterator<Item = &'static str>) {
        let mut loading = JoinSet::new();
        for name in names.filter(|name| self.runs_without_object(name)) {
            let known = self.entries.lock().contains_key(name);
            if !known {
                let (serial, task) = self.begin(name, PluginSpec::builtin(name), None, 0, false);
                loading.spawn(async move { (name, serial, task.await) });
            }
        }
        while let Some(loaded) = loading.join_next().await {
            if let Ok((name, serial, result)) = loaded {
                self.settle(name, serial, result);
            }
        }
    }

    /// Reconciles objects, failures and the policy until `cancel` fires.
    pub(crate) async fn run(self: Arc<Self>, client: Arc<dyn ApiClient>, cancel: CancellationToken) {
        let following_endpoints = self.stager.endpoints.start(client.clone(), &self.changed);
        let dirty: Arc<Mutex<BTreeSet<String>>> = Arc::default();
        let informer = {
            let dirty = dirty.clone();
            let manager = self.clone();
            Informer::new(client.clone(), PLUGINS.clone(), ListOptions::default()).with_handler(Box::new(
                move |delta| {
                    manager.stager.endpoints.observe(delta);
                    manager.stager.names.observe(delta);
                    manager.observe(delta);
                    if let Some(object) = delta.latest() {
                        dirty.lock().insert(object.name().to_owned());
                        manager.changed.notify_one();
                    }
                },
            ))
        };
        let (cache, following) = informer.start(cancel.clone());
        let discovering = self.stager.discovery.follow(client.clone(), &self.changed, cancel.clone());
        self.stager.client.get_or_init(|| client.clone());
        let collecting = collector::run(client.clone(), || self.leads_for(Kind::Controller));
        let (revision_store, recording) =
            RevisionStore::new(client.clone(), self.changed.clone(), cancel.clone());
        let (staging, fallback_not_before) = (JoinSet::new(), JoinSet::new());
        let source = EventSource { component: report::MANAGER.to_owned(), host: String::new() };
        let (events, writing_events) = EventRecorder::new(client.clone(), source);
        let session = Session {
            client: client.clone(),
            cache,
            revision_store,
            staging,
            catching_up: JoinSet::new(),
            fallback_not_before,
            uncreated: BTreeSet::new(),
        };
        let (known, following_leases) = self.leadership.follow(client, self.changed.clone(), cancel.clone());
        let work = async {
            known.await;
            self.work(session, dirty, events).await;
        };
        tokio::select! {
            () = following => {}
            () = recording => {}
            () = collecting => {}
            () = discovering => {}
            () = following_leases => {}
            () = writing_events => {}
            () = following_endpoints => {}
            () = work => {}
            () = cancel.cancelled() => {}
        }
    }

    async fn work(
        self: &Arc<Self>,
        mut session: Session,
        dirty: Arc<Mutex<BTreeSet<String>>>,
        events: EventRecorder,
    ) {
        self.start(&mut session).await;
        self.warn_of_policy();
        let mut reporter = Reporter::new(session.client.clone(), events);
        let mut policy = self.policy.clone();
        // Staging checks the permissions too, so no audit is due at once.
        let mut audits =
            tokio::time::interval_at(tokio::time::Instant::now() + AUDIT_INTERVAL, AUDIT_INTERVAL);
        audits.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut sweeps = tokio::time::interval(SWEEP_INTERVAL);
        sweeps.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        dirty.lock().extend(self.builtins.iter().map(|(name, _)| (*name).to_owned()));
        loop {
            let mut names = std::mem::take(&mut *dirty.lock());
            names.extend(self.due());
            names.append(&mut session.uncreated);
            for name in names {
                self.reconcile(&mut session, &name).await;
            }
            self.contain(&mut session).await;
            self.reselect_planner();
            self.advance(&session).await;
            let recorded = self.record(&session).await;
            self.catch_up(&mut session).await;
            self.enforce();
            self.check_crds(&session).await;
            let standings: Vec<(String, PluginStatus)> =
                self.entries.lock().iter().map(|(n, e)| (n.clone(), self.standing(n, e))).collect();
            let all_written = reporter.publish(&session.cache, &standings).await
                && recorded
                && session.uncreated.is_empty();

            // An activation replaces the standby, so the audit under a new policy must come first.
            let is_audit_due = policy.has_changed().unwrap_or(false);
            tokio::select! {
                () = self.changed.notified() => {}
                changed = policy.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    tracing::info!("plugin policy changed, staging all plugins again");
                    self.warn_of_policy();
                    self.audit(&mut session).await;
                    dirty.lock().extend(self.entries.lock().keys().cloned());
                    dirty.lock().extend(OPT_IN.map(|(name, _)| name.to_owned()));
                }
                Some(staged) = session.staging.join_next(), if !is_audit_due => {
                    let name = self.staged(&session, staged).await;
                    dirty.lock().extend(name);
                }
                Some(Ok(caught_up)) = session.catching_up.join_next() => self.finish_catch_up(caught_up),
                Some(finish_fallback) = session.fallback_not_before.join_next() => {
                    self.finish_fallback(&mut session, finish_fallback);
                }
                _ = audits.tick(), if self.is_audited() => {
                    self.audit(&mut session).await;
                }
                _ = sweeps.tick(), if self.stager.modules.is_used() => {
                    self.sweep(&session).await;
                }
                () = tokio::time::sleep(RETRY), if !all_written => {}
                () = tokio::time::sleep(POLL_INTERVAL), if self.is_moving() => {}
                () = tokio::time::sleep(RETRY), if self.is_waiting() => {}
            }
        }
    }

    /// Warns about dangerous rules, and about plugin names in the policy that are misspelt or not installed yet.
    fn warn_of_policy(&self) {
        let policy = self.policy.borrow().clone();
        let mut known: BTreeSet<String> = self.entries.lock().values().flat_map(Entry::names).collect();
        known.extend(OPT_IN.map(|(_, plugin)| plugin.to_owned()));
        known.insert("UserIdentity".to_owned());
        for (place, name) in policy.names().filter(|(_, name)| !known.contains(*name)) {
            // The order always has the default plugins, even where they are not enabled.
            if place == "admission.order" && is_on_by_default(name) {
                continue;
            }

            let near = orlop_plugin::nearest(name, known.iter().map(String::as_str)).unwrap_or_default();
            tracing::warn!(
                plugin = name,
                place,
                near,
                "the plugin policy names a plugin that does not exist"
            );
        }
        for (plugin, reason) in policy.risks() {
            tracing::warn!(plugin, "the plugin policy weakens a built-in admission plugin: {reason}");
        }
    }

    /// Handles a finished staging. Returns the plugin's name, or `None` if the task was cancelled.
    async fn staged(
        &self,
        session: &Session,
        staged: Result<Staged, tokio::task::JoinError>,
    ) -> Option<String> {
        let mut staged = staged.ok()?;
        self.prepare_staged(session, &mut staged).await;
        let (name, serial, result) = staged;

        // A follower needs the number to recognize the revision that the leader has activated.
        if let Ok(plugin) = &result
            && plugin.number() == 0
            && !self.leads_for(plugin.manifest().kind)
            && let Some(object) = session.cache.get("", &name)
            && let Some(number) = session.revision_store.number(&object, &plugin.facts)
        {
            plugin.number.store(number, Ordering::Relaxed);
        }

        self.settle(&name, serial, result);
        Some(name)
    }

    /// Reconciles one plugin with its object. Slow work continues in the background.
    async fn reconcile(self: &Arc<Self>, session: &mut Session, name: &str) {
        let Some(object) = session.cache.get("", name) else {
            if !self.runs_without_object(name) {
                self.retire(name);
                session.revision_store.forget(name);
                return;
            }
            let spec = self.with_entry(name, |entry| restored(name, entry));
            self.stage_if_changed(session, name, spec.clone(), None).await;
            // Do not recreate the object until the built-in plugin has replaced the user's revision.
            if self.with_entry(name, |entry| entry.staging.is_none())
                && !create_builtin_object(session.client.as_ref(), name, &spec).await
            {
                session.uncreated.insert(name.to_owned());
            }
            return;
        };

        // The object belongs to a member that runs this built-in plugin, or did.
        if object.label(BUILTIN_LABEL).is_some()
            && self.stager.excludes_builtin(name)
            && is_unmodified_builtin(&object)
        {
            return self.retire(name);
        }

        let before = self.with_entry(name, |e| std::mem::replace(&mut e.uid, object.uid().into()));
        if !before.is_empty() && *before != *object.uid() {
            self.reset_entry(session, name);
        }
        self.with_entry(name, |entry| {
            self.refresh(name, entry);
            if entry.called.is_empty() {
                entry.called = report::called(&object);
            }
        });
        self.update_namespaces(&object);
        match PluginSpec::of(&object) {
            Err(error) => {
                self.refuse(name, object.meta().generation, StageError::Spec(error));
            }
            Ok(spec) if !spec.is_enabled() => {
                if self.stager.names.embedded_of_kind(Kind::Admission).any(|embedded| embedded == name)
                    && self.with_entry(name, |entry| entry.standing.state != report::State::Disabled)
                {
                    tracing::warn!(plugin = name, "a built-in admission plugin is disabled by spec.enabled");
                }
                self.disable(name, object.meta().generation);
            }
            Ok(spec) => self.stage_if_changed(session, name, spec, Some(&object)).await,
        }
    }

    /// Forgets a plugin whose object was replaced by another with the same name. A built-in plugin's name always keeps
    /// an active revision.
    fn reset_entry(self: &Arc<Self>, session: &mut Session, name: &str) {
        session.revision_store.forget(name);
        self.counts.forget(name);
        let is_carried = self.builtins.iter().any(|(n, _)| *n == name);
        let orphan = self.with_entry(name, |entry| {
            let old = std::mem::take(entry);
            entry.uid = old.uid;
            entry.active = old.active.filter(|active| active.builtin || is_carried);
            entry.orphan = entry.active.as_ref().is_some_and(|active| !active.builtin);
            if let Some(active) = &entry.active {
                // The recorded revision belongs to the deleted object.
                active.number.store(0, Ordering::Relaxed);
                entry.called = old.called;
                let is_reported = old.standing.state == report::State::Active && old.staging.is_none();
                if is_reported && active.builtin && old.candidate.is_none() {
                    (entry.staged, entry.standing) = (old.staged, old.standing);
                }
            }
            entry.active.clone().filter(|_| entry.orphan)
        });
        self.publish();
        if let Some(orphan) = orphan {
            self.look_for_fallback(session, name, Some(orphan));
        }
    }

    async fn stage_if_changed(
        self: &Arc<Self>,
        session: &mut Session,
        name: &str,
        spec: PluginSpec,
        object: Option<&Object>,
    ) {
        let generation = object.map_or(0, |o| o.meta().generation);
        let fingerprint = self.fingerprint(&spec);
        let unseen = {
            let mut entries = self.entries.lock();
            let entry = entries.entry(name.to_owned()).or_default();
            let rollout = spec.rollout.clone().unwrap_or_default();
            if entry.standing.reason == ROLLOUT_IMPOSSIBLE && entry.rollout != rollout {
                // The fingerprint omits the rollout, but that is why the revision was refused.
                entry.staged = None;
            }
            entry.rollout = rollout;
            entry.history = spec.history();
            let same = entry.staged.as_ref() == Some(&fingerprint);
            match &mut entry.staging {
                Some(staging) if same => staging.generation = generation,
                _ if same => entry.generation = generation,
                _ => {}
            }
            let unseen = object.is_some() && !std::mem::replace(&mut entry.seen, object.is_some());
            if same && !unseen {
                return;
            }
            unseen && entry.active.as_ref().is_none_or(|a| a.builtin)
        };
        if unseen
            && let Some(object) = object
            && self.resume(session, object, &spec, &fingerprint).await
        {
            return;
        }
        if self.entries.lock().get(name).is_some_and(|e| e.staged.as_ref() == Some(&fingerprint)) {
            self.with_entry(name, |entry| entry.generation = generation);
            return;
        }
        match (spec.pinned(), object) {
            (Some(number), Some(object)) => self.pin(session, object, number, fingerprint).await,
            _ => {
                // A revision that is active, or was before a restart, has passed its rollout, and its module may be
                // available locally.
                let (number, is_earlier) = self.with_entry(name, |entry| match &entry.active {
                    Some(active) if !entry.is_behind() => (active.number(), false),
                    _ => (entry.agreed.number(), true),
                });
                let is_it =
                    |o: &Object| number > 0 && session.revision_store.is_same(name, o.uid(), number, &spec);
                let known = match object.filter(|o| is_it(o)) {
                    Some(object) => self.recorded(session, object, number).await,
                    None => None,
                };
                let at_once = is_earlier && known.is_some();
                let (asked, kept) = match known {
                    Some((recorded, Some(kept)))
                        if spec.source.is_fetched() || spec.source.chunks.is_some() =>
                    {
                        (recorded, Some(kept))
                    }
                    _ => (spec, None),
                };
                let task = self.begin(name, asked, kept, generation, at_once);
                self.spawn(session, name, fingerprint, task);
            }
        }
    }

    /// Registers a new staging and returns it; see [`PluginManager::settle`].
    fn begin(
        self: &Arc<Self>,
        name: &str,
        spec: PluginSpec,
        kept: Option<(u64, Fetched)>,
        generation: i64,
        at_once: bool,
    ) -> (u64, impl Future<Output = Result<ActivePlugin, Refusal>> + Send + use<>) {
        let serial = self.next_serial();
        let fingerprint = self.fingerprint(&spec);
        let (request, progress) = self.request(name, spec, kept, serial);
        self.with_entry(name, |entry| {
            entry.staged = Some(fingerprint);
            entry.held = None;
            let (progress, began) = (progress.clone(), Instant::now());
            entry.staging = Some(Staging { serial, progress, generation, began, at_once });
        });
        let stager = self.stager.clone();
        let staging = async move { stager.stage(request, &progress).await };
        let caught = AssertUnwindSafe(staging).catch_unwind();
        (serial, caught.map(|staged| staged.unwrap_or_else(|_| Err(Refusal::aborted()))))
    }

    /// Returns the spec of an object's `PluginRevision` `number`, and its module if that is available locally.
    async fn recorded(
        &self,
        session: &Session,
        object: &Object,
        number: u64,
    ) -> Option<(PluginSpec, Option<(u64, Fetched)>)> {
        let (spec, module) = session.revision_store.find(object.name(), object.uid(), number)?;
        let kept = self.stager.kept(number, &spec, module).await;
        Some((spec, kept))
    }

    /// Runs a staging in the background for the spec with this `fingerprint`.
    fn spawn(
        &self,
        session: &mut Session,
        name: &str,
        fingerprint: String,
        (serial, task): (u64, impl Future<Output = Result<ActivePlugin, Refusal>> + Send + 'static),
    ) {
        self.with_entry(name, |entry| entry.staged = Some(fingerprint));
        let name = name.to_owned();
        session.staging.spawn(async move { (name, serial, task.await) });
    }

    fn fingerprint(&self, spec: &PluginSpec) -> String {
        let spec = serde_json::to_string(&spec.content()).unwrap_or_default();
        let policy = format!("{:?}", self.policy.borrow());
        orlop_plugin::Digest::of(format!("{spec}\n{policy}").as_bytes()).hex()
    }

    fn uid(&self, name: &str) -> Box<str> {
        self.entries.lock().get(name).map(|entry| entry.uid.clone()).unwrap_or_default()
    }

    fn with_entry<T>(&self, name: &str, f: impl FnOnce(&mut Entry) -> T) -> T {
        f(self.entries.lock().entry(name.to_owned()).or_default())
    }

    fn publish(&self) {
        let mut entries = self.entries.lock();
        for entry in entries.values_mut() {
            self.confine(entry);
        }

        let plugins: BTreeMap<_, _> =
            entries.iter().filter_map(|(n, e)| Some((n.clone(), e.active.clone()?))).collect();
        let candidates: BTreeMap<_, _> = entries
            .iter()
            .filter_map(|(n, e)| Some((n.clone(), e.candidate.as_ref()?.candidate.clone())))
            .collect();
        let mut off: BTreeSet<String> =
            entries.values().filter(|e| e.is_off()).map(|e| e.called.clone()).collect();
        // An active plugin takes precedence over a disabled one with the same name.
        plugins.values().for_each(|plugin| _ = off.remove(plugin.name()));
        if entries.values().any(|e| e.wants.is_some()) {
            // A name may have become free.
            self.changed.notify_one();
        }
        let Enforcement { awaited, enabled_elsewhere } = self.enforcement(&entries);
        self.sets.send_modify(|set| {
            let generation = set.generation + 1;
            let mut new = PluginSet {
                generation,
                plugins,
                candidates,
                off,
                awaited,
                enabled_elsewhere,
                planners: Roles::default(),
            };
            new.planners = Roles::of(&new);
            if let Some(comparison) = new.planners.comparison() {
                comparison.set_baseline(new.planners.with_role(Role::Active).map(|used| used.object.clone()));
            }
            *set = Arc::new(new);
        });
    }

    /// Publishes a new set if a planner was suspended or has recovered.
    fn reselect_planner(&self) {
        let set = self.sets.borrow().clone();
        if Roles::of(&set).revisions() != set.planners.revisions() {
            self.publish();
        }
    }
}

/// The spec with which the object of a built-in plugin comes back. An admission plugin keeps its configuration, so that
/// a deletion, for example by a pruning tool, never relaxes a check.
fn restored(name: &str, entry: &Entry) -> PluginSpec {
    let check =
        entry.active.as_ref().filter(|active| active.builtin && active.manifest().kind == Kind::Admission);
    let configured = check.filter(|active| active.facts.spec.source == PluginSpec::builtin(name).source);
    PluginSpec {
        config: configured.and_then(|active| active.facts.spec.config.clone()),
        ..PluginSpec::builtin(name)
    }
}

/// Creates the object of a built-in plugin. Returns whether it exists.
async fn create_builtin_object(client: &dyn ApiClient, name: &str, spec: &PluginSpec) -> bool {
    let object = serde_json::json!({
        "apiVersion": "orlop.dev/v1",
        "kind": "Plugin",
        "metadata": { "name": name, "labels": { BUILTIN_LABEL: "true" } },
        "spec": spec,
    });
    let options = WriteOptions { field_manager: report::MANAGER.to_owned(), ..WriteOptions::default() };
    let made = client.create(ResourceRef::new(&PLUGINS, "", ""), object.to_string().into(), &options).await;
    if let Err(error) = made
        && !error.is(orlop_apimachinery::Reason::AlreadyExists)
    {
        tracing::warn!(plugin = name, %error, "failed to create the object of a built-in plugin");
        return false;
    }
    true
}

#[cfg(test)]
pub(crate) mod tests;
