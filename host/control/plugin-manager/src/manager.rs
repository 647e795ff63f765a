//! From `Plugin` objects and embedded bytes to the set of active plugins.
//!
//! Every change of an object is staged off the hot threads: fetch, verify, compile, link, self-test, warm.
//! What passes becomes active, or, where `spec.rollout` says so, goes through shadow and canary first.
//! What is refused or given up leaves the revision before it active. An active revision that keeps
//! failing is rolled back to the one before it, which stays on standby, or, where there is none,
//! suspended behind a breaker. What happened stands in the object's status and in Events; what ran is
//! kept as `PluginRevision`s.
//!
//! A built-in plugin needs no object to be active; its object is made so that users see it. An object
//! of a built-in's name with another source replaces it; deleting that object brings it back.
//!
//! What few clusters need is carried *on demand*: the plugins of clouds and the cluster autoscaler. They have no object and
//! cost nothing until a `Plugin` names one as its source, and end with that object.
//!
//! Invariant: the published set is only ever swapped as a whole; a set once published never changes.

mod allowance;
mod containment;
mod entry;
mod following;
mod metrics;
mod report;
mod revisions;
mod rolling;
mod settle;
mod speaker;
mod stage;
mod start;

use super::access::Access;
use super::discovery::Discovery;
use super::modules::ModuleStore;
use super::names::Register;
use super::object::{Fetched, PLUGINS, PluginSpec, StageError};
use super::policy::PluginPolicy;
use super::set::{ActivePlugin, PluginSet, PluginSets};
use containment::Fallen;
use entry::{Entry, Staging};
use futures::FutureExt;
use metrics::Counts;
use orlop_apimachinery::Object;
use orlop_client::{
    ApiClient, Cache, EventRecorder, EventSource, Informer, ListOptions, ResourceRef, WriteOptions,
};
use orlop_plugin::{Kind, Runtime};
use orlop_scheduler::InForce;
use parking_lot::Mutex;
use report::{Reporter, Standing};
use revisions::Ledger;
use speaker::Speaker;
use stage::{Refusal, Room, Stager};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The plugins that the program carries: object name and bytes.
pub type Builtins = &'static [(&'static str, &'static [u8])];

/// Those that run unasked.
fn standing(carried: Builtins) -> Builtins {
    let is_on_demand = |name: &str| name.starts_with("cloud-") || name == "cluster-autoscaler";
    // Once in a process, like the table that it is made of.
    carried.iter().copied().filter(|(name, _)| !is_on_demand(name)).collect::<Vec<_>>().leak()
}

/// Built-in admission plugins that are off by default: the names of the object and in the policy. They are neither loaded
/// nor given an object until the policy lists them. An older release that finds the object of an admission plugin it
/// does not have refuses writes, so an unused one must not stand in the way of a rollback.
const OPT_IN: [(&str, &str); 1] = [("deny-service-external-ips", "DenyServiceExternalIPs")];

/// How long reports that could not be written wait for the next try.
const RETRY: Duration = Duration::from_secs(5);
/// How often candidates and stagings are looked at.
const LOOK: Duration = Duration::from_millis(500);
/// How often it is looked at whether plugins may still run, and how fast they answer.
const AUDIT: Duration = Duration::from_secs(10);
/// So long after all was loaded nobody needs any more what only a start needs: scheduler and controllers lead by then.
const STARTED: Duration = Duration::from_secs(20);
/// How often it is looked for modules on disk that nobody refers to any more.
const SWEEP: Duration = Duration::from_secs(10);
/// How long users' plugins that were there at the start are waited for, where their modules are not on this node.
const TIMEOUT: Duration = Duration::from_secs(30);

/// See the module.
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
    /// See [`TIMEOUT`].
    patience: Duration,
    /// Counts revisions and stagings of this process.
    serial: AtomicU64,
    entries: Mutex<BTreeMap<String, Entry>>,
    counts: Counts,
    discovery: Discovery,
    speaker: Speaker,
    /// Which scheduler profiles enable which plugin.
    profiles: Mutex<InForce>,
}

/// How a staging ended: plugin, number of the staging, outcome.
type Staged = (String, u64, Result<ActivePlugin, Refusal>);

/// What the manager works with while it runs.
struct Session {
    client: Arc<dyn ApiClient>,
    cache: Cache,
    ledger: Ledger,
    staging: JoinSet<Staged>,
    falling: JoinSet<Fallen>,
}

impl PluginManager {
    /// A manager that has loaded nothing yet. Users' plugins are shown what their `spec.grants` say, and nothing else.
    #[cfg(test)]
    pub(crate) fn new(
        runtime: Arc<Runtime>,
        builtins: Builtins,
        policy: watch::Receiver<Arc<PluginPolicy>>,
    ) -> Self {
        let access = Arc::new(super::access::GrantsOnly);
        Self::with_access(runtime, builtins, policy, access, ModuleStore::default(), "local")
    }

    /// A manager that has loaded nothing yet. `access` knows roles; `modules` keeps what is fetched; `identity` names this
    /// process in statuses.
    pub(crate) fn with_access(
        runtime: Arc<Runtime>,
        builtins: Builtins,
        policy: watch::Receiver<Arc<PluginPolicy>>,
        access: Arc<dyn Access>,
        modules: ModuleStore,
        identity: &str,
    ) -> Self {
        let sets = watch::Sender::new(Arc::default());
        let (carried, builtins) = (builtins, standing(builtins));
        Self {
            stager: Arc::new(Stager {
                runtime,
                builtins: carried,
                names: Register::new(builtins, sets.subscribe()),
                access,
                modules: Arc::new(modules),
                room: Room::default(),
            }),
            builtins,
            identity: identity.to_owned(),
            policy,
            sets,
            builtins_loaded: watch::Sender::new(false),
            users_loaded: watch::Sender::new(false),
            complete: watch::Sender::new(false),
            changed: Arc::default(),
            patience: TIMEOUT,
            serial: AtomicU64::new(0),
            entries: Mutex::default(),
            counts: Counts::default(),
            discovery: Discovery::default(),
            speaker: Speaker::new(identity),
            profiles: Mutex::default(),
        }
    }

    /// The same, waiting no longer than this for modules that must be fetched.
    #[cfg(test)]
    pub(crate) fn with_patience(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    /// The published sets.
    pub(crate) fn sets(&self) -> PluginSets {
        self.sets.subscribe()
    }

    /// Turns true when the built-in admission plugins have been staged.
    pub(crate) fn builtins_loaded(&self) -> watch::Receiver<bool> {
        self.builtins_loaded.subscribe()
    }

    /// Turns true when the built-in admission plugins, and users' plugins that were there at the
    /// start, have been staged.
    pub(crate) fn users_loaded(&self) -> watch::Receiver<bool> {
        self.users_loaded.subscribe()
    }

    /// Turns true when everything that was there at the start, built in or not, has been staged.
    pub(crate) fn complete(&self) -> watch::Receiver<bool> {
        self.complete.subscribe()
    }

    /// Takes in which profiles enable which plugin.
    pub(crate) fn set_profiles(&self, profiles: InForce) {
        let mut known = self.profiles.lock();
        if *known != profiles {
            *known = profiles;
            self.changed.notify_one();
        }
    }

    fn next_serial(&self) -> u64 {
        self.serial.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Loads the built-in plugins of one kind, all at once. Admission comes first, before requests are let in.
    pub(crate) async fn load_builtins(self: &Arc<Self>, kind: Kind) {
        self.load(self.stager.names.carried_of_kind(kind)).await;
    }

    /// Whether this is a built-in plugin that runs even if it has no object.
    fn runs_without_object(&self, name: &str) -> bool {
        let is_unused =
            |(object, plugin): &(&str, &str)| *object == name && !self.policy.borrow().calls(plugin, true);
        self.builtins.iter().any(|(builtin, _)| *builtin == name) && !OPT_IN.iter().any(is_unused)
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

    /// Follows objects, failures and policy until `cancel`.
    pub(crate) async fn run(self: Arc<Self>, client: Arc<dyn ApiClient>, cancel: CancellationToken) {
        let dirty: Arc<Mutex<BTreeSet<String>>> = Arc::default();
        let informer = {
            let (dirty, changed) = (dirty.clone(), self.changed.clone());
            Informer::new(client.clone(), PLUGINS.clone(), ListOptions::default()).with_handler(Box::new(
                move |delta| {
                    if let Some(object) = delta.latest() {
                        dirty.lock().insert(object.name().to_owned());
                        changed.notify_one();
                    }
                },
            ))
        };
        let (cache, following) = informer.start(cancel.clone());
        let discovering = self.discovery.follow(client.clone(), &self.changed, cancel.clone());
        let (ledger, recording) = Ledger::new(client.clone(), cancel.clone());
        let (staging, falling) = (JoinSet::new(), JoinSet::new());
        let source = EventSource { component: report::MANAGER.to_owned(), host: String::new() };
        let (events, writing_events) = EventRecorder::new(client.clone(), source);
        let session = Session { client: client.clone(), cache, ledger, staging, falling };
        let (known, following_leases) = self.speaker.follow(client, self.changed.clone(), cancel.clone());
        let work = async {
            known.await;
            self.work(session, dirty, events).await;
        };
        tokio::select! {
            () = following => {}
            () = recording => {}
            () = discovering => {}
            () = following_leases => {}
            () = writing_events => {}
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
        let mut reporter = Reporter::new(session.client.clone(), self.identity.clone(), events);
        let mut policy = self.policy.clone();
        let mut audits = tokio::time::interval(AUDIT);
        audits.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut sweeps = tokio::time::interval(SWEEP);
        sweeps.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let started = tokio::time::sleep(STARTED);
        tokio::pin!(started);
        let mut starting = true;
        dirty.lock().extend(self.builtins.iter().map(|(name, _)| (*name).to_owned()));
        loop {
            let mut names = std::mem::take(&mut *dirty.lock());
            names.extend(self.due());
            for name in names {
                self.reconcile(&mut session, &name).await;
            }
            self.contain(&mut session).await;
            self.advance(&session);
            self.follow_speaker(&mut session);
            let recorded = self.record(&session).await;
            let standings: Vec<(String, Standing)> =
                self.entries.lock().iter().map(|(n, e)| (n.clone(), self.standing(n, e))).collect();
            let all_told = reporter.publish(&session.cache, &standings).await && recorded;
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
                Some(staged) = session.staging.join_next() => {
                    let name = self.staged(staged);
                    dirty.lock().extend(name);
                }
                Some(fallen) = session.falling.join_next() => {
                    self.fallen(fallen);
                }
                _ = audits.tick(), if self.is_audited() => {
                    self.audit(&mut session).await;
                }
                _ = sweeps.tick(), if self.stager.modules.is_used() => {
                    self.sweep(&session).await;
                }
                () = &mut started, if starting => {
                    starting = false;
                    orlop_plugin::release_memory();
                }
                () = tokio::time::sleep(RETRY), if !all_told => {}
                () = tokio::time::sleep(LOOK), if self.is_moving() => {}
                () = tokio::time::sleep(RETRY), if self.is_waiting() => {}
            }
        }
    }

    /// Warns of dangerous rules, and of names in the policy that no plugin has: misspelt, or yet to be installed.
    fn warn_of_policy(&self) {
        let policy = self.policy.borrow().clone();
        let mut known: BTreeSet<String> = self.entries.lock().values().flat_map(Entry::names).collect();
        known.extend(OPT_IN.map(|(_, plugin)| plugin.to_owned()));
        for (place, name) in policy.names().filter(|(_, name)| !known.contains(*name)) {
            let near = orlop_plugin::nearest(name, known.iter().map(String::as_str)).unwrap_or_default();
            tracing::warn!(plugin = name, place, near, "the plugin policy names a plugin that is not there");
        }
        for (plugin, why) in policy.risks() {
            tracing::warn!(plugin, "the plugin policy weakens a built-in admission plugin: {why}");
        }
    }

    /// Returns the name of the plugin; `None` where the task was cancelled.
    fn staged(&self, staged: Result<Staged, tokio::task::JoinError>) -> Option<String> {
        let (name, serial, result) = staged.ok()?;
        self.settle(&name, serial, result);
        Some(name)
    }

    /// Brings one plugin to what its object says; long work goes on beside.
    async fn reconcile(self: &Arc<Self>, session: &mut Session, name: &str) {
        let Some(object) = session.cache.get("", name) else {
            if !self.runs_without_object(name) {
                self.retire(name);
                session.ledger.forget(name);
                return;
            }
            let spec = self.with_entry(name, |entry| restored(name, entry));
            self.stage_if_changed(session, name, spec.clone(), None).await;
            // Until what users put in its place is out of it, there is nothing to show.
            if self.with_entry(name, |entry| entry.staging.is_none()) {
                materialise(session.client.as_ref(), name, &spec).await;
            }
            return;
        };
        let before = self.with_entry(name, |e| std::mem::replace(&mut e.uid, object.uid().into()));
        if !before.is_empty() && *before != *object.uid() {
            self.begin_anew(session, name);
        }
        self.with_entry(name, |entry| {
            if entry.called.is_empty() {
                entry.called = report::called(&object);
            }
        });
        match PluginSpec::of(&object) {
            Err(error) => {
                self.refuse(name, object.meta().generation, StageError::Spec(error));
            }
            Ok(spec) if !spec.is_enabled() => {
                if self.stager.names.carried_of_kind(Kind::Admission).any(|carried| carried == name)
                    && self.with_entry(name, |entry| entry.standing.state != report::State::Disabled)
                {
                    tracing::warn!(plugin = name, "a built-in admission plugin is disabled by spec.enabled");
                }
                self.disable(name, object.meta().generation);
            }
            Ok(spec) => self.stage_if_changed(session, name, spec, Some(&object)).await,
        }
    }

    /// Whether it is a built-in plugin's object as it was made, so that what is embedded says all.
    fn is_unchanged(&self, object: &Object) -> bool {
        let spec = PluginSpec::of(object);
        spec.is_ok_and(|s| s.is_enabled() && s.content() == PluginSpec::builtin(object.name()))
    }

    /// Forgets a plugin whose object was replaced by another one of the same name. In a built-in plugin's name there is
    /// always something that decides.
    fn begin_anew(self: &Arc<Self>, session: &mut Session, name: &str) {
        session.ledger.forget(name);
        let is_carried = self.builtins.iter().any(|(n, _)| *n == name);
        let orphan = self.with_entry(name, |entry| {
            let old = std::mem::take(entry);
            entry.uid = old.uid;
            entry.active = old.active.filter(|active| active.builtin || is_carried);
            entry.orphan = entry.active.as_ref().is_some_and(|active| !active.builtin);
            if let Some(active) = &entry.active {
                // What was recorded belongs to the object that is gone.
                active.number.store(0, Ordering::Relaxed);
                entry.called = old.called;
                let is_told = old.standing.state == report::State::Active && old.staging.is_none();
                if is_told && active.builtin && old.candidate.is_none() {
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
            entry.failure_policy = spec.failure_policy();
            entry.rollout = spec.rollout.clone().unwrap_or_default();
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
        if self.entries.lock().get(name).is_some_and(Entry::is_awaited) {
            // Perhaps it need not be asked any more.
            self.publish();
        }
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
                // What decides, or did before a restart: that has been through its rollout, and its module may be here.
                let (number, is_earlier) =
                    self.with_entry(name, |entry| match (&entry.active, entry.earlier) {
                        (Some(active), _) => (active.number(), false),
                        (None, earlier) => (earlier.map_or(0, |earlier| earlier.number), true),
                    });
                let is_it = |o: &Object| number > 0 && session.ledger.is_same(name, o.uid(), number, &spec);
                let known = match object.filter(|o| is_it(o)) {
                    Some(object) => self.recorded(session, object, number).await,
                    None => None,
                };
                let at_once = is_earlier && known.is_some();
                let (asked, kept) = match known {
                    Some((recorded, Some(kept))) if spec.source.is_fetched() => (recorded, Some(kept)),
                    _ => (spec, None),
                };
                let task = self.begin(name, asked, kept, generation, at_once);
                self.spawn(session, name, fingerprint, task);
            }
        }
    }

    /// Notes that a staging begins, and returns it; see [`PluginManager::settle`].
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
            entry.staging = Some(Staging { serial, progress: progress.clone(), generation, at_once });
        });
        let stager = self.stager.clone();
        let staging = async move { stager.stage(request, &progress).await };
        let caught = AssertUnwindSafe(staging).catch_unwind();
        (serial, caught.map(|staged| staged.unwrap_or_else(|_| Err(Refusal::aborted()))))
    }

    /// What `PluginRevision` `number` of an object asked for, and its module where that is here.
    async fn recorded(
        &self,
        session: &Session,
        object: &Object,
        number: u64,
    ) -> Option<(PluginSpec, Option<(u64, Fetched)>)> {
        let (spec, module) = session.ledger.find(object.name(), object.uid(), number)?;
        let kept = self.stager.kept(number, &spec, module).await;
        Some((spec, kept))
    }

    /// Lets a staging go on beside, as that of what `fingerprint` stands for.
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

    fn with_entry<T>(&self, name: &str, f: impl FnOnce(&mut Entry) -> T) -> T {
        f(self.entries.lock().entry(name.to_owned()).or_default())
    }

    fn publish(&self) {
        let entries = self.entries.lock();
        let plugins: BTreeMap<_, _> =
            entries.iter().filter_map(|(n, e)| Some((n.clone(), e.active.clone()?))).collect();
        let candidates: BTreeMap<_, _> = entries
            .iter()
            .filter_map(|(n, e)| Some((n.clone(), e.candidate.as_ref()?.candidate.clone())))
            .collect();
        let mut off: BTreeSet<String> =
            entries.values().filter(|e| e.is_off()).map(|e| e.called.clone()).collect();
        // Whoever took the name of a plugin that is off has the say.
        plugins.values().for_each(|plugin| _ = off.remove(plugin.name()));
        if entries.values().any(|e| e.wants.is_some()) {
            // Perhaps a name is free now.
            self.changed.notify_one();
        }
        let awaited = self.awaited(&entries);
        self.sets.send_modify(|set| {
            let generation = set.generation + 1;
            *set = Arc::new(PluginSet { generation, plugins, candidates, off, awaited });
        });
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

/// Makes the object of a built-in plugin.
async fn materialise(client: &dyn ApiClient, name: &str, spec: &PluginSpec) {
    let object = serde_json::json!({
        "apiVersion": "orlop.dev/v1",
        "kind": "Plugin",
        "metadata": { "name": name, "labels": { "orlop.dev/builtin": "true" } },
        "spec": spec,
    });
    let options = WriteOptions { field_manager: report::MANAGER.to_owned(), ..WriteOptions::default() };
    let made = client.create(ResourceRef::new(&PLUGINS, "", ""), object.to_string().into(), &options).await;
    if let Err(error) = made
        && !error.is(orlop_apimachinery::Reason::AlreadyExists)
    {
        tracing::warn!(plugin = name, %error, "the object of a built-in plugin could not be made");
    }
}

#[cfg(test)]
pub(crate) mod tests;
